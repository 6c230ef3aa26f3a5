//! Blocking queries, and the consistency of reads.

use futures::future::join_all;
use quorate_tests::{READY_WITHIN, ensure, eventually};
use serde_json::json;
use tokio::{io::AsyncWriteExt as _, net::TcpStream, time::timeout};

use super::{address, api, passing, put_ok, register, start};
use crate::http::client::{HttpApi, Reply};

const WEB: &str = "/v1/health/service/web";

pub(super) fn index(reply: &Reply) -> u64 {
    reply.headers["x-consul-index"].to_str().unwrap().parse().unwrap()
}

pub(super) async fn statistic(api: &HttpApi, name: &str) -> usize {
    let agent = api.get("/v1/agent/self").await.ok();
    agent["Stats"]["blocking_queries"][name]
        .as_str()
        .unwrap()
        .parse()
        .unwrap()
}

pub(super) async fn wait_for_queries(api: &HttpApi, expected: usize) {
    eventually(READY_WITHIN, &format!("{expected} queries wait"), async || {
        let waiting = statistic(api, "waiting").await;
        ensure(waiting == expected, waiting.to_string())
    })
    .await;
}

/// Sends a blocking query for each path, runs `change` while they wait, and returns their responses.
async fn while_waiting(api: &HttpApi, paths: &[&str], change: impl Future<Output = ()>) -> Vec<Reply> {
    let queries = paths.iter().map(async |path| {
        let known = index(&api.get(path).await);
        api.get(&format!("{path}?index={known}")).await
    });
    let change = async {
        wait_for_queries(api, paths.len()).await;
        change.await;
    };
    tokio::join!(join_all(queries), change).0
}

#[tokio::test]
async fn query_for_a_missing_folder_ends_at_a_write_beside_it() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let path = "/v1/kv/config/shop,prod/?recurse";
    let query = format!("{path}&index={}", index(&api.get(path).await));
    let writes = async {
        wait_for_queries(&api, 1).await;
        put_ok(&api, "/v1/kv/other/pool", 1).await;
        put_ok(&api, "/v1/kv/config/shop/pool", 1).await;
    };
    let (reply, ()) = tokio::join!(api.get(&query), writes);
    let written = index(&api.get("/v1/kv/config/shop/pool").await);
    assert_eq!((reply.status.as_u16(), index(&reply)), (404, written));
    assert_eq!(statistic(&api, "wakeups").await, 1);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn member_without_a_quorum_names_no_leader() {
    let cluster = start(2, "").await;
    cluster.converge(READY_WITHIN).await;
    let api = api(&cluster, cluster.followers().await[0].number());
    assert_ne!(api.get("/v1/status/leader").await.ok(), "");
    cluster.leader().await.kill();
    eventually(READY_WITHIN, "no leader is named", async || {
        let leader = api.get("/v1/status/leader").await.ok();
        ensure(leader == "", leader.to_string())
    })
    .await;
    for path in ["/v1/catalog/services?stale", "/v1/kv/a?stale"] {
        assert_eq!(api.get(path).await.headers["x-consul-knownleader"], "false", "{path}");
    }
}

#[tokio::test]
async fn queries_are_woken_only_by_changes_of_their_topics() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let (host, other) = (api.with_source([127, 0, 0, 71]), api.with_source([127, 0, 0, 72]));
    let web = json!({ "name": "web", "check": { "ttl": "1h", "status": "passing" } });
    register(&host, web.clone()).await;
    register(&other, json!({ "name": "other" })).await;
    let before = index(&api.get(WEB).await);
    let health = [WEB, "/v1/health/checks/web", "/v1/health/node/127.0.0.71"];
    let paths = [&health[..], &["/v1/catalog/service/web", "/v1/catalog/nodes"]]
        .concat()
        .repeat(20);
    let change = async {
        for port in 1..10 {
            register(&other, json!({ "name": "other", "port": port })).await;
            register(&host, web.clone()).await;
            put_ok(&host, &format!("/v1/agent/check/pass/service:web?note={port}"), "").await;
        }
        assert_eq!(statistic(&api, "wakeups").await, 0);
        put_ok(&host, "/v1/agent/check/fail/service:web", "").await;
        assert_eq!(statistic(&api, "wakeups").await, 60);
        wait_for_queries(&api, 40).await;
        put_ok(&host, "/v1/agent/service/deregister/web", "").await;
    };
    for (path, reply) in paths.iter().zip(while_waiting(&api, &paths, change).await) {
        assert!(index(&reply) > before, "{path}");
        assert!(
            health.contains(path) || !reply.ok().to_string().contains("127.0.0.71"),
            "{path}"
        );
    }
}

