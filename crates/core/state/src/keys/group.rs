//! Groups of keys, among which the limits of the store are shared.

use imbl::OrdMap;
use quorate_model::{NamespaceName, keys::Key};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The keys of a namespace with the same text before their first slash, or those without a slash.
///
/// It is a hash of one byte, so that counting costs a write no allocation, and the largest group is found quickly. Prefixes
/// with the same hash share their limits. Members must agree on it, so it may not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group(u8);

/// The amount of something that each group uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Usage(OrdMap<Group, usize>);

// === impl Group ===

impl Group {
    /// The group of a key or a prefix.
    pub(crate) fn new(namespace: &NamespaceName, text: &str) -> Self {
        let top = text.find('/').map_or("", |slash| &text[..=slash]);
        let seed = xxh3_64(namespace.as_str().as_bytes());
        Self(xxh3_64_with_seed(top.as_bytes(), seed).to_le_bytes()[0])
    }

    pub(super) fn of(key: &Key) -> Self {
        Self::new(&key.namespace, key.name.as_str())
    }
}

// === impl Usage ===

impl Usage {
    pub(super) fn get(&self, group: Group) -> usize {
        self.0.get(&group).copied().unwrap_or(0)
    }

    pub(super) fn add(&mut self, group: Group, amount: usize) {
        *self.0.entry(group).or_default() += amount;
    }

    pub(super) fn subtract(&mut self, group: Group, amount: usize) {
        match self.get(group) - amount {
            0 => self.0.remove(&group),
            left => self.0.insert(group, left),
        };
    }

    pub(super) fn largest(&self) -> Option<Group> {
        self.0
            .iter()
            .max_by_key(|(_, amount)| **amount)
            .map(|(group, _)| *group)
    }
}
