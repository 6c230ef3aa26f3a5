//! The processor time of three members for clients of Eureka with the default intervals, during a rolling deployment.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    io::Read as _,
    net::SocketAddr,
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use flate2::read::GzDecoder;
use futures::{StreamExt as _, stream, stream::FuturesUnordered};
use quorate_tests::{Cluster, report_figure, resident};
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{consul::processor_time, http_client::HttpApi, number};

/// The interval of heartbeats and of deltas.
const INTERVAL: Duration = Duration::from_secs(30);

/// A replacement is a registration and a deregistration, so there are 10 changes a second.
const REPLACEMENT_INTERVAL: Duration = Duration::from_millis(200);

/// The time in seconds until deltas no longer contain the first registrations.
const START_S: usize = 220;

const INSTANCES_OF_APPLICATION: usize = 10;

/// Members send the same response to many clients. The benchmark decodes it once, and keeps this many.
const DECODED_MAX: usize = 32;

/// All clients. They run in one task.
struct Fleet {
    members: Vec<SocketAddr>,
    /// The number of the instance of each client. A replacement adds the number of clients.
    instances: Vec<Cell<usize>>,
    decoded: RefCell<VecDeque<(Bytes, Rc<Listing>)>>,
    /// The responses by their kind: their number, and their bytes.
    responses: RefCell<BTreeMap<String, (u64, u64)>>,
    longest_round: Cell<Duration>,
}

/// A catalog or a delta. All instances are `UP`.
struct Listing {
    hash: String,
    /// The number of each instance, and whether it exists.
    instances: Vec<(usize, bool)>,
}

pub(crate) async fn clients() {
    let (mut cluster, mut members) = (Cluster::empty(), Vec::new());
    for number in 1..=3 {
        let address = SocketAddr::new(cluster.addresses(1).client.ip(), 8_760 + number);
        let start = match number {
            1 => "--bootstrap".to_owned(),
            _ => format!("--join={}", cluster.addresses(1).peer),
        };
        let flags = [start, format!("--listen-eureka={address}")];
        cluster.add(&flags).wait_ready().await;
        members.push(address);
    }
    let fleet = Fleet {
        members,
        instances: (0..number("CLIENTS", 10_000)).map(Cell::new).collect(),
        decoded: RefCell::default(),
        responses: RefCell::default(),
        longest_round: Cell::default(),
    };
    let clients: FuturesUnordered<_> = (0..fleet.instances.len()).map(|client| fleet.run(client)).collect();
    let measurements = async {
        fleet.measure(&cluster, "start", number("START", START_S)).await;
        fleet.measure(&cluster, "steady state", number("DURATION", 120)).await;
    };
    tokio::select! {
        _ = clients.count() => unreachable!("clients never stop"),
        () = fleet.replace_instances() => unreachable!("the deployment never ends"),
        () = measurements => {}
    }
}

// === impl Fleet ===

impl Fleet {
    async fn measure(&self, cluster: &Cluster, phase: &str, seconds: usize) {
        let times = || (cluster.present().map(|member| processor_time(member.process_id()))).collect::<Vec<_>>();
        let (started, before) = (Instant::now(), times());
        sleep(Duration::from_secs(seconds as u64)).await;
        let (elapsed, after) = (started.elapsed(), times());
        let used = after
            .into_iter()
            .zip(before)
            .map(|(after, before)| after.saturating_sub(before));
        let shares: Vec<f64> = used.map(|time| time.div_duration_f64(elapsed)).collect();
        let memory: Vec<u64> = resident(cluster).iter().map(|kib| kib >> 10).collect();
        report_figure(format!(
            "{phase}, {} clients, {elapsed:.0?}: the members use {shares:.3?} processors (goal: less than 0.5 each) and \
             {memory:?} MiB; the slowest round of a client ended {:.2?} after it was due",
            self.instances.len(),
            self.longest_round.take(),
        ));
        for (kind, (count, bytes)) in self.responses.take() {
            report_figure(format!("{phase}, {kind}: {count} responses of {} bytes", bytes / count));
        }
    }

    /// Behaves like the Java client, but opens a connection for each request. The clients start evenly over an interval.
    async fn run(&self, client: usize) {
        let count = u32::try_from(self.instances.len()).unwrap();
        let mut due = Instant::now() + INTERVAL * u32::try_from(client).unwrap() / count;
        sleep_until(due).await;
        self.register(client, client).await;
        let mut cache = self.fetch_all(client).await;
        loop {
            self.longest_round.set(self.longest_round.get().max(due.elapsed()));
            due += INTERVAL;
            sleep_until(due).await;
            let instance = self.instances[client].get();
            let path = format!("{}?status=UP&lastDirtyTimestamp=1", instance_path(client, instance));
            let (status, _) = self.send(client, "heartbeat", "PUT", &path, String::new()).await;
            if status == 404 && instance == self.instances[client].get() {
                self.register(client, instance).await;
            }
            let Some(delta) = self.fetch(client, "delta", "/eureka/apps/delta").await else {
                continue;
            };
            if !delta.apply(&mut cache) {
                cache = self.fetch_all(client).await;
            }
        }
    }

