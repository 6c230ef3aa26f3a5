//! Copies, origins and failover in DNS, xDS, and the APIs of Consul and Eureka.

use futures::future::join_all;
use hickory_proto::{op::ResponseCode, rr::RecordType};
use quorate_client::model::{CopyChange, Endpoint, InstanceSpec, Metadata, Origin, SpecParts, Weight};
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually};
use serde_json::{Value, json};

use crate::{
    consul,
    consul::{put, put_ok},
    dns::DnsClient,
    eureka,
    eureka::{Eureka, line},
    grpc_api::wire,
    http::client::HttpApi,
    xds::client::{Ads, ENDPOINTS, node},
};

const REGISTER: &str = "/v1/agent/service/register";

/// The node of the client, which the source has too.
const HOST: [u8; 4] = [127, 0, 0, 71];

/// The lists of the Consul API, each with a text that only the copy `far:web-east` adds to it.
const LISTS: [(&str, &str); 9] = [
    ("catalog/services?", "blue"),
    ("catalog/service/web?", "web-east"),
    ("catalog/nodes?", "far"),
    ("catalog/node/far?", "web-east"),
    ("catalog/node-services/far?", "web-east"),
    ("health/service/web?passing", "web-east"),
    ("health/checks/web?", "web-east"),
    ("health/node/far?", "web-east"),
    ("health/state/passing?", "web-east"),
];

/// Copies an instance of `web` at 10.1.0.1 from the origin `east`. The Consul API of the source has
/// registered it with the tag `blue` and the weight 3. Without a port, removes the copy.
async fn copy(cluster: &Cluster, standby: bool, id: &str, port: Option<u16>) {
    let (client, origin) = (cluster.client(), Origin::new("east".parse().unwrap(), standby));
    let (service, id) = ("web".parse().unwrap(), origin.copy_id(&id.parse().unwrap()));
    let change = if let Some(port) = port {
        let endpoint = Endpoint {
            address: "10.1.0.1".parse().unwrap(),
            port: port.try_into().unwrap(),
            protocol: None,
        };
        let attributes = json!({"tags": ["blue"], "weights": {"Passing": 3, "Warning": 2}});
        let mut parts = SpecParts::new(endpoint.into());
        parts.metadata = Metadata::parse([("consul.attributes".to_owned(), attributes.to_string())]).unwrap();
        let spec = origin.copy_spec(&InstanceSpec::new(parts).unwrap(), Weight::new(300));
        CopyChange::put(service, id, spec.unwrap())
    } else {
        CopyChange::remove(service, id)
    };
    let refused = client.write_copies(&origin, vec![change]).await.unwrap().value;
    assert!(refused.is_empty(), "{refused:?}");
}

/// A line for each element of a list, with the values at these JSON pointers.
fn lines(list: &Value, pointers: &[&str]) -> Vec<String> {
    let elements = list.as_array().unwrap().iter();
    elements.map(|element| line(element, pointers)).collect()
}

/// Those of [`LISTS`] that contain the copy.
async fn lists_with_copy(api: &HttpApi, scope: &str) -> Vec<&'static str> {
    let mut found = Vec::new();
    for (path, mark) in LISTS {
        let response = api.get(&format!("/v1/{path}{scope}")).await.ok();
        found.extend(response.to_string().contains(mark).then_some(path));
    }
    found
}

/// Runs `change` while a blocking query waits for each of [`LISTS`], and returns when all have changed.
async fn wakes_all_lists(api: &HttpApi, scope: &str, change: impl Future<Output = ()>) {
    let queries = LISTS.iter().map(async |(path, _)| {
        let path = format!("/v1/{path}{scope}");
        let mut last = api.get(&path).await;
        let before = last.json();
        // A copy that becomes suspect wakes the query without a change.
        while last.json() == before {
            let index = last.headers["x-consul-index"].to_str().unwrap().to_owned();
            last = api.get(&format!("{path}&index={index}")).await;
        }
        last.ok();
    });
    let change = async {
        eventually(READY_WITHIN, "all queries wait", async || {
            let agent = api.get("/v1/agent/self").await.ok();
            let waiting = line(&agent, &["/Stats/blocking_queries/waiting"]);
            ensure(waiting == LISTS.len().to_string(), waiting)
        })
        .await;
        change.await;
    };
    tokio::join!(join_all(queries), change);
}

