//! Applies the changes of this member's state to the catalog, in a task that also hands out its states.

mod index;

use std::sync::Arc;

use quorate_gateway::Reason;
use quorate_model::{NamespaceName, ReadableServices, Revision};
use quorate_registry::{CatalogFollower, Registry, TaskPolicy};
use tokio::{
    sync::{mpsc, oneshot},
    task::coop::consume_budget,
};

use self::index::Index;
#[cfg(test)]
pub(crate) use self::index::apply;
use crate::{
    catalog::Catalog,
    outdated::{Shown, Waiting},
    refusal::Refusal,
};

/// The requests that begin their wait at a time. The gateway limits the number of all requests.
const ARRIVING_MAX: usize = 1_024;

type Request = (Shown, Waiting);

/// The source of states of the catalog.
#[derive(Debug)]
pub(crate) struct Follower {
    changes: Arc<CatalogFollower>,
    requests: mpsc::Sender<Request>,
}

/// The state of the task. It yields during long changes, so that renewals do not wait for it.
struct Following {
    changes: Arc<CatalogFollower>,
    index: Index,
}

// === impl Follower ===

impl Follower {
    pub(crate) fn start(registry: &Registry) -> Self {
        let changes = Arc::new(registry.follow([NamespaceName::default()]));
        let (requests, received) = mpsc::channel(ARRIVING_MAX);
        let following = Following {
            changes: Arc::clone(&changes),
            index: Index::new(Arc::clone(registry.clock())),
        };
        (registry.tasks()).spawn("eureka-catalog", TaskPolicy::Essential, following.run(received));
        Self { changes, requests }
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
        let (mut arrived, mut ready) = (Vec::<Request>::new(), Vec::new());
        loop {
            // Pulled at once, so that further changes cannot delay the waiting requests.
            let (pulled, state) = (self.changes.pull(), self.changes.catalog());
            self.index.apply_pulled(pulled, &state).await;
            for (shown, request) in arrived.drain(..) {
                ready.extend(self.index.outdated().wait(shown, request, &state));
                consume_budget().await;
            }
            drop(state);
            for request in ready.drain(..) {
                let _client_has_left = request.send(self.index.catalog().clone());
                consume_budget().await;
            }
            if self.index.outdated().is_idle() {
                tokio::select! {
                    () = self.changes.wait() => {}
                    1.. = requests.recv_many(&mut arrived, ARRIVING_MAX) => {}
                }
            } else {
                let state = self.changes.catalog();
                ready = self.index.compare_outdated(&state).await;
                self.changes.wait_processed(state.revision()).await;
                arrived.extend(std::iter::from_fn(|| requests.try_recv().ok()).take(ARRIVING_MAX));
            }
        }
    }
}
