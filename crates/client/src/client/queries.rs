//! Export and import of prepared queries.

use quorate_model::Revision;
use quorate_proto::cluster::{self as pb, queries_client::QueriesClient};

use super::Client;
use crate::{ClusterResponse, Error, PreparedQuery, QueryPut, response::QueryPage, rpc::RequestKind};

// === impl Client ===

impl Client {
    /// Lists the prepared queries whose name and service this client may read, ordered by id. A long list takes several
    /// requests, and has the header of the last one.
    pub async fn list_queries(&self) -> Result<ClusterResponse<Vec<PreparedQuery>>, Error> {
        let mut value = Vec::new();
        let mut page_token = String::new();
        loop {
            let send = |channel, request| async move { QueriesClient::new(channel).list_queries(request).await };
            let request = pb::ListQueriesRequest { page_token };
            let page: ClusterResponse<QueryPage> = self.rpc.call(RequestKind::Read, request, send).await?;
            value.extend(page.value.queries);
            page_token = page.value.next;
            if page_token.is_empty() {
                let header = page.header;
                return Ok(ClusterResponse { header, value });
            }
        }
    }

    /// Stores a prepared query, given in the JSON of Consul, under the UUID `id`. `expected` is its `modify_revision`, or
    /// zero if it must not exist. Always succeeds if the query has this definition already.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `STALE_GENERATION` if the query has another revision, and with `ALREADY_EXISTS` if another
    /// query has the name.
    pub async fn put_query(
        &self,
        id: &str,
        definition: &str,
        expected: Revision,
    ) -> Result<ClusterResponse<QueryPut>, Error> {
        let request = pb::PutQueryRequest {
            id: id.to_owned(),
            definition: definition.to_owned(),
            expected_revision: expected.get(),
        };
        let send = |channel, request| async move { QueriesClient::new(channel).put_query(request).await };
        self.rpc.call(RequestKind::IdempotentWrite, request, send).await
    }
}
