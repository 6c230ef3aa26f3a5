//! Lookups of host names by the operating system.

mod pools;

use std::{
    collections::HashMap,
    fmt, io,
    net::{IpAddr, ToSocketAddrs as _},
    sync::Arc,
    thread,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::Instant,
};

use pools::Pools;

/// Maximum number of concurrent lookups. Each needs a thread until the operating system gives up, which can take
/// minutes if no DNS server responds.
const LOOKUPS_MAX: usize = 32;

/// Looks up a name and blocks the thread until there is a result.
type Lookup = dyn Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync;

/// The result of a lookup; `None` while it is pending. The channel closes when its thread ends.
type Pending = watch::Receiver<Option<Result<Vec<IpAddr>, Arc<io::Error>>>>;

/// Looks up host names as the operating system does.
///
/// A lookup cannot be cancelled. It therefore has a thread of its own, which delays neither the shutdown of a runtime
/// nor its other blocking calls, and all callers that need the same name wait for the same lookup.
pub struct Resolver {
    lookup: Arc<Lookup>,
    slots: Arc<Semaphore>,
    /// Used in place of `slots`, if present.
    pools: Option<Arc<Pools>>,
    pending: Mutex<HashMap<String, Pending>>,
}

// === impl Resolver ===

impl Resolver {
    fn new(lookup: Arc<Lookup>) -> Self {
        Self {
            lookup,
            slots: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            pools: None,
            pending: Mutex::default(),
        }
    }

    /// A resolver with another limit of concurrent lookups.
    pub fn with_threads(threads: usize) -> Self {
        Self {
            slots: Arc::new(Semaphore::new(threads)),
            ..Self::default()
        }
    }

    /// A resolver for the names of many owners. Names whose server does not respond leave threads to the others.
    pub fn with_pools() -> Self {
        Self {
            pools: Some(Arc::default()),
            ..Self::default()
        }
    }

    /// Returns the IP addresses of `host`, the preferred ones first. May take minutes: callers set a timeout.
    pub async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        self.resolve_for(None, host).await
    }

    /// The same for one of the owners of [`Resolver::with_pools`], whose names may be in any number of domains.
    pub async fn resolve_for(&self, owner: Option<u64>, host: &str) -> io::Result<Vec<IpAddr>> {
        let mut pending = if let Some(pending) = find(&mut self.pending(), host) {
            pending
        } else {
            let slot = match &self.pools {
                Some(pools) => Box::pin(pools.acquire(owner, host)).await,
                None => Arc::clone(&self.slots).acquire_owned().await.map(|slot| vec![slot]),
            };
            self.start(host, slot.map_err(io::Error::other)?)?
        };
        match pending.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(Ok(ips))) => Ok(ips.clone()),
            Ok(Some(Err(error))) => Err(io::Error::new(error.kind(), Arc::clone(error))),
            Ok(None) | Err(_) => Err(io::Error::other("the lookup panicked")),
        }
    }

    fn start(&self, host: &str, slot: Vec<OwnedSemaphorePermit>) -> io::Result<Pending> {
        let mut all = self.pending();
        // Another caller may have started it during the wait for the slot.
        if let Some(pending) = find(&mut all, host) {
            return Ok(pending);
        }
        let (result, pending) = watch::channel(None);
        let lookup = Arc::clone(&self.lookup);
        let name = host.to_owned();
        let pools = self.pools.clone();
        thread::Builder::new().name("resolver".to_owned()).spawn(move || {
            // Released when the operating system returns, even if no caller waits any more.
            let _slot = slot;
            let started = Instant::now();
            let found = lookup(&name);
            if let Some(pools) = pools {
                pools.record(name, started.elapsed());
            }
            result.send_replace(Some(found.map_err(Arc::new)));
        })?;
        all.insert(host.to_owned(), pending.clone());
        Ok(pending)
    }

    fn pending(&self) -> MutexGuard<'_, HashMap<String, Pending>> {
        self.pending.lock()
    }
}

