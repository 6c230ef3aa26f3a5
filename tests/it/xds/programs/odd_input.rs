//! No registration makes a client reject a response, and no `Host` header ends the stream of Envoy.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use futures::future::join_all;
use quorate_proto::registry as reg;
use quorate_tests::{Cluster, Member, Network, SETTLED_WITHIN, ensure, eventually, report_figure, seed, skip};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::{Value, json};

use super::{
    host::{Envoy, Host, is_installed},
    list, number, pages, register, streams,
};
use crate::{consul, grpc_api::wire::Api, http::client::HttpApi};

const ROUNDS: usize = 4;
const REGISTRATIONS_PER_ROUND: usize = 150;

/// Few ids, so that later registrations move instances to other addresses, zones and weights.
const IDS: u32 = 12;

/// The port that other APIs show for a service of Consul without one.
const NO_PORT: u64 = 9;

/// gRPC clients connect to all of them, so the test runs in a network namespace without routes to them.
const ADDRESSES: [&str; 16] = [
    "192.0.2.1",
    "::ffff:192.0.2.1",
    "::ffff:c000:201",
    "::192.0.2.1",
    "192.0.2.2",
    "2001:db8::1",
    "2001:DB8:0:0:0:0:0:1",
    "fe80::1",
    "ff02::1",
    "224.0.0.1",
    "255.255.255.255",
    "0.0.0.0",
    "::",
    "db.invalid",
    "Under_Score.invalid",
    "localhost",
];

/// Names of services. `web` and `Web` are also namespaces.
const SERVICES: [&str; 14] = [
    "web",
    "Web",
    "WEB",
    "quorate",
    "Quorate",
    "xds",
    "a.quorate",
    "web.service.quorate",
    "_web._grpc",
    "service",
    "-",
    "..",
    "web.",
    "80",
];

/// The names and the endpoints of clusters, with their weights.
type Clusters = BTreeMap<String, BTreeMap<SocketAddr, u64>>;

fn choose<T: Copy>(rng: &mut SmallRng, values: &[T]) -> T {
    values[rng.random_range(..values.len())]
}

fn random_registration(rng: &mut SmallRng) -> reg::RegisterRequest {
    let (long, short) = ("L".repeat(128), "s".repeat(64));
    let endpoints = (0..rng.random_range(1..=2)).map(|_| reg::Endpoint {
        address: choose(rng, &ADDRESSES).to_owned(),
        port: choose(rng, &[1, 1, 65_535]),
        protocol: choose(rng, &["", "grpc"]).to_owned(),
    });
    reg::RegisterRequest {
        endpoints: endpoints.collect(),
        namespace: choose(rng, &["default", "default", "default", "Default", "web", "Web", &long]).to_owned(),
        service: choose(rng, &[&SERVICES[..], &["web", "web", &long]].concat()).to_owned(),
        id: rng.random_range(..IDS).to_string(),
        version: choose(rng, &["", "1.0.0", "1/100", "\"{%s}\\", &long]).to_owned(),
        weight: choose(rng, &[None, None, Some(0), Some(1), Some(65_535)]),
        region: choose(rng, &["", "north", "North", "-", &short]).to_owned(),
        zone: choose(rng, &["", "a", "A", ".", &short]).to_owned(),
        ..reg::RegisterRequest::default()
    }
}

