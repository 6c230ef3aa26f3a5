//! Follows the changes of the catalog, for indexes that front ends derive from it.

use std::sync::Arc;

use quorate_consensus::Consensus;
use quorate_model::{NamespaceName, Revision};
use quorate_watch::{CatalogChange, Follower};

use crate::{ReadableCatalog, access::Grants};

/// The changes of some namespaces, for one consumer.
#[derive(Debug)]
pub struct CatalogFollower {
    consensus: Consensus,
    changes: Arc<Follower>,
}

impl CatalogFollower {
    /// Follows `namespaces`. The first change is a replacement.
    pub(crate) fn new(consensus: Consensus, namespaces: impl IntoIterator<Item = NamespaceName>) -> Self {
        let changes = consensus.hub().follow(namespaces.into_iter().collect());
        Self { consensus, changes }
    }

    /// Waits until there may be a change.
    pub async fn wait(&self) {
        self.changes.wait().await;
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

    /// Everything that has happened since the last call.
    pub fn pull(&self) -> CatalogChange {
        self.changes.pull()
    }
}
