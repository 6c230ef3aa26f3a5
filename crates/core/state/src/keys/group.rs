//! Groups of keys, among which the limits of the store are shared.

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use quorate_model::{NamespaceName, keys::Key};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{Boundaries, KeyStore, weights::Weights};

/// The keys of a namespace with the same text before their first slash, or a part of them: see [`Boundaries`].
///
/// Below feature level 4, it is a hash of one byte, and prefixes with the same hash share their limits.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group(Bytes);

/// The amount of something that each group uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Usage(OrdMap<Group, usize>);

/// The order in which items are dropped at a limit: the lowest item of the heaviest group is first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct EvictionQueue<T: Ord + Clone> {
    weights: Weights,
    /// No item is `None`, which is the lower bound of a group.
    items: OrdSet<(Group, Option<T>)>,
}

/// The path of a prefix: the beginning of the paths of all its keys.
pub(super) fn prefix_path(namespace: &NamespaceName, prefix: &str) -> Bytes {
    [namespace.as_str(), "/", prefix].concat().into()
}

/// The path of a key. Names contain no NUL, so no other path begins with it.
pub(super) fn key_path(key: &Key) -> Bytes {
    [key.namespace.as_str(), "/", key.name.as_str(), "\0"].concat().into()
}

// === impl KeyStore ===

impl KeyStore {
    /// The group of a key or a prefix, for limits that refuse. The keys without a slash form one group.
    pub(crate) fn group(&self, namespace: &NamespaceName, text: &str) -> Group {
        let top = text.find('/').map_or("", |slash| &text[..=slash]);
        if self.isolates_prefixes {
            return Group(prefix_path(namespace, top));
        }
        let hash = xxh3_64_with_seed(top.as_bytes(), xxh3_64(namespace.as_str().as_bytes()));
        Group(Bytes::copy_from_slice(&hash.to_le_bytes()[..1]))
    }

    pub(super) fn group_of(&self, key: &Key) -> Group {
        self.group(&key.namespace, key.name.as_str())
    }

    pub(super) fn history_group(&self, key: &Key) -> Group {
        if self.isolates_prefixes {
            return self.boundaries.group_of(key);
        }
        self.group_of(key)
    }

    pub(super) fn deletion_group(&self, key: &Key) -> Group {
        if self.isolates_prefixes {
            return self.history_group(key);
        }
        Group::default()
    }
}

// === impl Usage ===

impl Usage {
    pub(super) fn get(&self, group: &Group) -> usize {
        self.0.get(group).copied().unwrap_or(0)
    }

    pub(super) fn add(&mut self, group: Group, amount: usize) {
        *self.0.entry(group).or_default() += amount;
    }

    pub(super) fn subtract(&mut self, group: Group, amount: usize) {
        match self.get(&group) - amount {
            0 => self.0.remove(&group),
            left => self.0.insert(group, left),
        };
    }
}

// === impl Boundaries ===

impl Boundaries {
    pub(super) fn group_of(&self, key: &Key) -> Group {
        Group(self.group_path(key))
    }
}

// === impl EvictionQueue ===

impl<T: Ord + Clone> EvictionQueue<T> {
    pub(super) fn insert(&mut self, Group(path): Group, item: T, weight: usize) {
        self.weights.add(&path, weight);
        // The items of a group share one path, so that searching and copying nodes touches little memory.
        let shared = self.weights.stored(&path).cloned().unwrap_or(path);
        self.items.insert((Group(shared), Some(item)));
    }

    pub(super) fn remove(&mut self, group: Group, item: T, weight: usize) {
        self.weights.subtract(&group.0, weight);
        self.items.remove(&(group, Some(item)));
    }

    /// An item by its position, counted from the one to drop next.
    pub(super) fn get(&self, position: usize) -> Option<&T> {
        self.get_from(self.weights.next_to_evict(), position)
    }

    /// The same, counted from the lowest item of the group with this path.
    pub(super) fn get_from(&self, path: &Bytes, position: usize) -> Option<&T> {
        let first: (Group, Option<T>) = (Group(path.clone()), None);
        self.items.range(first..).nth(position)?.1.as_ref()
    }

    pub(super) fn weights(&self) -> &Weights {
        &self.weights
    }
}

impl<T: Ord + Clone> Default for EvictionQueue<T> {
    fn default() -> Self {
        Self {
            weights: Weights::default(),
            items: OrdSet::new(),
        }
    }
}
