//! Loads that are reported with renewals: every member uses them for picks, whichever member leads.

use std::time::Duration;

use quorate_client::{Client, LeaseOptions, Lifetime, RegisterOptions};
use quorate_model::{Consistency, Filter, Include, LeaseId, LeaseTtl, Load, Policy};
use quorate_tests::{
    Cluster, Finished, Member, Process, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, id, parts, registration,
    service,
};

/// The initial loads of three instances.
const LOADS: [(&str, u32); 3] = [("a", 30), ("b", 10), ("c", 20)];

fn load(load: u32) -> Option<Load> {
    Load::try_from(load).ok()
}

async fn grant(client: &Client, ttl: Duration) -> LeaseId {
    let options = LeaseOptions {
        ttl: LeaseTtl::try_from(ttl).expect("the TTL is valid"),
        ..LeaseOptions::default()
    };
    client
        .grant_lease(options)
        .await
        .expect("the request is accepted")
        .value
        .lease
}

/// Registers an instance of `web` with a lease of its own.
async fn register(client: &Client, name: &str, ttl: Duration) -> LeaseId {
    let lease = grant(client, ttl).await;
    let options = RegisterOptions {
        lifetime: Lifetime::Lease(lease),
        ..registration(parts(80))
    };
    let registered = client.register(&service("web"), &id(name), options).await;
    registered.expect("the registration succeeds");
    lease
}

/// Renews a lease through this member, and reports a load if there is one.
async fn renew(member: &Member, lease: LeaseId, load: Option<Load>) {
    eventually(SETTLED_WITHIN, "the lease is renewed", async || {
        let renewed = member.client().renew_with_loads(vec![(lease, load)]).await;
        renewed.map(drop).map_err(|error| error.to_string())
    })
    .await;
}

/// All instances of `web` with their loads, by a stale read from this member.
async fn loads(member: &Member) -> Result<Vec<(String, Option<u32>)>, String> {
    let everything = Filter {
        include: Include::All,
        ..Filter::default()
    };
    loads_of(member, everything).await
}

async fn loads_of(member: &Member, filter: Filter) -> Result<Vec<(String, Option<u32>)>, String> {
    let client = member.client().with_consistency(Consistency::Stale);
    let response = client.resolve(&service("web"), filter).await;
    let found = response.map_err(|error| error.to_string())?.value.instances;
    let shown = found
        .iter()
        .map(|found| (found.key().id.to_string(), found.standing.load.map(Load::get)));
    Ok(shown.collect())
}

/// Waits until this member has these loads, and checks that it never picks the busiest instance.
async fn check_loads(member: &Member, expected: &[(&str, Option<u32>)], busiest: &str) {
    let expected: Vec<_> = expected
        .iter()
        .map(|(name, load)| ((*name).to_owned(), *load))
        .collect();
    eventually(SETTLED_WITHIN, "the member has the loads", async || {
        let loads = loads(member).await?;
        ensure(loads == expected, format!("member {}: {loads:?}", member.number()))?;
        // The response to requests without a filter is cached, and must contain the new loads.
        let cached = loads_of(member, Filter::default()).await?;
        ensure(
            cached == expected,
            format!("member {}, cached: {cached:?}", member.number()),
        )
    })
    .await;
    let client = member.client().with_consistency(Consistency::Stale);
    for _ in 0..5 {
        let picked = client.pick(&service("web"), Filter::default(), Policy::LeastLoad).await;
        let picked = picked
            .expect("every member serves picks")
            .value
            .instance
            .expect("an instance is available");
        let name = picked.key().id.as_str();
        assert_ne!(name, busiest, "member {}", member.number());
        let shown = expected
            .iter()
            .find(|(expected, _)| expected == name)
            .expect("the picked instance is registered");
        assert_eq!(picked.standing.load.map(Load::get), shown.1);
        let read = client.get_instance(&service("web"), &id(name)).await;
        assert_eq!(
            read.expect("every member serves reads").value.standing.load,
            picked.standing.load
        );
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn busiest_instance_is_never_picked_whichever_member_leads() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let mut leases = Vec::new();
    for (name, _) in LOADS {
        leases.push(register(&client, name, Duration::from_mins(10)).await);
    }
    for member in cluster.members() {
        let unknown = loads(member).await;
        assert!(unknown.unwrap().iter().all(|(_, load)| load.is_none()));
    }
    // Each load is reported through another member.
    for ((member, lease), (_, reported)) in cluster.members().iter().zip(&leases).zip(LOADS) {
        renew(member, *lease, load(reported)).await;
    }
    for member in cluster.members() {
        check_loads(member, &LOADS.map(|(name, load)| (name, Some(load))), "a").await;
    }
    // A renewal without a load keeps the previous one, and another load replaces it.
    renew(cluster.member(1), leases[1], None).await;
    renew(cluster.member(2), leases[2], load(0)).await;
    let changed = [("a", Some(30)), ("b", Some(10)), ("c", Some(0))];
    for member in cluster.members() {
        check_loads(member, &changed, "a").await;
    }
    let listed = cluster.run_ok(&["instances", "web", "-o", "json"]).await;
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    assert_eq!(listed["instances"][0]["load"], 30);

    let leader = cluster.leader().await;
    leader.kill();
    for member in cluster.members().iter().filter(|member| member.is_running()) {
        check_loads(member, &changed, "a").await;
    }
    // The restarted member has lost all loads, and receives them from the new leader.
    leader.restart();
    leader.wait_ready().await;
    for member in cluster.members() {
        check_loads(member, &changed, "a").await;
    }
    client.deregister(&service("web"), &id("c"), None).await.unwrap();
    for member in cluster.members() {
        check_loads(member, &changed[..2], "a").await;
    }
}

#[tokio::test]
async fn command_reports_the_load_of_the_instance_that_it_keeps_registered() {
    let cluster = Cluster::start(1).await;
    let endpoints = format!("--endpoints={}", cluster.member(1).addresses().client);
    let mut commands = Vec::new();
    for (name, load) in [("a", 9), ("b", 4)] {
        let line = format!("register web --id={name} --address=10.0.0.1 --port=80 --keep-alive --load={load}");
        let arguments = line.split_whitespace().map(str::to_owned).chain([endpoints.clone()]);
        commands.push(Process::start(cluster.files(), name, arguments.collect::<Vec<_>>()));
    }
    // The first renewal, which reports the load, does not wait for a third of the TTL of 15 s.
    eventually(READY_WITHIN, "the loads are known", async || {
        let loads = loads(cluster.member(1)).await?;
        let expected = [("a".to_owned(), Some(9)), ("b".to_owned(), Some(4))];
        ensure(loads == expected, format!("{loads:?}"))
    })
    .await;
    let picked = cluster
        .run_ok(&["pick", "web", "--policy=least-load", "-o", "json"])
        .await;
    let picked: serde_json::Value = serde_json::from_str(&picked).unwrap();
    assert_eq!(
        (&picked["instance"]["id"], &picked["instance"]["load"]),
        (&"b".into(), &4.into())
    );
    let refused: Finished = cluster
        .run(&["register", "web", "--id=c", "--address=h", "--port=80", "--load=1"])
        .await
        .exited_with(2);
    refused.assert_stderr_line(&["--keep-alive"]);
}
