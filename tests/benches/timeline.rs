//! The costs of the timeline: queries among a million events, memory, and the rate of writes.

use std::{fs, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use quorate_tests::{Cluster, Member, ProcessEnvironment, peak_resident, report_figure, resident};
use serde_json::{Value, json};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use crate::{LONG, http_client::HttpApi, number};

/// Each batch changes one instance of each service, so that the events of a service are spread over all files.
const SERVICES: usize = 1_000;

/// The instances of each service.
const INSTANCES: usize = 10;

/// The time in which the allocator returns the buffers of a burst of writes.
const REST: Duration = Duration::from_secs(20);

/// The rounds of a comparison even if its time is over.
const ROUNDS_MIN: usize = 4;

const CPU_UNIT: &str = "µs of the servers' CPU per instance";

/// A configuration and a binary. The first setup has the timeline, and the others are compared with it.
type Setup = (&'static str, &'static str, ProcessEnvironment);

/// A load of `quorate bench load`, and the instances in each of its calls.
type Workload = (&'static str, u32);

/// The result of one load.
#[derive(Clone, Copy, Default)]
struct Sample {
    instances_per_second: f64,
    /// The processor time of all members for each instance.
    cpu_us: f64,
}

pub(crate) async fn costs() {
    let end = Instant::now() + Duration::from_secs(number("TOTAL_SECONDS", 450) as u64);
    let setups: Vec<Setup> = vec![
        ("timeline on", "", ProcessEnvironment::default()),
        (
            "timeline off",
            "timeline_bytes_max = 0\n",
            ProcessEnvironment::default(),
        ),
    ];
    memory_and_queries(&setups).await;
    let mut clusters = Vec::new();
    for setup in &setups {
        clusters.push((setup.0, start(setup, 3).await));
    }
    let (single, batched) = (("register", 1), ("register-batch", 100));
    // Each comparison gets a part of the remaining time.
    let part = |divisor: u32| Instant::now() + end.saturating_duration_since(Instant::now()) / divisor;
    compare_in_turn(&clusters, single, part(2)).await;
    compare_at_once(&clusters, single, part(10)).await;
    compare_at_once(&clusters, batched, part(6)).await;
    compare_in_turn(&clusters, batched, end).await;
}

/// One member is filled at a time, while the previous ones rest.
async fn memory_and_queries(setups: &[Setup]) {
    let batches = (number("EVENTS", 1_000_000) / SERVICES).max(INSTANCES);
    let filling = &Mutex::new(());
    let filled = join_all(setups.iter().map(|setup| async move {
        let turn = filling.lock().await;
        let cluster = start(setup, 1).await;
        let revision = fill(cluster.member(1), batches).await;
        drop(turn);
        sleep(REST).await;
        report_memory(&format!("{}, after {} events", setup.0, batches * SERVICES), &cluster);
        (cluster, revision)
    }))
    .await;
    let (cluster, revision) = &filled[0];
    queries(cluster, batches, *revision).await;
}

async fn start((_, configuration, environment): &Setup, members: u64) -> Cluster {
    let mut cluster = Cluster::empty_with(configuration);
    for member in 1..=members {
        let flag = match member {
            1 => "--bootstrap".to_owned(),
            _ => format!("--join={}", cluster.addresses(1).peer),
        };
        let addresses = cluster.addresses(member);
        cluster
            .add_with(environment.clone(), addresses, &[flag])
            .wait_ready()
            .await;
    }
    cluster
}

/// Registers the instances, and then disables and enables them in turn. Returns the revision of the last registration.
///
/// The requests are encoded once, so that an unoptimized harness is fast enough.
async fn fill(member: &Member, batches: usize) -> u64 {
    let (api, mut revision) = (HttpApi::of(member), 0);
    for instance in 0..INSTANCES {
        let endpoint = json!({"address": format!("10.0.0.{}", instance + 1), "port": 8080, "protocol": "http"});
        let fields = json!({"endpoints": [endpoint], "version": "1.4.2", "zone": "eu-1a"});
        let response = api
            .send("POST", "/v1/batch", batch("register", instance, &fields))
            .await
            .ok();
        revision = response["header"]["revision"].as_u64().unwrap();
    }
    let mut bodies = Vec::new();
    for availability in ["disabled", "enabled"] {
        let fields = json!({"availability": availability});
        bodies.extend((0..INSTANCES).map(|instance| batch("setAvailability", instance, &fields)));
    }
    for body in bodies.iter().cycle().take(batches - INSTANCES) {
        let reply = api.send("POST", "/v1/batch", body.clone()).await;
        assert!(reply.status.is_success(), "{reply:?}");
    }
    revision
}

fn batch(write: &str, instance: usize, fields: &Value) -> Bytes {
    let item = |service: usize| {
        let mut request = fields.clone();
        request["service"] = format!("service-{service}").into();
        request["id"] = format!("service-{service}-7d9f8b6c5-{instance:05}").into();
        json!({ write: request })
    };
    let items: Vec<Value> = (0..SERVICES).map(item).collect();
    json!({"items": items}).to_string().into()
}

async fn queries(cluster: &Cluster, events: usize, revision: u64) {
    let member = cluster.member(1);
    let (api, mut lists, mut resolves) = (HttpApi::of(member), Vec::new(), Vec::new());
    for service in (0..SERVICES).step_by(40) {
        lists.push(last_hour_ms(&api, service, events).await);
        let (past, ms) = timed(&api, &format!("/v1/services/service-{service}/at?revision={revision}")).await;
        assert_eq!(past["instances"].as_array().unwrap().len(), INSTANCES, "{past}");
        resolves.push(ms);
    }
    report_figure(format_args!(
        "the last hour of one service, {events} events: {} ms",
        summary(lists)
    ));
    report_figure(format_args!(
        "the instances of one service at the beginning: {} ms",
        summary(resolves)
    ));
    report_memory("timeline on, after the queries", cluster);

    member.terminate().await;
    let files = fs::read_dir(member.data().join("snapshots/timeline")).unwrap();
    let bytes: u64 = files.map(|file| file.unwrap().metadata().unwrap().len()).sum();
    report_figure(format_args!("the files of the timeline: {} MiB", bytes >> 20));
}

/// Lists all pages, checks that no event is missing, and returns the time of the requests.
async fn last_hour_ms(api: &HttpApi, service: usize, events: usize) -> f64 {
    let (mut token, mut count, mut total_ms) = (String::new(), 0, 0.0);
    loop {
        let (page, ms) = timed(
            api,
            &format!("/v1/events?service=service-{service}&since=1h&pageToken={token}"),
        )
        .await;
        assert_eq!(page["gaps"], json!([]));
        total_ms += ms;
        count += page["events"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["category"] == "instance")
            .count();
        page["nextPageToken"]
            .as_str()
            .unwrap_or_default()
            .clone_into(&mut token);
        if token.is_empty() {
            assert_eq!(count, events, "the events of service-{service}");
            return total_ms;
        }
    }
}

/// Returns the response, and the milliseconds until its last byte.
async fn timed(api: &HttpApi, path: &str) -> (Value, f64) {
    let started = Instant::now();
    let reply = api.get(path).await;
    let ms = started.elapsed().as_secs_f64() * 1_000.0;
    (reply.ok(), ms)
}

fn report_memory(when: &str, cluster: &Cluster) {
    let (now, peak) = (resident(cluster)[0] >> 10, peak_resident(cluster)[0] >> 10);
    report_figure(format_args!("{when}: {now} MiB resident, at most {peak} MiB before"));
}

/// Loads one cluster at a time. Each second round reverses the previous order, which cancels a drift of the machine.
async fn compare_in_turn(clusters: &[(&str, Cluster)], workload: Workload, end: Instant) {
    let (mut rounds, mut order) = (Vec::new(), (0..clusters.len()).collect::<Vec<_>>());
    let mut last_pair = Duration::ZERO;
    while rounds.len() < ROUNDS_MIN || Instant::now() + last_pair / 2 < end {
        let started = Instant::now();
        for _ in 0..2 {
            let mut round = vec![Sample::default(); clusters.len()];
            for &index in &order {
                round[index] = load(&clusters[index].1, workload, 1).await;
            }
            rounds.push(round);
            order.reverse();
        }
        order.rotate_left(1);
        last_pair = started.elapsed();
    }
    let title = format!("{}, {} rounds in turn", workload.0, rounds.len());
    report(&format!("{title}, instances per second"), clusters, &rounds, |it| {
        it.instances_per_second
    });
    report(&format!("{title}, {CPU_UNIT}"), clusters, &rounds, |it| it.cpu_us);
}

/// Loads all clusters together, so that the varying speed of the machine affects them alike. The scheduler determines
/// their rates, so only the processor time is comparable.
async fn compare_at_once(clusters: &[(&str, Cluster)], workload: Workload, end: Instant) {
    let mut rounds = Vec::new();
    while rounds.len() < ROUNDS_MIN || Instant::now() < end {
        rounds.push(join_all(clusters.iter().map(|(_, cluster)| load(cluster, workload, 3))).await);
    }
    let title = format!("{}, {} rounds at once, {CPU_UNIT}", workload.0, rounds.len());
    report(&title, clusters, &rounds, |it| it.cpu_us);
}

fn report(title: &str, clusters: &[(&str, Cluster)], rounds: &[Vec<Sample>], value: fn(Sample) -> f64) {
    for (index, (name, _)) in clusters.iter().enumerate() {
        let values = rounds.iter().map(|round| value(round[index]));
        report_figure(format_args!("{title}, {name}: {}", summary(values.collect())));
        if index > 0 {
            let ratios: Vec<f64> = rounds
                .iter()
                .map(|round| value(round[0]) / value(round[index]))
                .collect();
            let (mean, error) = geometric_mean(&ratios);
            report_figure(format_args!(
                "{title}, timeline on / {name}: mean {mean:.3}, standard error {error:.3}, median {}",
                summary(ratios)
            ));
        }
    }
}

/// Also returns the standard error. Unlike the median, the mean includes rare costs such as snapshots and evictions.
fn geometric_mean(ratios: &[f64]) -> (f64, f64) {
    let count = f64::from(u32::try_from(ratios.len()).unwrap());
    let logarithms = ratios.iter().copied().map(f64::ln);
    let mean = logarithms.clone().sum::<f64>() / count;
    let variance = logarithms.map(|it| (it - mean).powi(2)).sum::<f64>() / (count - 1.0);
    (mean.exp(), mean.exp() * (variance / count).sqrt())
}

async fn load(cluster: &Cluster, (workload, instances): Workload, seconds: u32) -> Sample {
    let pids: Vec<String> = cluster
        .present()
        .map(|it| format!("--pid={}", it.process_id()))
        .collect();
    let line = format!("bench load {workload} --seconds={seconds} -o json {}", pids.join(" "));
    let output = cluster.run_ok(&line.split(' ').collect::<Vec<_>>()).await;
    let result: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(result["failed"], 0, "{result}");
    cluster.converge(LONG).await;
    Sample {
        instances_per_second: result["callsPerSecond"].as_f64().unwrap() * f64::from(instances),
        cpu_us: result["serverCpuSecondsPer1000"].as_f64().unwrap() * 1_000.0 / f64::from(instances),
    }
}

/// The median and the range.
fn summary(mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    let last = values.len() - 1;
    let median = f64::midpoint(values[last / 2], values[values.len() / 2]);
    let (min, max) = (values[0], values[last]);
    let digits = if median < 10.0 { 3 } else { 1 };
    format!("{median:.digits$} ({min:.digits$} to {max:.digits$})")
}
