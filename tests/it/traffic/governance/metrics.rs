//! The metrics of services.

use quorate_client::Write;
use quorate_tests::{Cluster, id, parts, registration, service};
use serde_json::json;

use super::{change, line, list, register, resolve, run_ok, set_minimum};
use crate::http::client::HttpApi;

#[tokio::test]
async fn metrics_have_states_minimums_loads_and_lookups_and_omit_missing_values() {
    let cluster = Cluster::start(1).await;
    let api = HttpApi::of(cluster.member(1));
    for (number, load) in [(1, 3), (2, 4)] {
        let lease = register(&api, "web", number, json!({"ttlMs": 600_000})).await["leaseId"].clone();
        // On the wire, 0 means no load.
        let renewal = json!({"leaseIds": [lease], "loads": [load + 1]});
        api.send("POST", "/v1/leases/renew", renewal.to_string()).await.ok();
    }
    register(&api, "web", 3, json!({"checks": [{"name": "works", "reported": {}}]})).await;
    for (number, action) in [(4, "drain"), (5, "disable")] {
        register(&api, "web", number, json!({})).await;
        change(&api, "web", number, action).await.ok();
    }
    register(&api, "plain", 1, json!({})).await;
    set_minimum(&api, "empty", 3).await;
    for _ in 0..2 {
        resolve(&api, "web").await;
    }

    let fields = "service available unhealthy draining disabled minAvailable load lookups";
    let (fields, listed): (Vec<_>, _) = (fields.split(' ').collect(), api.get("/v1/service-metrics").await.ok());
    let lines: Vec<String> = list(&listed["services"]).iter().map(|it| line(it, &fields)).collect();
    assert_eq!(
        lines,
        ["empty 0 0 0 0 3 null 0", "plain 1 0 0 0 0 null 0", "web 2 1 1 1 0 7 2"]
    );

    let page = String::from_utf8(api.get("/v1/metrics/services").await.body.to_vec()).unwrap();
    let value = |name: &str, service: &str, further: &str| {
        let series = format!("quorate_service_{name}{{namespace=\"default\",service=\"{service}\"{further}}} ");
        page.lines().find_map(|line| line.strip_prefix(&series))
    };
    for (name, service, further, expected) in [
        ("instances", "web", ",state=\"available\"", Some("2")),
        ("instances", "web", ",state=\"draining\"", Some("1")),
        ("instances", "empty", ",state=\"available\"", Some("0")),
        ("min_available", "empty", "", Some("3")),
        ("min_available", "web", "", None),
        ("load", "web", "", Some("7")),
        ("load", "plain", "", None),
        ("lookups_total", "web", "", Some("2")),
    ] {
        assert_eq!(value(name, service, further), expected, "{name} of {service}: {page}");
    }
    let table = run_ok(&cluster, "service metrics").await;
    assert!(table.contains("empty") && table.contains("web"), "{table}");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn page_of_metrics_has_the_first_10_000_services_and_states_that_there_are_more() {
    let cluster = Cluster::start(1).await;
    let (api, client) = (HttpApi::of(cluster.member(1)), cluster.client());
    let write = |number: u32| Write::register(service(&format!("s{number:05}")), id("a"), registration(parts(80)));
    for (numbers, is_truncated) in [(0..10_000, 0), (10_000..10_001, 1)] {
        for writes in numbers.map(write).collect::<Vec<_>>().chunks(500) {
            for outcome in client.write_batch(writes.to_vec()).await {
                outcome.unwrap();
            }
        }
        let page = String::from_utf8(api.get("/v1/metrics/services").await.body.to_vec()).unwrap();
        let is_counter = |line: &&str| line.starts_with("quorate_service_lookups_total{");
        assert_eq!(page.lines().filter(is_counter).count(), 10_000);
        assert!(page.contains("\"s09999\"") && !page.contains("\"s10000\""));
        let expected = format!("quorate_service_metrics_truncated {is_truncated}");
        assert_eq!(page.lines().last(), Some(expected.as_str()));
    }
}
