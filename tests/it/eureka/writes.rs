//! Registrations, heartbeats, and changes of the status and the metadata.

use futures::future::join_all;
use serde_json::json;

use super::{DIRTY_AT_MS, Eureka, line, log_entries, start};

const INSTANCES: u64 = 20;

/// Allowance for entries that are due to time alone.
const UPKEEP: u64 = 5;

async fn shown(eureka: &Eureka, pointers: &[&str]) -> String {
    line(&eureka.get("apps/SHOP/a").await["instance"], pointers)
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn registration_is_one_log_entry_and_a_heartbeat_none() {
    let cluster = start(3).await;
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    let apis = [leader, followers[0], followers[1]].map(|member| Eureka::of(&cluster, member.number()));
    // New instances, and then replacements with another status.
    for status in ["STARTING", "UP", "OUT_OF_SERVICE"] {
        let before = log_entries(leader).await;
        for (id, eureka) in (0..INSTANCES).zip(apis.iter().cycle()) {
            eureka.register(&id.to_string(), json!({"status": status})).await;
        }
        let written = log_entries(leader).await - before;
        let is_one_each = (INSTANCES..INSTANCES + UPKEEP).contains(&written);
        assert!(is_one_each, "{written} entries for {INSTANCES} instances as {status}");
    }
    let before = log_entries(leader).await;
    for eureka in &apis {
        let heartbeats = (0..INSTANCES).map(async |id| {
            let path = format!("apps/SHOP/{id}?status=UP&lastDirtyTimestamp={DIRTY_AT_MS}");
            assert_eq!(eureka.status("PUT", &path).await, 200);
        });
        join_all(heartbeats).await;
        eureka.get("apps/delta").await;
    }
    let written = log_entries(leader).await - before;
    assert!(written < UPKEEP, "{written} entries for heartbeats");
}

#[tokio::test]
async fn heartbeat_gets_404_if_the_instance_is_missing_or_its_client_has_newer_data() {
    let cluster = start(1).await;
    let eureka = Eureka::of(&cluster, 1);
    let heartbeat = async |query: &str| {
        let reply = eureka.send("PUT", &format!("apps/SHOP/a{query}"), String::new()).await;
        // Spring decodes any body as an instance.
        assert!(reply.body.is_empty(), "{reply:?}");
        reply.status.as_u16()
    };
    assert_eq!(heartbeat("").await, 404);
    eureka.register("a", json!({})).await;
    assert_eq!(heartbeat("").await, 200);
    for (dirty_at_ms, status) in [(DIRTY_AT_MS - 1, 200), (DIRTY_AT_MS, 200), (DIRTY_AT_MS + 1, 404)] {
        assert_eq!(heartbeat(&format!("?lastDirtyTimestamp={dirty_at_ms}")).await, status);
    }
    assert_eq!(eureka.status("DELETE", "apps/SHOP/a").await, 200);
    assert_eq!(heartbeat("").await, 404);
    for (method, path) in [
        ("GET", "apps/SHOP/a"),
        ("DELETE", "apps/SHOP/a"),
        ("PUT", "apps/SHOP/a/status?value=UP"),
        ("DELETE", "apps/SHOP/a/status"),
        ("PUT", "apps/SHOP/a/metadata?a=b"),
    ] {
        assert_eq!(eureka.status(method, path).await, 404, "{method} {path}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn newest_of_concurrent_registrations_is_stored() {
    let cluster = start(1).await;
    let eureka = Eureka::of(&cluster, 1);
    let changes = |age: u64| json!({"lastDirtyTimestamp": DIRTY_AT_MS - age, "metadata": {"age": age}});
    join_all((0..10).map(|age| eureka.register("a", changes(age)))).await;
    eureka.register("a", changes(1)).await;
    assert_eq!(shown(&eureka, &["/metadata/age"]).await, "0");
}

#[tokio::test]
async fn status_of_an_operator_outlasts_registrations_and_ends_with_the_instance() {
    let cluster = start(1).await;
    let eureka = Eureka::of(&cluster, 1);
    let status = async || shown(&eureka, &["/status"]).await;
    for registered in ["STARTING", "UP", "DOWN", "OUT_OF_SERVICE", "UNKNOWN", "UP"] {
        eureka.register("a", json!({"status": registered})).await;
        assert_eq!(status().await, registered);
    }
    let disable = "apps/SHOP/a/status?value=OUT_OF_SERVICE";
    assert_eq!(eureka.status("PUT", disable).await, 200);
    eureka.register("a", json!({})).await;
    assert_eq!(status().await, "OUT_OF_SERVICE");
    assert_eq!(eureka.status("DELETE", "apps/SHOP/a/status").await, 200);
    assert_eq!(status().await, "UP");

    cluster.run_ok(&["drain", "shop", "--id=a"]).await;
    for registered in ["OUT_OF_SERVICE", "UP"] {
        eureka.register("a", json!({"status": registered})).await;
    }
    assert_eq!(status().await, "OUT_OF_SERVICE");
    assert_eq!(eureka.status("DELETE", "apps/SHOP/a").await, 200);
    eureka.register("a", json!({})).await;
    assert_eq!(status().await, "UP");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn override_up_outlasts_registrations_and_ends_with_its_deletion() {
    let cluster = start(1).await;
    let eureka = Eureka::of(&cluster, 1);
    let steps = [
        ("POST", "OUT_OF_SERVICE", "OUT_OF_SERVICE OUT_OF_SERVICE"),
        ("PUT", "?value=UP", "UP UP"),
        ("POST", "OUT_OF_SERVICE", "UP UP"),
        ("POST", "DOWN", "DOWN UP"),
        ("POST", "OUT_OF_SERVICE", "UP UP"),
        ("DELETE", "", "OUT_OF_SERVICE OUT_OF_SERVICE"),
        ("POST", "DOWN", "DOWN UNKNOWN"),
        ("PUT", "?value=UP", "UP UP"),
        ("DELETE", "", "DOWN UNKNOWN"),
        ("PUT", "?value=UP", "UP UP"),
        ("DELETE", "?value=UP", "UP UNKNOWN"),
        ("PUT", "?value=UP", "UP UNKNOWN"),
    ];
    for (step, (method, value, expected)) in steps.into_iter().enumerate() {
        if method == "POST" {
            eureka.register("a", json!({"status": value})).await;
        } else {
            assert_eq!(eureka.status(method, &format!("apps/SHOP/a/status{value}")).await, 200);
        }
        let found = shown(&eureka, &["/status", "/overriddenStatus"]).await;
        assert_eq!(found, expected, "step {step}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn drain_after_a_registration_as_out_of_service_outlasts_the_next_status() {
    let cluster = start(1).await;
    let eureka = Eureka::of(&cluster, 1);
    eureka.register("a", json!({"status": "OUT_OF_SERVICE"})).await;
    cluster.run_ok(&["drain", "shop", "--id=a"]).await;
    eureka.register("a", json!({"status": "UP"})).await;
    assert_eq!(shown(&eureka, &["/status"]).await, "OUT_OF_SERVICE");
}

#[tokio::test]
async fn change_of_metadata_keeps_the_other_entries_and_the_lease() {
    let cluster = start(1).await;
    let eureka = Eureka::of(&cluster, 1);
    eureka.register("a", json!({})).await;
    let path = "apps/SHOP/a/metadata?weight=7&zone=west&a+b=%3C%26";
    assert_eq!(eureka.status("PUT", path).await, 200);
    let expected = json!({"management.port": "8080", "weight": "7", "zone": "west", "a b": "<&"});
    assert_eq!(eureka.get("apps/SHOP/a").await["instance"]["metadata"], expected);
    let heartbeat = format!("apps/SHOP/a?lastDirtyTimestamp={DIRTY_AT_MS}");
    assert_eq!(eureka.status("PUT", &heartbeat).await, 200);
}
