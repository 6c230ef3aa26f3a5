//! The addresses of the host names of instances.
//!
//! The C library and forwarders such as dnsmasq do not follow a CNAME record into another domain. So the member looks
//! up host names itself, in a task of its own, and caches the results. xDS uses the same cache.
//!
//! An alias is only the last resort, with the TTL 0, because a cached one hides the SRV records of its name. A query
//! for A without the flag RD gets no alias: unbound sends it before a query for SRV when it minimises queries, and
//! follows the alias even with the TTL 0.

use std::{
    cell::LazyCell,
    collections::HashMap,
    hash::Hash,
    io,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{StreamExt as _, stream};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    time::{Instant, timeout_at},
};

use crate::CONCURRENT_QUERIES;

/// The host names of a service that are looked up, so that it causes at most 200 lookups a second.
pub(crate) const NAMES_OF_SERVICE_MAX: usize = 1_024;

/// The addresses of a host name that are used: more than a load balancer has.
pub(crate) const ADDRESSES_MAX: usize = 256;

/// The names in the cache, and in the queue, which contains each at most once. They usually take about 8 MiB.
const NAMES_MAX: usize = 16_384;

/// Further room for the first names of each service, so that a few large services cannot exclude all others.
const RESERVE: usize = NAMES_MAX / 4;
const RESERVE_OF_SERVICE: usize = 16;

/// The same once more for the first names of each team, whose services may be many.
const RESERVE_OF_TEAM: usize = RESERVE / 4;

/// Concurrent lookups. Each needs a thread, which mostly waits.
const LOOKUPS_MAX: usize = 96;

/// Those of one service, so that names whose server does not respond leave threads to other services.
const LOOKUPS_OF_SERVICE_MAX: usize = 8;

/// Those in one domain, for the same reason: many services may have names at the same server.
const LOOKUPS_OF_DOMAIN_MAX: usize = 2 * LOOKUPS_OF_SERVICE_MAX;

/// Further threads for the lookups that will probably be slow, so that no number of them delays the other lookups.
const SLOW_LOOKUPS_MAX: usize = 32;

/// Further threads for names whose last lookup was fast, so that no number of new names keeps their addresses outdated.
const FAST_LOOKUPS_MAX: usize = 16;

/// Further threads of which each batch gets at most one, so that a service does not wait behind the queues of others.
const RESERVED_LOOKUPS_MAX: usize = 160;

/// Those of one team.
const RESERVED_LOOKUPS_OF_TEAM_MAX: usize = 128;

/// A slower lookup has waited for a server that did not respond: the shortest timeout of the C library.
const SLOW_TIME: Duration = Duration::from_secs(1);

/// How long xDS keeps the addresses of a name whose lookups fail. Its clients cannot try another resolver.
const KEPT_AGE_MAX: Duration = Duration::from_secs(300);

/// The age at which a result is looked up again. The operating system does not report its TTL.
const REFRESH_AGE: Duration = Duration::from_secs(5);

/// The age from which queries wait for the new result, and the idle time after which a full cache drops a name.
const OUTDATED_AGE: Duration = Duration::from_secs(10);

/// How long queries wait for a lookup after its start. Clients repeat a query after a second at the earliest.
pub(crate) const WAIT_MAX: Duration = Duration::from_millis(500);

/// The queries that wait for lookups. The other places stay free for other queries.
const WAITING_MAX: usize = CONCURRENT_QUERIES / 2;

/// The cache of host names. Clones share it.
#[derive(Debug, Clone)]
pub struct Hosts {
    names: Arc<Mutex<HashMap<String, Host>>>,
    queue: mpsc::Sender<(Team, Vec<Lookup>)>,
    waiting: Arc<Semaphore>,
    /// The age up to which this clone returns the last addresses of a name whose lookup has failed.
    kept_age_max: Duration,
}

/// A name in the cache.
#[derive(Debug)]
struct Host {
    /// The latest result. The channel is open while a lookup is pending.
    result: watch::Receiver<Option<Resolved>>,
    /// The start of the latest lookup.
    requested: Instant,
    /// When a client last needed it.
    used: Instant,
    /// Since when clients have needed it without a long pause. An earlier result may be very old.
    used_since: Instant,
    /// The team for which the latest lookup was started.
    team: Team,
}

