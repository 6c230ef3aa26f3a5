//! The fields and routes of clients that are newer than the Consul with which `comparison` compares.

use std::{fs, time::Duration};

use quorate_model::Filter;
use quorate_tests::{Process, READY_WITHIN, ensure, eventually, service};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::sleep,
};

use super::{REGISTER, address, api, passing, put, put_ok, register, start};

#[tokio::test]
#[ignore = "long: processes"]
async fn ports_locality_and_the_zone_of_spring_have_their_meaning_in_other_apis() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let ports = json!([{"Name": "grpc", "Port": 81, "Default": false}, {"Name": "http", "Port": 80, "Default": true}]);
    let locality = json!({"Region": "eu", "Zone": "a"});
    register(
        &api,
        json!({"Name": "web", "Ports": ports, "Locality": locality, "Meta": {"zone": "b"}}),
    )
    .await;
    for (path, prefix) in [("health/service/web", "/0/Service/"), ("agent/service/web", "/")] {
        let found = api.get(&format!("/v1/{path}")).await.ok();
        let fields = ["Port", "Ports", "Locality"].map(|name| found.pointer(&format!("{prefix}{name}")));
        assert_eq!(json!(fields), json!([80, ports, locality]), "{path}");
    }
    let listed = api.get("/v1/catalog/service/web").await.ok();
    assert_eq!(listed[0]["ServiceLocality"], locality);
    register(&api, json!({"Name": "shop", "Port": 80, "Meta": {"zone": "b"}})).await;
    let resolve = async |name| {
        let found = cluster
            .client()
            .resolve(&service(name), Filter::default())
            .await
            .unwrap();
        found.value.instances[0].spec().clone()
    };
    let web = resolve("web").await;
    let endpoints = web
        .endpoints()
        .iter()
        .map(|it| format!("{} {}", it.protocol.as_ref().unwrap(), it.port));
    assert_eq!(endpoints.collect::<Vec<_>>(), ["http 80", "grpc 81"]);
    assert_eq!(resolve("shop").await.locality().zone.as_ref().unwrap().as_str(), "b");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn check_in_the_catalog_keeps_a_definition_without_secrets() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let registration = |definition: &serde_json::Value| {
        let check = json!({"Name": "up", "Type": "http", "Definition": definition});
        json!({"Node": "db", "Address": "10.0.0.1", "Check": check})
    };
    let definition = json!({"HTTP": "http://10.0.0.1/", "Interval": "10s"});
    put_ok(&api, "/v1/catalog/register", registration(&definition)).await;
    let found = api.get("/v1/health/node/db").await.ok();
    assert_eq!(found[0]["Definition"], definition);
    assert_eq!(found[0]["Type"], "http");
    for (definition, status) in [
        (json!({"Header": {"Authorization": ["a"]}}), 501),
        (json!({"HTTP": "http://10.0.0.1/?token=a"}), 501),
        (json!({"Headers": {"Authorization": ["a"]}}), 400),
        (json!({"Interval": "10"}), 400),
        (json!({"TLSSkipVerify": "true"}), 400),
    ] {
        let refused = put(&api, "/v1/catalog/register", registration(&definition)).await;
        assert_eq!(refused.0, status, "{definition}");
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn fields_that_would_have_no_effect_are_refused() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let tcp = |name: &str, value| json!({"TCP": "a:1", "Interval": "1s", "FailuresBeforeCritical": 3, name: value});
    for (name, value, status, problem) in [
        ("Check", tcp("TCPUseTLS", json!(true)), 501, "TCPUseTLS"),
        (
            "Check",
            tcp("FailuresBeforeWarning", json!(1)),
            501,
            "FailuresBeforeWarning",
        ),
        ("Ports", json!([{"Name": "http", "Port": 80}]), 400, "default"),
        ("Ports", json!([{"Port": 80, "Default": true}]), 400, "name"),
    ] {
        let refused = put(&api, REGISTER, json!({"Name": "web", name: value})).await;
        assert!(refused.0 == status && refused.1.contains(problem), "{refused:?}");
    }
    assert!(api.get("/v1/agent/host").await.ok()["Host"]["hostname"].is_string());
    assert_eq!(api.get("/v1/agent/version").await.ok()["HumanVersion"], "1.8.7");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn program_reports_to_the_ttl_checks_of_an_agent_with_the_ids_of_their_file() {
    let cluster = start(1, "").await;
    let (api, own) = (api(&cluster, 1), cluster.addresses(1).client);
    let directory = cluster.files().join("services");
    fs::create_dir(&directory).unwrap();
    let checks = json!([{"ttl": "1h"}, {"id": "web beat", "ttl": "1h"}, {"id": "db", "ttl": "1h"}]);
    let web = json!({"name": "web", "id": "web-1", "address": own.ip(), "port": 80, "checks": checks});
    fs::write(directory.join("web.json"), json!({"service": web}).to_string()).unwrap();
    let arguments = [
        "agent".to_owned(),
        directory.display().to_string(),
        format!("--endpoints={own}"),
    ];
    let _agent = Process::start(cluster.files(), "agent", arguments);
    eventually(READY_WITHIN, "the first report is accepted", async || {
        let (status, text) = put(&api, "/v1/agent/check/pass/service:web-1:1", "").await;
        ensure(status == 200, text)
    })
    .await;
    for (report, count) in [("pass/web%20beat", 0), ("pass/db", 1), ("pass/db", 1), ("fail/db", 0)] {
        put_ok(&api, &format!("/v1/agent/check/{report}"), "").await;
        assert_eq!(passing(&api, "web").await.len(), count, "{report}");
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn idle_connection_outlasts_the_pool_of_go() {
    let cluster = start(1, "").await;
    let mut connection = TcpStream::connect(address(&cluster, 1)).await.unwrap();
    let request = "GET /v1/status/peers HTTP/1.1\r\nHost: localhost\r\n";
    connection.write_all(format!("{request}\r\n").as_bytes()).await.unwrap();
    sleep(Duration::from_secs(95)).await;
    let last = format!("{request}Connection: close\r\n\r\n");
    connection.write_all(last.as_bytes()).await.unwrap();
    let mut responses = String::new();
    connection.read_to_string(&mut responses).await.unwrap();
    assert_eq!(responses.matches("200 OK").count(), 2);
}
