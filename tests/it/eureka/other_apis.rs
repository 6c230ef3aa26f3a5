//! Instances of other APIs in Eureka, and clients of Eureka as callers.

use quorate_tests::{READY_WITHIN, ensure, eventually};
use serde_json::json;

use super::{Eureka, instance, line, register_natively, start, text};
use crate::{consul, consul::put_ok, http::client::HttpApi};

#[tokio::test]
#[ignore = "long: processes"]
async fn instances_of_other_apis_are_listed_and_cannot_be_changed() {
    let cluster = start(1).await;
    let (eureka, api) = (Eureka::of(&cluster, 1), HttpApi::of(cluster.member(1)));
    let fields = json!({"version": "2.0.0", "zone": "east"});
    register_natively(&api, "shop", "a", ([10, 0, 0, 1], 81).into(), fields).await;
    register_natively(&api, "Shop", "b", ([10, 0, 0, 2], 82).into(), json!({})).await;
    cluster.run_ok(&["drain", "Shop", "--id=b"]).await;
    let service = json!({"Name": "db", "ID": "c", "Address": "10.0.0.3", "Port": 83, "Check": {"TTL": "1h"}});
    put_ok(&consul::api(&cluster, 1), "/v1/agent/service/register", service).await;
    let hidden = [
        "register",
        "hidden",
        "--namespace=other",
        "--id=d",
        "--address=10.0.0.4",
        "--port=84",
    ];
    cluster.run_ok(&hidden).await;

    for (method, path, body) in [
        ("POST", "apps/SHOP", instance("a", &json!({})).to_string()),
        ("DELETE", "apps/SHOP/a", String::new()),
        ("PUT", "apps/SHOP/a/status?value=OUT_OF_SERVICE", String::new()),
        ("PUT", "apps/SHOP/a/metadata?zone=west", String::new()),
    ] {
        let reply = eureka.send(method, path, body).await;
        assert!(reply.status == 409 && text(&reply).contains("another API"), "{reply:?}");
    }
    let pointers = ["/app", "/instanceId", "/status", "/vipAddress", "/hostName", "/port/$"];
    let expected = [
        &*format!("DB {}:c STARTING db 10.0.0.3 83", cluster.addresses(1).client.ip()),
        "SHOP a UP shop 10.0.0.1 81",
        "SHOP b OUT_OF_SERVICE Shop 10.0.0.2 82",
    ];
    let catalog = eureka.wait_for("apps", &pointers, &expected).await;
    assert_eq!(catalog["applications"]["application"].as_array().unwrap().len(), 2);
    let metadata = json!({"zone": "east", "version": "2.0.0", "weight": "100"});
    assert_eq!(eureka.get("apps/SHOP/a").await["instance"]["metadata"], metadata);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn clients_are_callers_also_when_their_responses_are_cached() {
    let cluster = start(1).await;
    let eureka = Eureka::of(&cluster, 1);
    eureka.register("a", json!({})).await;
    // This service gives the client at its address a name.
    let orders = json!({"app": "ORDERS", "vipAddress": null, "secureVipAddress": null, "ipAddr": "127.0.0.9"});
    eureka.register("b", orders).await;
    for (source, path) in [
        (6, "apps/SHOP"),
        (6, "apps/SHOP"),
        (7, "vips/shop"),
        (8, "apps"),
        (9, "apps/delta"),
        (10, "apps/SHOP/a"),
    ] {
        Eureka(eureka.0.with_source([127, 0, 0, source])).get(path).await;
    }
    eventually(READY_WITHIN, "all clients are listed", async || {
        let listed = HttpApi::of(cluster.member(1))
            .get("/v1/callers?service=shop")
            .await
            .ok();
        let found = ["callers", "readers"].map(|kind| {
            let callers = listed[kind].as_array().unwrap().iter();
            let mut lines: Vec<_> = callers.map(|it| line(it, &["/api", "/name", "/lookups"])).collect();
            lines.sort();
            lines
        });
        let expected = [
            ["eureka 127.0.0.6 2", "eureka 127.0.0.7 1"],
            ["eureka 127.0.0.8 1", "eureka orders 1"],
        ];
        ensure(found == expected, format!("{found:?}"))
    })
    .await;
    let table = cluster.run_ok(&["callers", "shop"]).await;
    let has_line = |name| table.lines().any(|line| line.contains(name) && line.contains("eureka"));
    assert!(has_line("127.0.0.6") && table.contains("orders"), "{table}");
}
