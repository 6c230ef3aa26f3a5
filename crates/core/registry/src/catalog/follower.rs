//! Follows the changes of the catalog, for indexes that front ends derive from it.

use std::sync::Arc;

use quorate_consensus::Consensus;
use quorate_model::{
    Filter, Include, NamespaceName, ResetReason, Revision, SubscriptionId, VisibleTarget, WatchScope, WatchTarget,
};
use quorate_watch::{Batch, SessionUpdate, WatchSession};

use crate::{Error, ReadableCatalog, access::Grants};

/// The changes of some namespaces, for one consumer.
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
    /// Follows `namespaces`. The first change contains the whole state.
    pub(crate) fn new(
        consensus: Consensus,
        namespaces: impl IntoIterator<Item = NamespaceName>,
    ) -> Result<Self, Error> {
        let session = consensus.hub().open_internal_session();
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

    /// The revision up to which [`CatalogFollower::pull`] returns all changes.
    pub fn processed(&self) -> Revision {
        self.consensus.hub().position().1
    }

    /// The current state, which contains all changes that were pulled.
    pub fn catalog(&self) -> ReadableCatalog {
        ReadableCatalog::new(self.consensus.view(), Grants::Everything)
    }

    /// The next change, if there is one.
    pub fn pull(&self) -> Option<CatalogChange> {
        loop {
            match self.session.pull()? {
                SessionUpdate::Batches(_, batches) => return Some(CatalogChange::Batches(batches)),
                SessionUpdate::Progress(..) => {}
                SessionUpdate::Reset(id, _, _) => {
                    // Later changes are sent as batches, because the subscription exists already.
                    let catalog = self.catalog();
                    self.session.snapshot_sent(id, catalog.revision());
                    return Some(CatalogChange::Replaced(catalog));
                }
            }
        }
    }
}
