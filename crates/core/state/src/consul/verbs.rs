//! The operations of the Consul API on keys, and their results.

use quorate_model::{
    LeaseId, NamespaceName, Revision,
    keys::{
        ConsulSessionId, KeyAction, KeyEntry, KeyName, KeyPermission, KeyPrefix, KeyRange, KeyScope, Value,
        limits::SMALL_LOCK_LEN_MAX,
    },
};

/// The bytes that a transaction without writes may read. As JSON, they fit into a response.
pub(crate) const READ_LEN_MAX: usize = 32 << 20;

/// The same for a transaction with writes. Every member reads them, and the leader sends them in one message.
pub(crate) const READ_WITH_WRITES_LEN_MAX: usize = 2 << 20;

/// The verbs of one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verbs {
    /// Each sees the effects of the earlier ones.
    pub verbs: Vec<Verb>,
    /// Whether the outcome contains entries. Otherwise the deletion of a large tree may take several steps.
    pub is_transaction: bool,
    /// Wall-clock milliseconds since the Unix epoch at the proposer; for display only.
    pub written_at_ms: u64,
}

/// An operation on keys of the default namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verb {
    /// An operation on one key.
    Key(KeyName, KeyVerb),
    /// Returns all keys with a prefix.
    GetTree(KeyPrefix),
    /// Deletes all keys with a prefix.
    DeleteTree(KeyPrefix),
}

/// An operation on one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyVerb {
    /// Writes the key, whether or not a session holds it.
    Set(Content),
    /// The same if the key has this revision; 0 requires that it does not exist.
    Cas(Content, Revision),
    /// Acquires and writes the key.
    Lock(Content, ConsulSessionId),
    /// Releases and writes the key.
    Unlock(Content, ConsulSessionId),
    /// Deletes the key, whether or not a session holds it.
    Delete,
    /// The same unless the key has another revision.
    DeleteCas(Revision),
    /// Returns the key, which must exist.
    Get,
    /// Returns the key, or an empty entry.
    GetOrEmpty,
    /// Requires that the key has this revision.
    CheckIndex(Revision),
    /// Requires that the key exists, and has this holder or none.
    CheckSession(Option<ConsulSessionId>),
    /// Requires that the key does not exist.
    CheckNotExists,
}

/// What a verb writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    /// The value.
    pub value: Value,
    /// The flags.
    pub flags: u64,
}

/// A key as the Consul API shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsulEntry {
    /// The key.
    pub name: KeyName,
    /// Its flags, and its value unless the verb omits it.
    pub content: Content,
    /// See [`KeyEntry::lock_index`].
    pub lock_index: u64,
    /// The holder. A strict lease of the native API has an id with the nonce 0.
    pub session: Option<ConsulSessionId>,
    /// The revision of its creation.
    pub create_revision: Revision,
    /// The revision of its last change.
    pub revision: Revision,
}

/// The result of [`Verbs`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VerbOutcome {
    /// All verbs took effect, and returned these entries.
    Done(Vec<ConsulEntry>),
    /// A part of a tree was deleted. The sender repeats the command for the rest.
    Partial,
    /// No verb took effect. These have failed, each with its position.
    Failed(Vec<(u32, VerbFailure)>),
}

/// Why a verb has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VerbFailure {
    /// The key does not exist.
    Missing,
    /// The key exists.
    Exists,
    /// The key has this other revision; 0 if it does not exist.
    OtherRevision(Revision),
    /// The key has this other holder, or none.
    OtherHolder(Option<ConsulSessionId>),
    /// The session does not exist.
    InvalidSession,
    /// The lock delay of the key has not ended.
    Delayed,
    /// This strict lease of the native API holds the key, or a key of the tree.
    NativeLock(LeaseId),
}

// === impl Verbs ===

impl Verbs {
    /// Maximum number of verbs: that of Consul since its version 1.14.
    pub const COUNT_MAX: usize = 128;

