//! Registrations that are renewed automatically, by the SDK and by the command, on real processes.

use std::time::Duration;

use quorate_client::{Client, Registration, RegistrationState};
use quorate_model::{Consistency, Filter, LeaseId, LeaseTtl};
use quorate_tests::{
    Cluster, Member, Process, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, id, parts, registration, service,
};
use rustix::process::Signal;

/// Long enough for a restart of all members, and short enough to wait for.
const TTL: Duration = Duration::from_secs(4);

/// The time between two looks at a lease that must stay live.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// A client that starts with this member, and discovers the others.
fn client(member: &Member) -> Client {
    let address = member.addresses().client.try_into().expect("a port that is not 0");
    Client::builder()
        .endpoints([address])
        .build()
        .expect("a client with an endpoint")
}

async fn open(client: &Client, owner: &str) -> Registration {
    let builder = client.registration(service("web"), id("a"), registration(parts(80)));
    let owner = owner.parse().expect("a valid owner");
    let ttl = TTL.try_into().expect("a time to live within the limits");
    let opened = builder.owner(owner).ttl(ttl).open().await;
    opened.expect("the id is free or has the same owner")
}

fn now(registration: &Registration) -> RegistrationState {
    registration.state().borrow().clone()
}

fn lease_of(registration: &Registration) -> LeaseId {
    let state = now(registration);
    let RegistrationState::Registered { lease, .. } = state else {
        panic!("{state:?}")
    };
    lease
}

/// The number of available instances of `web`, by a linearizable read.
async fn available_count(client: &Client) -> usize {
    let confirmed = client.with_consistency(Consistency::Linearizable);
    eventually(READY_WITHIN, "a linearizable read succeeds", async || {
        confirmed.resolve(&service("web"), Filter::default()).await
    })
    .await
    .value
    .instances
    .len()
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn registration_follows_the_cluster_to_entirely_new_members() {
    let mut cluster = Cluster::start(3).await;
    let client = client(cluster.member(1));
    let registration = open(&client, "pod-1").await;
    let initial = now(&registration);
    for old in 1..=3 {
        cluster.join(&[1, 2, 3]).wait_ready().await;
        let member = cluster.member(old);
        let others = self::client(cluster.member(old + 3));
        eventually(SETTLED_WITHIN, "the member is removed", async || {
            others.remove_member(member.id()).await
        })
        .await;
        assert_eq!(member.wait_for_exit().await, Some(0), "a removed member exits with 0");
    }
    // Only the new members can renew the lease now, and it would lapse without renewals.
    let lease = lease_of(&registration);
    eventually(SETTLED_WITHIN, "the new members renew the lease", async || {
        let state = client.get_lease(lease).await.map_err(|error| error.to_string())?;
        ensure(
            !state.value.lapsed && state.value.renewed_ago < Some(TTL / 2),
            format!("{state:?}"),
        )
    })
    .await;
    assert_eq!(now(&registration), initial, "the same lease and the same generation");
    assert_eq!(available_count(&client).await, 1);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn command_renews_its_registration_until_sigterm() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let line = "register web --id=a --address=10.0.0.1 --port=80 --owner=pod-1 --ttl=2s --keep-alive";
    let mut arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    arguments.push(format!("--endpoints={}", cluster.member(1).addresses().client));
    let mut command = Process::start(cluster.files(), "keep", arguments);
    eventually(READY_WITHIN, "the command reports the registration", async || {
        ensure(command.output().lines().count() == 1, command.log())
    })
    .await;
    assert!(
        command.output().starts_with("registered default/web/a, generation "),
        "{}",
        command.output()
    );
    let lease = client.list_leases(false).await.unwrap().value[0].lease.id;
    // The lease is renewed: it stays live for longer than its TTL.
    tokio::time::timeout(SETTLED_WITHIN, async {
        let ttl = LeaseTtl::from_ms(2_000).unwrap();
        let began = tokio::time::Instant::now();
        while began.elapsed() < Duration::from(ttl) * 2 {
            let state = client.get_lease(lease).await.unwrap().value;
            assert!(!state.lapsed, "the lease lapsed although the command runs: {state:?}");
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    })
    .await
    .unwrap();
    command.signal(Signal::TERM);
    assert!(
        command.wait_for_exit(SETTLED_WITHIN).await.success(),
        "{}",
        command.log()
    );
    assert_eq!(available_count(&client).await, 0);
    assert_eq!(client.list_leases(false).await.unwrap().value, []);
}

#[tokio::test]
#[ignore = "long: clients"]
async fn command_keeps_one_connection() {
    let cluster = Cluster::start(1).await;
    let address = cluster.member(1).addresses().client;
    let line = format!("register web --id=a --address=10.0.0.1 --port=80 --keep-alive --ttl=3s --endpoints={address}");
    let command = Process::start(cluster.files(), "holder", line.split(' '));
    // The first checks could run before the command has made all its requests.
    let mut alone_since = tokio::time::Instant::now();
    eventually(Duration::from_secs(40), "one connection remains", async || {
        let sockets = std::process::Command::new("ss").arg("-Htnp").output().unwrap().stdout;
        let count = String::from_utf8_lossy(&sockets)
            .matches(&format!("pid={},", command.id()))
            .count();
        if count != 1 {
            alone_since = tokio::time::Instant::now();
        }
        ensure(alone_since.elapsed() > Duration::from_secs(3), count)
    })
    .await;
}
