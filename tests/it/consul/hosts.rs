//! Programs on several hosts, and behind NAT gateways.

use serde_json::json;

use super::{api, passing, put, put_ok, register, start};

const PASS: &str = "/v1/agent/check/pass/service:web";
const DEREGISTER: &str = "/v1/agent/service/deregister/web";

#[tokio::test]
#[ignore = "long: processes"]
async fn writes_never_reach_the_service_of_another_host_with_the_same_id() {
    let cluster = start(1, "").await;
    let host = |number: u8| api(&cluster, 1).with_source([127, 0, 0, number]);
    // Directly, and from containers with addresses of their own.
    for address in [|_| String::new(), |number: u8| format!("10.0.0.{number}")] as [fn(u8) -> String; 2] {
        for number in [71, 72] {
            let check = json!({ "TTL": "1h", "Status": "passing" });
            register(
                &host(number),
                json!({ "Name": "web", "Address": address(number), "Check": check }),
            )
            .await;
        }
        put_ok(&host(71), DEREGISTER, "").await;
        for (number, path) in [(71, PASS), (71, DEREGISTER), (73, PASS), (73, DEREGISTER)] {
            assert_eq!(put(&host(number), path, "").await.0, 404, "{number} {path}");
        }
        assert_eq!(
            host(73).get("/v1/agent/service/web").await.ok()["ID"],
            "web",
            "reads still find it"
        );
        put_ok(&host(72), DEREGISTER, "").await;
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn heartbeat_never_reaches_the_check_of_another_host_with_the_same_id() {
    let cluster = start(1, "").await;
    let host = |number: u8| api(&cluster, 1).with_source([127, 0, 0, number]);
    for number in [71, 72] {
        let (id, check) = (format!("web-{number}"), json!({ "CheckID": "alive", "TTL": "1h" }));
        register(
            &host(number),
            json!({ "Name": "web", "ID": id, "Address": format!("10.0.0.{number}"), "Check": check }),
        )
        .await;
    }
    put_ok(&host(72), "/v1/agent/service/deregister/web-72", "").await;
    assert_eq!(put(&host(72), "/v1/agent/check/pass/alive", "").await.0, 404);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn program_with_several_source_addresses_is_one_instance() {
    let cluster = start(1, "").await;
    let host = |number: u8| api(&cluster, 1).with_source([127, 0, 0, number]);
    let web = |address: &str| json!({ "Name": "web", "Address": address, "Port": 80, "Check": { "TTL": "1h" } });
    register(&host(71), web("10.0.0.5")).await;
    register(&host(72), web("10.0.0.5")).await;
    put_ok(&host(73), PASS, "").await;
    assert_eq!(passing(&host(71), "web").await, ["web"]);
    // Once another program has the id, only the addresses from which it was registered count.
    register(&host(74), web("10.0.0.6")).await;
    assert_eq!(put(&host(73), PASS, "").await.0, 404);
    register(&host(73), web("10.0.0.5")).await;
    put_ok(&host(73), PASS, "").await;
    register(&host(72), json!({ "Name": "web", "Address": "10.0.0.5", "Port": 81 })).await;
    put_ok(&host(72), DEREGISTER, "").await;
    let left = host(71).get("/v1/catalog/service/web").await.ok();
    assert_eq!(
        (left.as_array().unwrap().len(), &left[0]["ServiceAddress"]),
        (1, &json!("10.0.0.6"))
    );
}

#[tokio::test]
#[ignore = "long: processes"]
async fn long_id_and_address_are_returned_as_they_were_sent() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let id = format!(
        "_nomad-task-6f1c2f0e-0b1a-4c53-9d52-3a1f0c9e7b11-{}-http",
        "payments-reconciliation-".repeat(8)
    );
    for address in ["Web-1.Example.COM.", "fd00:0:0:0:0:0:0:1"] {
        register(
            &api,
            json!({ "Name": "web", "ID": id, "Address": address, "Check": { "TTL": "1h" } }),
        )
        .await;
        put_ok(&api, &format!("/v1/agent/check/pass/service:{id}"), "").await;
        assert_eq!(passing(&api, "web").await, std::slice::from_ref(&id));
        assert_eq!(api.get("/v1/agent/services").await.ok()[&id]["Address"], address);
    }
    put_ok(&api, &format!("/v1/agent/service/deregister/{id}"), "").await;
    assert_eq!(passing(&api, "web").await, [""; 0]);
}