async fn assert_name(dns: DnsClient, name: &str, code: ResponseCode, addresses: &[&str]) {
    let (found_code, found) = dns.ask(name, RecordType::A).await;
    assert_eq!(found_code, code, "{name}");
    assert_eq!(found, addresses, "{name}");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn standby_copy_appears_only_during_failover_or_by_its_origin() {
    let cluster = eureka::start(1).await;
    let (api, dns) = (consul::api(&cluster, 1), DnsClient::of(&cluster, 1));
    let (eureka, all) = (Eureka::of(&cluster, 1), LISTS.map(|(path, _)| path));
    put_ok(
        &api,
        REGISTER,
        json!({"Name": "web", "Address": "10.0.0.1", "Port": 80}),
    )
    .await;
    let first_copy = copy(&cluster, true, "far:web-east", Some(81));
    wakes_all_lists(&api, "&peer=east", first_copy).await;
    let mut ads = Ads::new(wire::channel(cluster.member(1)).await, true, node("a", &[]), None);
    ads.subscribe(ENDPOINTS, &["web"]);

    // The maintenance changes the effective state of the copy, and the responses before it are in the caches.
    for (step, is_failover) in [false, true, false].into_iter().enumerate() {
        let path = format!("/v1/agent/service/maintenance/web?enable={is_failover}");
        if step > 0 {
            wakes_all_lists(&api, "", put_ok(&api, &path, "")).await;
        }
        let (lists, address, port) = if is_failover {
            (&all[..], "10.1.0.1", 81)
        } else {
            (&all[..0], "10.0.0.1", 80)
        };
        assert_eq!(lists_with_copy(&api, "").await, lists);
        assert_eq!(lists_with_copy(&api, "&dc=East").await, all);
        assert_eq!(ads.accept().await.ports(), [format!("web {port}")]);
        let metrics = HttpApi::of(cluster.member(1)).get("/v1/service-metrics").await.ok();
        let counts = lines(&metrics["services"], &["/available", "/failover"]);
        assert_eq!(counts, [if is_failover { "0 1" } else { "1 0" }]);
        for (name, address) in [
            ("web.service.quorate.", address),
            ("web.service.consul.", address),
            ("web.service.default.ns.east.origin.quorate.", "10.1.0.1"),
            ("blue.web.service.east.consul.", "10.1.0.1"),
        ] {
            assert_name(dns, name, ResponseCode::NoError, &[address]).await;
        }
        let delta: &[&str] = match step {
            0 => &["10.0.0.1 UP ADDED"],
            1 => &["10.0.0.1 OUT_OF_SERVICE MODIFIED", "10.1.0.1 UP ADDED"],
            _ => &["10.0.0.1 UP MODIFIED", "10.1.0.1 UP DELETED"],
        };
        (eureka.wait_for("apps/delta", &["/ipAddr", "/status", "/actionType"], delta)).await;
    }

    for name in [
        "origin.quorate.",
        "service.east.origin.quorate.",
        "service.east.consul.",
    ] {
        assert_name(dns, name, ResponseCode::NoError, &[]).await;
    }
    for name in ["web.service.west.consul.", "west.consul.", "far.node.consul."] {
        assert_name(dns, name, ResponseCode::NXDomain, &[]).await;
    }
    let (_, services) = dns.ask("_web._tcp.service.east.consul.", RecordType::SRV).await;
    assert_eq!(services, ["1 65400 81 0a010001.addr.consul."]);
    let (code, _) = dns.ask("1.0.1.10.in-addr.arpa.", RecordType::PTR).await;
    assert_eq!(code, ResponseCode::Refused, "an idle copy has no reverse name");

    // A disabled copy is not idle, and clients of the catalog would use it.
    let id = "--id=east.far_3aweb-east";
    (cluster.run_ok(&["override", "set", "web", id, "--disable", "--reason=test"])).await;
    assert_eq!(lists_with_copy(&api, "").await, all[..0]);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn copy_is_independent_of_the_same_registration_and_of_its_node() {
    let cluster = eureka::start(1).await;
    let api = consul::api(&cluster, 1).with_source(HOST);
    copy(&cluster, false, "127.0.0.71:web-1", Some(80)).await;
    for (path, expected) in [
        ("agent/services", json!({})),
        ("agent/checks", json!({})),
        ("catalog/datacenters", json!(["dc1", "east"])),
        ("catalog/services?dc=east", json!({"web": ["blue"]})),
        ("catalog/services?peer=west", json!({})),
    ] {
        assert_eq!(api.get(&format!("/v1/{path}")).await.ok(), expected, "{path}");
    }
    assert_eq!(api.get("/v1/agent/service/web-1").await.status, 404);
    assert_eq!(api.get("/v1/catalog/services?dc=west").await.status, 500);
    let twin = json!({"Name": "web", "ID": "web-1", "Address": "10.1.0.1", "Port": 80});
    for (path, status) in [
        ("service/deregister/web-1", 404),
        ("service/maintenance/web-1?enable=true", 404),
        ("check/pass/service:web-1", 404),
        ("service/register?dc=east", 400),
        ("service/register?peer=east", 400),
        ("service/register", 200),
        ("maintenance?enable=true", 200),
    ] {
        let (found, text) = put(&api, &format!("/v1/agent/{path}"), &twin).await;
        assert_eq!(found, status, "{path}: {text}");
    }

    let listed = async |query: &str| {
        let list = api.get(&format!("/v1/health/service/web{query}")).await.ok();
        let fields = ["/Node/Node", "/Service/ID", "/Service/Weights/Warning", "/Service/Meta"];
        lines(&list, &fields)
    };
    let copied = r#"127.0.0.71 web-1 2 {"quorate-origin":"east"}"#;
    assert_eq!(listed("").await, ["127.0.0.71 web-1 1 null", copied]);
    assert_eq!(listed("?passing").await, [copied]);
    let dns = DnsClient::of(&cluster, 1);
    assert_name(dns, "web.service.consul.", ResponseCode::NoError, &["10.1.0.1"]).await;
    put_ok(&api, "/v1/catalog/deregister", json!({"Node": "127.0.0.71"})).await;
    assert_eq!(listed("").await, [copied]);

    let (eureka, web) = (Eureka::of(&cluster, 1), json!({"app": "WEB", "vipAddress": "web"}));
    eureka.register("127.0.0.71:web-1", web).await;
    let both = ["WEB 127.0.0.71:web-1 UP", "WEB east.127.0.0.71_3aweb-1 UP"];
    eureka.wait_for_catalog(&both).await;
    assert_eq!(eureka.status("DELETE", "apps/WEB/east.127.0.0.71_3aweb-1").await, 409);

    copy(&cluster, false, "127.0.0.71:web-1", None).await;
    assert_eq!(api.get("/v1/catalog/datacenters").await.ok(), json!(["dc1"]));
}
