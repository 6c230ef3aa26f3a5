//! The service for issuers.

use quorate_model::IssuerName;
use quorate_proto::{
    cluster::{self as pb, logins_server},
    convert::{self, FieldContext as _},
};
use quorate_registry::WithHeader;
use quorate_state::Block;
use tonic::{Request, Response, Status};

use super::{admission::accept, error::status, response};

/// Implements the service for issuers.
#[derive(Debug, Clone)]
pub(super) struct LoginsService;

#[tonic::async_trait]
impl logins_server::Logins for LoginsService {
    async fn list_providers(
        &self,
        request: Request<pb::ListProvidersRequest>,
    ) -> Result<Response<pb::ListProvidersResponse>, Status> {
        let (registry, _, time_left) = accept(request);
        let WithHeader { header, value } = registry.logins().providers(time_left).await;
        let providers = value.into_iter().map(|(name, issuer)| pb::Provider {
            name: name.into(),
            url: issuer.parts().url.clone(),
            client_id: issuer.parts().audience.clone(),
            ca: issuer.parts().ca.clone(),
        });
        Ok(Response::new(pb::ListProvidersResponse {
            header: Some(response::header(header)),
            providers: providers.collect(),
        }))
    }

    async fn list_issuers(
        &self,
        request: Request<pb::ListIssuersRequest>,
    ) -> Result<Response<pb::ListIssuersResponse>, Status> {
        let (registry, _, time_left) = accept(request);
        let WithHeader { header, value } = registry.logins().list(time_left).await.map_err(status)?;
        let issuers = value.issuers().values().map(|stored| {
            let blocks = value.blocks().iter().filter(|block| *block.issuer() == stored.name);
            pb::IssuerState {
                name: stored.name.to_string(),
                issuer: Some(convert::issuer_to_wire(&stored.issuer)),
                key_count: u32::try_from(stored.keys().len()).unwrap_or(u32::MAX),
                problem: stored.problem.clone(),
                blocked: blocks.map(|block| block.subject().to_owned()).collect(),
            }
        });
        Ok(Response::new(pb::ListIssuersResponse {
            header: Some(response::header(header)),
            issuers: issuers.collect(),
        }))
    }

    async fn set_issuer(
        &self,
        request: Request<pb::SetIssuerRequest>,
    ) -> Result<Response<pb::SetIssuerResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let name = message.name.parse().field("name")?;
        let issuer = convert::issuer(message.issuer)?;
        let call = registry.logins().set_issuer(name, issuer, time_left);
        let result = call.await.map_err(status)?;
        Ok(Response::new(pb::SetIssuerResponse {
            header: Some(response::header(result.header)),
            changed: response::changed(result.value),
        }))
    }

    async fn delete_issuer(
        &self,
        request: Request<pb::DeleteIssuerRequest>,
    ) -> Result<Response<pb::DeleteIssuerResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let name = message.name.parse().field("name")?;
        let result = registry.logins().delete_issuer(name, time_left).await.map_err(status)?;
        Ok(Response::new(pb::DeleteIssuerResponse {
            header: Some(response::header(result.header)),
            changed: response::changed(result.value),
        }))
    }

    async fn set_blocked(
        &self,
        request: Request<pb::SetBlockedRequest>,
    ) -> Result<Response<pb::SetBlockedResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let name: IssuerName = message.name.parse().field("name")?;
        let block = Block::new(name, &message.subject.parse().field("subject")?);
        let call = registry.logins().set_blocked(block, message.blocked, time_left);
        let result = call.await.map_err(status)?;
        Ok(Response::new(pb::SetBlockedResponse {
            header: Some(response::header(result.header)),
            changed: response::changed(result.value),
        }))
    }
}