#[derive(Debug, Clone)]
struct Resolved {
    /// Those of the latest successful lookup, with its time.
    found: Option<(Vec<IpAddr>, Instant)>,
    has_failed: bool,
    was_slow: bool,
    at: Instant,
}

/// See [`quorate_registry::ReadableCatalog::team_of`].
type Team = Option<u64>;

/// A name, and the channel for its result.
type Lookup = (String, watch::Sender<Option<Resolved>>);

/// The host names that wait for their lookup.
#[derive(Debug)]
pub struct HostLookups(mpsc::Receiver<(Team, Vec<Lookup>)>);

/// A limit of concurrent lookups for each domain, or for each team.
#[derive(Debug, Default)]
struct Limits<K>(Mutex<HashMap<K, Arc<Semaphore>>>);

// === impl Hosts ===

impl Hosts {
    /// Creates the cache. The node has to run its lookups.
    pub fn new() -> (Self, HostLookups) {
        let (queue, lookups) = mpsc::channel(NAMES_MAX + 2 * RESERVE);
        let hosts = Self {
            names: Arc::default(),
            queue,
            waiting: Arc::new(Semaphore::new(WAITING_MAX)),
            kept_age_max: Duration::ZERO,
        };
        (hosts, HostLookups(lookups))
    }

    /// A clone that returns the last addresses of a name for a while after its lookups have begun to fail.
    pub(crate) fn keeping_addresses(&self) -> Self {
        Self {
            kept_age_max: KEPT_AGE_MAX,
            ..self.clone()
        }
    }

    /// The start of the pending lookup of a name, unless it only refreshes a result that is in use.
    pub(crate) fn awaited_since(&self, name: &str) -> Option<Instant> {
        self.names().get(name)?.awaited_since()
    }

    /// The addresses of a name from its latest lookup.
    pub(crate) fn addresses(&self, name: &str) -> Vec<IpAddr> {
        let resolved = self.names().get(name).and_then(|host| host.result.borrow().clone());
        let usable = resolved.and_then(|resolved| {
            let (addresses, at) = resolved.found?;
            (!resolved.has_failed || at.elapsed() < self.kept_age_max).then_some(addresses)
        });
        usable.unwrap_or_default()
    }

    /// As [`Hosts::refresh_for`], for names that belong to no team.
    pub(crate) fn refresh(&self, wanted: &[String]) {
        self.refresh_for(|| None, wanted);
    }

    /// Starts the lookups of those names of a service that have no recent result. Known names wait until its earlier
    /// lookups have ended, so that repeated queries do not enlarge its share. Slow names form a batch of their own.
    pub(crate) fn refresh_for(&self, team: impl FnOnce() -> Team, wanted: &[String]) {
        let mut names = self.names();
        let now = Instant::now();
        let team = LazyCell::new(team);
        let mut of_team = 0;
        if names.len() + wanted.len() > NAMES_MAX {
            names.retain(|_, host| host.is_pending() || (host.result.borrow().is_some() && host.is_used(now)));
            of_team = names.values().filter(|host| host.team == *team).count();
        }
        let mut is_busy = [false; 2];
        let mut batches = [Vec::new(), Vec::new()];
        for host in wanted.iter().filter_map(|name| names.get(name)) {
            is_busy[host.batch()] |= host.is_pending();
        }
        for (index, name) in wanted.iter().enumerate() {
            if let Some(host) = names.get_mut(name) {
                host.record_use(now);
            }
            let reserve = if of_team < RESERVE_OF_TEAM {
                2 * RESERVE
            } else if index < RESERVE_OF_SERVICE {
                RESERVE
            } else {
                0
            };
            let (previous, used_since) = match names.get(name) {
                Some(host) if is_busy[host.batch()] || host.is_newer(REFRESH_AGE, now) => continue,
                Some(host) => (host.result.borrow().clone(), host.used_since),
                None if names.len() >= NAMES_MAX + reserve => continue,
                None => {
                    of_team += 1;
                    (None, now)
                }
            };
            let (sender, result) = watch::channel(previous);
            let host = Host {
                result,
                requested: now,
                used: now,
                used_since,
                team: *team,
            };
            batches[host.batch()].push((name.clone(), sender));
            names.insert(name.clone(), host);
        }
        for lookups in batches.into_iter().filter(|lookups| !lookups.is_empty()) {
            // Lookups that are dropped count as ended, and a later query starts them again.
            let _is_full = self.queue.try_send((*team, lookups));
        }
    }

