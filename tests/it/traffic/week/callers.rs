//! Callers with the default caches of their protocols, and the record of the instances that they must not call.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_model::Filter;
use quorate_tests::{Cluster, service};
use tokio::time::{Instant, sleep, timeout};

use super::super::{
    case::{Domain, Reader, name},
    readers::read_service,
};
use crate::{
    grpc_api::wire,
    xds::client::{Ads, ENDPOINTS, node},
};

/// G4 for a TTL of 15 s.
pub(super) const LAPSE_BOUND: Duration = Duration::from_millis(19_650);

const CALL_INTERVAL: Duration = Duration::from_millis(500);

/// The protocols, each with the seconds for which its callers use a response.
const CALLERS: [(Reader, u64); 6] = [
    (Reader::Grpc, 0),
    (Reader::Http, 0),
    (Reader::Xds, 0),
    (Reader::Srv(Domain::Quorate), 5),
    (Reader::Consul, 35),
    (Reader::Eureka, 65),
];

#[derive(Debug, Clone, Copy)]
enum End {
    Drained(Instant),
    Died(Instant),
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    ends: RefCell<BTreeMap<u16, End>>,
    calls: RefCell<BTreeMap<String, u64>>,
    faults: RefCell<BTreeSet<String>>,
}

impl Ledger {
    pub(super) fn started(&self, port: u16) {
        self.ends.borrow_mut().remove(&port);
    }

    pub(super) fn drained(&self, port: u16) {
        self.ends.borrow_mut().insert(port, End::Drained(Instant::now()));
    }

    pub(super) fn died(&self, port: u16) {
        self.ends.borrow_mut().insert(port, End::Died(Instant::now()));
    }

    /// Calls all instances of a list that was requested at `read_at`, and is in use at `used_at`.
    fn call(&self, reader: Reader, ports: &[u16], read_at: Instant, used_at: Instant) {
        for port in ports {
            *self.calls.borrow_mut().entry(format!("{reader:?}")).or_default() += 1;
            let fault = match self.ends.borrow().get(port) {
                Some(End::Drained(at)) if used_at > *at => "after its drain",
                Some(End::Died(at)) if read_at > *at + LAPSE_BOUND => "after its TTL",
                _ => continue,
            };
            self.faults
                .borrow_mut()
                .insert(format!("{reader:?} called {port} {fault}"));
        }
    }

    /// Returns the numbers of calls.
    pub(super) fn verify(&self) -> String {
        let calls = self.calls.borrow();
        assert_eq!(*self.faults.borrow(), BTreeSet::new());
        assert_eq!(calls.len(), CALLERS.len(), "{calls:?}");
        format!("calls: {calls:?}")
    }
}

/// Runs one caller of the service after the other, for ever. Services differ in the order of their protocols.
pub(super) async fn come_and_go(cluster: &Cluster, ledger: &Ledger, index: u8) {
    let (name, stay) = (name(index), Duration::from_secs(40 + u64::from(index)));
    for (reader, cache_s) in CALLERS.into_iter().cycle().skip(index.into()) {
        let until = Instant::now() + stay;
        if reader == Reader::Grpc {
            watch(cluster, ledger, &name, until).await;
        } else if reader == Reader::Xds {
            proxy(cluster, ledger, &name, until).await;
        } else {
            poll(cluster, ledger, &name, (reader, Duration::from_secs(cache_s)), until).await;
        }
    }
}

async fn watch(cluster: &Cluster, ledger: &Ledger, name: &str, until: Instant) {
    let cache = cluster.client().cache(&service(name), Filter::default()).open();
    while Instant::now() < until {
        let state = cache.instances();
        let endpoints = state.instances.iter().filter_map(|it| it.main_endpoint());
        let ports: Vec<u16> = endpoints.map(|it| it.port.get()).collect();
        ledger.call(Reader::Grpc, &ports, Instant::now(), Instant::now());
        sleep(CALL_INTERVAL).await;
    }
    cache.close().await;
}

/// Ends without a word, as a proxy does.
async fn proxy(cluster: &Cluster, ledger: &Ledger, name: &str, until: Instant) {
    let mut ads = Ads::new(wire::channel(cluster.member(2)).await, false, node(name, &[]), None);
    ads.subscribe(ENDPOINTS, &[name]);
    let mut ports: Vec<u16> = Vec::new();
    while Instant::now() < until {
        if let Ok(update) = timeout(CALL_INTERVAL, ads.accept()).await {
            ports = update.weights().iter().map(|it| it.0.try_into().unwrap()).collect();
        }
        ledger.call(Reader::Xds, &ports, Instant::now(), Instant::now());
    }
}

async fn poll(cluster: &Cluster, ledger: &Ledger, name: &str, (reader, cache): (Reader, Duration), until: Instant) {
    while Instant::now() < until {
        let read_at = Instant::now();
        let ports = read_service(cluster, name, reader).await.ports();
        let mut used_at = read_at;
        while used_at <= read_at + cache {
            ledger.call(reader, &ports, read_at, used_at);
            sleep(CALL_INTERVAL).await;
            used_at = Instant::now();
        }
    }
}
