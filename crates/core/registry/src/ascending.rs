//! Looks up many keys of a sorted map.

use std::iter::Peekable;

/// The most entries that are skipped to reach the next key. Skipping more would take longer than a search.
const SKIPPED_MAX: usize = 8;

/// Looks up keys of a sorted map. A key shortly after the previous one is found without a search of the whole map.
pub(crate) struct AscendingLookup<K, S, I: Iterator> {
    /// Searches the map, and returns its entries from a key on.
    search: S,
    /// The previous key, and the entries after it.
    position: Option<(K, Peekable<I>)>,
}

// === impl AscendingLookup ===

impl<K, V, S, I> AscendingLookup<K, S, I>
where
    K: Ord + Copy,
    S: Fn(K) -> I,
    I: Iterator<Item = (K, V)>,
{
    pub(crate) fn new(search: S) -> Self {
        Self { search, position: None }
    }

    /// Returns the value of `key`, if there is one.
    pub(crate) fn get(&mut self, key: K) -> Option<V> {
        let near = self.position.take().filter(|(previous, _)| *previous < key);
        let near = near.and_then(|(_, mut entries)| {
            let mut skip = |_: &usize| entries.next_if(|(next, _)| *next < key).is_some();
            let skipped = (0..SKIPPED_MAX).take_while(&mut skip).count();
            (skipped < SKIPPED_MAX).then_some(entries)
        });
        let mut entries = near.unwrap_or_else(|| (self.search)(key).peekable());
        let found = entries.next_if(|(next, _)| *next == key);
        self.position = Some((key, entries));
        found.map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, collections::BTreeMap};

    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn finds_the_same_values_as_a_search(keys in vec(0_u8..100, 0..60), wanted in vec(0_u8..100, 0..60)) {
            let map: BTreeMap<u8, usize> = keys.into_iter().zip(0..).collect();
            let mut lookup = AscendingLookup::new(|key| map.range(key..).map(|(key, value)| (*key, *value)));
            for key in wanted {
                prop_assert_eq!(lookup.get(key), map.get(&key).copied());
            }
        }
    }

    #[test]
    fn searches_only_for_distant_keys() {
        let searches = Cell::new(0);
        let mut lookup = AscendingLookup::new(|key: usize| {
            searches.set(searches.get() + 1);
            (key..1_000).map(|key| (key, key))
        });
        let last = 10 + SKIPPED_MAX;
        for key in [5, 6, 7, 10, last] {
            assert_eq!(lookup.get(key), Some(key));
        }
        assert_eq!(searches.get(), 1);
        assert_eq!(lookup.get(last + SKIPPED_MAX + 2), Some(last + SKIPPED_MAX + 2));
        assert_eq!(searches.get(), 2);
    }
}