    /// Waits briefly for the pending lookups of names without a usable result.
    pub(crate) async fn wait(&self, wanted: &[String]) {
        let Ok(_place) = self.waiting.try_acquire() else {
            return;
        };
        let end = Instant::now() + WAIT_MAX;
        let _wait = crate::remote_waits::begin();
        for name in wanted {
            let pending = self.names().get(name).and_then(|host| {
                let is_usable = host.is_newer(OUTDATED_AGE, Instant::now());
                (!is_usable).then(|| (host.result.clone(), end.min(host.requested + WAIT_MAX)))
            });
            if let Some((mut result, end)) = pending.filter(|(_, end)| Instant::now() < *end) {
                // With or without a result, the query is answered with the known addresses.
                let _ = timeout_at(end, result.changed()).await;
            }
        }
    }

    fn names(&self) -> MutexGuard<'_, HashMap<String, Host>> {
        self.names.lock()
    }
}

// === impl Host ===

impl Host {
    fn batch(&self) -> usize {
        was_slow(self.result.borrow().as_ref()).into()
    }

    fn is_pending(&self) -> bool {
        self.result.has_changed().is_ok()
    }

    fn is_used(&self, now: Instant) -> bool {
        now < self.used + OUTDATED_AGE
    }

    fn record_use(&mut self, now: Instant) {
        if !self.is_used(now) {
            self.used_since = now;
        }
        self.used = now;
    }

    /// The start of the pending lookup, unless it only refreshes a result that is in use.
    fn awaited_since(&self) -> Option<Instant> {
        (self.is_pending() && !self.is_newer(OUTDATED_AGE, self.used_since)).then_some(self.requested)
    }

    /// Whether it has a result of less than this age.
    fn is_newer(&self, age: Duration, now: Instant) -> bool {
        let result = self.result.borrow();
        result.as_ref().is_some_and(|resolved| now < resolved.at + age)
    }
}

// === impl HostLookups ===

impl HostLookups {
    /// The most lookups that run at the same time.
    pub const THREADS: usize = LOOKUPS_MAX + SLOW_LOOKUPS_MAX + FAST_LOOKUPS_MAX + RESERVED_LOOKUPS_MAX;

    /// Looks up names with `resolve`, as long as the cache exists.
    pub async fn run<F>(mut self, resolve: impl Fn(String) -> F)
    where
        F: Future<Output = io::Result<Vec<IpAddr>>>,
    {
        let [threads, slow_threads, fast_threads, reserved_threads] =
            &[LOOKUPS_MAX, SLOW_LOOKUPS_MAX, FAST_LOOKUPS_MAX, RESERVED_LOOKUPS_MAX].map(Semaphore::new);
        let domains = &Limits::default();
        let teams = &Limits::default();
        let resolve = &resolve;
        let services = stream::poll_fn(|context| self.0.poll_recv(context));
        let done = services.for_each_concurrent(None, move |(team, lookups)| async move {
            // After a slow lookup, the other names of a service are probably slow too.
            let is_slow = &AtomicBool::new(lookups.iter().any(|(_, result)| was_slow(result.borrow().as_ref())));
            let own_thread = &Semaphore::new(1);
            let team_threads = &teams.limit_of(team, RESERVED_LOOKUPS_OF_TEAM_MAX);
            let look_up = move |(name, result): Lookup| async move {
                let domain = name.split_once('.').map_or("", |(_, domain)| domain);
                let domain = domains.limit_of(domain.to_owned(), LOOKUPS_OF_DOMAIN_MAX);
                let shared = async {
                    if !is_slow.load(Relaxed) {
                        let permits = vec![domain.acquire().await, threads.acquire().await];
                        if !is_slow.load(Relaxed) {
                            return permits;
                        }
                    }
                    vec![slow_threads.acquire().await]
                };
                let reserved = async {
                    vec![
                        own_thread.acquire().await,
                        team_threads.acquire().await,
                        reserved_threads.acquire().await,
                    ]
                };
                let was_fast = result.borrow().as_ref().is_some_and(|resolved| !resolved.was_slow);
                let _permits = tokio::select! {
                    biased;
                    permits = shared => permits,
                    permits = reserved => permits,
                    permit = fast_threads.acquire(), if was_fast => vec![permit],
                };
                let previous = result.borrow().clone();
                let resolved = Resolved::after(&name, resolve(name.clone()), previous).await;
                is_slow.fetch_or(resolved.was_slow, Relaxed);
                result.send_replace(Some(resolved));
            };
            stream::iter(lookups)
                .for_each_concurrent(LOOKUPS_OF_SERVICE_MAX, look_up)
                .await;
        });
        done.await;
    }
}

