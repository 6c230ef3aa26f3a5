//! The xDS protocol, with a client that can stall and reject. `programs` has the real clients.

pub(crate) mod client;
#[cfg(feature = "long")]
mod host_names;
#[cfg(feature = "long")]
mod outage;
#[cfg(feature = "long")]
pub(crate) mod programs;

use envoy_types::pb::{
    envoy::config::{
        cluster::v3::Cluster as WireCluster,
        core::v3::{Locality, Node},
    },
    google::protobuf::{ListValue, Value, value::Kind},
};
use prost::Message as _;
use quorate_tests::{Cluster, Member, SETTLED_WITHIN, ensure, eventually};
use quorate_xds::message;
use serde_json::json;
use tonic::Code;

use crate::{
    grpc_api::{wire, wire::Api},
    http::client::HttpApi,
};
use client::{Ads, CLUSTERS, ENDPOINTS, node, port};

const NO_NAMES: &[&str] = &[];

async fn open(member: &Member, is_delta: bool, node: Node) -> Ads {
    Ads::new(wire::channel(member).await, is_delta, node, None)
}

/// Registers the instance `PORT` at 10.0.0.1, with these further fields.
pub(crate) async fn register(api: &HttpApi, service: &str, port: u16, mut fields: serde_json::Value) {
    if fields["endpoints"].is_null() {
        fields["endpoints"] = json!([{"address": "10.0.0.1", "port": port}]);
    }
    let path = format!("/v1/services/{service}/instances/{port}");
    api.send("PUT", &path, fields.to_string()).await.ok();
}

#[tokio::test]
async fn endpoints_follow_the_catalog_and_changes_are_merged_until_the_client_replies() {
    let cluster = Cluster::start(1).await;
    let api = HttpApi::of(cluster.member(1));
    for (is_delta, web) in [(false, "Web"), (true, "shop")] {
        let mut ads = open(cluster.member(1), is_delta, node("a", &[])).await;
        let name = format!("{}:80", web.to_uppercase());
        ads.subscribe(ENDPOINTS, &[&name, "no/service", "not valid"]);
        let first = ads.try_next().await.unwrap();
        assert_eq!(first.ports(), [&name, "no/service"]);
        register(&api, web, 80, json!({})).await;
        register(&api, web, 81, json!({})).await;
        ads.reply(&first, None);
        assert_eq!(ads.accept().await.ports(), [format!("{name} 80 81")]);

        // Neither of the first two changes needs a response.
        register(&api, "other", 80, json!({})).await;
        register(&api, web, 80, json!({"tags": ["blue"]})).await;
        cluster.run_ok(&["drain", web, "--id=81"]).await;
        assert_eq!(ads.accept().await.ports(), [format!("{name} 80")]);

        ads.unsubscribe(ENDPOINTS, &name);
        let tagged = format!("{web}.service.blue.tag.quorate");
        ads.subscribe(ENDPOINTS, &[&tagged]);
        assert_eq!(ads.accept().await.ports(), [format!("{tagged} 80")]);
        cluster.run_ok(&["deregister", web, "--id=80"]).await;
        assert_eq!(ads.accept().await.ports(), [tagged]);
    }
}

