//! Follows the changes of the catalog, for indexes that front ends derive from it.

use std::sync::Arc;

use quorate_consensus::Consensus;
use quorate_model::{
    Filter, Include, NamespaceName, ReadableServices, ResetReason, Revision, SubscriptionId, VisibleTarget, WatchScope,
    WatchTarget,
};
use quorate_watch::{Batch, SessionUpdate, WatchSession, Watcher};

use crate::{Error, ReadableCatalog};

/// The changes of some namespaces, for one consumer. A write that waits for its propagation waits for the consumer too.
#[derive(Debug)]
pub struct CatalogFollower {
    consensus: Consensus,
    session: WatchSession,
}

/// A change of the catalog.
#[derive(Debug)]
pub enum CatalogChange {
    /// The changes of consecutive revisions.
    Batches(Vec<Arc<Batch>>),
    /// Individual changes are not available: this is the new state. Changes that it contains may follow once more.
    Replaced(ReadableCatalog),
}

// === impl CatalogFollower ===

impl CatalogFollower {
    /// Follows `namespaces`. The first change contains the whole state. `name` is for operators.
    pub(crate) fn new(
        consensus: Consensus,
        name: &'static str,
        namespaces: impl IntoIterator<Item = NamespaceName>,
    ) -> Result<Self, Error> {
        let watcher = Watcher {
            client: name.parse().ok(),
            session: None,
            address: "this member".to_owned(),
        };
        let hub = consensus.hub();
        let mut session = hub.open_session(watcher).ok_or_else(|| Error::Internal {
            problem: "there is no watch session for a front end".to_owned(),
        })?;
        session.close_on_drop();
        for (number, namespace) in (1..).zip(namespaces) {
            let target = WatchTarget {
                scope: WatchScope::Namespace(namespace),
                filter: Filter {
                    include: Include::All,
                    ..Filter::default()
                },
            };
            let id = SubscriptionId::try_from(number).expect("numbers begin with 1");
            let subscribed = session.subscribe(id, &VisibleTarget::from(target), Err(ResetReason::New));
            subscribed.map_err(|error| Error::Internal {
                problem: format!("a front end cannot follow the catalog: {error:?}"),
            })?;
        }
        Ok(Self { consensus, session })
    }

    /// Waits until there may be a change.
    pub async fn wait(&self) {
        self.session.wait_for_updates().await;
    }

    /// Waits until [`CatalogFollower::pull`] returns all changes up to `revision`.
    pub async fn wait_processed(&self, revision: Revision) {
        self.consensus.hub().wait_processed(revision).await;
    }

    /// The next change, if there is one.
    pub fn pull(&self) -> Option<CatalogChange> {
        loop {
            match self.session.pull()? {
                SessionUpdate::Batches(id, batches) => {
                    if let Some(last) = batches.last() {
                        self.acknowledge(id, last.revision);
                    }
                    return Some(CatalogChange::Batches(batches));
                }
                SessionUpdate::Progress(id, _, revision) => self.acknowledge(id, revision),
                SessionUpdate::Reset(id, _, _) => {
                    // Later changes are sent as batches, because the subscription exists already.
                    let catalog = ReadableCatalog::new(self.consensus.view(), ReadableServices::All);
                    self.session.snapshot_sent(id, catalog.revision());
                    self.acknowledge(id, catalog.revision());
                    return Some(CatalogChange::Replaced(catalog));
                }
            }
        }
    }

    fn acknowledge(&self, id: SubscriptionId, revision: Revision) {
        let acknowledged = self.session.acknowledge(id, revision);
        debug_assert!(acknowledged.is_ok(), "only sent revisions are acknowledged");
    }
}
