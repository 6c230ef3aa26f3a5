//! The service for the sources of objects.

use quorate_proto::{
    cluster::{self as pb, sources_server},
    convert::FieldContext as _,
};
use tonic::{Request, Response, Status};

use super::{admission::accept, error::status, response};

/// Implements the service for sources.
#[derive(Debug, Clone)]
pub(super) struct SourcesService;

#[tonic::async_trait]
impl sources_server::Sources for SourcesService {
    async fn list_sources(
        &self,
        request: Request<pb::ListSourcesRequest>,
    ) -> Result<Response<pb::ListSourcesResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let after = (!message.page_token.is_empty()).then(|| message.page_token.parse());
        let after = after.transpose().field("page_token")?;
        let result = registry.access().list_sources(after, time_left).await.map_err(status)?;
        let (objects, last) = result.value;
        let objects = objects.into_iter().map(|(object, source)| pb::ObjectSource {
            object: object.to_string(),
            source: source.map_or_default(String::from),
        });
        Ok(Response::new(pb::ListSourcesResponse {
            header: Some(response::header(result.header)),
            objects: objects.collect(),
            next_page_token: last.map_or_default(|object| object.to_string()),
        }))
    }

    async fn set_source(
        &self,
        request: Request<pb::SetSourceRequest>,
    ) -> Result<Response<pb::SetSourceResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let object = message.object.parse().field("object")?;
        let source = message.source.parse().field("source")?;
        let call = registry.access().set_source(object, source, time_left);
        let result = call.await.map_err(status)?;
        Ok(Response::new(pb::SetSourceResponse {
            header: Some(response::header(result.header)),
            changed: response::changed(result.value),
        }))
    }
}
