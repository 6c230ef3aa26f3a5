//! Cache of responses, so that a response that many clients receive is encoded once.

use std::{
    collections::{HashMap, VecDeque},
    hash::Hash,
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};

/// The approximate memory of an entry beside its content.
const OVERHEAD_LEN: usize = 512;

/// Responses `T` by their requests `K`, each with the version `V` of the content that it was built from.
///
/// An entry is used only while its version is the current one, so that it can never be outdated. If a response depends
/// on the permissions of the caller, they have to be a part of the request or of the version. When the cache is full,
/// the oldest requests are dropped.
#[derive(Debug)]
pub struct ResponseCache<K, V, T> {
    entries: Mutex<Entries<K, V, T>>,
    /// The limit for all entries, in bytes. An entry may take half of it.
    len_max: usize,
}

#[derive(Debug)]
struct Entries<K, V, T> {
    by_request: HashMap<K, Arc<Entry<V, T>>>,
    /// The requests, oldest first.
    requests: VecDeque<K>,
    len: usize,
}

#[derive(Debug)]
struct Entry<V, T> {
    version: V,
    response: T,
    len: usize,
}

// === impl ResponseCache ===

impl<K: Clone + Eq + Hash, V, T: Clone> ResponseCache<K, V, T> {
    /// Creates a cache of at most `len_max` bytes.
    pub fn new(len_max: usize) -> Self {
        let entries = Entries {
            by_request: HashMap::new(),
            requests: VecDeque::new(),
            len: 0,
        };
        Self {
            entries: Mutex::new(entries),
            len_max,
        }
    }

    /// The response to `request`, if its version `is_current`.
    pub fn get(&self, request: &K, is_current: impl FnOnce(&V) -> bool) -> Option<T> {
        let entry = Arc::clone(self.entries().by_request.get(request)?);
        // Compared without the lock, because versions can be long.
        is_current(&entry.version).then(|| entry.response.clone())
    }

    /// Stores a response. `len` is its memory in bytes, with that of a long request or version.
    pub fn insert(&self, request: K, version: V, response: T, len: usize) {
        let len = len + OVERHEAD_LEN;
        if len > self.len_max / 2 {
            return;
        }
        let mut entries = self.entries();
        entries.len += len;
        let entry = Arc::new(Entry { version, response, len });
        match entries.by_request.insert(request.clone(), entry) {
            Some(replaced) => entries.len -= replaced.len,
            None => entries.requests.push_back(request),
        }
        while entries.len > self.len_max
            && let Some(oldest) = entries.requests.pop_front()
        {
            entries.len -= entries.by_request.remove(&oldest).map_or(0, |oldest| oldest.len);
        }
    }

    fn entries(&self) -> MutexGuard<'_, Entries<K, V, T>> {
        self.entries.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_returned_only_for_its_request_and_version() {
        let cache = ResponseCache::new(1 << 20);
        cache.insert("web", 1, "first", 5);
        let get = |request, current| cache.get(&request, |version| *version == current);
        assert_eq!(
            [get("web", 1), get("web", 2), get("db", 1)],
            [Some("first"), None, None]
        );
        cache.insert("web", 2, "second", 6);
        assert_eq!([get("web", 1), get("web", 2)], [None, Some("second")]);
        assert_eq!(cache.entries().len, 6 + OVERHEAD_LEN);
    }

    #[test]
    fn oldest_and_too_long_responses_are_not_retained() {
        let cache = ResponseCache::new(1 << 20);
        for request in 0..100 {
            cache.insert(request, (), (), 120_000);
        }
        cache.insert(100, (), (), 600_000);
        let retained: Vec<_> = (0..=100)
            .filter(|request| cache.get(request, |()| true).is_some())
            .collect();
        assert_eq!(retained, (92..100).collect::<Vec<_>>());
        assert_eq!(cache.entries().requests.len(), 8);
    }
}
