//! Prepared queries in the Consul API, in DNS and in the Rust client.

use hickory_proto::{op::ResponseCode, rr::RecordType};
use quorate_client::model::{CopyChange, Endpoint, InstanceSpec, Origin, Revision, SpecParts, Weight};
use quorate_tests::Cluster;
use serde_json::{Value, json};

use super::{api, blocking::index, put, put_ok, register};
use crate::{
    dns::{self, DnsClient},
    eureka,
    http::client::HttpApi,
    security::access::setup::{create_token, enforce, set_role},
};

/// Returns the path of the new query.
async fn create(api: &HttpApi, query: Value) -> String {
    let created = api.send("POST", "/v1/query", query.to_string()).await.ok();
    format!("/v1/query/{}", created["ID"].as_str().unwrap())
}

fn template(prefix: &str) -> Value {
    json!({"Name": prefix, "Template": {"Type": "name_prefix_match"}, "Service": {"Service": "${name.suffix}"}})
}

/// Checks the addresses in both APIs, and returns the response of the Consul API.
async fn assert_finds(cluster: &Cluster, name: &str, expected: &[&str]) -> Value {
    let found = api(cluster, 1).get(&format!("/v1/query/{name}/execute")).await.ok();
    let nodes = found["Nodes"].as_array().unwrap().iter();
    let mut addresses: Vec<_> = nodes.map(|it| it["Service"]["Address"].as_str().unwrap()).collect();
    addresses.sort_unstable();
    assert_eq!(addresses, expected, "{name} in the Consul API");
    let (code, records) = DnsClient::of(cluster, 1)
        .ask(&format!("{name}.query.consul."), RecordType::A)
        .await;
    assert_eq!(code, ResponseCode::NoError, "{name}");
    assert_eq!(records, expected, "{name} in DNS");
    found
}