#[tokio::test]
async fn localities_have_equal_weights_and_priorities_without_gaps() {
    let cluster = Cluster::start(1).await;
    let api = HttpApi::of(cluster.member(1));
    let at = |region, zone, weight| json!({"region": region, "zone": zone, "weight": weight});
    for (port, fields) in [
        (1, at("eu", "a", 10)),
        (2, at("eu", "a", 10)),
        (3, at("eu", "a", 30)),
        (4, at("us", "a", 10)),
        (5, at("eu", "b", 0)),
        (
            6,
            json!({"endpoints": [{"address": "missing.service.quorate", "port": 6}]}),
        ),
        (
            7,
            json!({"endpoints": [{"address": "::ffff:10.0.0.1", "port": 4}], "weight": 5}),
        ),
    ] {
        register(&api, "web", port, fields).await;
    }
    let mut preferring = node("a", &[("quorate.prefer_zone", Kind::BoolValue(true))]);
    preferring.locality = Some(message!(Locality {
        region: "eu".to_owned(),
        zone: "a".to_owned(),
        sub_zone: String::new(),
    }));
    for (node, far) in [(node("a", &[]), 0), (preferring, 1)] {
        let mut ads = open(cluster.member(1), true, node).await;
        ads.subscribe(ENDPOINTS, &["web"]);
        let localities = ads.accept().await.assignments().remove(0).endpoints.into_iter();
        let localities = localities.map(|it| {
            let ports: Vec<u32> = it.lb_endpoints.iter().map(port).collect();
            (it.priority, it.load_balancing_weight.unwrap().value, ports)
        });
        let expected = [(0, 20, vec![1, 2]), (0, 30, vec![3]), (far, 15, vec![4])];
        assert_eq!(localities.collect::<Vec<_>>(), expected);
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn cluster_has_no_limit_of_requests_and_ejects_only_in_proxies() {
    let cluster = Cluster::start(1).await;
    let mut java = node("a", &[]);
    "gRPC Java".clone_into(&mut java.user_agent_name);
    let mut ads = open(cluster.member(1), false, java).await;
    ads.subscribe(CLUSTERS, &["web"]);
    let web = WireCluster::decode(&*ads.accept().await.resources[0].value).unwrap();
    assert_eq!(web.outlier_detection, None);

    let mut ads = open(cluster.member(1), false, node("a", &[])).await;
    ads.subscribe(CLUSTERS, &["web"]);
    let web = WireCluster::decode(&*ads.accept().await.resources[0].value).unwrap();
    assert_eq!(web.outlier_detection.unwrap().enforcing_success_rate.unwrap().value, 0);
    let thresholds = web.circuit_breakers.unwrap().thresholds.into_iter();
    let limits = thresholds.flat_map(|it| {
        [
            it.max_connections,
            it.max_pending_requests,
            it.max_requests,
            it.max_retries,
        ]
    });
    assert_eq!(limits.filter(|limit| limit.unwrap().value > 1 << 30).count(), 8);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn localities_of_grpc_stay_in_the_list_when_their_instances_leave() {
    let cluster = Cluster::start(1).await;
    let api = HttpApi::of(cluster.member(1));
    for (program, placeholders) in [
        ("gRPC Go", 0),
        ("gRPC C-core linux", 1),
        ("gRPC Node Pure JS", 1),
        ("gRPC Java", 1),
    ] {
        register(&api, "web", 80, json!({"zone": "a"})).await;
        register(&api, "web", 81, json!({"zone": "b", "weight": 5})).await;
        let mut client = node("a", &[]);
        program.clone_into(&mut client.user_agent_name);
        let mut ads = open(cluster.member(1), false, client).await;
        ads.subscribe(ENDPOINTS, &["web"]);
        let first = ads.try_next().await.unwrap();
        for id in ["--id=80", "--id=81"] {
            cluster.run_ok(&["deregister", "web", id]).await;
        }
        ads.reply(&first, None);
        let [before, after] = [first, ads.accept().await].map(|update| update.assignments().remove(0).endpoints);
        for (old, old_port) in before.iter().zip([80, 81]) {
            assert_eq!(port(&old.lb_endpoints[0]), old_port);
            let spare = after.iter().find(|it| it.locality == old.locality).unwrap();
            let ports: Vec<u32> = spare.lb_endpoints.iter().map(port).collect();
            assert_eq!(ports, vec![0; placeholders], "{program}");
        }
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn instance_keeps_its_locality_in_grpc_when_a_heavier_instance_leaves_and_the_stream_changes() {
    let cluster = Cluster::start(1).await;
    let (api, mut client) = (HttpApi::of(cluster.member(1)), node("a", &[]));
    register(&api, "web", 80, json!({})).await;
    register(&api, "web", 81, json!({"weight": 5})).await;
    "gRPC Go".clone_into(&mut client.user_agent_name);
    let mut ads = open(cluster.member(1), false, client.clone()).await;
    ads.subscribe(ENDPOINTS, &["web"]);
    let first = ads.accept().await;
    cluster.run_ok(&["drain", "web", "--id=80"]).await;
    let drained = ads.accept().await;
    let mut ads = open(cluster.member(1), false, client).await;
    ads.resume(ENDPOINTS, &["web"], &[], &drained.version);
    let names = [first, drained, ads.accept().await].map(|update| {
        let mut localities = update.assignments().remove(0).endpoints.into_iter();
        localities
            .find(|it| it.lb_endpoints.iter().map(port).eq([81]))
            .unwrap()
            .locality
            .unwrap()
            .sub_zone
    });
    assert_eq!(names, ["0.5"; 3]);
}

#[tokio::test]
async fn barrier_names_a_client_that_stalls_or_rejects() {
    let cluster = Cluster::start(2).await;
    let (writer, serving) = (cluster.member(1), cluster.member(2));
    let api = HttpApi::of(writer);
    for port in [80, 81] {
        register(&api, "web", port, json!({})).await;
    }
    register(&api, "db", 80, json!({})).await;
    cluster.converge(SETTLED_WITHIN).await;
    let mut ads = open(serving, false, node("edge-1", &[])).await;
    ads.subscribe(ENDPOINTS, &["web"]);
    assert_eq!(ads.accept().await.ports(), ["web 80 81"]);

    let brief = ["drain", "web", "--id=80", "--wait", "--wait-timeout=1500ms"];
    let stalled = cluster.run(&brief).await.exited_with(4).stdout;
    assert!(
        stalled.contains("client edge-1 ") && stalled.contains("has not acknowledged"),
        "{stalled}"
    );
    let other = cluster.run_ok(&["drain", "db", "--id=80", "--wait"]).await;
    assert!(other.contains("propagated, acknowledged by 0 watchers"), "{other}");

    let update = ads.try_next().await.unwrap();
    ads.reply(&update, Some("no\u{1b}way"));
    let listed = eventually(SETTLED_WITHIN, "the rejection is listed", async || {
        let listed = HttpApi::of(serving).get("/v1/xds/clients").await.ok()["clients"][0].clone();
        ensure(listed["rejecting"] == true, &listed).map_err(ToString::to_string)?;
        Ok::<_, String>(listed)
    })
    .await;
    assert_eq!(
        (&listed["services"], &listed["lastRejection"]),
        (&json!(["default/web"]), &json!("no way"))
    );
    let rejected = cluster.run(&brief).await.exited_with(4).stdout;
    assert!(rejected.contains("has rejected a response: no way"), "{rejected}");

    // The rejected response is not repeated.
    let draining = cluster.run_ok(&["drain", "web", "--id=81", "--wait", "--wait-timeout=60s"]);
    let (drained, update) = tokio::join!(draining, ads.accept());
    assert_eq!(update.ports(), ["web"]);
    assert!(drained.contains("propagated, acknowledged by 1 watcher"), "{drained}");
    let metrics = String::from_utf8(HttpApi::of(serving).get("/metrics").await.body.to_vec()).unwrap();
    for line in ["responses_total 3", "rejections_total 1", "encodes_total 3"] {
        assert!(metrics.contains(&format!("\nquorate_xds_{line}\n")), "{metrics}");
    }
}

#[tokio::test]
async fn wildcard_has_the_services_of_its_patterns_and_keeps_emptied_ones() {
    let cluster = Cluster::start(1).await;
    let api = HttpApi::of(cluster.member(1));
    let with_pattern = |pattern: String| {
        let kind = Some(Kind::StringValue(pattern));
        let values = vec![message!(Value { kind })];
        node(
            "a",
            &[("quorate.services", Kind::ListValue(message!(ListValue { values })))],
        )
    };
    for (is_delta, prefix) in [(false, "a"), (true, "b")] {
        let [one, two] = [1, 2].map(|number| format!("{prefix}{number}"));
        let mut ads = open(cluster.member(1), is_delta, with_pattern(format!("default/{prefix}*"))).await;
        ads.subscribe(CLUSTERS, NO_NAMES);
        assert_eq!(ads.accept().await.clusters(), NO_NAMES);
        ads.subscribe(ENDPOINTS, &[&one]);
        assert_eq!(ads.accept().await.ports(), [&*one]);
        register(&api, "other", 80, json!({})).await;
        // Its endpoints stay empty, and follow the new cluster all the same.
        register(&api, &one, 80, json!({"weight": 0})).await;
        assert_eq!(ads.accept().await.clusters(), [&*one]);
        assert_eq!(ads.accept().await.ports(), [&*one]);

        cluster.run_ok(&["deregister", &one, "--id=80"]).await;
        register(&api, &two, 80, json!({})).await;
        let update = ads.accept().await;
        assert_eq!(update.clusters(), [one, two][usize::from(is_delta)..]);
        assert_eq!(update.removed, NO_NAMES);
    }
    let mut ads = open(cluster.member(1), true, with_pattern("default/b*".to_owned())).await;
    ads.resume(
        CLUSTERS,
        &["*", "other"],
        &["a2", "b1", "other"],
        "from another control plane",
    );
    let update = ads.accept().await;
    assert_eq!(update.clusters(), ["b1", "b2", "other"]);
    assert_eq!(update.removed, ["a2"]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn member_behind_the_version_of_a_client_sends_nothing_unless_the_leader_confirms_its_state() {
    let cluster = Cluster::start(2).await;
    let header = cluster.member(1).status().await.unwrap().header;
    let ahead = format!("{}-{}-00", header.epoch, header.revision.get() + 1_000);
    let resume = async |is_delta, version: &str| {
        let mut ads = open(cluster.member(1), is_delta, node("a", &[])).await;
        ads.resume(ENDPOINTS, &["web"], &["web"], version);
        ads.try_next().await
    };
    let current = resume(true, &ahead).await.unwrap().version;
    cluster.member(2).kill();
    let (whole, delta, known) = tokio::join!(resume(false, &ahead), resume(true, &ahead), resume(true, &current));
    whole.unwrap_err();
    delta.unwrap_err();
    assert_eq!(known.unwrap().ports(), ["web"]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn malformed_and_oversized_requests_get_an_error_that_names_the_problem() {
    let cluster = Cluster::start(1).await;
    let (member, text) = (cluster.member(1), |text: &str| Kind::StringValue(text.to_owned()));
    for (key, value, expected) in [
        ("quorate.tokn", text("secret"), "there are quorate.token"),
        ("quorate.services", text("web"), "a list of at most"),
        (
            "quorate.prefer_zone",
            Kind::BoolValue(true),
            "set the zone or the region",
        ),
        ("long", text(&"x".repeat(40_000)), "node.metadata is longer"),
    ] {
        let mut ads = open(member, false, node("a", &[(key, value)])).await;
        ads.subscribe(ENDPOINTS, &["web"]);
        let error = ads.try_next().await.unwrap_err();
        assert!(
            error.message().contains(expected) && !error.message().contains("secret"),
            "{error}"
        );
    }
    let api = Api::of(member).await;
    for (path, _) in quorate_xds::routes() {
        for (request, expected) in [
            (vec![0xff; 9], "not a valid message of xDS"),
            (Vec::new(), "has no type_url"),
            ([0x1a, 0].repeat(60_000), "request at most 10000 names"),
            (vec![0; (4 << 20) + 1], "the limit is 4194304"),
        ] {
            let error = api.begin(path, request).await.error.unwrap();
            assert!(error.message().contains(expected), "{error}");
            assert_ne!(error.code(), Code::Unknown);
        }
    }
    let mut ads = open(member, true, node("a", &[])).await;
    ads.subscribe(
        "type.googleapis.com/envoy.config.route.v3.RouteConfiguration",
        &["routes"],
    );
    let names: Vec<String> = (0..10_001).map(|number| format!("s{number}")).collect();
    ads.subscribe(ENDPOINTS, &names);
    assert_eq!(ads.accept().await.removed, ["s10000"]);
}
