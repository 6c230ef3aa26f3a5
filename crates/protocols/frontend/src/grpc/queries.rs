//! The service that exports and imports prepared queries.

use quorate_consul_mapping::queries;
use quorate_model::{Consistency, NamespaceName, Permission, Revision, ServiceAction, prepared_query::QueryId};
use quorate_proto::{
    cluster::{self as pb, queries_server},
    convert::FieldContext as _,
    status::Reason,
};
use quorate_registry::WithHeader;
use quorate_state::Effect;
use tonic::{Request, Response, Status};

use super::{
    admission::{accept, accept_call},
    error::status,
    response,
};

/// With the longest definitions, a page has about half a MiB.
const PAGE_LEN: usize = 128;

/// Implements the service.
#[derive(Debug, Clone)]
pub(super) struct QueriesService;

#[tonic::async_trait]
impl queries_server::Queries for QueriesService {
    async fn list_queries(
        &self,
        request: Request<pb::ListQueriesRequest>,
    ) -> Result<Response<pb::ListQueriesResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let after = (!message.page_token.is_empty()).then(|| message.page_token.parse::<QueryId>());
        let after = after.transpose().field("page_token")?;
        let read = registry.read_catalog(Consistency::Linearizable, time_left);
        let WithHeader { header, value } = read.await.map_err(status)?;
        let readable = value.all_queries().after(after).filter(|it| value.may_read_query(it));
        let page = readable.take(PAGE_LEN).map(|query| pb::PreparedQuery {
            id: query.id.to_string(),
            name: query.definition.name.as_str().to_owned(),
            definition: query.definition.json().to_owned(),
            modify_revision: query.modify_revision.get(),
        });
        let queries: Vec<_> = page.collect();
        Ok(Response::new(pb::ListQueriesResponse {
            header: Some(response::header(header)),
            next_page_token: queries.get(PAGE_LEN - 1).map_or_default(|last| last.id.clone()),
            queries,
        }))
    }

    async fn put_query(&self, request: Request<pb::PutQueryRequest>) -> Result<Response<pb::PutQueryResponse>, Status> {
        let (call, message) = accept_call(request);
        // An id precedes all names, and clients may still use that of a deleted query.
        let permission = Permission::Namespace(ServiceAction::SetAvailability, NamespaceName::default());
        let authorized = call
            .registry()
            .authorize(permission, Consistency::Stale, call.time_left());
        authorized.await.map_err(status)?;
        let id = message.id.parse::<QueryId>().field("id")?;
        let worker = call.worker().await?;
        let json = message.definition;
        let invalid =
            |error: queries::QueryError| Reason::InvalidArgument.status(format!("{:.512}", error.to_string()));
        let query = worker.run(move || queries::parse(json.as_bytes())).await?;
        let query = query.map_err(invalid)?;
        let definition = query.to_stored().map_err(invalid)?;
        let expected = Some(Revision::new(message.expected_revision));
        let operator = call.registry().operator();
        let supported = operator.require_level(query.required_level(), call.time_left());
        supported.await.map_err(status)?;
        let written = operator.write_query(id, Some(definition), expected, call.time_left());
        let WithHeader { header, value } = written.await.map_err(status)?;
        Ok(Response::new(pb::PutQueryResponse {
            header: Some(response::header(header)),
            changed: value == Some(Effect::Changed),
        }))
    }
}
