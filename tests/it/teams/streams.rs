//! Streams whose messages are not read.

#[cfg(feature = "long")]
mod xds;

use std::{fs, net::IpAddr, ops::Range, time::Duration};

use bytes::{BufMut as _, Bytes};
use futures::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::{join_all, select_ok},
    stream,
};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use prost::Message;
use quorate_proto::registry::{WatchKeysRequest, watch_keys_request};
use quorate_tests::{ProcessEnvironment, SETTLED_WITHIN, ensure, eventually, peak_resident};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{
    Site,
    connection::{Connection, complete, stalled},
    create_token,
    stored::batch,
};

/// The streams on one connection, which has at most 256 watches.
const STREAMS: usize = 250;

const LARGE_LEN: usize = 500_000;

/// Opens watches of a prefix, and reads nothing after their first message.
async fn watch(api: &Connection, prefix: &str, count: usize) -> Vec<Incoming> {
    let start = watch_keys_request::Start {
        prefix: Some(prefix.to_owned()),
        progress_interval_ms: 60_000,
        ..Default::default()
    };
    let request = WatchKeysRequest {
        request: Some(watch_keys_request::Request::Start(start)),
    };
    let opened = (0..count).map(|_| open_stream(api, "POST /quorate.registry.v1.Keys/WatchKeys", &request));
    join_all(opened).await
}

/// Sends the first request of a gRPC stream, and reads one frame.
async fn open_stream(api: &Connection, line: &str, request: &impl Message) -> Incoming {
    let mut body = begin_stream(api, line, request).await;
    read(&mut body, 1).await;
    body
}

async fn begin_stream(api: &Connection, line: &str, request: &impl Message) -> Incoming {
    let mut message = vec![0];
    message.put_u32(request.encoded_len().try_into().unwrap());
    request.encode_raw(&mut message);
    let headers = [("content-type", "application/grpc")];
    let response = api
        .begin(line, &headers, stalled(Some(Bytes::from(message))))
        .await
        .unwrap();
    assert_eq!(response.headers().get("grpc-message"), None);
    response.into_body()
}

async fn register(api: &Connection, ports: Range<u16>) {
    let item = |port: u16| {
        let endpoints = json!([{"address": "127.9.9.9", "port": port}]);
        json!({"register": {"service": "a-web", "id": port.to_string(), "endpoints": endpoints}})
    };
    batch(api, ports.map(item).collect()).await;
}

/// Reads at least `len` bytes.
async fn read(body: &mut Incoming, mut len: usize) {
    while len > 0 {
        let frame = timeout(SETTLED_WITHIN, body.frame()).await.expect("a message arrives");
        len = len.saturating_sub(frame.unwrap().unwrap().into_data().unwrap().len());
    }
}

/// Reads most of a large value at 16 kB/s. At the end, the member still has the rest in its memory.
async fn read_slowly(mut body: Incoming) -> hyper::Result<()> {
    let mut total = 0;
    while total < LARGE_LEN * 3 / 4 {
        let len = body.frame().await.unwrap()?.into_data().unwrap().len();
        total += len;
        sleep(Duration::from_millis(len as u64 / 16)).await;
    }
    Ok(())
}

/// Opens enough watches that a large value fills the share and the reserve of the team.
async fn watch_beyond_the_share(site: &Site) -> (Vec<Connection>, Vec<Incoming>) {
    let (mut connections, mut bodies) = (Vec::new(), Vec::new());
    for _ in 0..STREAMS {
        let api = site.native().await;
        bodies.extend(watch(&api, "a/", 1).await);
        connections.push(api);
    }
    (connections, bodies)
}

/// Sends a large value to the watches. `work` must end before any of them has read the value.
async fn beside_slow_readers<T>(site: &Site, watches: Vec<Incoming>, work: impl Future<Output = T>) -> T {
    put(&site.native().await, "a/large", "x".repeat(LARGE_LEN)).await;
    let slow = select_ok(watches.into_iter().map(|body| Box::pin(read_slowly(body))));
    tokio::select! {
        ended = slow => panic!("the slow readers have ended first: {:?}", ended.map(drop)),
        result = sleep(Duration::from_secs(5)).then(|()| work) => result,
    }
}

async fn put(api: &Connection, key: &str, value: String) {
    api.call((format!("PUT /v1/keys/{key}?raw"), json!(value))).await;
}

/// The bytes in the send queue of each socket from the member to the team, whose address is 127.0.0.66.
fn queued_lens(site: &Site) -> Vec<usize> {
    const ESTABLISHED: &str = " 01 ";
    let IpAddr::V4(ip) = site.client_port().ip() else {
        unreachable!()
    };
    let ends = format!(
        "{:08X}:{:04X} 4200007F:",
        u32::from_le_bytes(ip.octets()),
        site.client_port().port()
    );
    let sockets = fs::read_to_string("/proc/net/tcp").unwrap();
    let queues = sockets
        .lines()
        .filter_map(|line| line.split_once(&ends)?.1.split_once(ESTABLISHED));
    queues
        .map(|(_, queue)| usize::from_str_radix(&queue[..8], 16).unwrap())
        .collect()
}

