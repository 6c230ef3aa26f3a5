//! `consul kv export` and `import`, from a real Consul and back.

use std::fs;

use http::StatusCode;
use quorate_tests::{SETTLED_WITHIN, report_figure};
use serde_json::Value;

use super::{
    host::Host,
    site::{Site, consul_binary},
    wait_for_status,
};
use crate::http::client::HttpApi;

/// Enough keys for an import that lasts until the leader is killed.
const PLAIN_KEYS: usize = 500;

/// The longest value of both systems.
const VALUE_BYTES_MAX: usize = 512 * 1_024;

/// Keys as parts of a URL, with their flags and values.
fn entries() -> Vec<(String, u64, Vec<u8>)> {
    let all_bytes = || 0..=u8::MAX;
    let odd = [
        ("binary", 1, all_bytes().collect()),
        ("empty", 0, Vec::new()),
        ("flags/all", u64::MAX, b"all bits".to_vec()),
        ("flags/beyond-floats", (1 << 53) + 1, b"odd".to_vec()),
        ("folder/", 0, Vec::new()),
        ("folder/Upper", 0, b"line\r\nbreaks\n".to_vec()),
        ("gr%C3%BC%C3%9Fe/%F0%9F%94%91", 0, "grüße".into()),
        ("longest", 0, all_bytes().cycle().take(VALUE_BYTES_MAX).collect()),
        ("signs%20%25%3F%23%26+%22%3C%5C", 0, b"<&>\"".to_vec()),
    ];
    let odd = odd.map(|(key, flags, value)| (key.to_owned(), flags, value));
    let plain = (0..PLAIN_KEYS).map(|number| (format!("plain/{number}"), 0, number.to_string().into_bytes()));
    odd.into_iter().chain(plain).collect()
}

async fn fill(consul: &HttpApi) {
    for (key, flags, value) in entries() {
        let stored = consul
            .send("PUT", &format!("/v1/kv/shop/{key}?flags={flags}"), value)
            .await;
        assert_eq!(stored.ok(), true, "{key}");
    }
}

/// Runs `consul kv`.
async fn kv(host: &Host, arguments: &[&str]) -> String {
    host.run(&consul_binary(), &[&["kv"], arguments].concat()).await
}

#[tokio::test]
#[ignore = "long: clients"]
async fn keys_move_from_consul_and_back_unchanged_while_the_leader_is_killed() {
    let binary = consul_binary();
    let Some(site) = Site::start(&[&binary], &["key-write default/shop/*"]).await else {
        return;
    };
    let [balanced, direct] = site.hosts();
    let client = format!("-client={}", direct.ip);
    let agent = [
        "agent",
        "-dev",
        "-bind=127.0.0.1",
        &client,
        "-hcl=disable_update_check=true",
    ];
    let _consul = direct.start(&binary, &agent, &[]);
    let (consul, in_consul) = (direct.api(8_500), format!("-http-addr={}:8500", direct.ip));
    wait_for_status(&consul, "/v1/kv/?keys", StatusCode::OK).await;
    fill(&consul).await;
    let original = kv(direct, &["export", &in_consul, "shop/"]).await;
    let parse = |text: &str| serde_json::from_str::<Vec<Value>>(text).unwrap();
    assert_eq!(parse(&original).len(), entries().len());

    fs::write(balanced.directory.join("keys.json"), &original).unwrap();
    let mut import = balanced.start(&binary, &["kv", "import", "@keys.json"], &[]);
    wait_for_status(&site.consul, "/v1/kv/shop/plain/0", StatusCode::OK).await;
    site.kill_leader_behind_balancer().await;
    // The command does not repeat a request whose connection breaks.
    if !import.process.wait_for_exit(SETTLED_WITHIN).await.success() {
        let imported = import.process.output().lines().count();
        report_figure(format_args!(
            "the import failed after {imported} keys, and was repeated"
        ));
        kv(balanced, &["import", "@keys.json"]).await;
    }
    let exported = kv(direct, &["export", "shop/"]).await;
    assert!(exported == original, "the export of Quorate differs");
    assert!(
        kv(balanced, &["export", "shop/"]).await == original,
        "the export differs"
    );
    let native = site.quorate(&["key", "export", "shop/"]).await;
    assert!(parse(&native) == parse(&original), "`quorate key export` differs");

    kv(direct, &["delete", &in_consul, "-recurse", "shop/"]).await;
    assert_eq!(kv(direct, &["export", &in_consul]).await.trim(), "[]");
    fs::write(direct.directory.join("keys.json"), exported).unwrap();
    kv(direct, &["import", &in_consul, "@keys.json"]).await;
    let returned = kv(direct, &["export", &in_consul, "shop/"]).await;
    assert!(returned == original, "the keys have changed on their way back");
}
