//! Transactions: every write of keys is one.

use super::{
    Comment, KeyAction, KeyName, KeyPermission, KeyPrefix, KeyRange, KeyScope, Value,
    limits::{
        HISTORY_DEPTH_DEFAULT, HISTORY_DEPTH_MAX, OPERATIONS_MAX, SMALL_LOCK_LEN_MAX, STORE_LEN_DEFAULT, STORE_LEN_MAX,
    },
};
use crate::{InvalidValue, LeaseId, NamespaceName, Revision, error::check_count};

/// Operations on the keys of one namespace. If all conditions hold, all operations take effect, in their order and at
/// one revision. Otherwise none does.
///
/// ```
/// # use quorate_model::{NamespaceName, keys::{Requires, Transaction}};
/// let transaction = Transaction::new(NamespaceName::default())
///     .require("app/port".parse()?, Requires::Absent)
///     .put("app/port".parse()?, "8080".parse()?)
///     .comment("first deployment".parse()?);
/// # Ok::<(), quorate_model::InvalidValue>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a transaction has no effect until it is sent"]
pub struct Transaction(TransactionParts);

/// The content of a [`Transaction`], for members. It is not part of the stable interface.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransactionParts {
    /// The namespace of all keys.
    pub namespace: NamespaceName,
    /// They apply to the state before the first operation.
    pub conditions: Vec<(KeyName, Requires)>,
    /// Each sees the effects of the earlier ones.
    pub operations: Vec<Operation>,
    /// It is stored with each new version.
    pub comment: Comment,
    /// Whether writes of held keys break their locks, instead of being rejected.
    pub force: bool,
}

/// What a condition requires of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requires {
    /// It does not exist.
    Absent,
    /// It exists.
    Exists,
    /// Its last change has this revision.
    Revision(Revision),
    /// It is held with this fencing token. This also allows the transaction to write the key; a deletion breaks the lock.
    Token(Revision),
}

/// An operation of a [`Transaction`], whose methods describe them. It is not part of the stable interface.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the methods of a transaction are the documentation")]
pub enum Operation {
    Put {
        name: KeyName,
        value: Value,
        flags: u64,
    },
    Delete(KeyRange),
    Rollback {
        range: KeyRange,
        to: Revision,
    },
    Purge(KeyRange),
    Acquire {
        name: KeyName,
        lease: LeaseId,
        value: Option<Value>,
        keep: bool,
    },
    Release {
        name: KeyName,
        lease: LeaseId,
        token: Revision,
    },
    Break(KeyName),
    SetHistoryDepth {
        prefix: KeyPrefix,
        depth: Option<HistoryDepth>,
    },
}

/// The number of earlier versions that a key keeps: 0 to 100, by default 10.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HistoryDepth(u8);

/// The limit for the size of all keys with their values and comments: 1 MiB to 2 GiB, by default 256 MiB.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoreSize(u64);

// === impl Transaction ===

impl Transaction {
    /// A transaction without conditions and operations.
    pub fn new(namespace: NamespaceName) -> Self {
        Self(TransactionParts {
            namespace,
            ..TransactionParts::default()
        })
    }

    /// Adds a condition.
    pub fn require(mut self, name: KeyName, required: Requires) -> Self {
        self.0.conditions.push((name, required));
        self
    }

    /// Sets the comment for the history.
    pub fn comment(mut self, comment: Comment) -> Self {
        self.0.comment = comment;
        self
    }

    /// Lets writes of held keys break their locks, as [`Transaction::break_lock`] does.
    pub fn force(mut self) -> Self {
        self.0.force = true;
        self
    }

    /// Creates or replaces a key, with the flags 0.
    pub fn put(self, name: KeyName, value: Value) -> Self {
        self.put_with_flags(name, value, 0)
    }

    /// Creates or replaces a key.
    pub fn put_with_flags(self, name: KeyName, value: Value, flags: u64) -> Self {
        self.with(Operation::Put { name, value, flags })
    }

    /// Deletes a key, or all keys with a prefix. The deletion of a prefix breaks the locks below it.
    pub fn delete(self, range: impl Into<KeyRange>) -> Self {
        self.with(Operation::Delete(range.into()))
    }

    /// Writes a key, or all keys with a prefix, as they were at a revision. Skips held keys, and below a prefix those
    /// without history.
    pub fn rollback(self, range: impl Into<KeyRange>, to: Revision) -> Self {
        let range = range.into();
        self.with(Operation::Rollback { range, to })
    }

    /// Erases the earlier versions of a key, or of all keys with a prefix, including those that this transaction
    /// replaces.
    pub fn purge(self, range: impl Into<KeyRange>) -> Self {
        self.with(Operation::Purge(range.into()))
    }

    /// Acquires the lock on a key for a strict lease, and sets its value if there is one. A key that does not exist is
    /// created, and is deleted when it becomes free, unless `keep` is set.
    pub fn acquire(self, name: KeyName, lease: LeaseId, value: Option<Value>, keep: bool) -> Self {
        self.with(Operation::Acquire {
            name,
            lease,
            value,
            keep,
        })
    }

    /// Releases a lock of the caller's own lease, if it is still held with this token. A release does not notify the
    /// holder: any other caller has to [break](Self::break_lock) the lock.
    pub fn release(self, name: KeyName, lease: LeaseId, token: Revision) -> Self {
        self.with(Operation::Release { name, lease, token })
    }

