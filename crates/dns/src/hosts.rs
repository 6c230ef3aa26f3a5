//! The addresses of the host names of instances.
//!
//! The C library and forwarders such as dnsmasq do not follow a CNAME record into another domain. So the member looks
//! up host names itself, in a task of its own, and caches the results.

use std::{
    collections::HashMap,
    io,
    net::IpAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::{StreamExt as _, stream};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    time::{Instant, timeout_at},
};

use super::server::CONCURRENT_QUERIES;

/// The host names of a service that are looked up, so that it causes at most 200 lookups a second.
pub(crate) const NAMES_OF_SERVICE_MAX: usize = 1_024;

/// The addresses of a host name that are used: more than a load balancer has.
pub(crate) const ADDRESSES_MAX: usize = 256;

/// The names in the cache, and in the queue, which contains each at most once. They usually take about 8 MiB.
const NAMES_MAX: usize = 16_384;

/// Concurrent lookups. Each needs a thread.
const LOOKUPS_MAX: usize = 32;

/// Those of one service, so that names whose server does not respond leave threads to other services.
const LOOKUPS_OF_SERVICE_MAX: usize = LOOKUPS_MAX / 4;

/// The age at which a result is looked up again. The operating system does not report its TTL.
const REFRESH_AGE: Duration = Duration::from_secs(5);

/// The age from which queries wait for the new result, and from which a full cache drops a name.
const OUTDATED_AGE: Duration = Duration::from_secs(10);

/// How long queries wait for a lookup after its start. Clients repeat a query after a second at the earliest.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The queries that wait for lookups. The other places stay free for other queries.
const WAITING_MAX: usize = CONCURRENT_QUERIES / 2;

/// The cache of host names.
#[derive(Debug)]
pub(crate) struct Hosts {
    names: Mutex<HashMap<String, Host>>,
    queue: mpsc::Sender<Vec<Lookup>>,
    waiting: Semaphore,
}

/// A name in the cache.
#[derive(Debug)]
struct Host {
    /// The latest result. The channel is open while a lookup is pending.
    result: watch::Receiver<Option<Resolved>>,
    /// The start of the latest lookup.
    requested: Instant,
}

#[derive(Debug, Clone)]
struct Resolved {
    /// None if the lookup has failed.
    addresses: Vec<IpAddr>,
    at: Instant,
}

/// A name, and the channel for its result.
type Lookup = (String, watch::Sender<Option<Resolved>>);

/// The host names that wait for their lookup.
#[derive(Debug)]
pub struct HostLookups(mpsc::Receiver<Vec<Lookup>>);

// === impl Hosts ===

impl Hosts {
    pub(crate) fn new() -> (Self, HostLookups) {
        let (queue, lookups) = mpsc::channel(NAMES_MAX);
        let hosts = Self {
            names: Mutex::default(),
            queue,
            waiting: Semaphore::new(WAITING_MAX),
        };
        (hosts, HostLookups(lookups))
    }

    /// The addresses of a name from its latest lookup.
    pub(crate) fn addresses(&self, name: &str) -> Vec<IpAddr> {
        let resolved = self.names().get(name).and_then(|host| host.result.borrow().clone());
        resolved.map(|resolved| resolved.addresses).unwrap_or_default()
    }

    /// Starts the lookups of those names of a service that have no recent result. Known names wait until its earlier
    /// lookups have ended, so that repeated queries do not enlarge its share.
    pub(crate) fn refresh(&self, wanted: &[String]) {
        let (mut names, now) = (self.names(), Instant::now());
        if names.len() + wanted.len() > NAMES_MAX {
            names.retain(|_, host| host.is_pending() || host.is_newer(OUTDATED_AGE, now));
        }
        let is_busy = wanted.iter().any(|name| names.get(name).is_some_and(Host::is_pending));
        let mut lookups = Vec::new();
        for name in wanted {
            let previous = match names.get(name) {
                Some(host) if is_busy || host.is_newer(REFRESH_AGE, now) => continue,
                Some(host) => host.result.borrow().clone(),
                None if names.len() >= NAMES_MAX => continue,
                None => None,
            };
            let (sender, result) = watch::channel(previous);
            names.insert(name.clone(), Host { result, requested: now });
            lookups.push((name.clone(), sender));
        }
        if !lookups.is_empty() {
            // Lookups that are dropped count as ended, and a later query starts them again.
            let _is_full = self.queue.try_send(lookups);
        }
    }

    /// Waits briefly for the pending lookups of names without a usable result.
    pub(crate) async fn wait(&self, wanted: &[String]) {
        let Ok(_place) = self.waiting.try_acquire() else {
            return;
        };
        let end = Instant::now() + WAIT_MAX;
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
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

// === impl Host ===

impl Host {
    fn is_pending(&self) -> bool {
        self.result.has_changed().is_ok()
    }

    /// Whether it has a result of less than this age.
    fn is_newer(&self, age: Duration, now: Instant) -> bool {
        let result = self.result.borrow();
        result.as_ref().is_some_and(|resolved| now < resolved.at + age)
    }
}

// === impl HostLookups ===

impl HostLookups {
    /// Looks up names with `resolve`, as long as the front end exists.
    pub async fn run<F>(mut self, resolve: impl Fn(String) -> F)
    where
        F: Future<Output = io::Result<Vec<IpAddr>>>,
    {
        let (threads, resolve) = (&Semaphore::new(LOOKUPS_MAX), &resolve);
        let look_up = move |(name, result): Lookup| async move {
            let _thread = threads.acquire().await;
            let mut addresses = resolve(name.clone()).await.unwrap_or_else(|error| {
                tracing::debug!(name, %error, "cannot resolve the host name of an instance");
                Vec::new()
            });
            addresses.truncate(ADDRESSES_MAX);
            let at = Instant::now();
            result.send_replace(Some(Resolved { addresses, at }));
        };
        let services = stream::poll_fn(|context| self.0.poll_recv(context));
        let done = services.for_each_concurrent(None, move |lookups| {
            stream::iter(lookups).for_each_concurrent(LOOKUPS_OF_SERVICE_MAX, look_up)
        });
        done.await;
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
    async fn full_cache_takes_new_names_when_others_are_outdated() {
        let (hosts, mut lookups) = Hosts::new();
        let names: Vec<String> = (0..=NAMES_MAX).map(|number| format!("h{number}")).collect();
        hosts.refresh(&names);
        assert_eq!(hosts.names().len(), NAMES_MAX);
        while lookups.0.try_recv().is_ok() {}
        hosts.refresh(&names[NAMES_MAX..]);
        assert_eq!(hosts.names().len(), 1);
    }
}
