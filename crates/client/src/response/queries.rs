//! Prepared queries.

use quorate_model::Revision;
use quorate_proto::{cluster as pb, convert::InvalidField};

use super::ClusterResponse;

/// A prepared query of the Consul API.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PreparedQuery {
    /// A UUID in lower case.
    pub id: String,
    /// The name, or the prefix of a template, in lower case.
    pub name: String,
    /// The query in the JSON of Consul, without its id and its indexes.
    pub definition: String,
    /// The revision of its last change.
    pub modify_revision: Revision,
}

/// The result of storing a prepared query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueryPut {
    /// False if the query had this definition already.
    pub changed: bool,
}

/// One response of the list.
#[derive(Debug)]
pub(crate) struct QueryPage {
    pub(crate) queries: Vec<PreparedQuery>,
    /// The token of the next page; empty on the last one.
    pub(crate) next: String,
}

impl TryFrom<pb::ListQueriesResponse> for ClusterResponse<QueryPage> {
    type Error = InvalidField;

    fn try_from(message: pb::ListQueriesResponse) -> Result<Self, InvalidField> {
        let queries = message.queries.into_iter().map(|query| PreparedQuery {
            id: query.id,
            name: query.name,
            definition: query.definition,
            modify_revision: Revision::new(query.modify_revision),
        });
        let queries = queries.collect();
        let next = message.next_page_token;
        Self::new(message.header, QueryPage { queries, next })
    }
}

impl TryFrom<pb::PutQueryResponse> for ClusterResponse<QueryPut> {
    type Error = InvalidField;

    fn try_from(message: pb::PutQueryResponse) -> Result<Self, InvalidField> {
        let changed = message.changed;
        Self::new(message.header, QueryPut { changed })
    }
}
