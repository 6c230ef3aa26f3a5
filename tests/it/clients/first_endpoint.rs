//! The command line and the clients for Rust and Python, when their first endpoint is a sick member.

use std::{fs, time::Duration};

use quorate_client::{
    Client, Registration, ServiceCache,
    keys::{KeyCache, Keys, Lock, LockOptions},
    model::{Filter, Liveness, MemberAddress, Metadata, NamespaceName},
};
use quorate_tests::{
    Cluster, Member, Network, ProcessEnvironment, Program, READY_WITHIN, ensure, eventually, id, parts, registration,
    service, skip,
};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Child,
    time::{Instant, sleep, timeout},
};

use crate::clients::python_client::python;

/// Longer than the default TTL, so that a lease without renewals lapses.
const OBSERVED_FOR: Duration = Duration::from_secs(20);

/// Registrations of Rust clients. Each renews through a random member.
const HOLDERS: usize = 8;

/// Connects before the fault, and checks its clients when its input ends. Each has to find another member by itself.
const PYTHON: &str = "
import sys
from quorate import Quorate
reader, cache, keys = Quorate(), Quorate().cache('web'), Quorate().keys().cache('app/')
held, lock = Quorate().register('held', '10.0.0.1', 80), Quorate().keys().lock('python')
print(reader.resolve('web'), cache.resolve(), keys.snapshot().get('app/new'), flush=True)
sys.stdin.read()
assert lock.held and cache.resolve() and keys.snapshot().get('app/new')
assert reader.resolve('web') and Quorate().resolve('web') and Quorate().keys().get('app/new')
assert Quorate().cache('web').resolve()
Quorate().register('python', '10.0.0.1', 80, metadata={'large': 'x' * 2000}).close()
";

/// Clients that have connected to member 1 before its fault.
struct Clients {
    reader: Client,
    cache: ServiceCache,
    keys: KeyCache,
    lock: Lock,
    python: Child,
    _registrations: Vec<Registration>,
    _agent: Program,
}

#[tokio::test]
#[ignore = "long: faults"]
async fn clients_leave_an_isolated_member() {
    leave(|network| {
        network.deafen(1, &[2, 3]);
        network.mute(1, &[2, 3]);
    })
    .await;
}

#[tokio::test]
#[ignore = "long: faults"]
async fn clients_leave_a_leader_whose_client_port_drops_all_packets() {
    leave(|network| network.drop_received(1, "tcp dport 7300")).await;
}

#[tokio::test]
#[ignore = "long: faults"]
async fn clients_leave_a_leader_whose_client_port_drops_large_packets() {
    leave(|network| network.drop_received(1, "tcp dport 7300 meta length > 1400")).await;
}

#[tokio::test]
#[ignore = "long: faults"]
async fn stale_reads_succeed_without_a_quorum_beside_dead_endpoints() {
    let Some((_network, cluster)) = start().await else {
        return;
    };
    register(&cluster.client(), "old", 1).await;
    cluster.member(2).kill();
    cluster.member(3).pause();
    let member = cluster.member(1);
    member
        .wait_until("is outdated", READY_WITHIN, |it| it.header.staleness_ms > Some(5_000))
        .await;
    assert!(
        cluster
            .run_ok(&["resolve", "web", "--consistency=stale"])
            .await
            .contains("old")
    );
    let (client, started) = (discovering(member), Instant::now());
    for _ in 0..100 {
        client.get_instance(&service("web"), &id("old")).await.unwrap();
    }
    // A wait for the suspended member in each read would take 100 seconds.
    assert!(started.elapsed() < Duration::from_secs(20), "{:?}", started.elapsed());
}

/// Starts three members, of which the first leads.
async fn start() -> Option<(Network, Cluster)> {
    let network = Network::make(3).inspect_err(|problem| skip(problem)).ok()?;
    let mut cluster = Cluster::empty();
    let join = format!("--join={}", network.addresses(1).peer);
    for number in 1..=3 {
        let flag = if number == 1 { "--bootstrap" } else { &join };
        let member = cluster.add_with(
            network.environment(number),
            network.addresses(number),
            &[flag.to_owned()],
        );
        member.wait_ready().await;
    }
    Some((network, cluster))
}

