//! The costs of the timeline: queries among a million events, memory, and the rate of writes.

use std::{fs, time::Duration};

use bytes::Bytes;
use quorate_tests::{Cluster, Member, ProcessEnvironment, Release, peak_resident, report_figure, resident};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::{LONG, http_client::HttpApi, number};

/// Each batch changes one instance of each service, so that the events of a service are spread over all files.
const SERVICES: usize = 1_000;

/// The instances of each service.
const INSTANCES: usize = 10;

/// The time in which the allocator returns the buffers of a burst of writes.
const REST: Duration = Duration::from_secs(20);

/// A configuration and a binary. The first setup has the timeline, and the others are compared with it.
type Setup = (&'static str, &'static str, ProcessEnvironment);

pub(crate) async fn costs() {
    let mut setups: Vec<Setup> = vec![
        ("timeline on", "", ProcessEnvironment::default()),
        (
            "timeline off",
            "timeline_bytes_max = 0\n",
            ProcessEnvironment::default(),
        ),
    ];
    setups.extend(Release::two().map(|release| (release.version, "", release.environment())));
    let batches = (number("EVENTS", 1_000_000) / SERVICES).max(INSTANCES);
    for (index, setup) in setups.iter().enumerate() {
        let cluster = start(setup, 1).await;
        let revision = fill(cluster.member(1), batches).await;
        sleep(REST).await;
        report_memory(&format!("{}, after {} events", setup.0, batches * SERVICES), &cluster);
        if index == 0 {
            queries(&cluster, batches, revision).await;
        }
    }
    let mut clusters = Vec::new();
    for setup in &setups {
        clusters.push((setup.0, start(setup, 3).await));
    }
    let rounds = number("ROUNDS", 39);
    rates(&clusters, "register", 1, rounds).await;
    rates(&clusters, "register-batch", 1, rounds.div_ceil(3)).await;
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

/// Loads the clusters in turn. Each round begins with another one.
async fn rates(clusters: &[(&str, Cluster)], workload: &str, seconds: u32, rounds: usize) {
    let mut results = vec![Vec::<Value>::new(); clusters.len()];
    for round in 0..rounds {
        for index in (0..clusters.len()).map(|turn| (round + turn) % clusters.len()) {
            results[index].push(load(&clusters[index].1, workload, seconds).await);
        }
    }
    for (field, unit) in [
        ("callsPerSecond", "per second"),
        ("serverCpuSecondsPer1000", "ms of the servers' CPU each"),
    ] {
        let values =
            |index: usize| -> Vec<f64> { results[index].iter().map(|it| it[field].as_f64().unwrap()).collect() };
        for (index, (name, _)) in clusters.iter().enumerate() {
            report_figure(format_args!("{workload}, {name}: {} {unit}", summary(values(index))));
            if index > 0 {
                let ratios = values(0).into_iter().zip(values(index)).map(|(on, other)| on / other);
                report_figure(format_args!(
                    "{workload}, {unit}, timeline on / {name}: {}",
                    summary(ratios.collect())
                ));
            }
        }
    }
}

async fn load(cluster: &Cluster, workload: &str, seconds: u32) -> Value {
    let pids: Vec<String> = cluster
        .present()
        .map(|it| format!("--pid={}", it.process_id()))
        .collect();
    let line = format!("bench load {workload} --seconds={seconds} -o json {}", pids.join(" "));
    let output = cluster.run_ok(&line.split(' ').collect::<Vec<_>>()).await;
    let result: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(result["failed"], 0, "{result}");
    cluster.converge(LONG).await;
    result
}

/// The median and the range.
fn summary(mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    let (median, min, max) = (values[values.len() / 2], values[0], values[values.len() - 1]);
    let digits = if median < 10.0 { 3 } else { 0 };
    format!("{median:.digits$} ({min:.digits$} to {max:.digits$})")
}