/// Gives the kind `NotFound` to the response that a name does not exist. The standard library has only the texts of
/// glibc and musl for it.
fn classify(error: io::Error) -> io::Error {
    let texts = [
        "Name or service not known",
        "No address associated",
        "Name does not resolve",
        "no usable address",
    ];
    if texts.iter().any(|text| error.to_string().contains(text)) {
        io::Error::new(io::ErrorKind::NotFound, error)
    } else {
        error
    }
}

/// Returns the pending lookup of `host`. Removes finished lookups first.
fn find(all: &mut HashMap<String, Pending>, host: &str) -> Option<Pending> {
    all.retain(|_, pending| pending.has_changed().is_ok());
    all.get(host).cloned()
}

impl Default for Resolver {
    fn default() -> Self {
        Self::new(Arc::new(|host| {
            let found = (host, 0).to_socket_addrs().map_err(classify)?;
            Ok(found.map(|address| address.ip()).collect())
        }))
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, sync::mpsc, time::Duration};

    use futures::{FutureExt as _, future::join_all};
    use tokio::time::timeout;

    use super::*;

    /// Limits the waits of a failing test.
    const TEST_TIMEOUT: Duration = Duration::from_secs(20);

    /// A resolver that returns an address for `web` at once. Lookups of other names hang until the sender is dropped.
    /// The receiver gets the name of each lookup that starts.
    fn hanging() -> (Resolver, mpsc::Sender<()>, tokio::sync::mpsc::UnboundedReceiver<String>) {
        let (end, ended) = mpsc::channel::<()>();
        let (started, starts) = tokio::sync::mpsc::unbounded_channel();
        let ended = Mutex::new(ended);
        let lookup = move |host: &str| {
            started.send(host.to_owned()).unwrap();
            if host != "web" {
                let _disconnected = ended.lock().recv();
            }
            Ok(vec![Ipv4Addr::LOCALHOST.into()])
        };
        (Resolver::new(Arc::new(lookup)), end, starts)
    }

    #[tokio::test]
    async fn localhost_has_loopback_addresses() {
        let ips = Resolver::default().resolve("localhost").await.unwrap();
        assert!(!ips.is_empty() && ips.iter().all(IpAddr::is_loopback), "{ips:?}");
    }

    #[tokio::test]
    async fn name_that_hangs_is_looked_up_once_and_other_names_are_found() {
        let (resolver, end, mut starts) = hanging();
        for _ in 0..=LOOKUPS_MAX {
            assert!(resolver.resolve("slow").now_or_never().is_none());
        }
        timeout(TEST_TIMEOUT, resolver.resolve("web")).await.unwrap().unwrap();
        let mut waiting = Box::pin(resolver.resolve("slow"));
        assert!((&mut waiting).now_or_never().is_none());
        drop(end);
        timeout(TEST_TIMEOUT, waiting).await.unwrap().unwrap();
        drop(resolver);
        let mut started = Vec::new();
        while let Some(host) = starts.recv().await {
            started.push(host);
        }
        started.sort();
        assert_eq!(started, ["slow", "web"]);
    }

    #[tokio::test]
    async fn abandoned_lookups_keep_their_slots_until_they_end() {
        let (resolver, end, mut starts) = hanging();
        let hosts: Vec<String> = (0..LOOKUPS_MAX).map(|number| format!("slow-{number}")).collect();
        let all = join_all(hosts.iter().map(|host| resolver.resolve(host)));
        assert!(all.now_or_never().is_none());
        for _ in 0..LOOKUPS_MAX {
            timeout(TEST_TIMEOUT, starts.recv()).await.unwrap();
        }
        assert!(resolver.resolve("web").now_or_never().is_none(), "all slots are taken");
        assert_eq!(resolver.slots.available_permits(), 0);
        drop(end);
        timeout(TEST_TIMEOUT, resolver.resolve("web")).await.unwrap().unwrap();
    }
}
