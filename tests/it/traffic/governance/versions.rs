//! Overrides of a version.

use hickory_proto::rr::RecordType;
use quorate_model::Filter;
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually, service};
use serde_json::json;

use super::{line, list, register, resolve, run_ok, start, texts};
use crate::{
    consul,
    dns::DnsClient,
    grpc_api::wire,
    http::client::HttpApi,
    xds::client::{Ads, ENDPOINTS, node},
};

/// The instances of `web` in each API, as texts that end with their number.
async fn instances_by_api(cluster: &Cluster) -> Vec<(&'static str, Vec<String>)> {
    let member = cluster.member(1);
    let (api, consul) = (HttpApi::of(member), consul::api(cluster, 1));
    let dns = DnsClient::of(cluster, 1);
    let resolved = member.client().resolve(&service("web"), Filter::default()).await;
    let resolved = resolved.unwrap().value.instances;
    let reset = api.events("/v1/watch?service=web").await.next_of("reset").await;
    let simple = api.send("GET", "/simple/query", r#"{"conditions": [{"name": "web"}]}"#);
    let passing = consul.get("/v1/health/service/web?passing").await.ok();
    let mut ads = Ads::new(wire::channel(member).await, false, node("proxy", &[]), None);
    ads.subscribe(ENDPOINTS, &["web"]);
    let ports = ads.accept().await.ports().remove(0);
    // Prometheus gets instances in any state, and drops them by this label.
    let mut targets = list(&api.get("/v1/sd/prometheus").await.ok()).to_vec();
    targets.retain(|target| target["labels"]["__meta_quorate_availability"] != "disabled");
    vec![
        ("gRPC", resolved.iter().map(|it| it.key().id.to_string()).collect()),
        ("HTTP", resolve(&api, "web").await),
        ("watch", texts(&reset.data["instances"], "/id")),
        ("simple", texts(&simple.await.ok()["data"], "/address")),
        ("DNS", dns.ask("web.service.quorate.", RecordType::A).await.1),
        ("Consul's DNS", dns.ask("web.service.consul.", RecordType::A).await.1),
        ("Consul", texts(&passing, "/Service/Address")),
        ("xDS", ports.split(' ').skip(1).map(str::to_owned).collect()),
        ("Prometheus", texts(&json!(targets), "/targets/0")),
    ]
}

/// Waits until every API has exactly the instances with these digits.
async fn wait_for_instances(cluster: &Cluster, expected: &str) {
    eventually(READY_WITHIN, &format!("all APIs have {expected}"), async || {
        for (api, instances) in instances_by_api(cluster).await {
            let mut digits: Vec<char> = instances.iter().filter_map(|it| it.chars().last()).collect();
            digits.sort_unstable();
            ensure(digits.into_iter().eq(expected.chars()), format!("{api}: {instances:?}"))?;
        }
        Ok::<_, String>(())
    })
    .await;
}

#[tokio::test]
async fn withdrawn_version_leaves_every_api_and_later_instances_never_enter() {
    let cluster = start(1).await;
    let api = HttpApi::of(cluster.member(1));
    register(&api, "web", 1, json!({"version": "1.0"})).await;
    register(&api, "web", 2, json!({"version": "2.0"})).await;
    wait_for_instances(&cluster, "12").await;
    let mut watch = api.events("/v1/watch?service=web").await;
    watch.next_of("reset").await;

    run_ok(&cluster, "override set web --version=2.0 --disable --reason=leaks").await;
    wait_for_instances(&cluster, "1").await;
    assert_eq!(
        texts(&watch.next_of("batch").await.data["events"], "/deleted/id"),
        ["2"]
    );
    register(&api, "web", 3, json!({"version": "2.0"})).await;
    // Only the exact version is withdrawn.
    register(&api, "web", 4, json!({"version": "2.0.1"})).await;
    assert_eq!(texts(&watch.next_of("batch").await.data["events"], "/put/id"), ["4"]);
    wait_for_instances(&cluster, "14").await;
    let picked = api.get("/v1/services/web/pick?version=2.0").await.ok();
    assert!(picked["instance"].is_null(), "{picked}");
    for command in ["resolve web --explain", "override list"] {
        let output = run_ok(&cluster, command).await;
        assert!(output.contains("2.0") && output.contains("leaks"), "{output}");
    }

    cluster.member(1).restart();
    cluster.member(1).wait_ready().await;
    wait_for_instances(&cluster, "14").await;
    run_ok(&cluster, "override clear web --version=2.0 --disable").await;
    wait_for_instances(&cluster, "1234").await;
}

#[tokio::test]
async fn weight_of_an_instance_wins_over_that_of_its_version_and_disabling_wins_over_both() {
    let cluster = Cluster::start(1).await;
    let api = HttpApi::of(cluster.member(1));
    run_ok(
        &cluster,
        "override set web --version=2.0 --weight=5 --reason=canary --in-advance",
    )
    .await;
    run_ok(
        &cluster,
        "override set web --id=3 --weight=50 --reason=larger --in-advance",
    )
    .await;
    for (number, version) in [(1, "1.0"), (2, "2.0"), (3, "2.0")] {
        register(&api, "web", number, json!({"version": version})).await;
    }
    let found = api.get("/v1/services/web/instances").await.ok();
    let weights = list(&found["instances"]).iter().map(|it| line(it, &["id", "weight"]));
    assert_eq!(weights.collect::<Vec<_>>(), ["1 100", "2 5", "3 50"]);

    run_ok(&cluster, "override set web --version=2.0 --disable --reason=leaks").await;
    assert_eq!(resolve(&api, "web").await, ["1"]);

    // The last available version needs `force`, also without a minimum.
    let mut last = json!({"target": {"service": "web", "versionDisable": {"version": "1.0"}}, "reason": "test"});
    let refused = api.send("PUT", "/v1/overrides", last.to_string()).await;
    assert_eq!(refused.reason(), "BELOW_MINIMUM", "{refused:?}");
    last["force"] = json!(true);
    api.send("PUT", "/v1/overrides", last.to_string()).await.ok();
    assert_eq!(resolve(&api, "web").await, [""; 0]);
}

#[tokio::test]
async fn overrides_of_versions_follow_the_others_and_count_towards_the_page_size() {
    let cluster = Cluster::start(1).await;
    let api = HttpApi::of(cluster.member(1));
    let targets = [
        json!({"service": "web", "disable": {"id": "1"}}),
        json!({"service": "db", "versionDisable": {"version": "9"}}),
        json!({"service": "web", "versionDisable": {"version": "1.0"}}),
        json!({"service": "web", "versionDisable": {"version": "2.0"}}),
    ];
    for (number, target) in targets.iter().enumerate().rev() {
        let body = json!({"target": target, "reason": number.to_string(), "inAdvance": true});
        api.send("PUT", "/v1/overrides", body.to_string()).await.ok();
    }
    for (size, expected) in [
        (1, &["0", "1", "2", "3"][..]),
        (2, &["01", "23"]),
        (3, &["012", "3"]),
        (4, &["0123"]),
    ] {
        let mut token = String::new();
        for (number, reasons) in (1..).zip(expected) {
            let page = api
                .get(&format!("/v1/overrides?pageSize={size}&pageToken={token}"))
                .await
                .ok();
            let found = ["overrides", "versionOverrides"].map(|field| texts(&page[field], "/reason").concat());
            assert_eq!(found.concat(), *reasons, "{page}");
            token = page["nextPageToken"].as_str().unwrap().to_owned();
            assert_eq!(token.is_empty(), number == expected.len(), "{page}");
        }
    }
}
