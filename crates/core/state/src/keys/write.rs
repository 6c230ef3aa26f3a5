//! The command that writes keys, and its results.

use quorate_model::{
    LeaseId, RequestKey, Revision,
    keys::{KeyName, TransactionParts},
};

/// The characters of a key that a rejection contains. Rejections are retained, so they must be short.
const NAME_CHARS_MAX: usize = 100;

/// A transaction, as a log entry contains it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyWrite {
    /// The conditions and operations.
    pub transaction: TransactionParts,
    /// With a key, the transaction takes effect once, however often it is sent.
    pub key: Option<RequestKey>,
    /// If set, an operation on too many keys is not rejected. It stops early, and the sender repeats the transaction
    /// with the next number.
    pub step: Option<u32>,
    /// Wall-clock milliseconds since the Unix epoch at the proposer; for display only.
    pub written_at_ms: u64,
}

/// The result of a transaction that took effect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct TransactionOutcome {
    /// The revision of its changes. If it changed no key: the highest revision of the keys that it put, or 0.
    pub revision: Revision,
    /// The number of keys and settings that it changed, and of versions that it purged.
    pub changed: u32,
    /// The number of keys that a rollback skipped, because they are locks or have no history.
    pub skipped: u32,
    /// The number of keys that a rollback deleted. Absent without a rollback, and below feature level 4.
    pub deleted: Option<u32>,
    /// The fencing token of its last acquisition; 0 without one.
    pub token: Revision,
    /// Whether another step has to follow.
    pub has_more: bool,
}

/// Why a transaction has no effect, or a key cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyRejection {
    /// The key does not exist.
    #[error("the key {0:?} does not exist")]
    NotFound(Box<str>),
    /// A condition does not hold.
    #[error(
        "condition {index} does not hold: the key {key:?} {}, nothing was done: read the key, and decide again",
        describe(*.current)
    )]
    ConditionFailed {
        /// The position of the condition.
        index: u32,
        /// Its key.
        key: Box<str>,
        /// The revision of the key, if it exists.
        current: Option<Revision>,
    },
    /// Another lease holds the key.
    #[error("the key {key:?} is locked by lease {lease}, nothing was done: wait, or have an operator break the lock")]
    Held {
        /// The key.
        key: Box<str>,
        /// The lease.
        lease: LeaseId,
    },
    /// The last holder of the key may not have noticed its loss yet.
    #[error("the last holder of {key:?} did not release it and may still be working: retry in {remaining_ms} ms")]
    Delayed {
        /// The key.
        key: Box<str>,
        /// The remaining delay, which may turn out longer.
        remaining_ms: u64,
    },
    /// The history does not reach back to the revision.
    #[error("the history of {0:?} does not reach back to that revision: use a later one, or select other keys")]
    VersionGone(Box<str>),
    /// The store is full.
    #[error(
        "the keys would exceed their limit of {0} bytes, nothing was done: delete keys, or raise the limit; \
         `quorate usage` lists the largest prefixes"
    )]
    Full(u64),
    /// The token of a condition is not that of the holder.
    #[error(
        "the lock {0:?} is not held with that token, nothing was done: it is lost, so stop the work that it protects"
    )]
    LockLost(Box<str>),
    /// A holder of the cluster before a restore may not have noticed its loss yet.
    #[error(
        "the cluster was restored, and holders of locks that are newer than its snapshot may still be working: retry in \
         {remaining_ms} ms"
    )]
    Restored {
        /// The remaining delay of all keys.
        remaining_ms: u64,
    },
}

fn describe(current: Option<Revision>) -> String {
    current.map_or_else(
        || "does not exist".to_owned(),
        |revision| format!("has the revision {revision}"),
    )
}

// === impl KeyWrite ===

impl KeyWrite {
    /// The leases that the transaction uses.
    pub fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.transaction.leases().chain(self.key.map(|key| key.lease()))
    }
}

// === impl KeyRejection ===

impl KeyRejection {
    /// The key or the prefix for a rejection: its beginning, if it is long.
    pub fn name(text: &str) -> Box<str> {
        match text.char_indices().nth(NAME_CHARS_MAX) {
            Some((end, _)) => format!("{}…", &text[..end]).into(),
            None => text.into(),
        }
    }

    /// The key does not exist.
    pub fn not_found(name: &KeyName) -> Self {
        Self::NotFound(Self::name(name.as_str()))
    }
}
