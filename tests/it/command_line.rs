//! Every command of the CLI against a real cluster: output and exit code.

#[cfg(feature = "long")]
mod bench_load;
mod bench_watch;
#[cfg(feature = "long")]
mod dev;
#[cfg(feature = "long")]
mod typed_input;

use quorate_tests::Cluster;
use serde_json::Value;

mod contexts;
#[cfg(feature = "long")]
mod copies;
mod hosts;
#[cfg(feature = "long")]
mod status;
mod watch;
mod xds;

/// The fields of every response header.
const HEADER: &[&str] = &[
    "clusterId",
    "epoch",
    "guardsRaised",
    "leaderAddress",
    "leaderId",
    "memberId",
    "membersIndex",
    "revision",
    "stalenessMs",
    "term",
];

/// The fields of every instance.
const INSTANCE: &[&str] = &[
    "availability",
    "checks",
    "createRevision",
    "drainRemainingMs",
    "endpoints",
    "generation",
    "health",
    "id",
    "incarnation",
    "leaseId",
    "liveness",
    "load",
    "metadata",
    "modifyRevision",
    "namespace",
    "origin",
    "overrides",
    "owner",
    "region",
    "registeredAtMs",
    "service",
    "tags",
    "version",
    "weight",
    "zone",
];

/// The fields of every lease.
const LEASE: &[&str] = &[
    "changedRevision",
    "grantedAtMs",
    "id",
    "incarnation",
    "instances",
    "lapsed",
    "locks",
    "neverLapses",
    "outcomes",
    "own",
    "owner",
    "remainingMs",
    "removeAfterMs",
    "renewedAgoMs",
    "strict",
    "tokenId",
    "ttlMs",
    "unguarded",
    "windowStart",
];

#[tokio::test]
async fn instance_is_registered_resolved_drained_and_deregistered() {
    let cluster = Cluster::start(1).await;
    let register = [
        "register",
        "web",
        "--id=web-1",
        "--address=10.0.0.1",
        "--port=8080",
        "--protocol=http",
        "--version=1.4.0",
        "--zone=a",
        "--weight=7",
        "--tag=blue",
        "--tag=new",
        "--meta=team=shop",
        "--owner=pod-1",
    ];
    let response = json(&cluster, &register).await;
    assert_fields(&response, &["change", "generation", "header", "leaseId"]);
    assert_fields(&response["header"], HEADER);
    assert_eq!(response["change"], "created");
    assert_eq!(response["generation"], response["header"]["revision"]);
    assert_eq!(json(&cluster, &register).await["change"], "unchanged");

    let found = json(&cluster, &["resolve", "web"]).await;
    assert_fields(&found, &["guards", "header", "instances", "serviceKnown"]);
    assert_fields(&found["header"], HEADER);
    let instance = &found["instances"][0];
    assert_fields(instance, INSTANCE);
    let expected = serde_json::json!({
        "id": "web-1", "service": "web", "namespace": "default", "version": "1.4.0", "weight": 7, "zone": "a",
        "endpoints": [{"address": "10.0.0.1", "port": 8080, "protocol": "http"}],
        "tags": ["blue", "new"], "metadata": {"team": "shop"}, "owner": "pod-1",
        "health": "passing", "availability": "enabled", "generation": response["generation"],
    });
    for (field, value) in expected.as_object().expect("an object") {
        assert_eq!(&instance[field], value, "{field}");
    }

    for (verb, availability, available) in [
        ("drain", "draining", 0),
        ("disable", "disabled", 0),
        ("enable", "enabled", 1),
    ] {
        let response = json(&cluster, &[verb, "web", "--id=web-1"]).await;
        assert_fields(&response, &["changed", "generation", "header", "propagation"]);
        assert_eq!(response["changed"], true);
        assert_eq!(
            json(&cluster, &[verb, "web", "--id=web-1"]).await["changed"],
            false,
            "{verb} again"
        );
        assert_eq!(count(&json(&cluster, &["resolve", "web"]).await), available);
        assert_eq!(count(&json(&cluster, &["resolve", "web", "--all"]).await), 1);
        let listed = json(&cluster, &["instances", "web"]).await;
        assert_eq!(listed["instances"][0]["availability"], availability);
    }

    let services = json(&cluster, &["services"]).await;
    assert_fields(&services, &["header", "services"]);
    assert_eq!(
        services["services"],
        serde_json::json!([{"name": "web", "instances": 1, "available": 1}])
    );

    let wrong = cluster
        .run(&["deregister", "web", "--id=web-1", "--generation=1"])
        .await
        .exited_with(1);
    wrong.assert_stderr_line(&["generation"]);
    let generation = format!("--generation={}", response["generation"]);
    let removed = json(&cluster, &["deregister", "web", "--id=web-1", &generation]).await;
    assert_fields(&removed, &["existed", "header", "propagation"]);
    assert_eq!(removed["existed"], true);
}