    /// Replaces the instances of the clients in turn, from the time at which all have started.
    async fn replace_instances(&self) {
        let first = Instant::now() + INTERVAL;
        let due = stream::iter(0..u32::MAX).then(async |step| {
            sleep_until(first + REPLACEMENT_INTERVAL * step).await;
            step as usize % self.instances.len()
        });
        due.for_each_concurrent(None, async |client| {
            let old = self.instances[client].get();
            let new = old + self.instances.len();
            self.register(client, new).await;
            self.instances[client].set(new);
            let path = instance_path(client, old);
            self.send(client, "deregistration", "DELETE", &path, String::new())
                .await;
        })
        .await;
    }

    /// Registers an instance with the fields that Spring sends.
    async fn register(&self, client: usize, instance: usize) {
        let (app, [.., high, middle, low]) = (application(client), instance.to_be_bytes());
        let host = host_name(client, instance);
        let body = json!({"instance": {
            "instanceId": instance_id(client, instance), "app": app.to_uppercase(), "hostName": host,
            "ipAddr": format!("10.{high}.{middle}.{low}"), "vipAddress": app, "secureVipAddress": app, "status": "UP",
            "port": {"$": 8080, "@enabled": "true"}, "securePort": {"$": 443, "@enabled": "false"},
            "homePageUrl": format!("http://{host}:8080/"),
            "statusPageUrl": format!("http://{host}:8080/actuator/info"),
            "healthCheckUrl": format!("http://{host}:8080/actuator/health"),
            "leaseInfo": {"renewalIntervalInSecs": 30, "durationInSecs": 90}, "lastDirtyTimestamp": 1,
            "metadata": {"management.port": "8080", "zone": format!("zone-{}", client % 3)},
        }});
        let path = format!("/eureka/apps/{app}");
        self.send(client, "registration", "POST", &path, body.to_string()).await;
    }

    /// A new cache: whether each instance exists, by its number. It is empty after an error.
    async fn fetch_all(&self, client: usize) -> Vec<bool> {
        let mut cache = Vec::new();
        if let Some(catalog) = self.fetch(client, "catalog", "/eureka/apps/").await {
            assert!(catalog.apply(&mut cache), "a catalog has the hash {}", catalog.hash);
        }
        cache
    }

    async fn fetch(&self, client: usize, kind: &str, path: &str) -> Option<Rc<Listing>> {
        let (200, body) = self.send(client, kind, "GET", path, String::new()).await else {
            return None;
        };
        let mut decoded = self.decoded.borrow_mut();
        if let Some((_, listing)) = decoded.iter().find(|(known, _)| *known == body) {
            return Some(Rc::clone(listing));
        }
        let listing = Rc::new(Listing::decode(&body));
        decoded.truncate(DECODED_MAX - 1);
        decoded.push_front((body, Rc::clone(&listing)));
        Some(listing)
    }

    /// Sends a request from the address of a client to its member, and counts the response.
    async fn send(&self, client: usize, kind: &str, method: &str, path: &str, body: String) -> (u16, Bytes) {
        let source = [
            127,
            0,
            u8::try_from(1 + client / 250).unwrap(),
            u8::try_from(1 + client % 250).unwrap(),
        ];
        let api = HttpApi::at(self.members[client % self.members.len()]).with_source(source);
        let api = api.with("accept", "application/json").with("accept-encoding", "gzip");
        let reply = api.send(method, path, body).await;
        let (status, mut responses) = (reply.status.as_u16(), self.responses.borrow_mut());
        let (count, bytes) = responses.entry(format!("{kind} with status {status}")).or_default();
        if status >= 500 && *count == 0 {
            report_figure(format!("a {kind} has failed: {:?}", reply.body));
        }
        *count += 1;
        *bytes += reply.body.len() as u64;
        (status, reply.body)
    }
}

// === impl Listing ===

impl Listing {
    /// Searches the text for the fields: parsing it would take the processors from the members.
    fn decode(compressed: &[u8]) -> Self {
        let mut text = String::new();
        GzDecoder::new(compressed).read_to_string(&mut text).unwrap();
        let mut parts = text.split(r#""instanceId":""#);
        let hash = parts.next().unwrap().split_once(r#""apps__hashcode":""#).unwrap().1;
        let instances = parts.map(|part| {
            let number = part.split_once('-').unwrap().0.parse().unwrap();
            (number, !part.contains(r#""actionType":"DELETED""#))
        });
        Self {
            hash: hash.split_once('"').unwrap().0.to_owned(),
            instances: instances.collect(),
        }
    }

    /// Updates a cache, and returns whether its hash matches.
    fn apply(&self, cache: &mut Vec<bool>) -> bool {
        for &(number, exists) in &self.instances {
            cache.resize(cache.len().max(number + 1), false);
            cache[number] = exists;
        }
        match cache.iter().filter(|exists| **exists).count() {
            0 => self.hash.is_empty(),
            count => self.hash == format!("UP_{count}_"),
        }
    }
}

fn application(client: usize) -> String {
    format!("service-{}", client / INSTANCES_OF_APPLICATION)
}

/// It has a part that cannot be compressed, like the name of a pod.
fn host_name(client: usize, instance: usize) -> String {
    let suffix = (instance as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
    format!("{instance}-{}-{suffix:x}.test", application(client))
}

fn instance_id(client: usize, instance: usize) -> String {
    format!("{}:{}:8080", host_name(client, instance), application(client))
}

fn instance_path(client: usize, instance: usize) -> String {
    format!("/eureka/apps/{}/{}", application(client), instance_id(client, instance))
}
