//! The delay of changes through a mirror with a large catalog, its memory, and the log entries of its restart.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt as _, future::join_all, stream};
use quorate_client::{Client, RegisterOptions, WatchChange, WatchEvent, Watcher, Write};
use quorate_model::{Endpoint, Filter, InstanceId, Metadata, ServiceName, SpecParts, Tags, limits};
use quorate_tests::{Site, Wan, id, parts, peak_resident_of, registration, report_figure, service};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::{LONG, number};

const SERVICE_LEN: usize = 100;

/// The changes are spread over the first services, which are those with the prefix.
const WATCHED_SERVICES: usize = 10;
const WATCHED_PREFIX: &str = "service-000";

/// A change starts at this interval, also if earlier ones have not arrived.
/// All changes take longer than a minute, and so include a periodic list of the mirror.
const CHANGE_INTERVAL: Duration = Duration::from_millis(35);

/// Concurrent batches that load the catalog.
const WRITERS: usize = 8;

/// Requests that measure the delay of the network.
const PROBES: usize = 21;

pub(crate) async fn changes_and_restart() {
    let (services, members) = (number("INSTANCES", 100_000) / SERVICE_LEN, number("MEMBERS", 3) as u64);
    let changes = number("CHANGES", 2_000);
    assert!(services >= WATCHED_SERVICES, "INSTANCES is too small");
    assert!(changes <= 2 * WATCHED_SERVICES * SERVICE_LEN, "CHANGES is too large");
    let Some(wan) = Wan::make(2 * members) else { return };
    let (target, source) = (wan.site("west", members).await, wan.site("east", members).await);
    let delay = network_delay(&source).await;
    load(&source, services).await;

    let started = Instant::now();
    let mirror = target.mirror_from(&source, &[]).await;
    let (took, copies) = (started.elapsed(), services * SERVICE_LEN);
    target.cluster.converge(LONG).await;
    let stored = target.cluster.client().status().await.unwrap().value.instances;
    assert_eq!(stored, copies as u64);
    report_figure(format!("{copies} instances are copied after {took:.1?}"));

    let times = time_changes(&source, &target, changes).await;
    let [median, p99, longest] = [50, 99, 100].map(|percent| {
        let time = times[(times.len() * percent).div_ceil(100) - 1];
        time.saturating_sub(delay)
    });
    report_figure(format!(
        "{changes} changes arrive after the network's {delay:.1?} plus: median {median:.1?}, p99 {p99:.1?} (goal: at \
         most 50ms), longest {longest:.1?}"
    ));
    let peak = peak_resident_of(&mirror.process) >> 10;
    report_figure(format!("the mirror has used {peak} MiB (goal: less than 200)"));

    let (before, started) = (target.last_log_index().await, Instant::now());
    drop(mirror);
    let mirror = target.mirror_from(&source, &[]).await;
    let took = started.elapsed();
    // A lease that the new process does not renew would lapse in this time, with a log entry.
    sleep(Duration::from_millis(limits::COPY_TTL_MS) * 4 / 3).await;
    let entries = target.last_log_index().await - before;
    let peak = peak_resident_of(&mirror.process) >> 10;
    report_figure(format!(
        "after SIGKILL, the mirror is current in {took:.1?}, with {peak} MiB and {entries} log entries at the target \
         (goal: 2, for its claim)"
    ));
}

/// The delay in one direction: half of the time that the relay adds to the median request.
async fn network_delay(site: &Site) -> Duration {
    let median = async |client: &Client| {
        let mut times = Vec::new();
        for _ in 0..PROBES {
            let started = Instant::now();
            client.status().await.unwrap();
            times.push(started.elapsed());
        }
        times.sort();
        times[PROBES / 2]
    };
    let relay = Client::builder().endpoints([site.relays[0].address().try_into().unwrap()]);
    let relayed = median(&relay.discover(false).build().unwrap()).await;
    relayed.saturating_sub(median(site.cluster.member(1).client()).await) / 2
}

