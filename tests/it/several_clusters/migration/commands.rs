//! `migrate check` and `migrate copy` with a real Consul, and with the Consul API of another cluster.

use std::time::Duration;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use quorate_model::keys::{KeyPrefix, KeySelection};
use quorate_tests::{ensure, eventually, skip};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{
    CONSUL, QUORATE,
    site::{SECRET, Site, findings, names},
};
use crate::consul::{find_consul, put_ok};

const KEYS: u32 = 100_000;

/// The cap leaves 50 of 200 MiB for the code.
const CAPPED: [&str; 2] = ["prlimit", "--data=157286400"];

const COPIED_WITHIN: Duration = Duration::from_secs(600);

pub(super) async fn start() -> Option<Site> {
    let Some(binary) = find_consul() else {
        skip("QUORATE_TEST_CONSUL is not the path of Consul 1.8.7");
        return None;
    };
    Some(Site::start(&binary, None).await)
}

async fn stored_keys(site: &Site) -> u64 {
    site.keys().store().await.unwrap().value.keys
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: mirrors"]
async fn check_names_obstacles_and_what_its_token_cannot_see() {
    let Some(site) = start().await else { return };
    let consul = site.consul();
    let tags: Vec<_> = (0..120)
        .map(|it| format!("traefik.http.routers.r{it}.tls=true"))
        .collect();
    put_ok(
        &consul,
        "/v1/agent/service/register",
        json!({"Name": "web", "Tags": tags}),
    )
    .await;
    put_ok(
        &consul,
        "/v1/txn",
        json!([{"KV": {"Verb": "set", "Key": "private/\u{1b}[2J"}}]),
    )
    .await;
    site.wait_for(CONSUL, "/v1/catalog/services", "web").await;
    let table = site
        .run(&format!("migrate check consul://{}", site.addresses[CONSUL]), 0)
        .await;
    assert!(table.contains("private/") && table.contains("web"), "{table}");

    let all =
        ["key", "service", "node", "session", "agent"].map(|it| format!("{it}_prefix \"\" {{ policy = \"read\" }}"));
    let all = all.join("\n");
    let rules = [
        all.as_str(),
        "acl = \"write\"",
        r#"key_prefix "private/" { policy = "deny" }"#,
    ];
    let (_, secret) = site.create_token(0, &rules).await;
    site.use_token(Some(&secret));
    for verb in ["check", "copy --dry-run"] {
        let report = site.migrate(verb, 1).await;
        assert_eq!(names(&report, "unseen", "keys"), ["private/*"], "{report:#}");
        assert_eq!(names(&report, "unseen", "services"), [""; 0]);
    }
    site.use_token(Some("anonymous"));
    let report = site.migrate("check", 1).await;
    for subject in ["keys", "services", "queries", "tokens"] {
        assert!(!names(&report, "unseen", subject).is_empty(), "{subject}: {report:#}");
    }

    site.use_token(None);
    let long = "x".repeat(200);
    for service in [
        json!({"Name": long}),
        json!({"Name": "mesh", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "web"}}),
        json!({"Name": "aliased", "Check": {"AliasService": "web"}}),
    ] {
        put_ok(&consul, "/v1/agent/service/register", service).await;
    }
    site.wait_for(CONSUL, "/v1/catalog/services", "aliased").await;
    let report = site.migrate("check", 1).await;
    assert_eq!(names(&report, "blocks", "services"), ["mesh", long.as_str()]);
    assert_eq!(names(&report, "blocks", "checks"), ["service:aliased"]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: mirrors"]
async fn copy_keeps_different_keys_and_writes_none_unless_they_fit() {
    let Some(site) = start().await else { return };
    let consul = site.consul();
    for key in ["a?flags=18446744073709551615", "b", "bad%FF", "good%EF%BF%BD"] {
        put_ok(&consul, &format!("/v1/kv/{key}"), SECRET).await;
    }
    for behavior in ["delete", "release"] {
        let body = json!({"Behavior": behavior, "Checks": []}).to_string();
        site.wait_for(CONSUL, "/v1/health/node/server", "serfHealth").await;
        let session = consul.send("PUT", "/v1/session/create", body).await.ok();
        let path = format!("/v1/kv/{behavior}?acquire={}", session["ID"].as_str().unwrap());
        put_ok(&consul, &path, "").await;
    }
    site.run("key put b mine", 0).await;
    site.run("key put c mine", 0).await;
    site.migrate("copy --dry-run --overwrite --prefix=", 1).await;
    site.run("quota set --keys 4 default/*", 0).await;
    assert_eq!(
        names(&site.migrate("copy", 1).await, "blocks", "cluster"),
        ["default/*"]
    );
    let stored = site.keys().list(&KeyPrefix::default(), KeySelection::All).await;
    assert_eq!(stored.unwrap().value.len(), 2);

    site.run("quota set --keys 5 default/*", 0).await;
    let report = site.migrate("copy", 1).await;
    assert_eq!(names(&report, "copied", "keys"), ["a", "good\u{fffd}", "release"]);
    assert_eq!(names(&report, "blocks", "keys"), ["b", "bad\u{fffd}"]);
    assert_eq!(names(&report, "step", "keys"), [""; 0]);
    assert_eq!(names(&report, "step", "locks"), ["delete", "release"]);
    assert_eq!(site.run("key get b", 0).await.trim(), "mine");
    site.wait_for(QUORATE, "/v1/kv/a", "18446744073709551615").await;

    consul.send("DELETE", "/v1/kv/bad?recurse", "").await.ok();
    consul.send("DELETE", "/v1/kv/a", "").await.ok();
    let report = site.migrate("copy --overwrite --prefix=", 0).await;
    assert_eq!(names(&report, "step", "keys"), ["a"]);
    assert_eq!(names(&report, "copied", "keys"), ["b"]);
    site.wait_for(QUORATE, "/v1/kv/b?raw", SECRET).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: mirrors"]
async fn token_gains_and_changes_rights_only_with_flags_and_is_named_after_its_deletion() {
    let Some(site) = start().await else { return };
    put_ok(&site.consul(), "/v1/kv/a", SECRET).await;
    let (accessor, secret) = site.create_token(0, &[r#"key "a" { policy = "write" }"#]).await;
    let (api, path) = (site.api(QUORATE, &secret), format!("/v1/acl/token/{accessor}"));
    let copy = async |flags: &str, code: i32, verdict: &str, status: u16| {
        let report = site.migrate(&format!("copy {flags}"), code).await;
        assert!(
            names(&report, verdict, "tokens").contains(&accessor.as_str()),
            "{report:#}"
        );
        assert_eq!(api.get("/v1/kv/a").await.status, status, "{flags}");
    };
    copy("", 1, "blocks", 403).await;
    copy("--allow-implied-rights --dry-run", 0, "moves", 403).await;
    copy("--allow-implied-rights", 0, "copied", 200).await;
    copy("--allow-implied-rights", 0, "present", 200).await;

    site.create_token(1, &[r#"key "b" { policy = "read" }"#]).await;
    let mut token = site.consul().get(&path).await.ok();
    token["Policies"] = json!([{"Name": "policy-1-0"}]);
    put_ok(&site.consul(), &path, token).await;
    copy("--allow-implied-rights", 1, "blocks", 200).await;
    copy("--allow-implied-rights --overwrite", 0, "copied", 403).await;
    site.consul().send("DELETE", &path, "").await.ok();
    copy("--allow-implied-rights", 1, "blocks", 403).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: mirrors"]
async fn key_that_changes_during_the_copy_blocks() {
    let Some(site) = start().await else { return };
    let consul = site.consul();
    for number in 0..100 {
        consul
            .send("PUT", &format!("/v1/kv/{number}"), value(number))
            .await
            .ok();
    }
    let line = format!(
        "migrate copy consul://{} --prefix= --output json",
        site.addresses[CONSUL]
    );
    let mut copy = site.spawn(&line, &[]);
    eventually(COPIED_WITHIN, "the keys are listed", async || {
        ensure(copy.log().contains("of 100 keys"), copy.log())
    })
    .await;
    copy.signal(Signal::STOP);
    put_ok(&consul, "/v1/kv/late", SECRET).await;
    copy.signal(Signal::CONT);
    assert_eq!(copy.wait_for_exit(COPIED_WITHIN).await.code(), Some(1));
    let report: Value = serde_json::from_str(&copy.output()).unwrap();
    assert_eq!(names(&report, "blocks", "keys"), ["late"]);
}

/// The first values have the maximum length, and exceed the cap together.
fn value(number: u32) -> Vec<u8> {
    (!number)
        .to_be_bytes()
        .repeat(if number < 320 { 128 << 10 } else { 16 })
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: mirrors"]
async fn copy_of_100000_keys_stays_below_a_memory_cap_and_loses_nothing_after_a_kill() {
    let Some(site) = start().await else { return };
    let (consul, numbers) = (site.consul(), (0..KEYS).collect::<Vec<_>>());
    let (large, small) = numbers.split_at(320);
    for number in large {
        consul
            .send(
                "PUT",
                &format!("/v1/kv/flat/{number:06}?flags={number}"),
                value(*number),
            )
            .await
            .ok();
    }
    for chunk in small.chunks(64) {
        let set = |number: &u32| {
            let (key, value) = (format!("flat/{number:06}"), BASE64_STANDARD.encode(value(*number)));
            json!({"KV": {"Verb": "set", "Key": key, "Flags": number, "Value": value}})
        };
        put_ok(&consul, "/v1/txn", chunk.iter().map(set).collect::<Value>()).await;
    }
    let line = format!(
        "migrate copy consul://{} --allow-implied-rights --output json",
        site.addresses[CONSUL]
    );
    let mut killed = site.spawn(&line, &CAPPED);
    eventually(COPIED_WITHIN, "some keys are copied", async || {
        ensure(stored_keys(&site).await >= 100, killed.log())
    })
    .await;
    killed.kill();
    assert!(killed.log().contains("of 100000 keys"), "{}", killed.log());

    let mut repeated = site.spawn(&line, &CAPPED);
    let status = repeated.wait_for_exit(COPIED_WITHIN).await;
    assert!(status.success(), "{}", repeated.log());
    let report: Value = serde_json::from_str(&repeated.output()).unwrap();
    let counts = ["present", "copied"].map(|verdict| findings(&report, verdict, "keys")[0]["count"].as_u64().unwrap());
    assert_eq!(counts[0] + counts[1], u64::from(KEYS));
    let stored = site
        .keys()
        .list(&KeyPrefix::default(), KeySelection::All)
        .await
        .unwrap()
        .value;
    assert_eq!(stored.len(), numbers.len());
    for (entry, number) in stored.iter().zip(numbers) {
        assert_eq!(entry.key.name.as_str(), format!("flat/{number:06}"));
        assert!(
            entry.flags == u64::from(number) && *entry.value == *value(number),
            "key {number}"
        );
    }
}
