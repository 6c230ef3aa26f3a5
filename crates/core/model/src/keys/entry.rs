//! Keys with their values, and their versions.

use std::{fmt, str::FromStr, sync::Arc};

use bytes::Bytes;

use super::{Comment, ConsulSessionId, Key, limits::VALUE_LEN_MAX};
use crate::{Incarnation, InvalidValue, LeaseId, Revision, TokenId};

/// The value of a key: any bytes, at most 512 KiB. Cheap to clone. Its debug format shows only its length.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Value(Bytes);

/// A key with its value, as one transaction has left it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyEntry {
    /// The key.
    pub key: Key,
    /// The value.
    pub value: Value,
    /// A number that clients store beside the value.
    pub flags: u64,
    /// The revision at which the key was created.
    pub create_revision: Revision,
    /// The holder, while the key is a lock.
    pub holder: Option<KeyHolder>,
    /// The acquisitions through the Consul API since its last plain write. Only members know the number.
    #[doc(hidden)]
    pub lock_index: u64,
    /// The change that wrote this version.
    pub stamp: Stamp,
}

/// The holder of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyHolder {
    /// Its strict lease.
    pub lease: LeaseId,
    /// The fencing token: the revision of the acquisition. Each later holder has a higher one.
    pub token: Revision,
    /// Whether the key is deleted when it becomes free.
    pub is_ephemeral: bool,
    /// Whether the holder is a session with neither a TTL nor checks, which keeps the lock if its process dies.
    pub never_ends: bool,
    pub(super) session_nonce: Option<Incarnation>,
}

/// When, by whom and why a key was changed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stamp {
    /// The revision of the change.
    pub revision: Revision,
    /// Wall-clock milliseconds since the Unix epoch; for display only. Absent if a lease has ended.
    pub at_ms: Option<u64>,
    /// The caller, if it had a valid token.
    pub author: Option<Author>,
    /// The comment of the transaction.
    pub comment: Comment,
}

/// The caller that changed a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Author {
    /// The bearer of this token.
    Token(TokenId),
    /// The bearer of the administrator token of a member.
    Administrator,
}

/// The deletion of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deletion {
    /// The key.
    pub key: Key,
    /// The change that deleted it.
    pub stamp: Stamp,
}

/// A version of a key, in its history or in a watch. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyVersion {
    /// The key was created or changed.
    Put(Arc<KeyEntry>),
    /// The key was deleted.
    Deleted(Arc<Deletion>),
}

// === impl Value ===

impl Value {
    /// Creates a value.
    pub fn new(bytes: impl Into<Bytes>) -> Result<Self, InvalidValue> {
        let bytes = bytes.into();
        if bytes.len() > VALUE_LEN_MAX {
            let problem = format!("{} bytes are over the limit of {VALUE_LEN_MAX}: split it", bytes.len());
            return Err(InvalidValue::new("value", problem));
        }
        Ok(Self(bytes))
    }

    /// The bytes.
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }
}

impl std::ops::Deref for Value {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl FromStr for Value {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        Self::new(text.to_owned())
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Value({} bytes)", self.0.len())
    }
}

// === impl KeyEntry ===

impl KeyEntry {
    /// A key that the change `stamp` creates, without flags or a holder.
    pub fn new(key: Key, value: Value, stamp: Stamp) -> Self {
        Self {
            key,
            value,
            flags: 0,
            create_revision: stamp.revision,
            holder: None,
            lock_index: 0,
            stamp,
        }
    }

    /// The revision of the last change.
    pub fn revision(&self) -> Revision {
        self.stamp.revision
    }

    /// Whether the key exists only while it is held. Such a key leaves no history.
    pub fn is_ephemeral(&self) -> bool {
        self.holder.is_some_and(|holder| holder.is_ephemeral)
    }

    /// The bytes that count towards the size of the store: those of the name, the value and the comment.
    pub fn size(&self) -> usize {
        self.key.name.as_str().len() + self.value.len() + self.stamp.comment.as_str().len()
    }
}

// === impl KeyHolder ===

impl KeyHolder {
    /// Creates a holder.
    pub fn new(lease: LeaseId, token: Revision, is_ephemeral: bool) -> Self {
        Self {
            lease,
            token,
            is_ephemeral,
            never_ends: false,
            session_nonce: None,
        }
    }

    /// The same holder as a session of the Consul API, whose lease has this incarnation.
    #[must_use]
    pub fn of_session(self, nonce: Incarnation, never_ends: bool) -> Self {
        Self {
            never_ends,
            session_nonce: Some(nonce),
            ..self
        }
    }

    /// The session, if the lock was acquired through the Consul API. Such a lock is advisory: any writer may change its key.
    pub fn session(&self) -> Option<ConsulSessionId> {
        Some(ConsulSessionId::new(self.session_nonce?.get(), self.lease))
    }
}

// === impl Stamp ===

impl Stamp {
    /// Creates a stamp.
    pub fn new(revision: Revision, at_ms: Option<u64>, author: Option<Author>, comment: Comment) -> Self {
        Self {
            revision,
            at_ms,
            author,
            comment,
        }
    }
}

// === impl Author ===

impl Author {
    const ADMINISTRATOR: &str = "administrator";
}

/// The id of the token, or `administrator`.
impl fmt::Display for Author {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Token(id) => id.fmt(f),
            Self::Administrator => f.pad(Self::ADMINISTRATOR),
        }
    }
}

impl FromStr for Author {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        if text == Self::ADMINISTRATOR {
            return Ok(Self::Administrator);
        }
        text.parse().map(Self::Token)
    }
}

// === impl KeyVersion ===

impl KeyVersion {
    /// The key.
    pub fn key(&self) -> &Key {
        match self {
            Self::Put(entry) => &entry.key,
            Self::Deleted(deletion) => &deletion.key,
        }
    }

    /// The change that wrote this version.
    pub fn stamp(&self) -> &Stamp {
        match self {
            Self::Put(entry) => &entry.stamp,
            Self::Deleted(deletion) => &deletion.stamp,
        }
    }

    /// The key with its value; none for a deletion.
    pub fn entry(&self) -> Option<&Arc<KeyEntry>> {
        match self {
            Self::Put(entry) => Some(entry),
            Self::Deleted(_) => None,
        }
    }

    /// The part of [`KeyVersion::size`] that does not depend on the name, the comment and the value.
    pub const OVERHEAD: usize = 320;

    /// The approximate memory of the version in bytes. It decides which versions the history drops, so it must never
    /// change.
    pub fn size(&self) -> usize {
        let texts = self.key().name.as_str().len() + self.stamp().comment.as_str().len();
        Self::OVERHEAD + texts + self.entry().map_or(0, |entry| entry.value.len())
    }
}
