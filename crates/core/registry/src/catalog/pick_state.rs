//! Random numbers and round-robin counters, by which instances are picked.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    hash::{DefaultHasher, Hash, Hasher as _},
    time::Duration,
};

use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

/// Round-robin counters: some hundred KiB. Beyond that, each new counter replaces an old one. A query whose counter was
/// replaced continues from a random value.
const COUNTERS_MAX: usize = 16_384;

/// The random number generator of the registry, and the round-robin counters.
#[derive(Debug)]
pub(crate) struct PickState {
    rng: Mutex<SmallRng>,
    /// The last value for each query, by the hash of the query. Queries with the same hash share a counter.
    counters: Mutex<BTreeMap<u64, u64>>,
    counters_max: usize,
}

// === impl PickState ===

impl PickState {
    /// The same `seed` gives the same random numbers, so that simulations can be repeated.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            rng: Mutex::new(SmallRng::seed_from_u64(seed)),
            counters: Mutex::default(),
            counters_max: COUNTERS_MAX,
        }
    }

    pub(crate) fn random(&self) -> u64 {
        self.rng.lock().random()
    }

    /// A random duration shorter than `max`; zero if `max` is zero.
    pub(crate) fn within(&self, max: Duration) -> Duration {
        let nanos = u64::try_from(max.as_nanos()).unwrap_or(u64::MAX);
        Duration::from_nanos(self.random().checked_rem(nanos).unwrap_or(0))
    }

    /// Increments the round-robin counter of `query`, which starts at a random value.
    ///
    /// Each query has its own counter. If two queries shared one and alternated, each would get every other value, and
    /// so only half of the instances.
    pub(crate) fn next_turn(&self, query: &impl Hash) -> u64 {
        let mut hasher = DefaultHasher::new();
        query.hash(&mut hasher);
        let hash = hasher.finish();
        let mut counters = self.counters.lock();
        if counters.len() >= self.counters_max && !counters.contains_key(&hash) {
            // The next one in the order of hashes, which is as good as a random one.
            let replaced = counters.range(hash..).next().or_else(|| counters.iter().next());
            if let Some(replaced) = replaced.map(|(hash, _)| *hash) {
                counters.remove(&replaced);
            }
        }
        match counters.entry(hash) {
            Entry::Occupied(mut counter) => {
                let next = counter.get().wrapping_add(1);
                counter.insert(next);
                next
            }
            Entry::Vacant(counter) => *counter.insert(self.random()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_seed_gives_the_same_numbers() {
        let numbers = |seed| {
            let pick_state = PickState::new(seed);
            [pick_state.random(), pick_state.random()]
        };
        assert_eq!(numbers(1), numbers(1));
        assert_ne!(numbers(1), numbers(2));
        assert_ne!(numbers(1)[0], numbers(1)[1]);
    }

    #[test]
    fn each_query_has_its_own_counter() {
        let pick_state = PickState::new(7);
        let (first, other) = (pick_state.next_turn(&"a"), pick_state.next_turn(&"b"));
        for turn in 1..10 {
            assert_eq!(pick_state.next_turn(&"a"), first.wrapping_add(turn));
            assert_eq!(pick_state.next_turn(&"b"), other.wrapping_add(turn));
        }
    }

    #[test]
    fn number_of_counters_is_limited() {
        let pick_state = PickState {
            counters_max: 3,
            ..PickState::new(7)
        };
        for query in 0..100 {
            pick_state.next_turn(&query);
            assert!(pick_state.counters.lock().len() <= 3);
        }
        let last = pick_state.next_turn(&99);
        let next = pick_state.next_turn(&99);
        assert_eq!(next, last.wrapping_add(1), "the newest counter was replaced");
    }
}
