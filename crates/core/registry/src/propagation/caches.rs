//! The caches of clients that poll this member. They cannot acknowledge a write, so a barrier waits until they expire.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{NamespaceName, ReadableServices, Revision, ServiceKey, WatchScope, client_bounds};

/// The revisions whose time is kept: one for each second of the longest barrier.
const SAMPLES_MAX: usize = 600;

/// The cache of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cache {
    /// The protocol, for operators.
    pub api: &'static str,
    /// How long the client can use a response.
    pub time: Duration,
}

/// Times are on the clock of this member.
#[derive(Debug, Default)]
pub(crate) struct Caches(Mutex<Tables>);

#[derive(Debug, Default)]
struct Tables {
    /// Only services that have existed at a read, so clients cannot invent entries.
    services: HashMap<ServiceKey, Reads>,
    /// The readers of whole namespaces: at most one entry for each token.
    namespaces: HashMap<(NamespaceName, ReadableServices), Reads>,
    /// Revisions, each with a time at which this member had applied it.
    applied: VecDeque<(Revision, Duration)>,
}

/// The time of the last read for each kind of cache.
type Reads = Vec<(Cache, Duration)>;

// === impl Cache ===

impl Cache {
    /// That of a read of the Consul API that does not block.
    pub const CONSUL: Self = Self {
        api: "the Consul API",
        time: client_bounds::CONSUL,
    };

    /// That of a client of the Eureka API.
    pub const EUREKA: Self = Self {
        api: "the Eureka API",
        time: client_bounds::EUREKA,
    };

    /// That of a DNS record.
    pub fn dns(ttl_s: u32) -> Self {
        Self {
            api: "DNS",
            time: Duration::from_secs(ttl_s.into()),
        }
    }
}

// === impl Caches ===

impl Caches {
    /// Records the read of a service, if that `exists`.
    pub(super) fn add_service(&self, key: &ServiceKey, cache: Cache, now: Duration, exists: impl FnOnce() -> bool) {
        let services = &mut self.lock().services;
        if let Some(reads) = services.get_mut(key) {
            add(reads, cache, now);
        } else if exists() {
            services.insert(key.clone(), vec![(cache, now)]);
        }
    }

    /// Records the read of all readable services of a namespace.
    pub(super) fn add_namespace(&self, read: (NamespaceName, ReadableServices), cache: Cache, now: Duration) {
        add(self.lock().namespaces.entry(read).or_default(), cache, now);
    }

    /// Records the revision that this member has applied, and forgets the caches that have expired.
    pub(super) fn tick(&self, applied: Revision, now: Duration) {
        let keep_current = |reads: &mut Reads| {
            reads.retain(|(cache, at)| now < *at + cache.time);
            !reads.is_empty()
        };
        let tables = &mut *self.lock();
        tables.services.retain(|_, reads| keep_current(reads));
        tables.namespaces.retain(|_, reads| keep_current(reads));
        if tables.applied.back().is_none_or(|(last, _)| *last != applied) {
            tables.applied.push_back((applied, now));
        }
        if tables.applied.len() > SAMPLES_MAX {
            tables.applied.pop_front();
        }
    }

    /// The cache that can have a state of `scope` from before `revision` for the longest time, with that time.
    pub(super) fn longest(&self, scope: &WatchScope, revision: Revision, now: Duration) -> Option<(Cache, Duration)> {
        let tables = self.lock();
        let sample = tables.applied.iter().find(|(applied, _)| *applied >= revision);
        let applied_at = sample.map_or(now, |(_, at)| *at);
        let mut reads: Vec<&Reads> = if let WatchScope::Service(key) = scope {
            tables.services.get(key).into_iter().collect()
        } else {
            let covered = tables.services.iter().filter(|(key, _)| scope.covers(key));
            covered.map(|(_, reads)| reads).collect()
        };
        for ((namespace, readable), of_namespace) in &tables.namespaces {
            if namespace == scope.namespace() && readable.touches(scope) {
                reads.push(of_namespace);
            }
        }
        // Later reads have returned the new state.
        let left = |(cache, at): &(Cache, Duration)| (*cache, (applied_at.min(*at) + cache.time).saturating_sub(now));
        let longest = reads.into_iter().flatten().map(left).max_by_key(|(_, left)| *left);
        longest.filter(|(_, left)| !left.is_zero())
    }

    fn lock(&self) -> MutexGuard<'_, Tables> {
        self.0.lock()
    }
}

fn add(reads: &mut Reads, cache: Cache, now: Duration) {
    match reads.iter_mut().find(|(other, _)| *other == cache) {
        Some((_, at)) => *at = now,
        None => reads.push((cache, now)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(name: &str) -> ServiceKey {
        ServiceKey {
            namespace: NamespaceName::default(),
            service: name.parse().unwrap(),
        }
    }

    fn left(caches: &Caches, name: &str, now_s: u64) -> Option<u64> {
        let scope = WatchScope::Service(service(name));
        let longest = caches.longest(&scope, Revision::new(7), Duration::from_secs(now_s));
        longest.map(|(_, left)| left.as_secs())
    }

    #[test]
    fn cache_counts_from_the_last_read_before_the_write_although_its_client_keeps_polling() {
        let (caches, at) = (Caches::default(), Duration::from_secs);
        caches.add_service(&service("web"), Cache::CONSUL, at(0), || true);
        caches.add_service(&service("web"), Cache::dns(5), at(9), || true);
        caches.tick(Revision::new(7), at(10));
        assert_eq!([left(&caches, "web", 10), left(&caches, "db", 10)], [Some(30), None]);
        caches.add_service(&service("web"), Cache::CONSUL, at(35), || true);
        caches.tick(Revision::new(8), at(36));
        assert_eq!([left(&caches, "web", 49), left(&caches, "web", 50)], [Some(1), None]);
    }

    #[test]
    fn reader_of_a_namespace_delays_only_what_it_may_read_and_invented_names_are_not_kept() {
        let caches = Caches::default();
        let readable = ReadableServices::matching(["default/web".parse().unwrap()]);
        caches.add_namespace((NamespaceName::default(), readable), Cache::EUREKA, Duration::ZERO);
        caches.add_service(&service("db"), Cache::CONSUL, Duration::ZERO, || false);
        assert_eq!([left(&caches, "web", 1), left(&caches, "db", 1)], [Some(69), None]);
        caches.tick(Revision::ZERO, client_bounds::EUREKA);
        assert!(caches.lock().namespaces.is_empty());
    }
}
