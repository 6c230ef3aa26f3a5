//! Keys in their namespaces, and sets of keys.

use std::fmt;

use super::{KeyName, KeyPrefix};
use crate::{NamespaceName, Revision};

/// Identifies a key in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The namespace.
    pub namespace: NamespaceName,
    /// The name in that namespace.
    pub name: KeyName,
}

/// One key, or all keys with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeyRange {
    /// One key, which need not exist.
    Key(KeyName),
    /// All keys that begin with this text.
    Prefix(KeyPrefix),
}

/// A range of keys in a namespace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyScope {
    /// The namespace.
    pub namespace: NamespaceName,
    /// The keys in that namespace.
    pub range: KeyRange,
}

/// Which versions of keys a read returns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KeySelection {
    /// The current ones.
    #[default]
    All,
    /// The current ones that are held.
    Held,
    /// Those of a revision.
    At(Revision),
}

// === impl Key ===

impl Key {
    /// The key `name` in a namespace.
    pub fn new(namespace: NamespaceName, name: KeyName) -> Self {
        Self { namespace, name }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name.as_str().escape_debug())
    }
}

// === impl KeyRange ===

impl KeyRange {
    /// The key or the prefix.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Key(name) => name.as_str(),
            Self::Prefix(prefix) => prefix.as_str(),
        }
    }

    /// Whether the range is a prefix.
    pub fn is_prefix(&self) -> bool {
        matches!(self, Self::Prefix(_))
    }

    /// Whether the range includes a key.
    pub fn contains(&self, name: &KeyName) -> bool {
        match self {
            Self::Key(own) => own == name,
            Self::Prefix(prefix) => name.as_str().starts_with(prefix.as_str()),
        }
    }

    /// Whether the range includes all keys of `other`.
    pub fn covers(&self, other: &Self) -> bool {
        match self {
            Self::Key(_) => self == other,
            Self::Prefix(prefix) => other.as_str().starts_with(prefix.as_str()),
        }
    }

    /// The lowest key that the range can include. All others follow it without a gap.
    pub fn first(&self) -> KeyName {
        match self {
            Self::Key(name) => name.clone(),
            Self::Prefix(prefix) => prefix.lowest_key(),
        }
    }
}

impl From<KeyName> for KeyRange {
    fn from(name: KeyName) -> Self {
        Self::Key(name)
    }
}

impl From<KeyPrefix> for KeyRange {
    fn from(prefix: KeyPrefix) -> Self {
        Self::Prefix(prefix)
    }
}

// === impl KeyScope ===

impl KeyScope {
    /// A key or a prefix in a namespace.
    pub fn new(namespace: NamespaceName, range: impl Into<KeyRange>) -> Self {
        let range = range.into();
        Self { namespace, range }
    }

    /// Whether the scope includes a key.
    pub fn contains(&self, key: &Key) -> bool {
        self.namespace == key.namespace && self.range.contains(&key.name)
    }

    /// Whether any key could be in both scopes.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.namespace == other.namespace && (self.range.covers(&other.range) || other.range.covers(&self.range))
    }

    /// The lowest key that the scope can include.
    pub fn first(&self) -> Key {
        Key::new(self.namespace.clone(), self.range.first())
    }
}

impl From<Key> for KeyScope {
    fn from(key: Key) -> Self {
        Self::new(key.namespace, key.name)
    }
}

/// As in a rule, such as `default/app/*`.
impl fmt::Display for KeyScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let star = if self.range.is_prefix() { "*" } else { "" };
        write!(f, "{}/{}{star}", self.namespace, self.range.as_str().escape_debug())
    }
}
