//! Leases, and members without a quorum.

use quorate_tests::{READY_WITHIN, SETTLED_WITHIN, ensure, eventually};
use serde_json::json;

use super::{Eureka, instance, lines, start};

#[tokio::test]
#[ignore = "long: clients"]
async fn instance_without_heartbeats_lapses_and_one_with_heartbeats_at_any_member_stays() {
    let cluster = start(3).await;
    let apis = [1, 2, 3].map(|number| Eureka::of(&cluster, number));
    for (id, duration_s) in [("alive", 2), ("silent", 5)] {
        let changes = json!({"leaseInfo": {"durationInSecs": duration_s}});
        apis[0].register(id, changes).await;
    }
    let mut members = apis.iter().cycle();
    eventually(SETTLED_WITHIN, "the silent instance lapses", async || {
        let eureka = members.next().unwrap();
        assert_eq!(eureka.status("PUT", "apps/SHOP/alive").await, 200);
        ensure(apis[0].status("GET", "apps/SHOP/silent").await == 404, "it is listed")
    })
    .await;
    // A lapse and a revival would make the instance `MODIFIED`.
    let (pointers, expected) = (["/instanceId", "/actionType"], ["alive ADDED", "silent DELETED"]);
    apis[1].wait_for("apps/delta", &pointers, &expected).await;

    assert_eq!(apis[2].status("PUT", "apps/SHOP/silent").await, 200);
    eventually(READY_WITHIN, "the heartbeat revives it", async || {
        ensure(apis[0].status("GET", "apps/SHOP/silent").await == 200, "it is missing")
    })
    .await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn member_without_a_quorum_serves_its_catalog_until_it_restarts_and_refuses_writes_with_503() {
    let cluster = start(3).await;
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    let (survivor, eureka) = (followers[0], Eureka::of(&cluster, followers[0].number()));
    eureka.register("a", json!({})).await;
    leader.kill();
    followers[1].kill();

    // 404 would make a client register again, instead of trying another member.
    let registration = instance("b", &json!({})).to_string();
    let (registered, known, unknown, removed) = tokio::join!(
        eureka.send("POST", "apps/SHOP", registration),
        eureka.status("PUT", "apps/SHOP/a"),
        eureka.status("PUT", "apps/SHOP/unknown"),
        eureka.status("DELETE", "apps/SHOP/a"),
    );
    assert_eq!([registered.status.as_u16(), known, unknown, removed], [503; 4]);
    for path in ["apps", "apps/delta", "vips/shop"] {
        assert_eq!(lines(&eureka.get(path).await, &["/instanceId"]), ["a"], "{path}");
    }

    // A client would replace its cache with an incomplete list.
    survivor.restart();
    eureka.0.wait_listening(READY_WITHIN).await;
    let statuses = tokio::join!(
        eureka.status("GET", "apps"),
        eureka.status("GET", "apps/delta"),
        eureka.status("GET", "apps/SHOP/a"),
    );
    assert_eq!(statuses, (503, 503, 503));
    leader.start();
    eureka.wait_for_catalog(&["SHOP a UP"]).await;
}