async fn leave(fault: fn(&Network)) {
    let Some((network, cluster)) = start().await else {
        return;
    };
    let Some(clients) = Clients::connect(&cluster).await else {
        return;
    };
    let healthy = cluster.member(2).client();
    let all_live = async || {
        let held = healthy.list_instances(&service("held")).await.unwrap().value.instances;
        let live = held.iter().filter(|it| it.liveness() == Liveness::Live);
        ensure(live.count() == HOLDERS + 2, format!("{held:?}"))
    };
    eventually(READY_WITHIN, "all holders are registered", all_live).await;

    fault(&network);
    let (started, mut is_written) = (Instant::now(), false);
    while started.elapsed() < OBSERVED_FOR {
        all_live().await.unwrap();
        if !is_written && started.elapsed() > OBSERVED_FOR / 2 {
            register(healthy, "new", 1).await;
            keys(healthy)
                .put("app/new".parse().unwrap(), "1".parse().unwrap())
                .await
                .unwrap();
            is_written = true;
        }
        sleep(Duration::from_millis(200)).await;
    }
    clients.assert_current().await;

    let new_client = || cluster.client_builder(0).build().unwrap();
    new_client().get_instance(&service("web"), &id("new")).await.unwrap();
    register(&new_client(), "large", 2_000).await;
    for line in ["resolve web", "resolve web --consistency=stale"] {
        assert!(run(&cluster, line).await.contains("new"), "{line}");
    }
    let large = "x".repeat(2_000);
    run(
        &cluster,
        &format!("register cli --id=a --address=10.0.0.1 --port=80 --meta=large={large}"),
    )
    .await;
    run(&cluster, "drain cli --id=a").await;
    run(&cluster, "deregister cli --id=a").await;
    assert!(network.dropped(1) > 0);
}

// === impl Clients ===

impl Clients {
    async fn connect(cluster: &Cluster) -> Option<Self> {
        let endpoints = [1, 2, 3]
            .map(|number| cluster.member(number).addresses().client.to_string())
            .join(",");
        let services = cluster.files().join("services");
        fs::create_dir(&services).unwrap();
        fs::write(
            services.join("held.toml"),
            "[service]\nname = 'held'\nid = 'agent'\nport = 81",
        )
        .unwrap();
        let arguments = [
            "agent",
            "--endpoints",
            &endpoints,
            "--ttl=15s",
            services.to_str().unwrap(),
        ];
        let agent = Program::start(&ProcessEnvironment::default(), cluster.files(), "agent", arguments);
        let mut python = python(&["-c", PYTHON], &[("QUORATE_ENDPOINTS", endpoints)])?;
        let mut output = BufReader::new(python.stdout.take().unwrap()).lines();
        timeout(READY_WITHIN, output.next_line())
            .await
            .unwrap()
            .unwrap()
            .expect("Python connects");

        let client = || discovering(cluster.member(1));
        let mut registrations = Vec::new();
        for number in 0..HOLDERS {
            let builder = client().registration(service("held"), id(&number.to_string()), registration(parts(80)));
            registrations.push(builder.open().await.unwrap());
        }
        let (reader, cache) = (client(), client().cache(&service("web"), Filter::default()).open());
        reader.list_services().await.unwrap();
        cache.ready().await.unwrap();
        let lock = keys(&client())
            .lock("rust".parse().unwrap(), LockOptions::default())
            .await;
        Some(Self {
            reader,
            cache,
            keys: keys(&client()).cache("app/".parse().unwrap()).await.unwrap(),
            lock: lock.unwrap(),
            python,
            _registrations: registrations,
            _agent: agent,
        })
    }

    async fn assert_current(mut self) {
        assert!(self.lock.is_held());
        assert_eq!(self.cache.instances().instances.len(), 1);
        assert_eq!(self.keys.entries().len(), 1);
        let resolved = self.reader.resolve(&service("web"), Filter::default()).await.unwrap();
        assert_eq!(resolved.value.instances.len(), 1);
        register(&self.reader, "connected", 2_000).await;
        // This closes its input.
        assert!(self.python.wait().await.unwrap().success());
    }
}

/// A client that discovers the other members through this one.
fn discovering(member: &Member) -> Client {
    let address = MemberAddress::try_from(member.addresses().client).unwrap();
    Client::builder().endpoints([address]).build().unwrap()
}

fn keys(client: &Client) -> Keys {
    client.keys(NamespaceName::default())
}

async fn register(client: &Client, name: &str, metadata_len: usize) {
    let mut parts = parts(80);
    parts.metadata = Metadata::parse([("filling", "x".repeat(metadata_len))]).unwrap();
    client
        .register(&service("web"), &id(name), registration(parts))
        .await
        .unwrap();
}

async fn run(cluster: &Cluster, line: &str) -> String {
    cluster.run_ok(&line.split(' ').collect::<Vec<_>>()).await
}