fn was_slow(result: Option<&Resolved>) -> bool {
    result.is_some_and(|resolved| resolved.was_slow)
}

// === impl Resolved ===

impl Resolved {
    async fn after(name: &str, lookup: impl Future<Output = io::Result<Vec<IpAddr>>>, previous: Option<Self>) -> Self {
        let started = Instant::now();
        let outcome = lookup.await;
        let has_failed = outcome.is_err();
        let at = Instant::now();
        let found = match outcome {
            Ok(mut addresses) => {
                addresses.truncate(ADDRESSES_MAX);
                Some((addresses, at))
            }
            Err(error) => {
                if previous.as_ref().is_none_or(|previous| !previous.has_failed) {
                    tracing::warn!(name, %error, "cannot resolve the host name of an instance");
                }
                // The addresses of a deleted name may belong to another host by now.
                previous
                    .filter(|_| error.kind() != io::ErrorKind::NotFound)
                    .and_then(|previous| previous.found)
            }
        };
        Self {
            found,
            has_failed,
            was_slow: at >= started + SLOW_TIME,
            at,
        }
    }
}

// === impl Limits ===

impl<K: Eq + Hash> Limits<K> {
    fn limit_of(&self, key: K, max: usize) -> Arc<Semaphore> {
        let mut limits = self.0.lock();
        if limits.len() == limits.capacity() {
            limits.retain(|_, limit| Arc::strong_count(limit) > 1);
        }
        Arc::clone(limits.entry(key).or_insert_with(|| Arc::new(Semaphore::new(max))))
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::pending};

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const LOOKUP_TIME: Duration = Duration::from_millis(100);

    /// Runs a test with a resolver that returns 10.0.0.N for its Nth lookup, and never responds for `silent`.
    async fn with_resolver(test: impl AsyncFnOnce(&Hosts)) {
        let ((hosts, lookups), count) = (Hosts::new(), &Cell::new(0));
        let resolving = lookups.run(|name| async move {
            if name.starts_with("silent") {
                pending::<()>().await;
            }
            if name.starts_with("dead") {
                sleep(OUTDATED_AGE).await;
                return Err(io::ErrorKind::TimedOut.into());
            }
            sleep(LOOKUP_TIME).await;
            count.set(count.get() + 1);
            Ok(vec![[10, 0, 0, count.get()].into()])
        });
        tokio::select! {
            () = resolving => panic!("the lookups have ended"),
            () = test(&hosts) => {}
        }
    }

