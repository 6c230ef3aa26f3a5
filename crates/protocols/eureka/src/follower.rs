//! Applies the changes of this member's state to the catalog, in a task that also hands out its states.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use quorate_gateway::Reason;
use quorate_model::{Clock, InstanceChange, NamespaceName, ReadableServices, Revision, ServiceKey};
use quorate_registry::{
    CatalogChange, CatalogFollower, ChangeBatch, Error, IndexedServices, ReadableCatalog, Registry, ServiceChanges,
    ServiceDifferences, TaskPolicy,
};
use tokio::{
    sync::{mpsc, oneshot},
    task::coop::consume_budget,
};

use crate::{
    catalog::{Catalog, Name},
    history::{Gaps, RETENTION},
    outdated::{Outdated, Shown, Wait},
    refusal::Refusal,
};

/// The requests that begin their wait at a time. The gateway limits the number of all requests.
const ARRIVING_MAX: usize = 1_024;

/// Changes and requests get their next turn when outdated services with so many instances have been compared: about 4 ms.
const COMPARED_PER_TURN: usize = 1_024;

/// The unchanged services that a resync passes in the time in which one instance is compared.
const SERVICES_PER_COMPARED: usize = 16;

/// The entries up to this revision form a cluster, and cannot both register and remove an instance.
const FORMATION_REVISION_MAX: u64 = 3;

type Request = (Shown, oneshot::Sender<Catalog>);

/// The source of states of the catalog.
#[derive(Debug)]
pub(crate) struct Follower {
    changes: Arc<CatalogFollower>,
    requests: mpsc::Sender<Request>,
}

/// The state of the task. It yields during long changes, so that renewals do not wait for it.
struct Following {
    changes: Arc<CatalogFollower>,
    clock: Arc<dyn Clock>,
    catalog: Catalog,
    indexed: IndexedServices,
    outdated: Outdated,
    /// The services that were compared since the last pull, with the revision whose changes they contain already.
    compared_at: HashMap<ServiceKey, Revision>,
}

// === impl Follower ===

impl Follower {
    pub(crate) fn start(registry: &Registry) -> Result<Self, Error> {
        let changes = Arc::new(registry.follow([NamespaceName::default()])?);
        let (requests, received) = mpsc::channel(ARRIVING_MAX);
        let following = Following {
            changes: Arc::clone(&changes),
            clock: Arc::clone(registry.clock()),
            catalog: Catalog::default(),
            indexed: IndexedServices::default(),
            outdated: Outdated::default(),
            compared_at: HashMap::new(),
        };
        (registry.tasks()).spawn("eureka-catalog", TaskPolicy::Essential, following.run(received));
        Ok(Self { changes, requests })
    }

    /// The current state, in which the `shown` services contain a revision that this member has applied.
    pub(crate) async fn catalog(&self, revision: Revision, shown: Shown) -> Result<Catalog, Refusal> {
        self.changes.wait_processed(revision).await;
        let (sender, catalog) = oneshot::channel();
        let _has_stopped = self.requests.send((shown, sender)).await;
        let stopping = |_| Refusal::new(Reason::Stopping, "this member is shutting down: use another member");
        catalog.await.map_err(stopping)
    }

    /// The same without a wait for any outdated service.
    pub(crate) async fn latest(&self, revision: Revision) -> Result<Catalog, Refusal> {
        let readable = ReadableServices::matching([]);
        self.catalog(revision, Shown { readable, app: None }).await
    }
}

// === impl Following ===

impl Following {
    /// Never returns.
    async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        let (mut arrived, mut waiting) = (Vec::new(), Vec::new());
        loop {
            self.pull().await;
            let begin = |(shown, sender): Request| (self.outdated.begin_wait(shown), sender);
            waiting.extend(arrived.drain(..).map(begin));
            self.catalog.expire(self.clock.now());
            self.catalog.is_partial = !self.outdated.is_empty();
            waiting = self.respond(waiting).await;
            if self.outdated.is_empty() {
                tokio::select! {
                    () = self.changes.wait() => {}
                    1.. = requests.recv_many(&mut arrived, ARRIVING_MAX) => {}
                }
            } else {
                self.compare_outdated().await;
                arrived.extend(std::iter::from_fn(|| requests.try_recv().ok()).take(ARRIVING_MAX));
            }
        }
    }

    /// Returns the requests that still wait.
    async fn respond(&self, requests: Vec<(Wait, oneshot::Sender<Catalog>)>) -> Vec<(Wait, oneshot::Sender<Catalog>)> {
        let mut waiting = Vec::new();
        for (mut wait, sender) in requests.into_iter().filter(|(_, sender)| !sender.is_closed()) {
            if self.outdated.delays(&mut wait) {
                waiting.push((wait, sender));
            } else {
                let _client_has_left = sender.send(self.catalog.clone());
            }
            consume_budget().await;
        }
        waiting
    }

    async fn pull(&mut self) {
        // Pulled at once, so that further changes cannot delay the waiting requests.
        let pulled: Vec<_> = std::iter::from_fn(|| self.changes.pull()).collect();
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

    /// The current state may contain changes that have not been pulled yet. The next pull has all of them.
    async fn compare_outdated(&mut self) {
        let (state, mut compared) = (self.changes.catalog(), 0);
        // Each turn can begin with a pass over all services, which must not take most of the time.
        let compared_max = COMPARED_PER_TURN.max(self.catalog.services.len() / SERVICES_PER_COMPARED);
        while compared < compared_max
            && let Some((key, service)) = self.outdated.pop()
        {
            for change in &service.deferred {
                apply(&mut self.catalog, change, self.clock.now());
                consume_budget().await;
            }
            compared += self.compare(&state, &key, service.is_first_state).await.max(1);
            self.compared_at.insert(key, state.revision());
        }
        self.changes.wait_processed(state.revision()).await;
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