    /// Ends the lease that holds a key. All its keys become free, and can be acquired when the holder must have noticed.
    pub fn break_lock(self, name: KeyName) -> Self {
        self.with(Operation::Break(name))
    }

    /// Sets the number of earlier versions for the keys with a prefix, from their next change on. `None` removes the
    /// setting.
    pub fn set_history_depth(self, prefix: KeyPrefix, depth: Option<HistoryDepth>) -> Self {
        self.with(Operation::SetHistoryDepth { prefix, depth })
    }

    /// The content.
    #[doc(hidden)]
    pub fn into_parts(self) -> TransactionParts {
        self.0
    }

    fn with(mut self, operation: Operation) -> Self {
        self.0.operations.push(operation);
        self
    }
}

// === impl TransactionParts ===

impl TransactionParts {
    /// Rejects a transaction with too many conditions or operations.
    pub fn check_counts(&self) -> Result<(), InvalidValue> {
        check_count("conditions of a transaction", self.conditions.len(), OPERATIONS_MAX)?;
        check_count("operations of a transaction", self.operations.len(), OPERATIONS_MAX)
    }

    /// The keys that the operations may change.
    pub fn written(&self) -> impl Iterator<Item = KeyScope> {
        let ranges = self.operations.iter().map(Operation::range);
        ranges.map(|range| KeyScope::new(self.namespace.clone(), range))
    }

    /// The permissions that the transaction needs. Even a transaction without operations is a log entry.
    pub fn permissions(&self) -> impl Iterator<Item = KeyPermission> {
        let read = self.conditions.iter().map(|(name, _)| {
            let scope = KeyScope::new(self.namespace.clone(), name.clone());
            KeyPermission::Scope(KeyAction::Read, scope)
        });
        let written = self
            .written()
            .map(|scope| KeyPermission::Scope(KeyAction::Write, scope));
        let any = self
            .operations
            .is_empty()
            .then_some(KeyPermission::Any(KeyAction::Write));
        written.chain(any).chain(read)
    }

    /// The leases for which the transaction acquires locks.
    pub fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.operations.iter().filter_map(|operation| {
            let Operation::Acquire { lease, .. } = operation else {
                return None;
            };
            Some(*lease)
        })
    }

    /// Whether the transaction rolls a prefix back. That examines all its keys, even if none changes.
    pub fn rolls_prefix_back(&self) -> bool {
        (self.operations.iter()).any(|it| matches!(it, Operation::Rollback { range, .. } if range.is_prefix()))
    }

    /// Whether a full store or disk may refuse the transaction. Deletions and small locks are always accepted.
    pub fn grows(&self) -> bool {
        self.operations.iter().any(|operation| match operation {
            Operation::Put { .. } | Operation::Rollback { .. } => true,
            Operation::Acquire { value, .. } => value.as_ref().is_some_and(|value| value.len() > SMALL_LOCK_LEN_MAX),
            Operation::Delete(_)
            | Operation::Purge(_)
            | Operation::Release { .. }
            | Operation::Break(_)
            | Operation::SetHistoryDepth { .. } => false,
        })
    }
}

// === impl Operation ===

impl Operation {
    /// The keys that the operation applies to.
    pub fn range(&self) -> KeyRange {
        match self {
            Self::Put { name, .. } | Self::Acquire { name, .. } | Self::Release { name, .. } | Self::Break(name) => {
                name.clone().into()
            }
            Self::Delete(range) | Self::Rollback { range, .. } | Self::Purge(range) => range.clone(),
            Self::SetHistoryDepth { prefix, .. } => prefix.clone().into(),
        }
    }

    /// The verb for the audit.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Put { .. } => "put",
            Self::Delete(_) => "delete",
            Self::Rollback { .. } => "rollback",
            Self::Purge(_) => "purge",
            Self::Acquire { .. } => "acquire",
            Self::Release { .. } => "release",
            Self::Break(_) => "break",
            Self::SetHistoryDepth { .. } => "set-history-depth",
        }
    }
}

// === impl HistoryDepth ===

impl HistoryDepth {
    /// No earlier versions.
    pub const NONE: Self = Self(0);

    /// The number of versions.
    pub const fn get(self) -> u8 {
        self.0
    }
}

impl Default for HistoryDepth {
    fn default() -> Self {
        Self(HISTORY_DEPTH_DEFAULT)
    }
}

impl TryFrom<u32> for HistoryDepth {
    type Error = InvalidValue;

    fn try_from(depth: u32) -> Result<Self, InvalidValue> {
        let allowed = u8::try_from(depth).ok().filter(|depth| *depth <= HISTORY_DEPTH_MAX);
        let problem = || format!("{depth} is not one of 0–{HISTORY_DEPTH_MAX}");
        allowed
            .map(Self)
            .ok_or_else(|| InvalidValue::new("depth of the history", problem()))
    }
}

// === impl StoreSize ===

impl StoreSize {
    /// The size in bytes.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl Default for StoreSize {
    fn default() -> Self {
        Self(STORE_LEN_DEFAULT)
    }
}

impl TryFrom<u64> for StoreSize {
    type Error = InvalidValue;

    fn try_from(bytes: u64) -> Result<Self, InvalidValue> {
        if !((1 << 20)..=STORE_LEN_MAX).contains(&bytes) {
            let problem = format!("{bytes} bytes are not between 1 MiB and 2 GiB");
            return Err(InvalidValue::new("size of the store", problem));
        }
        Ok(Self(bytes))
    }
}
