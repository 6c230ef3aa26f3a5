//! Explanations agree with resolves.

use std::collections::BTreeSet;

use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually, seed};
use rand::{SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};

use super::client::HttpApi;

const QUERIES: [&str; 12] = [
    "",
    "version=1.0",
    "version=%5E1",
    "tag=blue",
    "selector=team%3Dshop",
    "zone=z1",
    "health=critical",
    "availability=disabled",
    "all",
    "port=80&zone=z2",
    "tag=blue&availability=draining&availability=enabled",
    "health=unknown&health=passing&version=1.0",
];

/// Registers 40 instances that differ in everything by which requests select.
async fn register_random_instances(http: &HttpApi) {
    let mut random = StdRng::seed_from_u64(seed());
    let mut pick = |choices: &[&'static str]| *choices.choose(&mut random).expect("there are choices");
    for number in 0..40 {
        let instance = format!("/v1/services/web/instances/i{number}");
        let checked = pick(&["", "passing", "warning", "critical", "unknown"]);
        let body = json!({
            "endpoints": [{ "address": "10.0.0.1", "port": pick(&["80", "81"]) }],
            "version": pick(&["", "1.0", "1.2.3", "2.0.0"]),
            "zone": pick(&["", "z1", "z2"]),
            "tags": [pick(&["blue", "green"])],
            "metadata": { "team": pick(&["shop", "bank"]) },
            "checks": if checked.is_empty() { json!([]) } else { json!([{ "name": "c", "reported": {} }]) },
        });
        http.send("PUT", &instance, body.to_string()).await.ok();
        if !checked.is_empty() && checked != "unknown" {
            let report = json!({ "health": checked, "output": "reported" });
            http.send("PUT", &format!("{instance}/checks/c"), report.to_string())
                .await
                .ok();
        }
        let state = pick(&["enable", "enable", "drain", "disable"]);
        http.send("POST", &format!("{instance}/{state}"), "").await.ok();
        if pick(&["", "", "override"]) == "override" {
            let target = json!({ "service": "web", "disable": { "id": format!("i{number}") } });
            http.send(
                "PUT",
                "/v1/overrides",
                json!({ "target": target, "reason": "test" }).to_string(),
            )
            .await
            .ok();
        }
    }
    http.send(
        "PUT",
        "/v1/overrides",
        r#"{"zoneOut":{"zone":"z2"},"reason":"maintenance"}"#,
    )
    .await
    .ok();
}

#[tokio::test]
#[ignore = "long: processes"]
async fn included_instances_equal_those_of_a_resolve() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    register_random_instances(&http).await;

    let mut rules = BTreeSet::new();
    for query in QUERIES {
        let resolved = http.get(&format!("/v1/services/web/instances?{query}")).await.ok();
        let explained = http.get(&format!("/v1/services/web/explain?{query}")).await.ok();
        let resolved: Vec<&Value> = list(&resolved).iter().map(|instance| &instance["id"]).collect();
        let (included, excluded): (Vec<&Value>, Vec<&Value>) = list(&explained)
            .iter()
            .partition(|instance| instance["included"] == true);
        let included: Vec<&Value> = included.iter().map(|explained| &explained["instance"]["id"]).collect();
        assert_eq!(included, resolved, "{query}");
        assert_eq!(included.len() + excluded.len(), 40, "{query}");
        for explained in excluded {
            rules.insert(
                explained["rule"]
                    .as_str()
                    .expect("each exclusion has a rule")
                    .to_owned(),
            );
            let since = explained["sinceRevision"].as_u64();
            let text = explained["explanation"].as_str().unwrap_or_default();
            assert!(!text.is_empty() && since > Some(0), "{query}: {explained}");
        }
    }
    assert_eq!(
        rules.into_iter().collect::<Vec<_>>(),
        ["availability", "filter", "health", "override", "zone"]
    );
}

#[tokio::test]
#[ignore = "long: processes"]
async fn lapsed_instances_are_explained_by_their_lease_or_their_guard() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    http.send("PUT", "/v1/guards", r#"{"service":{"service":"guarded"}}"#)
        .await
        .ok();
    let body = r#"{"endpoints":[{"address":"10.0.0.1","port":80}],"ttlMs":2000}"#;
    for (service, included, rule) in [("guarded", true, "guard"), ("open", false, "lease")] {
        http.send("PUT", &format!("/v1/services/{service}/instances/a"), body)
            .await
            .ok();
        eventually(READY_WITHIN, "the lease lapses", async || {
            let explained = http.get(&format!("/v1/services/{service}/explain")).await.ok();
            let explained = &explained["instances"][0];
            ensure(
                explained["rule"] == rule && explained["included"] == included,
                explained.to_string(),
            )
        })
        .await;
    }
}

fn list(response: &Value) -> &Vec<Value> {
    response["instances"].as_array().expect("a list of instances")
}