/// Sends a registration through one of the three APIs. Returns whether it was accepted.
async fn send(rng: &mut SmallRng, member: &Member, consul: &HttpApi, api: usize) -> bool {
    let request = random_registration(rng);
    let reg::RegisterRequest { service, id, .. } = &request;
    let reg::Endpoint { address, port, .. } = &request.endpoints[0];
    if api == 0 {
        let api = Api::of(member).await;
        let response = api
            .ask::<reg::RegisterResponse>("registry.v1.Registry/Register", &request)
            .await;
        return response.is_ok();
    }
    if api == 1 {
        let path = format!("/v1/services/{service}/instances/{id}?namespace={}", request.namespace);
        let instance = json!({
            "endpoints": [{"address": address, "port": port}],
            "version": request.version, "weight": request.weight, "region": request.region, "zone": request.zone,
        });
        return HttpApi::of(member)
            .send("PUT", &path, instance.to_string())
            .await
            .status
            .is_success();
    }
    // Consul's API may replace these with the address of the test, which the clients can reach.
    let is_local = ["localhost", "0.0.0.0", "::"].contains(&address.as_str());
    let registration = json!({
        "ID": format!("consul-{id}-{service}"),
        "Name": choose(rng, &[service, service, service, "with space", "größe", "a/b:80", "*"]),
        "Address": if is_local { "[2001:db8::2]" } else { address },
        "Port": choose(rng, &[0, *port, *port]),
        "Weights": {"Passing": choose(rng, &[1, 3, 65_535]), "Warning": 0},
        "Meta": {"version": request.version, "zone": request.zone},
    });
    let (path, body) = if rng.random() {
        ("/v1/agent/service/register", registration)
    } else {
        let mut service = registration;
        service["Service"] = service["Name"].take();
        let node = json!({"Node": format!("node-{id}"), "Address": "192.0.2.3", "Service": service});
        ("/v1/catalog/register", node)
    };
    consul::put(consul, path, body).await.0 == 200
}

/// The name of the cluster for a service, if it has one.
fn cluster_name(namespace: &str, service: &str) -> Option<String> {
    if namespace == "default" && !service.ends_with(".quorate") {
        return Some(service.to_owned());
    }
    // The long form of `_web._grpc` means a protocol of `web`, and the namespace `consul` has the records of nodes.
    (service != "_web._grpc" && namespace != "consul").then(|| format!("{service}.service.{namespace}.ns.quorate"))
}

/// The clusters that follow from the instances in the catalog.
async fn expected_clusters(member: &Member) -> Clusters {
    let mut clusters = Clusters::new();
    for instance in pages(member, "/v1/instances?allNamespaces=true&", "instances").await {
        let text = |field: &str| instance[field].as_str().unwrap();
        let Some(name) = cluster_name(text("namespace"), text("service")) else {
            continue;
        };
        let (endpoints, main) = (clusters.entry(name).or_default(), &instance["endpoints"][0]);
        let (port, weight) = (number(&main["port"]), number(&instance["weight"]));
        if let Ok(ip) = main["address"]
            .as_str()
            .unwrap()
            .replace("localhost", "127.0.0.1")
            .parse::<IpAddr>()
            && port != NO_PORT
            && weight != 0
        {
            let address = SocketAddr::new(ip.to_canonical(), port.try_into().unwrap());
            *endpoints.entry(address).or_default() += weight;
        }
    }
    clusters
}

/// Waits until Envoy has the expected clusters. Others are those of emptied services.
async fn wait_for_clusters(envoy: &Envoy, expected: &Clusters) {
    eventually(SETTLED_WITHIN, "Envoy has the expected endpoints", async || {
        assert_eq!(envoy.statistic("update_rejected$").await, 0);
        let mut found = envoy.clusters().await;
        found.retain(|name, endpoints| !endpoints.is_empty() || expected.contains_key(name));
        let mut names = expected.keys().chain(found.keys());
        match names.find(|name| found.get(*name) != expected.get(*name)) {
            Some(name) => Err(format!(
                "{name} has {:?}, not {:?}",
                found.get(name),
                expected.get(name)
            )),
            None => Ok(()),
        }
    })
    .await;
}

/// Waits until `count` streams have acknowledged the current state, and asserts that none has rejected a response.
async fn wait_for_acknowledgements(member: &Member, count: usize) {
    let revision = member.status().await.unwrap().header.revision.get();
    eventually(SETTLED_WITHIN, "all streams acknowledge the state", async || {
        let streams = streams(member).await;
        let rejecting = streams.iter().find(|stream| !stream["lastRejectionMs"].is_null());
        assert_eq!(rejecting, None);
        let lagging = streams
            .iter()
            .find(|stream| number(&stream["confirmedRevision"]) < revision);
        let is_complete = streams.len() == count && lagging.is_none();
        ensure(
            is_complete,
            format!("{} of {count} streams, lagging: {lagging:?}", streams.len()),
        )
    })
    .await;
    let metrics = String::from_utf8(HttpApi::of(member).get("/metrics").await.body.to_vec()).unwrap();
    assert!(metrics.contains("\nquorate_xds_rejections_total 0\n"), "{metrics}");
}

