//! Finds the watchers of a key. The cost depends on the number of matching prefixes, and not on that of all watchers.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use quorate_model::keys::{Key, KeyScope};

/// Ends the namespace in a path, and the name of a single key. Neither can contain it.
const END: u8 = 0;

/// The numbers of watchers, by the paths of their scopes. A scope includes a key if its path is a prefix of the key's.
#[derive(Debug, Default)]
pub(super) struct ScopeIndex(BTreeMap<Vec<u8>, BTreeSet<u64>>);

fn path(namespace: &str, name: &str, is_prefix: bool) -> Vec<u8> {
    let end: &[u8] = if is_prefix { &[] } else { &[END] };
    [namespace.as_bytes(), &[END], name.as_bytes(), end].concat()
}

fn path_of(scope: &KeyScope) -> Vec<u8> {
    path(scope.namespace.as_str(), scope.range.as_str(), scope.range.is_prefix())
}

impl ScopeIndex {
    pub(super) fn insert(&mut self, scopes: &[KeyScope], watcher: u64) {
        for scope in scopes {
            self.0.entry(path_of(scope)).or_default().insert(watcher);
        }
    }

    pub(super) fn remove(&mut self, scopes: &[KeyScope], watcher: u64) {
        for path in scopes.iter().map(path_of) {
            if let Some(watchers) = self.0.get_mut(&path)
                && watchers.remove(&watcher)
                && watchers.is_empty()
            {
                self.0.remove(&path);
            }
        }
    }

    /// The watchers of any of the keys, in order.
    pub(super) fn matching<'a>(&self, keys: impl Iterator<Item = &'a Key>) -> Vec<u64> {
        let mut found = BTreeMap::new();
        for key in keys.take_while(|_| !self.0.is_empty()) {
            let path = path(key.namespace.as_str(), key.name.as_str(), false);
            // All prefixes that are still to be found are prefixes of `rest`, and so precede it.
            let mut rest = &path[..];
            while let Some((candidate, watchers)) = self.last_up_to(rest) {
                let common = candidate.iter().zip(rest).take_while(|(a, b)| a == b).count();
                if common == candidate.len() {
                    found.insert(candidate, watchers);
                    rest = &rest[..common - 1];
                } else {
                    rest = &rest[..common];
                }
            }
        }
        let mut watchers: Vec<u64> = found.into_values().flatten().copied().collect();
        watchers.sort_unstable();
        watchers.dedup();
        watchers
    }

    fn last_up_to(&self, path: &[u8]) -> Option<(&Vec<u8>, &BTreeSet<u64>)> {
        let before = (Bound::Unbounded, Bound::Included(path));
        self.0.range::<[u8], _>(before).next_back()
    }
}
