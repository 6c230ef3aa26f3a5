//! Prepared queries, and the command that changes them.

use std::{ops::Bound, sync::Arc};

use imbl::OrdMap;
use quorate_model::{
    Revision, old_rules,
    prepared_query::{QueryId, QueryName, StoredQuery},
};

use super::{Created, State};
use crate::{Counted, Effect, Outcome, QueryWrite, Rejection, apply::Applied, format::ObjectV1};

/// All prepared queries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Queries {
    by_id: OrdMap<QueryId, Arc<StoredQuery>>,
    by_name: OrdMap<String, QueryId>,
}

// === impl Queries ===

impl Queries {
    /// The query with an id.
    pub fn get(&self, id: QueryId) -> Option<&StoredQuery> {
        self.by_id.get(&id).map(Arc::as_ref)
    }

    /// The query with this id or name, or else the template with the longest prefix of it. Ignores case.
    pub fn find(&self, name: &str) -> Option<&StoredQuery> {
        let name = QueryName::for_lookup(name)?;
        name.parse().ok().and_then(|id| self.get(id)).or_else(|| {
            (0..=name.len()).rev().find_map(|len| {
                let query = self.get(*self.by_name.get(name.get(..len)?)?)?;
                (len == name.len() || query.definition.name.is_prefix()).then_some(query)
            })
        })
    }

    /// The queries after an id, or all, in the order of their ids.
    pub fn after(&self, id: Option<QueryId>) -> impl Iterator<Item = &StoredQuery> {
        let start = id.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_id.range((start, Bound::Unbounded)).map(|(_, query)| &**query)
    }

    pub(super) fn count(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn objects(&self) -> impl Iterator<Item = ObjectV1> + Send + use<> {
        self.by_id.clone().into_iter().map(|(_, query)| ObjectV1::query(&query))
    }

    fn is_taken(&self, name: &QueryName, id: QueryId) -> bool {
        self.by_name.get(name.as_str()).is_some_and(|holder| *holder != id)
    }
}

// === impl State ===

impl State {
    /// The prepared queries.
    pub fn queries(&self) -> &Queries {
        &self.queries
    }

    pub(crate) fn write_query(&mut self, write: &QueryWrite) -> Applied {
        let id = write.id;
        let current = self.queries.get(write.id);
        if current.map(|it| &it.definition) == write.definition.as_ref() {
            return Ok((Outcome::QueryWritten(Effect::Unchanged), Vec::new()));
        }
        let revision = current.map_or(Revision::ZERO, |it| it.modify_revision);
        if current.map(|it| &it.definition.name) != write.previous.as_ref()
            || write.expected.is_some_and(|expected| expected != revision)
        {
            return Err(Rejection::ConditionFailed { index: 0 });
        }
        if write.names().any(|name| self.queries.is_taken(name, id)) {
            return Err(Rejection::QueryNameTaken);
        }
        if current.is_none() {
            self.check_creation(Counted::Queries, self.sender_token())?;
        }
        let query = write.definition.clone().map(|definition| StoredQuery {
            id,
            definition,
            create_revision: current.map_or(self.revision(), |it| it.create_revision),
            modify_revision: self.revision(),
        });
        self.set_query(id, query);
        Ok((Outcome::QueryWritten(Effect::Changed), Vec::new()))
    }

    pub(super) fn restore_query(&mut self, query: StoredQuery) -> bool {
        let is_valid = self.feature_level >= old_rules::QUERIES
            && self.queries.get(query.id).is_none()
            && !self.queries.is_taken(&query.definition.name, query.id);
        if is_valid {
            self.set_query(query.id, Some(query));
        }
        is_valid
    }

    fn set_query(&mut self, id: QueryId, query: Option<StoredQuery>) {
        let previous = self.queries.by_id.remove(&id);
        if let Some(previous) = &previous {
            self.queries.by_name.remove(previous.definition.name.as_str());
            self.remove_from_hash(&ObjectV1::query(previous));
        }
        if let Some(query) = query {
            self.add_to_hash(&ObjectV1::query(&query));
            self.queries
                .by_name
                .insert(query.definition.name.as_str().to_owned(), id);
            self.queries.by_id.insert(id, Arc::new(query));
        }
        self.count_created(&Created::Query(id), previous.is_some());
    }
}