fn peak_mib(site: &Site) -> u64 {
    peak_resident(&site.cluster)[0] >> 10
}

#[tokio::test]
async fn unread_long_messages_take_limited_memory_and_refuse_no_response() {
    let site = Site::start(ProcessEnvironment::default(), "a").await;
    let neighbour = Connection::open(site.client_port(), &create_token(&site.admin, "b").await).await;
    let (writer, before) = (site.native().await, peak_mib(&site));
    put(&writer, "a/large", "x".repeat(LARGE_LEN)).await;
    let mut unread = Vec::new();
    for _ in 0..3 {
        let api = site.native().await;
        unread.push((watch(&api, "a/", STREAMS).await, api));
    }

    put(&neighbour, "b/large", "x".repeat(LARGE_LEN)).await;
    let (status, text) = neighbour.send("GET /v1/keys/b/large?raw", String::new()).await;
    assert_eq!(status, 200, "{text}");
    read(&mut watch(&neighbour, "b/", 1).await[0], LARGE_LEN * 9 / 10).await;
    let grown = peak_mib(&site) - before;
    assert!(grown < 220, "{grown} MiB for messages of 358 MiB");

    let mut waiting = watch(&writer, "a/", 1).await;
    drop(unread);
    read(&mut waiting[0], LARGE_LEN * 9 / 10).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: limits"]
async fn long_event_of_a_short_message_waits_for_stream_memory() {
    let site = Site::start(ProcessEnvironment::default(), "a").await;
    let api = site.native().await;
    register(&api, 1..201).await;
    let (_connections, bodies) = watch_beyond_the_share(&site).await;
    let opening = async {
        let response = api.begin("GET /v1/watch?service=a-web", &[], complete("")).await;
        let mut events = response.unwrap().into_body();
        timeout(Duration::from_secs(2), read(&mut events, 10_000))
            .await
            .unwrap_err();
        events
    };
    let mut events = beside_slow_readers(&site, bodies, opening).await;
    read(&mut events, 40_000).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: limits"]
async fn first_event_of_a_stream_without_a_window_takes_limited_memory() {
    let site = Site::start(ProcessEnvironment::default(), "a").await;
    put(&site.native().await, "a/large", "x".repeat(LARGE_LEN)).await;
    let (before, mut unread) = (peak_mib(&site), Vec::new());
    for _ in 0..3 {
        let api = Connection::open_without_window(site.client_port(), &site.token).await;
        let opened = (0..STREAMS).map(|_| api.begin("GET /v1/watch/keys?key=a/large", &[], complete("")));
        // All at once would exceed their deadlines on a busy machine.
        let responses: Vec<_> = stream::iter(opened).buffered(25).try_collect().await.unwrap();
        for response in &responses {
            assert_eq!(response.status(), 200);
        }
        unread.push((responses, api));
    }
    let grown = peak_mib(&site) - before;
    assert!(grown < 260, "{grown} MiB for events of 358 MiB");
}

#[tokio::test]
async fn short_messages_do_not_pile_up_at_a_frozen_client() {
    let site = Site::start(ProcessEnvironment::default(), "a").await;
    let writer = site.native().await;
    let (api, freeze) = Connection::open_freezable(site.client_port(), &site.token).await;
    let _unread = watch(&api, "a/", STREAMS).await;
    let mut healthy = watch(&writer, "a/", 1).await;
    freeze.send(()).unwrap();
    let before = peak_mib(&site);
    for number in 0..40 {
        put(&writer, "a/key", format!("{number:010000}")).await;
        read(&mut healthy[0], 5_000).await;
    }
    let grown = peak_mib(&site) - before;
    assert!(grown < 40, "{grown} MiB for messages of 95 MiB");
    // A ping would wait behind these bytes.
    let queued = queued_lens(&site).into_iter().max().unwrap();
    assert!(queued < 256 << 10, "{queued} bytes in the socket");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: limits"]
async fn frozen_client_with_a_full_socket_loses_its_connection() {
    let site = Site::start(ProcessEnvironment::default(), "a").await;
    let (api, freeze) = Connection::open_freezable(site.client_port(), &site.token).await;
    let _unread = watch(&api, "a/", 50).await;
    freeze.send(()).unwrap();
    put(&site.native().await, "a/large", "x".repeat(LARGE_LEN)).await;
    let is_open = || !queued_lens(&site).is_empty();
    assert!(is_open());
    eventually(
        Duration::from_secs(90),
        "the member closes the connection",
        async || ensure(!is_open(), "it is open"),
    )
    .await;
}