#[tokio::test]
async fn query_returns_the_same_index_after_its_time() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    register(&api, json!({ "name": "web" })).await;
    for path in [WEB, "/v1/catalog/services", "/v1/health/state/any", "/v1/event/list"] {
        let first = index(&api.get(path).await);
        let reply = api.get(&format!("{path}?index={first}&wait=100ms")).await;
        assert_eq!(index(&reply), first, "{path}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn query_with_an_index_that_the_cluster_never_reached_does_not_wait() {
    let cluster = start(2, "").await;
    let api = api(&cluster, 2);
    register(&api, json!({ "name": "web" })).await;
    for path in [WEB, "/v1/catalog/services", "/v1/health/state/any", "/v1/event/list"] {
        let current = index(&api.get(path).await);
        for mode in ["", "&consistent", "&stale", "&max_stale=1h"] {
            let path = format!("{path}?index=999999999&wait=10m{mode}");
            let reply = timeout(READY_WITHIN, api.get(&path)).await.expect(&path);
            assert_eq!(index(&reply), current, "{path}");
        }
    }

    // Without a quorum, the member cannot tell whether it lags.
    cluster.member(1).kill();
    let path = format!("{WEB}?index=999999999&stale");
    tokio::select! {
        reply = api.get(&path) => panic!("the query returned with {}", reply.status),
        () = wait_for_queries(&api, 1) => {}
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn clients_that_disconnect_free_their_queries_and_connections() {
    let cluster = start(1, "client_connections_max = 100\n").await;
    let api = api(&cluster, 1);
    let known = index(&api.get(WEB).await);
    let request = format!("GET {WEB}?index={known} HTTP/1.1\r\nHost: x\r\n\r\n");
    for _ in 0..5 {
        let mut connections = Vec::new();
        for _ in 0..30 {
            let mut connection = TcpStream::connect(address(&cluster, 1)).await.unwrap();
            connection.write_all(request.as_bytes()).await.unwrap();
            connections.push(connection);
        }
        wait_for_queries(&api, 30).await;
        drop(connections);
        wait_for_queries(&api, 0).await;
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn member_without_a_quorum_ends_its_queries_and_serves_only_stale_reads() {
    let cluster = start(2, "").await;
    let follower = api(&cluster, 2).with_source([127, 0, 0, 71]);
    register(&follower, json!({ "name": "web" })).await;
    let replies = while_waiting(&follower, &[WEB], async { cluster.member(1).kill() }).await;
    assert_eq!(
        (replies[0].status.as_u16(), &*replies[0].body),
        (500, &b"No cluster leader"[..])
    );
    assert_eq!(
        follower.get(&format!("{WEB}?stale")).await.ok()[0]["Service"]["ID"],
        "web"
    );
    assert_eq!(follower.get("/v1/agent/services").await.ok()["web"]["ID"], "web");

    // The index is built again from the stored state.
    cluster.member(1).start();
    cluster.member(1).wait_ready().await;
    cluster.member(2).wait_ready().await;
    let same_host = api(&cluster, 1).with_source([127, 0, 0, 71]);
    put_ok(&same_host, "/v1/agent/service/deregister/web", "").await;
    assert_eq!(passing(&follower, "web").await, [""; 0]);
}

#[tokio::test]
async fn drain_wakes_queries_and_counts_no_watcher_for_the_index() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1).with_source([127, 0, 0, 71]);
    register(&api, json!({ "name": "web" })).await;
    let drain = async {
        let drained = cluster
            .run_ok(&["drain", "web", "--id", "127.0.0.71:web", "--wait"])
            .await;
        assert!(
            drained.contains("propagated") && !drained.contains("1 watcher"),
            "{drained}"
        );
    };
    let replies = while_waiting(&api, &[WEB], drain).await;
    assert_eq!(replies[0].json()[0]["Checks"][1]["Type"], "maintenance");
}
