//! Applies the changes of this member's state to the catalog, in a task that also hands out its states.

use std::{sync::Arc, time::Duration};

use quorate_gateway::Reason;
use quorate_model::{Clock, InstanceChange, NamespaceName, Revision};
use quorate_registry::{CatalogChange, CatalogFollower, Error, ReadableCatalog, Registry, TaskPolicy};
use tokio::{
    sync::{mpsc, oneshot},
    task::coop::consume_budget,
};

use crate::{
    catalog::{Catalog, Name},
    history::{Gaps, RETENTION},
    refusal::Refusal,
};

/// The requests that get the same state. Further ones wait for the next one.
const WAITING_MAX: usize = 1_024;

/// The entries up to this revision form a cluster, and cannot both register and remove an instance.
const FORMATION_REVISION_MAX: u64 = 3;

/// The source of states of the catalog.
#[derive(Debug)]
pub(crate) struct Follower {
    changes: Arc<CatalogFollower>,
    requests: mpsc::Sender<oneshot::Sender<Catalog>>,
}

impl Follower {
    pub(crate) fn start(registry: &Registry) -> Result<Self, Error> {
        let changes = Arc::new(registry.follow([NamespaceName::default()])?);
        let (requests, received) = mpsc::channel(WAITING_MAX);
        let following = follow(Arc::clone(&changes), received, Arc::clone(registry.clock()));
        (registry.tasks()).spawn("eureka-catalog", TaskPolicy::Essential, following);
        Ok(Self { changes, requests })
    }

    /// The current state, which contains a revision that this member has applied.
    pub(crate) async fn catalog(&self, revision: Revision) -> Result<Catalog, Refusal> {
        self.changes.wait_processed(revision).await;
        let (sender, catalog) = oneshot::channel();
        let _has_stopped = self.requests.send(sender).await;
        let stopping = |_| Refusal::new(Reason::Stopping, "this member is shutting down: use another member");
        catalog.await.map_err(stopping)
    }
}

/// Never returns. It yields during long changes, so that renewals do not wait for it.
async fn follow(
    changes: Arc<CatalogFollower>,
    mut requests: mpsc::Receiver<oneshot::Sender<Catalog>>,
    clock: Arc<dyn Clock>,
) {
    let (mut catalog, mut waiting) = (Catalog::default(), Vec::new());
    loop {
        // Pulled at once, so that further changes cannot delay the waiting requests.
        let pulled: Vec<_> = std::iter::from_fn(|| changes.pull()).collect();
        for change in pulled {
            match change {
                CatalogChange::Replaced(state) => replace(&mut catalog, &state, &*clock).await,
                CatalogChange::Batches(batches) => {
                    let applied = catalog.revision;
                    for batch in batches.iter().filter(|batch| batch.revision > applied) {
                        for change in batch.items.iter().filter_map(|item| item.instance()) {
                            apply(&mut catalog, change, clock.now());
                            consume_budget().await;
                        }
                        catalog.revision = batch.revision;
                    }
                }
            }
        }
        catalog.expire(clock.now());
        for request in waiting.drain(..) {
            let _client_has_left = oneshot::Sender::send(request, catalog.clone());
        }
        tokio::select! {
            () = changes.wait() => {}
            1.. = requests.recv_many(&mut waiting, WAITING_MAX) => {}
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

/// Continues with a state whose individual changes are not available, such as a snapshot. Its differences are changes.
///
/// The first state has no predecessor, so its recent registrations count. A client that lacks none of these and still has
/// a removed instance computes another hash.
async fn replace(catalog: &mut Catalog, state: &ReadableCatalog, clock: &dyn Clock) {
    let (previous, now, now_ms) = (catalog.clone(), clock.now(), clock.wall_ms());
    let is_first = previous.all().next().is_none();
    for entry in previous.all() {
        let current = state.instance(entry.key());
        if current.is_none_or(|current| Name::of(&current.instance) != entry.name) {
            catalog.remove(&entry.name, entry.key(), Some(now));
        }
        consume_budget().await;
    }
    let namespace = NamespaceName::default();
    let services: Vec<_> = state.services(&namespace).collect();
    for service in services {
        for instance in state.instances(service) {
            let age = Duration::from_millis(now_ms.saturating_sub(instance.registered_at_ms()));
            catalog.put(instance, (!is_first || age < RETENTION).then_some(now));
            consume_budget().await;
        }
    }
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