#[tokio::test]
#[ignore = "long: clients"]
async fn no_client_rejects_random_registrations() {
    if !is_installed() {
        return;
    }
    let network = match Network::make(1) {
        Ok(network) => network,
        Err(reason) => return skip(&reason),
    };
    let (mut cluster, mut rng) = (Cluster::empty(), SmallRng::seed_from_u64(seed()));
    let consul = SocketAddr::new(network.addresses(1).client.ip(), 8_500);
    let flags = ["--bootstrap".to_owned(), format!("--listen-consul={consul}")];
    (cluster
        .add_with(network.environment(1), network.addresses(1), &flags)
        .wait_ready())
    .await;
    let (member, host, consul) = (cluster.member(1), Host::of(&cluster), HttpApi::at(consul));
    let near = ["--region=north", "--zone=a", "--prefer-zone"];
    let envoys = [host.envoy("envoy", &[]).await, host.envoy("near-envoy", &near).await];
    let callers = [host.grpc("grpc", &[]).await, host.grpc("near-grpc", &near).await];

    let (mut accepted, mut names) = ([0; 3], Clusters::new());
    for _ in 0..ROUNDS {
        for api in (0..accepted.len()).cycle().take(REGISTRATIONS_PER_ROUND) {
            accepted[api] += usize::from(send(&mut rng, member, &consul, api).await);
        }
        let expected = expected_clusters(member).await;
        for envoy in &envoys {
            wait_for_clusters(envoy, &expected).await;
        }
        names.extend(expected);
        for caller in &callers {
            for name in names.keys() {
                caller.open(name).await;
            }
        }
        // gRPC has a stream for each name.
        wait_for_acknowledgements(member, envoys.len() + callers.len() * names.len()).await;
    }
    let (endpoints, names) = (names.values().map(BTreeMap::len).sum::<usize>(), names.len());
    report_figure(format_args!(
        "{accepted:?} registration calls were accepted by gRPC, HTTP and the Consul API: {endpoints} endpoints in \
         {names} clusters, and no rejected response"
    ));
    let sent = ROUNDS * REGISTRATIONS_PER_ROUND / accepted.len();
    assert!(accepted.iter().all(|count| *count > sent / 5), "{accepted:?} of {sent}");
}

#[tokio::test]
#[ignore = "long: clients"]
async fn odd_host_headers_do_not_end_the_stream_of_envoy() {
    if !is_installed() {
        return;
    }
    let cluster = Cluster::start(1).await;
    let (member, host) = (cluster.member(1), Host::of(&cluster));
    let _backend = host.backend([9_000, 9_001]).await;
    register(&host, "web", 9_000, &[]).await;
    let long = [129, 320, 321, 50_000].map(|len| "x".repeat(len));
    let odd = [
        "*", "größe", "a b", "a/b", "[::1]:80", "web:x", ".", ".quorate", "%2a", "xdstp:", "quorate", "",
    ];

    let mut callers = Vec::new();
    for (node, flags) in [("all", &[][..]), ("on-demand", &["--on-demand-only"])] {
        let envoy = host.envoy(node, flags).await;
        let caller = host.through(&envoy, "http").await;
        caller.wait_for_backends("web", [9_000]).await;
        callers.push((envoy, caller));
    }
    // Concurrently: for a name that no cluster can have, Envoy waits until its timeout.
    join_all(callers.iter().map(async |(_, caller)| {
        for name in odd.into_iter().chain(long.iter().map(String::as_str)) {
            let counts = caller.send(name, 1).await;
            let is_refused = counts.failed.keys().any(|error| error.starts_with(['4', '5']));
            assert!(is_refused, "{}, {name:.20}: {counts:?}", caller.name());
        }
    }))
    .await;

    register(&host, "web", 9_001, &[]).await;
    register(&host, "unused", 9_001, &[]).await;
    for (envoy, caller) in &callers {
        caller.wait_for_backends("web", [9_000, 9_001]).await;
        assert_eq!(envoy.statistic("update_(rejected%7Cfailure)$").await, 0);
    }
    wait_for_acknowledgements(member, callers.len()).await;
    let services = |stream: &Value| list(&stream["services"]).contains(&json!("default/unused"));
    let streams = streams(member).await;
    assert_eq!(
        streams.iter().map(services).collect::<Vec<_>>(),
        [true, false],
        "{streams:?}"
    );
}
