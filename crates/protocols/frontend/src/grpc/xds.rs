//! The service that lists xDS clients.

use quorate_model::{PageRequest, ServiceKey};
use quorate_proto::{
    cluster::{self as pb, xds_server},
    status::Reason,
};
use quorate_registry::{ProxyStatus, WithHeader};
use tonic::{Request, Response, Status};

use super::{admission::accept, error::status, response};

/// Implements the service.
#[derive(Debug, Clone)]
pub(super) struct XdsService;

#[tonic::async_trait]
impl xds_server::Xds for XdsService {
    async fn list_xds_clients(
        &self,
        request: Request<pb::ListXdsClientsRequest>,
    ) -> Result<Response<pb::ListXdsClientsResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let after = (!message.page_token.is_empty()).then(|| message.page_token.parse());
        let invalid = |_| Reason::InvalidArgument.status("page_token is invalid: use that of the previous page");
        let page = PageRequest::new(message.page_size as usize, after.transpose().map_err(invalid)?);
        let WithHeader { header, value } = registry
            .watches()
            .list_proxies(&page, time_left)
            .await
            .map_err(status)?;
        let (streams, next) = value;
        Ok(Response::new(pb::ListXdsClientsResponse {
            header: Some(response::header(header)),
            clients: streams.into_iter().map(client).collect(),
            next_page_token: next.map_or_default(|number| number.to_string()),
        }))
    }
}

fn client(stream: ProxyStatus) -> pb::XdsClientStatus {
    let texts = |keys: &[ServiceKey]| keys.iter().map(ToString::to_string).collect();
    let (last_rejection, rejected_ago) = stream.last_rejection.unzip();
    pb::XdsClientStatus {
        node_id: stream.client.node_id,
        node_cluster: stream.client.node_cluster,
        user_agent: stream.client.user_agent,
        address: stream.client.address,
        delta: stream.client.is_delta,
        token_id: stream.client.token.map_or_default(|id| id.to_string()),
        connected_ms: response::ms(stream.age),
        wildcard: stream.has_wildcard,
        services: texts(&stream.services.0),
        service_count: response::count(stream.services.1),
        forbidden_services: texts(&stream.forbidden.0),
        forbidden_count: response::count(stream.forbidden.1),
        confirmed_revision: stream.confirmed.get(),
        rejecting: stream.is_rejecting,
        last_rejection: last_rejection.unwrap_or_default(),
        last_rejection_ms: rejected_ago.map(response::ms),
        problem: stream.problem.unwrap_or_default(),
    }
}
