//! The configuration store: keys with a history, transactions, watches and locks.
//!
//! ```no_run
//! use quorate_client::{Client, keys::LockOptions, model::{NamespaceName, keys::Requires}};
//!
//! # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
//! let keys = client.keys(NamespaceName::default());
//! keys.put("app/port".parse()?, "8080".parse()?).await?;
//!
//! let lock = keys.lock("app/migration".parse()?, LockOptions::default()).await?;
//! let fenced = keys.transaction().require("app/migration".parse()?, Requires::Token(lock.token()));
//! keys.transact(fenced.put("app/schema".parse()?, "2".parse()?)).await?;
//! lock.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! Names, values and transactions are types of [`model::keys`](quorate_model::keys).

use quorate_model::{Consistency, NamespaceName, Propagate, keys::Comment};

use crate::Client;

mod background;
mod cache;
mod lock;
mod reads;
mod request_lease;
mod response;
mod strict_lease;
mod watcher;
mod writes;

pub use cache::KeyCache;
pub use lock::{Lock, LockOptions};
pub(crate) use request_lease::RequestLeases;
pub use response::{KeyPage, KeyStore, RollbackPreview, Written};
pub use watcher::{KeyEvent, KeyWatcher};

/// The keys of one namespace. Created by [`Client::keys`], and cheap to clone.
///
/// # Writes take effect once
///
/// A write has a request key, and is repeated through other members until one responds or the deadline passes. Only then
/// does it fail with [`Error::OutcomeUnknown`](crate::Error::OutcomeUnknown).
///
/// Request keys belong to a strict lease, which the client requests before its first write, within a deadline of its
/// own. All clones use it for 10 s. It is not renewed, so there is nothing to close. If the cluster refuses the lease, a
/// write is sent without a request key, and is not repeated after a lost response.
///
/// # Errors
///
/// | [`Error::reason`](crate::Error::reason) | Meaning |
/// |---|---|
/// | `STALE_GENERATION` | A condition does not hold. |
/// | `ALREADY_EXISTS` | Another lease holds the key, or its lock delay is not over. |
/// | `NOT_FOUND` | The key or the version does not exist. |
/// | `LIMIT_EXCEEDED` | The store is full, or a transaction changes too many keys. |
#[derive(Debug, Clone)]
pub struct Keys {
    /// Has the namespace, the consistency and the propagation barrier.
    client: Client,
    comment: Comment,
    undoable: bool,
}

// === impl Client ===

impl Client {
    /// Returns the keys of a namespace. Their reads are linearizable, regardless of the consistency of this client.
    #[must_use]
    pub fn keys(&self, namespace: NamespaceName) -> Keys {
        let client = self.with_namespace(namespace);
        Keys {
            client: client.with_consistency(Consistency::Linearizable),
            comment: Comment::default(),
            undoable: false,
        }
    }
}

// === impl Keys ===

impl Keys {
    /// Sets the consistency of reads.
    #[must_use]
    pub fn consistency(mut self, consistency: Consistency) -> Self {
        self.client = self.client.with_consistency(consistency);
        self
    }

    /// Lets writes wait until every member and every watcher has the change: see [`Written::propagation`]. The default is
    /// the setting of [`Client::with_propagation`].
    #[must_use]
    pub fn propagate(mut self, propagate: Propagate) -> Self {
        self.client = self.client.with_propagation(propagate);
        self
    }

    /// Sets the comment that is stored with new versions.
    #[must_use]
    pub fn comment(mut self, comment: Comment) -> Self {
        self.comment = comment;
        self
    }

    /// Lets a deletion or a rollback fail with `LIMIT_EXCEEDED` if the history cannot keep the values that it removes.
    #[must_use]
    pub fn undoable(mut self, undoable: bool) -> Self {
        self.undoable = undoable;
        self
    }

    fn namespace(&self) -> &NamespaceName {
        &self.client.namespace
    }
}