async fn add_standby_copy(cluster: &Cluster, origin: &str, address: &str) {
    let origin = Origin::new(origin.parse().unwrap(), true);
    let endpoint = Endpoint {
        address: address.parse().unwrap(),
        port: 80_u16.try_into().unwrap(),
        protocol: None,
    };
    let spec = InstanceSpec::new(SpecParts::new(endpoint.into())).unwrap();
    let spec = origin.copy_spec(&spec, Weight::new(100)).unwrap();
    let change = CopyChange::put("db".parse().unwrap(), origin.copy_id(&"a".parse().unwrap()), spec);
    let refused = cluster
        .client()
        .write_copies(&origin, vec![change])
        .await
        .unwrap()
        .value;
    assert!(refused.is_empty(), "{refused:?}");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn results_follow_the_query_the_service_and_the_order_of_origins() {
    let cluster = eureka::start(1).await;
    let (api, resolver) = (api(&cluster, 1), DnsClient::of(&cluster, 1));
    for (id, address) in [("main", "10.0.0.1"), ("spare", "10.0.0.2")] {
        register(
            &api,
            json!({"Name": "db", "ID": id, "Tags": [id], "Address": address, "Port": 80}),
        )
        .await;
    }
    create(&api, template("")).await;
    assert_finds(&cluster, "db", &["10.0.0.1", "10.0.0.2"]).await;
    let limited = api.get("/v1/query/db/execute?limit=1").await.ok();
    assert_eq!(limited["Nodes"].as_array().unwrap().len(), 1);

    let query = |tag: &str| {
        let failover = json!({"Datacenters": ["dc1", "none", "west", "east"]});
        json!({"Name": "db", "Service": {"Service": "db", "Tags": [tag], "Failover": failover}, "DNS": {"TTL": "1m"}})
    };
    let path = create(&api, query("MAIN")).await;
    assert_finds(&cluster, "db", &["10.0.0.1"]).await;
    let response = resolver
        .send_over_tcp(&dns::query("_db._tcp.query.dc1.consul.", RecordType::SRV))
        .await;
    assert_eq!(
        response.answers.iter().map(|record| record.ttl).collect::<Vec<_>>(),
        [60]
    );
    put_ok(&api, &path, query("!main")).await;
    add_standby_copy(&cluster, "east", "10.1.0.1").await;
    assert_finds(&cluster, "db", &["10.0.0.2"]).await;

    put_ok(&api, "/v1/agent/service/maintenance/spare?enable=true", "").await;
    assert_finds(&cluster, "db", &["10.1.0.1"]).await;
    put_ok(&api, "/v1/agent/service/deregister/main", "").await;
    add_standby_copy(&cluster, "west", "10.2.0.1").await;
    add_standby_copy(&cluster, "unlisted", "10.3.0.1").await;
    let found = assert_finds(&cluster, "db", &["10.2.0.1"]).await;
    assert_eq!(json!([found["Datacenter"], found["Failovers"]]), json!(["west", 1]));

    let failover = json!({"Datacenters": ["west"], "NearestN": 1});
    let nearest = json!({"Name": "db", "Service": {"Service": "db", "Near": "_agent", "Failover": failover}});
    put_ok(&api, &path, nearest).await;
    assert_finds(&cluster, "db", &["10.1.0.1"]).await;

    assert_eq!(api.send("DELETE", &path, "").await.status, 200);
    // The template has no failover.
    assert_finds(&cluster, "db", &[]).await;
    assert_eq!(
        resolver.ask("none.query.consul.", RecordType::A).await.0,
        ResponseCode::NXDomain
    );
}

#[tokio::test]
#[ignore = "long: processes"]
async fn query_of_another_datacenter_is_refused() {
    let cluster = eureka::start(1).await;
    let (api, resolver) = (api(&cluster, 1), DnsClient::of(&cluster, 1));
    add_standby_copy(&cluster, "east", "10.1.0.1").await;
    let own = create(&api, json!({"Name": "db", "Service": {"Service": "db"}})).await;
    for path in [
        "/v1/query",
        own.as_str(),
        "/v1/query/db/execute",
        "/v1/query/other/explain",
    ] {
        let reply = api.get(&format!("{path}?dc=east")).await;
        let text = String::from_utf8_lossy(&reply.body);
        assert_eq!(reply.status, 400, "{path}: {text}");
        assert!(text.contains("send this request to that registry"), "{path}: {text}");
    }
    for (name, code) in [
        ("db.query.east.consul.", ResponseCode::Refused),
        ("other.query.east.consul.", ResponseCode::Refused),
        ("db.query.none.consul.", ResponseCode::NXDomain),
    ] {
        assert_eq!(resolver.ask(name, RecordType::A).await.0, code, "{name}");
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn template_with_a_regexp_is_filled_in_for_each_name_of_an_answer() {
    let cluster = eureka::start(1).await;
    let (api, resolver) = (api(&cluster, 1), DnsClient::of(&cluster, 1));
    for (name, address) in [("db", "10.0.0.1"), ("alias", "geo-db.query.consul")] {
        register(&api, json!({"Name": name, "Address": address, "Port": 80})).await;
    }
    let mut query = template("geo-");
    query["Template"]["Regexp"] = json!(r"^geo-([\w-.]+)$");
    query["Service"]["Service"] = json!("${match(1)}");
    create(&api, query).await;
    assert_finds(&cluster, "geo-db", &["10.0.0.1"]).await;
    let (_, addresses) = resolver.ask("geo-alias.query.consul.", RecordType::A).await;
    assert_eq!(addresses, ["10.0.0.1"]);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn imported_query_keeps_its_id_and_is_hidden_from_other_teams() {
    let cluster = super::start(1, "").await;
    let (client, id) = (cluster.client(), "01234567-89ab-cdef-0123-456789abcdef");
    let query = |name: &str, service: &str| json!({"Name": name, "Service": {"Service": service}});
    let import = async |service: &str, expected: Revision| {
        let definition = query("books", service).to_string();
        client
            .put_query(id, &definition, expected)
            .await
            .map(|put| put.value.changed)
    };
    assert!(import("old", Revision::ZERO).await.unwrap());
    assert!(!import("old", Revision::ZERO).await.unwrap());
    let error = import("ledger", Revision::ZERO).await.unwrap_err().to_string();
    assert!(error.contains("the condition does not hold"), "{error}");
    let listed = client.list_queries().await.unwrap().value;
    assert_eq!(listed[0].id, id);
    assert!(import("ledger", listed[0].modify_revision).await.unwrap());

    let admin = enforce(&cluster).await;
    set_role(&admin, "shop", &["register default/shop*"]).await;
    let shop = api(&cluster, 1).with_token(&create_token(&admin, &["shop"], 0).await.secret);
    assert_eq!(shop.get("/v1/query").await.ok(), json!([]));
    for refused in [
        template(""),
        template("sho"),
        query("books", "shop"),
        query("shop", "ledger"),
    ] {
        assert_eq!(
            shop.send("POST", "/v1/query", refused.to_string()).await.status,
            403,
            "{refused}"
        );
    }
    let (status, text) = put(&shop, &format!("/v1/query/{id}"), query("shop", "shop")).await;
    assert!(status == 500 && text.contains("non-existent"), "{text}");
    create(&shop, template("shop-")).await;
    for (path, status) in [
        (id, 404),
        ("books/execute", 403),
        ("books/explain", 403),
        ("shop-ledger/execute", 403),
        ("shop-shop/execute", 200),
    ] {
        let reply = shop.get(&format!("/v1/query/{path}")).await;
        let text = String::from_utf8_lossy(&reply.body);
        assert!(
            reply.status.as_u16() == status && !text.contains("ledger"),
            "{path}: {text}"
        );
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn list_waits_for_a_change_and_misses_no_deletion() {
    let cluster = super::start(1, "").await;
    let api = api(&cluster, 1);
    let paths = [create(&api, template("a")).await, create(&api, template("b")).await];
    let first = index(&api.get("/v1/query").await);
    register(&api, json!({"Name": "unrelated"})).await;
    let waited = api.get(&format!("/v1/query?index={first}&wait=10ms")).await;
    assert_eq!(index(&waited), first);

    let waiting = format!("/v1/query?index={first}");
    let (one_left, _) = tokio::join!(api.get(&waiting), api.send("DELETE", &paths[0], String::new()));
    let second = index(&one_left);
    assert_eq!(one_left.ok().as_array().unwrap().len(), 1);
    api.send("DELETE", &paths[1], String::new()).await;
    assert_eq!(api.get(&format!("/v1/query?index={second}")).await.ok(), json!([]));
}
