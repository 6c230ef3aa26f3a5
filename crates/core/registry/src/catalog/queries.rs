//! Requests about prepared queries.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use quorate_model::{
    AnyPermission, Consistency, FeatureLevel, Revision, ServiceAction,
    prepared_query::{QueryDefinition, QueryId, StoredQuery},
};
use quorate_state::{Command, ConsulCommand, Effect, Outcome, Queries, QueryWrite};

use crate::OperatorRequests;
use crate::{Error, ReadableCatalog, WithHeader, route::Retry};

// === impl OperatorRequests ===

impl OperatorRequests<'_> {
    /// Stores a query, or deletes it if there is no definition. `expected` is the revision of its last change, or zero
    /// for a new query. Without it, the query must exist: otherwise there is no effect in the result.
    #[boxed]
    pub async fn write_query(
        &self,
        id: QueryId,
        definition: Option<QueryDefinition>,
        expected: Option<Revision>,
        time_left: Duration,
    ) -> Result<WithHeader<Option<Effect>>, Error> {
        let deadline = self.registry.deadline(time_left);
        let WithHeader { header, value } = self.registry.read_catalog(Consistency::Linearizable, time_left).await?;
        // A refusal would contain the name.
        let previous = value
            .all_queries()
            .get(id)
            .filter(|query| value.may_read_query_name(query));
        let previous = previous.map(|query| query.definition.name.clone());
        drop(value);
        if previous.is_none() && expected.is_none() {
            return Ok(WithHeader { header, value: None });
        }
        let write = QueryWrite {
            id,
            previous,
            expected,
            definition,
        };
        let command = Command::Consul(Box::new(ConsulCommand::WriteQuery(write)));
        let effect = |outcome: Outcome| {
            let Outcome::QueryWritten(effect) = outcome else {
                return None;
            };
            Some(Some(effect))
        };
        self.registry
            .write(&command, Retry::NotIdempotent, &deadline, effect)
            .await
    }

    /// Fails below a feature level. Only front ends understand the JSON of a query, and know which level it needs.
    #[boxed]
    pub async fn require_level(&self, level: FeatureLevel, time_left: Duration) -> Result<(), Error> {
        let deadline = self.registry.deadline(time_left);
        self.registry.check_level(level, &deadline).await
    }
}

// === impl ReadableCatalog ===

impl ReadableCatalog {
    /// The queries regardless of permissions: an execution needs only the permission for the resulting service.
    pub fn all_queries(&self) -> &Queries {
        self.state.queries()
    }

    /// Whether the caller may see the definition of a query.
    pub fn may_read_query(&self, query: &StoredQuery) -> bool {
        let service = query.definition.service_key();
        self.may_read_query_name(query) && service.is_none_or(|key| self.readable().contains(&key))
    }

    fn may_read_query_name(&self, query: &StoredQuery) -> bool {
        let name = query.definition.name.clone();
        self.grants.allows(&AnyPermission::Query(ServiceAction::Read, name))
    }
}
