//! The command that changes a prepared query.

use quorate_model::{
    AnyPermission, Permission, Revision, ServiceAction,
    prepared_query::{QueryDefinition, QueryId, QueryName},
};

/// Creates, replaces or deletes a query. A query that has the definition already meets all conditions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryWrite {
    /// The id.
    pub id: QueryId,
    /// The name that the query must have, and for which the sender is judged. Absent if it must not exist.
    pub previous: Option<QueryName>,
    /// The revision of the last change that it must have; zero if it must not exist.
    pub expected: Option<Revision>,
    /// The new content. Absent for a deletion.
    pub definition: Option<QueryDefinition>,
}

impl QueryWrite {
    /// The new name, and the previous one if it differs.
    pub fn names(&self) -> impl Iterator<Item = &QueryName> {
        let new = self.definition.as_ref().map(|definition| &definition.name);
        new.into_iter()
            .chain(self.previous.as_ref().filter(|previous| Some(*previous) != new))
    }

    /// The permissions that the sender needs.
    pub fn permissions(&self) -> Vec<AnyPermission> {
        let service = self.definition.as_ref().and_then(QueryDefinition::service_key);
        let read = service.map(|key| AnyPermission::Base(Permission::Service(ServiceAction::Read, key)));
        let change = |name: &QueryName| AnyPermission::Query(ServiceAction::SetAvailability, name.clone());
        self.names().map(change).chain(read).collect()
    }
}
