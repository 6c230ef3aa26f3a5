//! Keeps the catalog current: applies single changes, and compares outdated services with a state.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use quorate_model::{Clock, InstanceChange, NamespaceName, ReadableServices, Revision, ServiceKey};
use quorate_registry::{
    CatalogChange, ChangeBatch, IndexedServices, ReadableCatalog, ServiceChanges, ServiceDifferences,
};
use tokio::task::coop::consume_budget;

use crate::{
    catalog::{Catalog, Name},
    history::{Gaps, RETENTION},
    outdated::Outdated,
};

/// Changes and requests get their next turn when outdated services with so many instances have been compared: about 4 ms.
const COMPARED_PER_TURN: usize = 1_024;

/// The unchanged services that a resync passes in the time in which one instance is compared.
const SERVICES_PER_COMPARED: usize = 16;

/// The entries up to this revision form a cluster, and cannot both register and remove an instance.
const FORMATION_REVISION_MAX: u64 = 3;

/// The catalog with the work that is left to make it current.
pub(super) struct Index {
    clock: Arc<dyn Clock>,
    catalog: Catalog,
    indexed: IndexedServices,
    outdated: Outdated,
    /// The services that were compared since the last pull, with the revision whose changes they contain already.
    compared_at: HashMap<ServiceKey, Revision>,
}

impl Index {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            catalog: Catalog::default(),
            indexed: IndexedServices::default(),
            outdated: Outdated::default(),
            compared_at: HashMap::new(),
        }
    }

    pub(super) fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub(super) fn outdated(&self) -> &Outdated {
        &self.outdated
    }

    /// `pulled` has to contain all changes up to the last compared state.
    pub(super) async fn apply_pulled(&mut self, pulled: Vec<CatalogChange>) {
        for change in pulled {
            match change {
                CatalogChange::Replaced(state) => self.replace(&state),
                CatalogChange::Batches(batches) => {
                    let applied = self.catalog.revision;
                    for batch in batches.iter().filter(|batch| batch.revision > applied) {
                        self.apply_batch(batch).await;
                    }
                }
            }
        }
        self.compared_at.clear();
        self.catalog.expire(self.clock.now());
        self.catalog.is_partial = !self.outdated.is_empty();
    }

    /// Registrations and removals are applied in their order, so that deltas contain all of them.
    async fn apply_batch(&mut self, batch: &ChangeBatch) {
        for changes in ServiceChanges::of(batch) {
            if (self.compared_at.get(changes.service())).is_some_and(|at| batch.revision <= *at) {
                self.record_removals(&changes).await;
                continue;
            }
            if changes.is_of_whole_service() {
                let len = self.catalog.services.get(changes.service()).copied();
                let service = (changes.service().clone(), len.unwrap_or(0).max(changes.all().count()));
                self.outdated.add([service].into(), false);
            }
            let is_outdated = self.outdated.contains(changes.service());
            for change in changes.single() {
                let now = self.clock.now();
                if !is_outdated {
                    apply(&mut self.catalog, change, now);
                } else if !self.outdated.defer(changes.service(), change) {
                    let gaps = &mut self.catalog.history.gaps;
                    (gaps.change, gaps.removal) = (Some(now), Some(now));
                }
                consume_budget().await;
            }
            let has_entries = self.catalog.services.contains_key(changes.service());
            self.indexed.record_change(changes.service(), has_entries);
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
            let (name, now) = (Name::of(&instance.instance), Some(self.clock.now()));
            if self.catalog.get(&name, &ReadableServices::All).is_none() {
                self.catalog.put(instance.clone(), now);
                self.catalog.remove(&name, instance.key(), now);
            }
            consume_budget().await;
        }
    }

    /// Continues with a state whose individual changes are not available, such as a snapshot.
    fn replace(&mut self, state: &ReadableCatalog) {
        let (catalog, now) = (&mut self.catalog, self.clock.now());
        let ServiceDifferences { changed, removed } = self.indexed.advance(state, &NamespaceName::default());
        let changed = changed.iter().map(|it| (it.key().clone(), it.instances().len()));
        let removed = removed
            .iter()
            .map(|key| (key.clone(), catalog.services.get(key).copied().unwrap_or(0)));
        let services: BTreeMap<_, _> = changed.chain(removed).collect();
        self.outdated.add(services, catalog.services.is_empty());
        if catalog.revision != state.revision() && state.revision().get() > FORMATION_REVISION_MAX {
            catalog.history.gaps = Gaps {
                change: Some(now),
                removal: Some(now),
                application: Some(now),
                replacement: Some(now),
            };
        }
        catalog.revision = state.revision();
    }

    /// Compares the next outdated services. The state may contain changes that have not been pulled yet.
    pub(super) async fn compare_outdated(&mut self, state: &ReadableCatalog) {
        let mut compared = 0;
        // Each turn can begin with a pass over all services, which must not take most of the time.
        let compared_max = COMPARED_PER_TURN.max(self.catalog.services.len() / SERVICES_PER_COMPARED);
        while compared < compared_max
            && let Some((key, service)) = self.outdated.pop()
        {
            for change in &service.deferred {
                apply(&mut self.catalog, change, self.clock.now());
                consume_budget().await;
            }
            compared += self.compare(state, &key, service.is_first_state).await.max(1);
            self.compared_at.insert(key, state.revision());
        }
    }

    /// Applies the differences of a service as changes, and returns the number of examined instances.
    ///
    /// The first state has no predecessor, so its recent registrations count. A client that lacks none of these and still
    /// has a removed instance computes another hash.
    async fn compare(&mut self, state: &ReadableCatalog, key: &ServiceKey, is_first_state: bool) -> usize {
        let (previous, now, now_ms) = (self.catalog.clone(), self.clock.now(), self.clock.wall_ms());
        let (service, mut examined) = (self.indexed.advance_service(state, key), 0);
        for entry in previous.of_service(key) {
            let current = service.as_ref().and_then(|it| it.get(&entry.key().id));
            if current.is_none_or(|it| !Arc::ptr_eq(it, &entry.instance.instance) && Name::of(it) != entry.name) {
                self.catalog.remove(&entry.name, entry.key(), Some(now));
                examined += 1;
            }
            consume_budget().await;
        }
        drop(previous);
        let Some(service) = service else { return examined };
        for instance in service.instances().map(|it| service.resolve(it)) {
            let age = Duration::from_millis(now_ms.saturating_sub(instance.registered_at_ms()));
            (self.catalog).put(instance, (!is_first_state || age < RETENTION).then_some(now));
            consume_budget().await;
        }
        examined + service.instances().len()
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