    /// The permissions that the verbs need.
    pub fn permissions(&self) -> impl Iterator<Item = KeyPermission> {
        let own = self.verbs.iter().map(|verb| {
            let action = if verb.writes() {
                KeyAction::Write
            } else {
                KeyAction::Read
            };
            KeyPermission::Scope(action, verb.scope())
        });
        own.chain([KeyPermission::Any(KeyAction::Read)])
    }

    /// The leases whose locks the verbs acquire or release.
    pub fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.key_verbs().filter_map(|verb| {
            let (KeyVerb::Lock(_, session) | KeyVerb::Unlock(_, session)) = verb else {
                return None;
            };
            Some(session.lease())
        })
    }

    /// Whether a verb may change a key.
    pub fn writes(&self) -> bool {
        self.verbs.iter().any(Verb::writes)
    }

    /// Whether the outcome may be far longer than the command.
    pub fn returns_values(&self) -> bool {
        (self.verbs.iter()).any(|verb| {
            matches!(
                verb,
                Verb::GetTree(_) | Verb::Key(_, KeyVerb::Get | KeyVerb::GetOrEmpty)
            )
        })
    }

    /// Whether a full store or disk may refuse the verbs. Deletions and small locks are always accepted.
    pub(crate) fn grows(&self) -> bool {
        self.key_verbs().any(|verb| {
            if let KeyVerb::Lock(content, _) | KeyVerb::Unlock(content, _) = verb {
                return content.value.len() > SMALL_LOCK_LEN_MAX;
            }
            matches!(verb, KeyVerb::Set(_) | KeyVerb::Cas(..))
        })
    }

    fn key_verbs(&self) -> impl Iterator<Item = &KeyVerb> {
        self.verbs.iter().filter_map(|verb| match verb {
            Verb::Key(_, verb) => Some(verb),
            Verb::GetTree(_) | Verb::DeleteTree(_) => None,
        })
    }
}

// === impl Verb ===

impl Verb {
    /// The keys that the verb applies to.
    pub fn scope(&self) -> KeyScope {
        let range: KeyRange = match self {
            Self::Key(name, _) => name.clone().into(),
            Self::GetTree(prefix) | Self::DeleteTree(prefix) => prefix.clone().into(),
        };
        KeyScope::new(NamespaceName::default(), range)
    }

    /// The name for the audit; none if the verb changes nothing.
    pub const fn change(&self) -> Option<&'static str> {
        match self {
            Self::Key(_, KeyVerb::Set(_) | KeyVerb::Cas(..)) => Some("put"),
            Self::Key(_, KeyVerb::Lock(..)) => Some("acquire"),
            Self::Key(_, KeyVerb::Unlock(..)) => Some("release"),
            Self::Key(_, KeyVerb::Delete | KeyVerb::DeleteCas(_)) | Self::DeleteTree(_) => Some("delete"),
            Self::Key(
                _,
                KeyVerb::Get
                | KeyVerb::GetOrEmpty
                | KeyVerb::CheckIndex(_)
                | KeyVerb::CheckSession(_)
                | KeyVerb::CheckNotExists,
            )
            | Self::GetTree(_) => None,
        }
    }

    const fn writes(&self) -> bool {
        self.change().is_some()
    }
}

// === impl ConsulEntry ===

impl ConsulEntry {
    /// The holder of a key, as the Consul API shows it.
    pub fn session_of(entry: &KeyEntry) -> Option<ConsulSessionId> {
        let holder = entry.holder?;
        Some(holder.session().unwrap_or(ConsulSessionId::new(0, holder.lease)))
    }
}

impl From<&KeyEntry> for ConsulEntry {
    fn from(entry: &KeyEntry) -> Self {
        Self {
            name: entry.key.name.clone(),
            content: Content {
                value: entry.value.clone(),
                flags: entry.flags,
            },
            lock_index: entry.lock_index,
            session: Self::session_of(entry),
            create_revision: entry.create_revision,
            revision: entry.revision(),
        }
    }
}
