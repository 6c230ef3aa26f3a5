//! Keeps the catalog current: applies single changes, and compares outdated services with a state.

use std::{collections::HashMap, sync::Arc, time::Duration};

use quorate_model::{Clock, InstanceChange, NamespaceName, ReadableServices, Resync, Revision, ServiceKey, WatchScope};
use quorate_registry::{CatalogChange, ChangeBatch, IndexedServices, ReadableCatalog, ServiceChanges, Turn};
use tokio::task::coop::consume_budget;

use crate::{
    catalog::{Catalog, Name},
    history::{Gaps, RETENTION},
    outdated::{Outdated, Waiting},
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
    /// Whether the last pull has needed a pass over all services.
    has_passed_all: bool,
}

impl Index {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            catalog: Catalog::default(),
            indexed: IndexedServices::default(),
            outdated: Outdated::default(),
            compared_at: HashMap::new(),
            has_passed_all: false,
        }
    }

    pub(super) fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub(super) fn outdated(&mut self) -> &mut Outdated {
        &mut self.outdated
    }

    /// `pulled` has to contain all changes up to the last compared state, and `state` all of `pulled`.
    pub(super) async fn apply_pulled(&mut self, pulled: CatalogChange, state: &ReadableCatalog) {
        self.has_passed_all = false;
        self.catalog.history.teams.clone_from(state.teams());
        match pulled {
            CatalogChange::Replaced => self.replace(state),
            CatalogChange::Batches(batches) => {
                let (applied, mut has_wide_change) = (self.catalog.revision, false);
                for batch in batches.iter().filter(|batch| batch.revision > applied) {
                    has_wide_change |= self.add_unlisted(batch);
                    self.apply_batch(batch).await;
                }
                if has_wide_change {
                    self.add_differences(state, false);
                }
            }
        }
        self.compared_at.clear();
        self.catalog.expire(self.clock.now());
        self.catalog.is_partial = !self.outdated.is_empty();
    }

    /// Marks the services with unlisted changes as outdated. Returns whether there are wider scopes with such changes.
    fn add_unlisted(&mut self, batch: &ChangeBatch) -> bool {
        let (mut services, mut has_wide_change) = (Vec::new(), false);
        for scope in &batch.unlisted {
            let Resync::Scope(WatchScope::Service(key)) = scope else {
                has_wide_change = true;
                continue;
            };
            // One comparison covers several entries, between which an instance may have come and gone.
            if self.is_compared(key, batch.revision) {
                self.record_loss(key);
            } else {
                services.push(key.clone());
            }
        }
        self.outdated.add_unlisted(services);
        has_wide_change
    }

    fn is_compared(&self, key: &ServiceKey, revision: Revision) -> bool {
        self.compared_at.get(key).is_some_and(|at| revision <= *at)
    }

    /// Records that the history may lack a removal of a service.
    fn record_loss(&mut self, key: &ServiceKey) {
        let (now, gaps) = (Some(self.clock.now()), &mut self.catalog.history.gaps);
        gaps.record(&key.service, |gaps| (gaps.change, gaps.removal) = (now, now));
    }

    /// Registrations and removals are applied in their order, so that deltas contain all of them.
    async fn apply_batch(&mut self, batch: &ChangeBatch) {
        for changes in ServiceChanges::of(batch) {
            if self.is_compared(changes.service(), batch.revision) {
                self.record_removals(&changes).await;
                continue;
            }
            if changes.is_of_whole_service() {
                self.outdated.add(vec![changes.service().clone()], false);
            }
            for change in changes.single() {
                if !self.outdated.defer(changes.service(), change) {
                    apply(&mut self.catalog, change, self.clock.now());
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
        self.add_differences(state, self.catalog.services.is_empty());
        if self.catalog.revision != state.revision() && state.revision().get() > FORMATION_REVISION_MAX {
            let now = Some(self.clock.now());
            self.catalog.history.gaps.record_everywhere(Gaps {
                change: now,
                dropped: None,
                removal: now,
                application: now,
                replacement: now,
            });
        }
        self.catalog.revision = state.revision();
    }

    /// Marks the services that may differ from a state as outdated.
    fn add_differences(&mut self, state: &ReadableCatalog, is_first_state: bool) {
        let differences = self.indexed.differences(state, &NamespaceName::default());
        self.outdated.add(differences, is_first_state);
        self.has_passed_all = true;
    }

    /// Compares the next outdated services, and returns the requests that need no further comparison. The state may
    /// contain changes that have not been pulled yet.
    pub(super) async fn compare_outdated(&mut self, state: &ReadableCatalog) -> Vec<Waiting> {
        let (mut compared, mut ready) = (0, Vec::new());
        // Each turn can begin with a pass over all services, which must not take most of the time.
        let passed = if self.has_passed_all {
            self.catalog.services.len()
        } else {
            0
        };
        while compared < COMPARED_PER_TURN.max(passed / SERVICES_PER_COMPARED)
            && let Some(turn) = self.outdated.next_turn(state)
        {
            let (key, service) = match turn {
                Turn::Compare(key, service) => (key, service),
                Turn::Respond(request) => {
                    ready.push(request);
                    continue;
                }
            };
            if service.has_loss {
                self.record_loss(&key);
            }
            for change in &service.deferred {
                apply(&mut self.catalog, change, self.clock.now());
                consume_budget().await;
            }
            compared += self.compare(state, &key, service.is_first_state).await.max(1);
            self.compared_at.insert(key, state.revision());
        }
        ready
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