    /// The addresses that a query gets, and the time for which it waits.
    async fn query(hosts: &Hosts, name: &str) -> (String, Duration) {
        let (names, started) = ([name.to_owned()], Instant::now());
        hosts.refresh(&names);
        hosts.wait(&names).await;
        (format!("{:?}", hosts.addresses(name)), started.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn queries_wait_only_for_a_missing_or_outdated_result() {
        with_resolver(async |hosts| {
            for (pause, address, waited) in [
                (Duration::ZERO, "[10.0.0.1]", LOOKUP_TIME),
                (Duration::from_secs(1), "[10.0.0.1]", Duration::ZERO),
                (REFRESH_AGE, "[10.0.0.1]", Duration::ZERO),
                (Duration::from_secs(1), "[10.0.0.2]", Duration::ZERO),
                (OUTDATED_AGE, "[10.0.0.3]", LOOKUP_TIME),
            ] {
                sleep(pause).await;
                assert_eq!(query(hosts, "db").await, (address.to_owned(), waited));
            }
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn lookup_that_hangs_delays_a_limited_number_of_queries_once() {
        with_resolver(async |hosts| {
            let all = join_all((0..CONCURRENT_QUERIES).map(|_| query(hosts, "silent"))).await;
            let delayed = all.iter().filter(|(_, waited)| *waited == WAIT_MAX);
            assert_eq!(delayed.count(), WAITING_MAX);
            assert_eq!(query(hosts, "silent").await, ("[]".to_owned(), Duration::ZERO));
            assert_eq!(query(hosts, "db").await, ("[10.0.0.1]".to_owned(), LOOKUP_TIME));
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn service_with_many_silent_names_does_not_delay_the_lookups_of_others() {
        with_resolver(async |hosts| {
            let silent: Vec<String> = (0..NAMES_OF_SERVICE_MAX)
                .map(|number| format!("silent-{number}"))
                .collect();
            hosts.refresh(&silent);
            assert_eq!(query(hosts, "db").await, ("[10.0.0.1]".to_owned(), LOOKUP_TIME));
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn services_that_fill_the_cache_with_a_silent_domain_do_not_delay_others() {
        with_resolver(async |hosts| {
            let silent: Vec<String> = (0..NAMES_MAX).map(|number| format!("silent-{number}.a")).collect();
            for service in silent.chunks(NAMES_OF_SERVICE_MAX) {
                hosts.refresh(service);
            }
            assert_eq!(query(hosts, "db.b").await, ("[10.0.0.1]".to_owned(), LOOKUP_TIME));
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn many_dead_domains_delay_neither_new_names_nor_another_slow_name() {
        with_resolver(async |hosts| {
            for round in 1..=3 {
                for service in 0..60 {
                    hosts.refresh(
                        &(0..100)
                            .map(|number| format!("dead-{number}.s{service}"))
                            .collect::<Vec<_>>(),
                    );
                }
                hosts.refresh(&["dead.other".to_owned()]);
                assert_eq!(
                    query(hosts, &format!("db{round}.s1")).await,
                    (format!("[10.0.0.{round}]"), LOOKUP_TIME)
                );
                sleep(OUTDATED_AGE).await;
                assert!(hosts.names()["dead.other"].is_newer(SLOW_TIME, Instant::now()));
                sleep(REFRESH_AGE).await;
            }
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn addresses_outlast_a_failure_of_the_resolver_but_not_the_deletion_of_their_name() {
        let found = Resolved::after("db", async { Ok(vec![[10, 0, 0, 1].into()]) }, None).await;
        for (kind, is_kept) in [(io::ErrorKind::TimedOut, true), (io::ErrorKind::NotFound, false)] {
            let failed = Resolved::after("db", async { Err(kind.into()) }, Some(found.clone())).await;
            assert_eq!(failed.found.is_some(), is_kept);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn full_cache_takes_new_names_when_others_are_outdated() {
        let (hosts, mut lookups) = Hosts::new();
        let names: Vec<String> = (0..=NAMES_MAX).map(|number| format!("h{number}")).collect();
        hosts.refresh(&names);
        assert_eq!(hosts.names().len(), NAMES_MAX);
        while lookups.0.try_recv().is_ok() {}
        hosts.refresh(&names[NAMES_MAX..]);
        assert_eq!(hosts.names().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn team_that_fills_the_cache_and_its_threads_does_not_delay_the_new_name_of_another() {
        with_resolver(async |hosts| {
            for service in 0..(NAMES_MAX + RESERVE) / RESERVE_OF_SERVICE {
                let names = (0..RESERVE_OF_SERVICE).map(|number| format!("silent-{number}.s{service}"));
                hosts.refresh_for(|| Some(1), &names.collect::<Vec<_>>());
            }
            assert_eq!(hosts.names().len(), NAMES_MAX + RESERVE);
            assert_eq!(query(hosts, "db").await, ("[10.0.0.1]".to_owned(), LOOKUP_TIME));
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn known_name_is_refreshed_beside_any_number_of_new_silent_services() {
        with_resolver(async |hosts| {
            query(hosts, "db").await;
            for service in 0..2 * HostLookups::THREADS {
                hosts.refresh(&[format!("silent.s{service}")]);
            }
            sleep(OUTDATED_AGE).await;
            assert_eq!(query(hosts, "db").await, ("[10.0.0.2]".to_owned(), LOOKUP_TIME));
        })
        .await;
    }
}
