//! Keeps the catalog current: applies single changes, and compares outdated services with a state.

use std::{collections::HashMap, sync::Arc, time::Duration};

use quorate_model::{Clock, InstanceChange, NamespaceName, ReadableServices, Resync, Revision, ServiceKey, WatchScope};
use quorate_registry::ServiceFeed;
use quorate_registry::{CatalogChange, ChangeBatch, ReadableCatalog, ServiceChanges};
use tokio::task::coop::consume_budget;

use crate::{
    catalog::{Catalog, Name},
    history::{Gaps, RETENTION},
};

/// The entries up to this revision form a cluster, and cannot both register and remove an instance.
const FORMATION_REVISION_MAX: u64 = 3;

/// The catalog with the work that is left to make it current.
pub(super) struct Index {
    clock: Arc<dyn Clock>,
    catalog: Catalog,
    feed: ServiceFeed,
    /// The services that were compared since the last pull, with the revision whose changes they contain already.
    compared_at: HashMap<ServiceKey, Revision>,
}

impl Index {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            catalog: Catalog::default(),
            feed: ServiceFeed::default(),
            compared_at: HashMap::new(),
        }
    }

    pub(super) fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// `pulled` has to contain all changes up to the last compared state, and `state` all of `pulled`.
    pub(super) async fn apply_pulled(&mut self, pulled: &CatalogChange, state: &ReadableCatalog) {
        let is_replaced = matches!(pulled, CatalogChange::Replaced);
        let is_first_state = is_replaced && self.catalog.services.is_empty();
        if is_replaced {
            self.record_replacement(state.revision());
        }
        let applied = self.catalog.revision;
        for batch in pulled.batches().iter().filter(|batch| batch.revision > applied) {
            self.apply_batch(batch).await;
        }
        self.compared_at.clear();
        self.feed
            .add_unlisted(pulled, &[&NamespaceName::default()], || state.clone());
        while let Some(key) = self.feed.outdated().first().cloned() {
            self.compare(state, &key, is_first_state).await;
            self.compared_at.insert(key, state.revision());
        }
        self.catalog.expire(self.clock.now());
    }

    /// Continues with a state whose individual changes are not available, such as a snapshot.
    fn record_replacement(&mut self, revision: Revision) {
        if self.catalog.revision != revision && revision.get() > FORMATION_REVISION_MAX {
            let now = Some(self.clock.now());
            self.catalog.history.gaps = Gaps {
                change: now,
                removal: now,
                application: now,
                replacement: now,
                ..self.catalog.history.gaps
            };
        }
        self.catalog.revision = revision;
    }

    fn is_compared(&self, key: &ServiceKey, revision: Revision) -> bool {
        self.compared_at.get(key).is_some_and(|at| revision <= *at)
    }

    /// Registrations and removals are applied in their order, so that deltas contain all of them.
    async fn apply_batch(&mut self, batch: &ChangeBatch) {
        // An instance may have come and gone in the changes that a service lacks.
        if batch
            .unlisted
            .iter()
            .any(|it| matches!(it, Resync::Scope(WatchScope::Service(_))))
        {
            let now = Some(self.clock.now());
            self.catalog.history.gaps.change = now;
            self.catalog.history.gaps.removal = now;
        }
        for changes in ServiceChanges::of(batch) {
            if self.is_compared(changes.service(), batch.revision) {
                self.record_removals(&changes).await;
                continue;
            }
            if changes.is_of_whole_service() {
                self.feed.add_outdated(changes.service().clone());
            }
            for change in changes.single() {
                apply(&mut self.catalog, change, self.clock.now());
                consume_budget().await;
            }
            let has_entries = self.catalog.services.contains_key(changes.service());
            self.feed.record_change(changes.service(), has_entries);
        }
        self.catalog.revision = batch.revision;
    }

    /// Adds the removals from before a comparison to the history, because another member may have shown these instances.
    async fn record_removals(&mut self, changes: &ServiceChanges<'_>) {
        let removed = changes
            .single()
            .filter(|it| it.after.is_none())
            .filter_map(|it| it.before.as_ref());
        for instance in removed {
            let name = Name::of(&instance.instance);
            let now = Some(self.clock.now());
            if self.catalog.get(&name, &ReadableServices::All).is_none() {
                self.catalog.put(instance.clone(), now);
                self.catalog.remove(&name, instance.key(), now);
            }
            consume_budget().await;
        }
    }

    /// Applies the differences of a service as changes.
    ///
    /// The first state has no predecessor, so its recent registrations count. A client that lacks none of these and still
    /// has a removed instance computes another hash.
    async fn compare(&mut self, state: &ReadableCatalog, key: &ServiceKey, is_first_state: bool) {
        let previous = self.catalog.clone();
        let now = self.clock.now();
        let now_ms = self.clock.wall_ms();
        let service = self.feed.compare(state, key);
        for entry in previous.of_service(key) {
            let current = service.as_ref().and_then(|it| it.get(&entry.key().id));
            if current.is_none_or(|it| !Arc::ptr_eq(it, &entry.instance.instance) && Name::of(it) != entry.name) {
                self.catalog.remove(&entry.name, entry.key(), Some(now));
            }
            consume_budget().await;
        }
        drop(previous);
        let Some(service) = service else { return };
        for instance in service.instances().map(|it| service.resolve(it)) {
            let age = Duration::from_millis(now_ms.saturating_sub(instance.registered_at_ms()));
            (self.catalog).put(instance, (!is_first_state || age < RETENTION).then_some(now));
            consume_budget().await;
        }
    }
}

pub(crate) fn apply(catalog: &mut Catalog, change: &InstanceChange, now: Duration) {
    if let Some(before) = &change.before {
        let name = Name::of(&before.instance);
        // A long id is a part of the metadata, which can change.
        if change
            .after
            .as_ref()
            .is_none_or(|after| Name::of(&after.instance) != name)
        {
            catalog.remove(&name, before.key(), Some(now));
        }
    }
    if let Some(after) = &change.after {
        catalog.put(after.clone(), Some(now));
    }
}

#[cfg(test)]
mod tests;