async fn load(site: &Site, services: usize) {
    let client = site.cluster.client_builder(0).deadline(LONG).build().unwrap();
    let fill = async |number: usize| {
        let shared = service_parts(number);
        let writes = (0..SERVICE_LEN).map(|index| {
            let (service, id) = names(number, index);
            Write::register(service, id, instance(&shared, number, index))
        });
        for outcome in client.write_batch(writes.collect()).await {
            outcome.unwrap();
        }
    };
    stream::iter(0..services).for_each_concurrent(WRITERS, fill).await;
}

/// Registers and deregisters instances in turn. Returns the sorted times from each request to its event at the target.
async fn time_changes(source: &Site, target: &Site, count: usize) -> Vec<Duration> {
    let watch = (target.cluster.client()).watch_prefix(WATCHED_PREFIX.parse().unwrap(), Filter::default());
    let mut watcher = watch.open();
    watcher.next().await.unwrap();
    let client = source.cluster.client_builder(0).discover(true).build().unwrap();
    client.status().await.unwrap();
    let first = Instant::now();
    let change = async |step: usize| {
        sleep_until(first + CHANGE_INTERVAL * u32::try_from(step).unwrap()).await;
        let (number, is_new) = (step / 2 % WATCHED_SERVICES, step.is_multiple_of(2));
        let index = step / 2 / WATCHED_SERVICES + usize::from(is_new) * SERVICE_LEN;
        let ((service, id), options) = (names(number, index), instance(&service_parts(number), number, index));
        let sent = Instant::now();
        if is_new {
            client.register(&service, &id, options).await.unwrap();
        } else {
            client.deregister(&service, &id, None).await.unwrap();
        }
        (format!("{}.{id}", source.name), sent)
    };
    let (sent, arrived) = tokio::join!(join_all((0..count).map(change)), arrivals(&mut watcher, count));
    watcher.close().await;
    let mut times: Vec<_> = sent.iter().map(|(copy, sent)| arrived[copy] - *sent).collect();
    times.sort();
    times
}

/// The time of the first event of each of `count` copies, by its id.
async fn arrivals(watcher: &mut Watcher, count: usize) -> BTreeMap<String, Instant> {
    let (mut arrived, deadline) = (BTreeMap::new(), Instant::now() + LONG);
    while arrived.len() < count {
        let event = timeout(deadline - Instant::now(), watcher.next()).await;
        let now = Instant::now();
        let WatchEvent::Batch { changes, .. } = event.expect("all changes arrive").unwrap() else {
            continue;
        };
        for change in changes {
            if let WatchChange::Put(copy) = change {
                arrived.entry(copy.key().id.to_string()).or_insert(now);
            } else if let WatchChange::Deleted(key) = change {
                arrived.entry(key.id.to_string()).or_insert(now);
            }
        }
    }
    arrived
}

fn names(number: usize, index: usize) -> (ServiceName, InstanceId) {
    let name = format!("service-{number:04}");
    (service(&name), id(&format!("{name}-7d9f8b6c5-{index:05}")))
}

/// The fields that the instances of a service share.
fn service_parts(number: usize) -> SpecParts {
    let mut parts = parts(8080);
    parts.version = Some(format!("1.{}.2", number % 30).parse().unwrap());
    parts.locality.region = Some("eu-1".parse().unwrap());
    let tags = ["production", "http"].map(|tag| tag.parse().unwrap());
    parts.tags = Tags::try_from(std::collections::BTreeSet::from(tags)).unwrap();
    parts
}

/// An instance with an address, a zone and metadata of its own, like a pod.
fn instance(shared: &SpecParts, number: usize, index: usize) -> RegisterOptions {
    let mut parts = shared.clone();
    let address = format!("10.{}.{}.{index}", number / 250, number % 250);
    parts.endpoints = Endpoint {
        address: address.parse().unwrap(),
        port: 8080_u16.try_into().unwrap(),
        protocol: Some("http".parse().unwrap()),
    }
    .into();
    parts.locality.zone = Some(["eu-1a", "eu-1b", "eu-1c"][index % 3].parse().unwrap());
    let metadata = [
        ("team", format!("team-{}", number % 40)),
        ("commit", format!("{:07x}", number * 104_729)),
        ("node", format!("node-{}.eu-1.internal", (number * 31 + index) % 3_000)),
        ("management.port", "8081".to_owned()),
    ];
    parts.metadata = Metadata::parse(metadata).unwrap();
    registration(parts)
}
