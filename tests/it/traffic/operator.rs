//! The commands for settings and overrides, and the expiration of overrides.

use std::time::Duration;

use quorate_client::{Client, OverrideState, model::OverrideSpec};
use quorate_model::{Consistency, ExpiresAfter, Filter, Locality, OverrideTarget, Weight};
use quorate_tests::{
    Cluster, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, id, key, parts, registration, report_figure, service,
};
use tokio::time::Instant;

/// The service of these tests.
const SERVICE: &str = "payments";

/// The time that the expiration of an override may take on a busy machine.
const LATE_MAX: Duration = Duration::from_secs(10);

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn override_expires_after_its_time_and_not_before() {
    let cluster = Cluster::start(1).await;
    let client = linearizable_client(&cluster);
    register(&client, "a", "z").await;
    let duration = Duration::from_secs(2);
    let expires_after = ExpiresAfter::from_ms(2_000).unwrap();
    let started = Instant::now();
    client.set_override(disable("a"), Some(expires_after)).await.unwrap();
    let remaining = list(&client).await[0].remaining.expect("the override expires");
    assert!(remaining <= duration, "{remaining:?}");
    // Other overrides stay.
    set(&client, weigh("a", 3)).await;

    let elapsed = eventually(duration + LATE_MAX, "the override has expired", async || {
        let found = available(&client).await;
        ensure(found == ["a"], format!("{found:?}")).map(|()| started.elapsed())
    })
    .await;
    report_figure(format_args!("an override of 2 s expired after {elapsed:?}"));
    assert!(elapsed >= duration, "the override expired after {elapsed:?}");
    let listed = list(&client).await;
    assert_eq!(listed.len(), 1);
    assert_eq!(listed[0].spec, weigh("a", 3));
    cluster.converge(SETTLED_WITHIN).await;
}

#[tokio::test]
async fn operator_commands_print_their_effect_and_exit_accordingly() {
    let cluster = Cluster::start(1).await;
    register(&cluster.client(), "a", "z").await;
    let json = async |arguments: &[&str]| -> serde_json::Value {
        let arguments = [arguments, &["-o", "json"]].concat();
        serde_json::from_str(&cluster.run_ok(&arguments).await).expect("JSON")
    };
    let disable = [
        "override",
        "set",
        SERVICE,
        "--id",
        "a",
        "--disable",
        "--reason",
        "it leaks memory",
    ];
    assert_eq!(json(&disable).await["changed"], true);
    assert_eq!(json(&disable).await["changed"], false);
    assert_eq!(
        json(&["resolve", SERVICE]).await["instances"].as_array().unwrap().len(),
        0
    );
    let listed = json(&["override", "list", SERVICE]).await;
    assert_eq!(listed["overrides"][0]["reason"], "it leaks memory");
    assert_eq!(listed["overrides"][0]["target"]["disable"]["id"], "a");
    let clear = ["override", "clear", SERVICE, "--id", "a", "--disable"];
    assert_eq!(json(&clear).await["existed"], true);
    cluster
        .run(&clear)
        .await
        .exited_with(3)
        .assert_stderr_line(&["override not found", "default/payments/a"]);

    let shown = json(&["service", "show", SERVICE]).await;
    assert_eq!(
        (&shown["settings"]["guardSharePercent"], &shown["customized"]),
        (&15.into(), &false.into())
    );
    let set = json(&[
        "service",
        "set",
        SERVICE,
        "--guard-share",
        "20%",
        "--default-ttl",
        "30s",
    ])
    .await;
    assert_eq!(
        (&set["settings"]["defaultTtlMs"], &set["changed"]),
        (&30_000.into(), &true.into())
    );
    let reset = json(&["service", "set", SERVICE, "--reset"]).await;
    assert_eq!(reset["settings"], shown["settings"]);

    cluster
        .run(&["lease", "show", "1"])
        .await
        .exited_with(3)
        .assert_stderr_line(&["lease", "not exist"]);
    cluster
        .run(&["override", "set", SERVICE, "--id", "a", "--disable"])
        .await
        .exited_with(2)
        .assert_stderr_line(&["--reason"]);
}

fn linearizable_client(cluster: &Cluster) -> Client {
    let client = cluster.client_builder(0).deadline(READY_WITHIN).build();
    client
        .expect("a cluster with members")
        .with_consistency(Consistency::Linearizable)
}

async fn register(client: &Client, name: &str, zone: &str) {
    let mut parts = parts(80);
    parts.locality = Locality {
        region: None,
        zone: Some(zone.parse().unwrap()),
    };
    client
        .register(&service(SERVICE), &id(name), registration(parts))
        .await
        .unwrap();
}

/// The ids of the available instances.
async fn available(client: &Client) -> Vec<String> {
    let response = client.resolve(&service(SERVICE), Filter::default()).await.unwrap();
    response
        .value
        .instances
        .iter()
        .map(|found| found.key().id.to_string())
        .collect()
}

async fn set(client: &Client, spec: OverrideSpec) {
    let set = client.in_advance().set_override(spec, None).await;
    assert!(set.unwrap().value.changed);
}

async fn list(client: &Client) -> Vec<OverrideState> {
    client.list_overrides(None).await.unwrap().value.overrides
}

fn disable(name: &str) -> OverrideSpec {
    let target = OverrideTarget::Disable {
        key: key(SERVICE, name),
    };
    OverrideSpec::new(target, None, "it is broken".parse().unwrap()).unwrap()
}

fn weigh(name: &str, weight: u16) -> OverrideSpec {
    let target = OverrideTarget::Weight {
        key: key(SERVICE, name),
    };
    OverrideSpec::new(target, Some(Weight::new(weight)), "it is small".parse().unwrap()).unwrap()
}
