//! The limits in the memory of a member.

use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _,
    future::join_all,
    stream::{self, FuturesUnordered},
};
use http_body_util::BodyExt;
use prost::Message as _;
use quorate_proto::registry::{
    KeepAliveRequest, WatchKeysRequest, WatchRequest, WatchResponse, watch_keys_request, watch_request,
};
use quorate_tests::{SETTLED_WITHIN, ensure, eventually};
use serde_json::json;
use tokio::{task::JoinSet, time::timeout};
use tonic::Streaming;

use super::{
    Site,
    connection::{Connection, Pending, complete, connect, stalled},
    stored::delete_keys,
};
use crate::grpc_api::wire::{Api, reason};

/// The requests on one connection, which has at most 256 streams of a kind.
const STREAMS: usize = 250;

/// The subscriptions of one watch stream.
const SUBSCRIPTIONS: usize = 1_000;

/// The steps in which a limit has to be reached. The streams of renewals need 151.
const STEPS_MAX: usize = 300;

/// More than the 86 writes that wait for their propagation at a time.
const WAITING_WRITES: usize = 100;

const GRPC: (&str, &str) = ("content-type", "application/grpc");

/// Exhausts each limit, and frees it again.
pub(super) async fn exhaust_all(site: &Site) {
    waits_for_propagation(site).await;
    unknown_leases(site).await;
    tree_deletions(site).await;
    let mut starts = (1..).step_by(SUBSCRIPTIONS);
    occupy(site, "watch_topics", async || {
        watch_topics(site, starts.next().unwrap()).await
    })
    .await;
    let large = ("PUT /v1/keys/a/large?raw".to_owned(), json!("x".repeat(500_000)));
    let revision = site.native().await.call(large).await["revision"].take();
    let query = format!("GET /v1/kv/a/large?index={revision}");
    occupy(site, "blocking_requests", async || {
        hold(site.consul().await, &query, &[]).await
    })
    .await;
    occupy(site, "watch_streams", async || watch_keys(site.native().await).await).await;
    let (long, patient) = (("content-length", "250000"), ("grpc-timeout", "30S"));
    for (limit, line, headers) in [
        ("unread_responses", "GET /v1/keys/a/large?raw", vec![]),
        ("request_memory", "POST /v1/leases/renew", vec![long]),
        (
            "renewal_streams",
            "POST /quorate.registry.v1.Leases/KeepAlive",
            vec![GRPC],
        ),
        ("requests", "POST /quorate.registry.v1.Keys/PutKey", vec![GRPC, patient]),
    ] {
        occupy(site, limit, async || hold(site.native().await, line, &headers).await).await;
    }
    occupy(site, "connections", async || {
        join_all((0..25).map(|_| connect(site.client_port()))).await
    })
    .await;
    // The member frees the shares of the team meanwhile.
    site.full_round().await;
    site.native().await.call(delete_keys("a/")).await;
}

/// Sends requests whose responses are never read. The body of a `POST` never arrives.
async fn hold(api: Connection, line: &str, headers: &[(&str, &str)]) -> (Connection, Vec<Pending>) {
    let body = || {
        if line.starts_with("POST") {
            stalled(None)
        } else {
            complete("")
        }
    };
    let held = (0..STREAMS).map(|_| api.begin(line, headers, body())).collect();
    // After any response to this request, the member has received the earlier ones.
    api.send("GET /readyz", String::new()).await;
    (api, held)
}

/// Opens watches, and reads their events: the client closes a connection with many small unread frames.
async fn watch_keys(api: Connection) -> (Connection, JoinSet<()>) {
    let requests = (0..STREAMS).map(|_| api.begin("GET /v1/watch/keys?prefix=a/quiet/", &[], complete("")));
    let (mut responses, mut readers) = (requests.collect::<FuturesUnordered<_>>(), JoinSet::new());
    while let Some(response) = responses.next().await {
        readers.spawn(BodyExt::collect(response.unwrap().into_body()).map(drop));
    }
    (api, readers)
}

/// Takes more of a limit until the member refuses that both before and after a round of the neighbour.
pub(super) async fn occupy<T>(site: &Site, limit: &str, mut take: impl AsyncFnMut() -> T) -> Vec<T> {
    let (mut held, mut was_refused) = (Vec::new(), false);
    let mut known = refusals(site, limit).await;
    for _ in 0..STEPS_MAX {
        held.push(take().await);
        let is_refused = refusals(site, limit).await > known;
        if is_refused && was_refused {
            site.report(limit);
            return held;
        }
        if is_refused {
            site.full_round().await;
            known = refusals(site, limit).await;
        }
        was_refused = is_refused;
    }
    panic!("the limit {limit} was not reached in {} steps", held.len());
}