#[tokio::test]
async fn missing_object_exits_with_3_and_rejected_request_with_1() {
    let cluster = Cluster::start(1).await;
    let unknown = cluster.run(&["resolve", "no-such", "-o", "json"]).await.exited_with(3);
    unknown.assert_stderr_line(&["no-such"]);
    let response: Value = serde_json::from_str(&unknown.stdout).expect("exit code 3 comes with the usual JSON output");
    assert_eq!((&response["serviceKnown"], count(&response)), (&Value::Bool(false), 0));
    for line in [
        &["instances", "no-such"][..],
        &["drain", "no-such", "--id=i"],
        &["enable", "no-such", "--id=i"],
        &["disable", "no-such", "--id=i"],
        &["deregister", "no-such", "--id=i"],
    ] {
        cluster.run(line).await.exited_with(3).assert_stderr_line(&["no"]);
    }

    let register = ["register", "s", "--id=i", "--address=10.0.0.1", "--port=80"];
    let owned = |owner| register.iter().copied().chain([owner]).collect::<Vec<_>>();
    cluster.run_ok(&owned("--owner=one")).await;
    cluster
        .run(&owned("--owner=two"))
        .await
        .exited_with(1)
        .assert_stderr_line(&["one"]);
    let takeover: Vec<&str> = owned("--owner=two").into_iter().chain(["--takeover"]).collect();
    assert_eq!(json(&cluster, &takeover).await["change"], "replaced");

    // The service exists but no instance matches: a successful result.
    assert_eq!(count(&json(&cluster, &["resolve", "s", "--tag=none"]).await), 0);
}

#[tokio::test]
async fn namespace_and_endpoints_are_read_from_the_environment() {
    let cluster = Cluster::start(1).await;
    cluster
        .run_ok(&[
            "register",
            "s",
            "--id=i",
            "--address=10.0.0.1",
            "--port=80",
            "--namespace=blue",
        ])
        .await;
    let address = cluster.member(1).addresses().client.to_string();
    let environment = [("QUORATE_ENDPOINTS", address.as_str()), ("QUORATE_NAMESPACE", "blue")];
    let finished = quorate_tests::run_with(["resolve", "s", "-o", "json"], &environment)
        .await
        .exited_with(0);
    let response: Value = serde_json::from_str(&finished.stdout).unwrap();
    assert_eq!(response["instances"][0]["namespace"], "blue");
    cluster.run(&["resolve", "s"]).await.exited_with(3);
}

/// The JSON output of a command that succeeds.
async fn json(cluster: &Cluster, line: &[&str]) -> Value {
    let line: Vec<&str> = line.iter().copied().chain(["-o", "json"]).collect();
    let printed = cluster.run_ok(&line).await;
    serde_json::from_str(&printed).unwrap_or_else(|error| panic!("{error}: {printed}"))
}

fn count(response: &Value) -> usize {
    response["instances"].as_array().expect("a list of instances").len()
}

/// Asserts that an object has exactly these fields. Output always contains all fields.
#[track_caller]
fn assert_fields(object: &Value, expected: &[&str]) {
    let mut found: Vec<&str> = object
        .as_object()
        .expect("an object")
        .keys()
        .map(String::as_str)
        .collect();
    found.sort_unstable();
    assert_eq!(found, expected);
}

#[tokio::test]
async fn registration_with_ttl_has_its_own_lease() {
    let cluster = Cluster::start(1).await;
    let register = [
        "register",
        "web",
        "--id=a",
        "--address=10.0.0.1",
        "--port=80",
        "--ttl=15s",
    ];
    let registered = json(&cluster, &register).await;
    let lease = registered["leaseId"].to_string();
    let shown = json(&cluster, &["lease", "show", &lease]).await;
    assert_fields(&shown, &["header", "lease"]);
    assert_fields(&shown["lease"], LEASE);
    assert_eq!(shown["lease"]["instances"][0]["id"], "a");
    assert_eq!(shown["lease"]["own"], true);
    let listed = json(&cluster, &["lease", "list"]).await;
    assert_fields(&listed, &["header", "leases"]);
    assert_eq!(listed["leases"][0]["id"], shown["lease"]["id"]);
    let lapsed = json(&cluster, &["lease", "list", "--lapsed"]).await;
    assert_eq!(lapsed["leases"], Value::Array(Vec::new()));
    cluster.run(&["lease", "show", "1"]).await.exited_with(3);
    let draining = json(&cluster, &["drain", "web", "--id=a", "--for=30s"]).await;
    assert_eq!(draining["changed"], true);
    let found = json(&cluster, &["instances", "web"]).await;
    assert_eq!(found["instances"][0]["liveness"], "live");
    assert!(
        found["instances"][0]["drainRemainingMs"].as_u64() <= Some(30_000),
        "{found}"
    );
}

#[tokio::test]
async fn guards_are_raised_listed_and_dropped() {
    let cluster = Cluster::start(1).await;
    for (flags, kind) in [
        (&["--service=web"][..], "service"),
        (&["--zone=eu-1"], "zone"),
        (&["--of-namespace"], "namespace"),
        (&["--cluster"], "cluster"),
    ] {
        let raised = json(&cluster, &[&["guard", "raise", "--for=5m"], flags].concat()).await;
        assert_fields(&raised, &["changed", "header"]);
        assert_eq!(
            (&raised["changed"], &raised["header"]["guardsRaised"]),
            (&Value::Bool(true), &Value::from(1))
        );
        let listed = json(&cluster, &["guard", "list"]).await;
        assert_fields(&listed, &["guards", "header"]);
        let guard = &listed["guards"][0];
        assert_fields(
            guard,
            &["cause", "leased", "remainingMs", "revision", "scope", "suspect"],
        );
        assert_fields(&guard["scope"], &["cluster", "namespace", "service", "zone"]);
        assert!(!guard["scope"][kind].is_null(), "{guard}");
        assert_eq!(guard["cause"], "operator");
        let drop = [&["guard", "drop"], flags].concat();
        assert_eq!(json(&cluster, &drop).await["existed"], true);
        cluster
            .run(&drop)
            .await
            .exited_with(3)
            .assert_stderr_line(&["guard not found"]);
    }
}
