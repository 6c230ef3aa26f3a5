//! Applies the changes of this member's state to the catalog, in a task that also hands out its states.

mod index;

use std::sync::Arc;

use quorate_gateway::Reason;
use quorate_model::{NamespaceName, Revision};
use quorate_registry::{CatalogFollower, Registry, TaskPolicy};
use tokio::sync::{mpsc, oneshot};

use self::index::Index;
#[cfg(test)]
pub(crate) use self::index::apply;
use crate::{catalog::Catalog, refusal::Refusal};

/// The requests that get a state at a time. The gateway limits the number of all requests.
const REQUESTS_MAX: usize = 1_024;

type Request = oneshot::Sender<Catalog>;

/// The source of states of the catalog.
#[derive(Debug)]
pub(crate) struct Follower {
    changes: Arc<CatalogFollower>,
    requests: mpsc::Sender<Request>,
}

impl Follower {
    pub(crate) fn start(registry: &Registry) -> Self {
        let changes = Arc::new(registry.follow([NamespaceName::default()]));
        let (requests, received) = mpsc::channel(REQUESTS_MAX);
        let following = follow(Arc::clone(&changes), Index::new(Arc::clone(registry.clock())), received);
        registry
            .tasks()
            .spawn("eureka-catalog", TaskPolicy::Essential, following);
        Self { changes, requests }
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
async fn follow(changes: Arc<CatalogFollower>, mut index: Index, mut requests: mpsc::Receiver<Request>) {
    let mut arrived = Vec::<Request>::new();
    loop {
        let pulled = changes.pull();
        let state = changes.catalog();
        index.apply_pulled(&pulled, &state).await;
        changes.wait_processed(state.revision()).await;
        drop(state);
        for request in arrived.drain(..) {
            let _client_has_left = request.send(index.catalog().clone());
        }
        tokio::select! {
            () = changes.wait() => {}
            1.. = requests.recv_many(&mut arrived, REQUESTS_MAX) => {}
        }
    }
}
