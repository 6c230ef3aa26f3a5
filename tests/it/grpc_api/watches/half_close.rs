//! Clients that send a single request, and half-close the stream.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_proto::registry::{
    self as pb,
    watch_request::{self as wire_request, Request},
    watch_response::Told,
    watches_client::WatchesClient,
};
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually, id, parts, registration, service};
use tokio::time::timeout;

use super::raw_watch::watch_status;
use crate::grpc_api::wire;

fn subscribe() -> pb::WatchRequest {
    let subscribe = wire_request::Subscribe {
        subscription_id: 1,
        scope: Some(wire_request::subscribe::Scope::Service("web".to_owned())),
        ..wire_request::Subscribe::default()
    };
    pb::WatchRequest {
        request: Some(Request::Subscribe(subscribe)),
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn watch_with_one_request_continues_after_the_client_half_closes() {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(1);
    let mut client = WatchesClient::new(wire::channel(member).await);
    let mut updates = client.watch(stream::iter([subscribe()])).await.unwrap().into_inner();
    let register = async |name| {
        let (client, service, id) = (cluster.client(), service("web"), id(name));
        client.register(&service, &id, registration(parts(80))).await.unwrap();
    };
    // The state of the beginning, and a later change.
    for name in ["one", "two"] {
        register(name).await;
        let changed = async {
            while let Some(update) = updates.next().await {
                let told = update.unwrap().told;
                if matches!(told, Some(Told::Batch(_))) {
                    return;
                }
            }
            panic!("the stream has ended");
        };
        timeout(READY_WITHIN, changed).await.unwrap();
    }
    // The client cannot acknowledge, so that no write waits for it.
    let waits = ["drain", "web", "--id", "one", "--wait"];
    cluster.run_ok(&waits).await;
    drop(updates);
    eventually(READY_WITHIN, "the member has no watchers any more", async || {
        let sessions = watch_status(member).await.sessions;
        ensure(sessions == 0, format!("{sessions}"))
    })
    .await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn half_close_ends_a_watch_that_has_nothing_to_send_or_identified_its_client() {
    let cluster = Cluster::start(1).await;
    let mut client = WatchesClient::new(wire::channel(cluster.member(1)).await);
    let open = pb::WatchRequest {
        request: Some(Request::Open(wire_request::Open::default())),
    };
    let unsubscribe = pb::WatchRequest {
        request: Some(Request::Unsubscribe(wire_request::Unsubscribe { subscription_id: 1 })),
    };
    for requests in [vec![open, subscribe()], vec![subscribe(), unsubscribe]] {
        let updates = client.watch(stream::iter(requests)).await.unwrap().into_inner();
        let all: Result<Vec<_>, _> = timeout(READY_WITHIN, updates.try_collect())
            .await
            .expect("the stream ends");
        all.unwrap();
    }
}