async fn refusals(site: &Site, limit: &str) -> u64 {
    site.metric(&format!("quorate_requests_limited_total{{limit={limit:?}}}"))
        .await
}

/// Lets writes wait for a watcher that never acknowledges.
async fn waits_for_propagation(site: &Site) {
    let start = watch_keys_request::Start {
        prefix: Some("a/".to_owned()),
        session_id: 7,
        ..watch_keys_request::Start::default()
    };
    let request = Some(watch_keys_request::Request::Start(start));
    let message = WatchKeysRequest { request }.encode_to_vec();
    let frame = Bytes::from([vec![0, 0, 0, 0, u8::try_from(message.len()).unwrap()], message].concat());
    let api = site.native().await;
    let _watcher = api.begin(
        "POST /quorate.registry.v1.Keys/WatchKeys",
        &[GRPC],
        stalled(Some(frame)),
    );
    let mut value = 0;
    eventually(SETTLED_WITHIN, "the watcher delays a write", async || {
        value += 1;
        let line = "PUT /v1/keys/a/probe?raw&propagate.timeoutMs=500".to_owned();
        let written = api.call((line, json!(value))).await;
        ensure(written["propagation"]["laggards"][0]["session"].is_object(), written)
    })
    .await;

    let lines = (0..WAITING_WRITES).map(|key| format!("PUT /v1/keys/a/waiting/{key}?raw&propagate.timeoutMs=120000"));
    let writes: Vec<Pending> = lines.map(|line| api.begin(&line, &[], complete("x"))).collect();
    eventually(SETTLED_WITHIN, "all writes are committed", async || {
        let listed = site.admin.get("/v1/keys?prefix=a/waiting/&pageSize=1000").await.ok();
        let count = listed["entries"].as_array().unwrap().len();
        ensure(count == WAITING_WRITES, count)
    })
    .await;
    site.exhausted("waits for propagation").await;
    for write in writes {
        assert!(write.now_or_never().is_none(), "a write has not waited");
    }
}

/// Renews more unknown leases at a time than a member has room for. It may serve them in turn, or refuse them.
async fn unknown_leases(site: &Site) {
    let api = Api::of(site.cluster.member(1)).await.with_token(&site.token);
    let frame = KeepAliveRequest {
        frame: 1,
        lease_ids: (1_000_000_000..1_000_010_000).collect(),
        loads: Vec::new(),
    };
    let frame = frame.encode_to_vec();
    let mut round = Box::pin(site.full_round());
    while round.as_mut().now_or_never().is_none() {
        let streams = (0..32).map(|_| api.call("registry.v1.Leases/KeepAlive", frame.clone()));
        for answer in join_all(streams).await {
            match answer.error {
                Some(error) => assert_eq!(reason(&error), "OVERLOADED", "{error}"),
                None => assert_eq!(answer.messages.len(), 1),
            }
        }
    }
    site.report("renewals of unknown leases");
}

/// Keeps the only place for rollbacks and deletions of trees occupied, with a queue before it.
async fn tree_deletions(site: &Site) {
    let api = site.consul().await;
    let delete = |tree: usize| (format!("DELETE /v1/kv/a/tree/{tree}/?recurse"), json!({}));
    let mut round = Box::pin(site.full_round());
    while round.as_mut().now_or_never().is_none() {
        api.call_all(0..STREAMS, delete).await;
    }
    site.report("deletions of trees");
}

/// Watches further services on one stream.
async fn watch_topics(site: &Site, first: u64) -> Streaming<WatchResponse> {
    let requests = (first..).take(SUBSCRIPTIONS).map(|subscription_id| WatchRequest {
        request: Some(watch_request::Request::Subscribe(watch_request::Subscribe {
            subscription_id,
            scope: Some(watch_request::subscribe::Scope::Service(format!(
                "a-topic-{subscription_id}"
            ))),
            ..watch_request::Subscribe::default()
        })),
    });
    let api = Api::of(site.cluster.member(1)).await.with_token(&site.token);
    let mut updates = api.watch(stream::iter(requests)).await;
    // Each subscription begins with its state, or is refused.
    for _ in 0..SUBSCRIPTIONS {
        timeout(SETTLED_WITHIN, updates.message()).await.unwrap().unwrap();
    }
    updates
}
