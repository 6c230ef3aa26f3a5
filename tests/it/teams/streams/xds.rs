//! xDS streams at a member that lacks memory.

use bytes::Buf as _;
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryRequest;
use quorate_xds::message;

use super::*;
use crate::{
    grpc_api::wire,
    xds::client::{Ads, ENDPOINTS, node},
};

const ADS: &str = "POST /envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";

fn endpoints_request(resource_names: Vec<String>) -> DiscoveryRequest {
    message!(DiscoveryRequest {
        node: Some(node("proxy", &[])),
        type_url: ENDPOINTS.to_owned(),
        resource_names,
    })
}

/// Names without endpoints.
fn long_names(count: usize) -> Vec<String> {
    (0..count)
        .map(|tag| format!("a-db.service.{tag:0290}.tag.quorate"))
        .collect()
}

async fn register_large_service(api: &Connection) {
    for first in (1..5_000).step_by(250) {
        register(api, first..first + 250).await;
    }
}

async fn assert_drain_has_one_laggard(api: &Connection, timeout_ms: u32) {
    let line = format!("POST /v1/services/a-web/instances/1/drain?propagate.timeoutMs={timeout_ms}");
    let drained = api.call((line, json!({}))).await;
    assert_eq!(drained["propagation"]["laggardCount"], 1, "{drained}");
}

#[tokio::test]
#[ignore = "long: limits"]
async fn short_lists_pass_a_long_list_that_waits_for_memory() {
    let site = Site::start(ProcessEnvironment::default(), "a").await;
    let (api, names) = (site.native().await, long_names(500));
    register_large_service(&api).await;
    let (_connections, bodies) = watch_beyond_the_share(&site).await;
    let proxy = async {
        let channel = wire::channel(site.cluster.member(1)).await;
        let mut stream = Ads::new(channel, true, node("proxy", &[]), Some(&site.token));
        stream.subscribe(ENDPOINTS, &[&names[..], &["a-web".to_owned()]].concat());
        let mut received = 0;
        while received < names.len() {
            received += stream.accept().await.resources.len();
        }
        assert_drain_has_one_laggard(&api, 500).await;
        stream
    };
    let mut stream = beside_slow_readers(&site, bodies, Box::pin(proxy)).await;
    assert_eq!(stream.accept().await.assignments()[0].cluster_name, "a-web");
}

#[tokio::test]
#[ignore = "long: limits"]
async fn simultaneous_responses_stay_within_the_share_of_their_caller() {
    let site = Site::start(ProcessEnvironment::default(), "a").await;
    let connections = join_all((0..3).map(|_| site.native())).await;
    register(&connections[0], 1..101).await;
    let request = endpoints_request((1..400).map(|port| format!("a-web:{port}")).collect());
    let opening = connections.iter().cycle().take(3 * STREAMS).map(async |api| {
        let mut body = begin_stream(api, ADS, &request).await;
        let frame = body.frame().await.unwrap().unwrap().into_data().unwrap();
        (frame.slice(1..).get_u32(), body)
    });
    let len: u32 = join_all(opening).await.iter().map(|(len, _)| len).sum();
    // The share has 96 MiB, and each further stream a short response.
    assert!(len >> 20 < 160, "{} MiB", len >> 20);
}

#[tokio::test]
#[ignore = "long: limits"]
async fn drain_waits_for_an_evicted_client() {
    let site = Site::start(ProcessEnvironment::default(), "a").await;
    let (proxy, frozen) = (site.native().await, site.native().await);
    register_large_service(&proxy).await;
    put(&frozen, "a/large", "x".repeat(LARGE_LEN)).await;
    let evicted = open_stream(&proxy, ADS, &endpoints_request(vec!["a-web".to_owned()])).await;
    let _unread = watch(&frozen, "a/", STREAMS).await;

    // The eviction comes within 30 s. The requests keep the connection from counting as silent.
    for _ in 0..80 {
        assert_drain_has_one_laggard(&proxy, 500).await;
    }
    timeout(SETTLED_WITHIN, evicted.collect()).await.unwrap().unwrap_err();
}

#[tokio::test]
#[ignore = "long: limits"]
async fn drain_waits_for_a_client_whose_names_were_refused() {
    let site = Site::start(ProcessEnvironment::default(), "a").await;
    let (api, channel) = (site.native().await, wire::channel(site.cluster.member(1)).await);
    register(&api, 1..3).await;
    let open = |id: &str| Ads::new(channel.clone(), true, node(id, &[]), Some(&site.token));
    let mut proxy = open("proxy");
    proxy.subscribe(ENDPOINTS, &["a-web"]);
    proxy.accept().await;
    let (names, mut streams) = (long_names(9_000), Vec::new());
    loop {
        assert!(streams.len() < 60, "the names have no limit");
        let mut stream = open("filler");
        stream.subscribe(ENDPOINTS, &names);
        if stream.try_next().await.is_err() {
            break;
        }
        streams.push(stream);
    }
    proxy.subscribe(ENDPOINTS, &names);
    let refusal = proxy.try_next().await.map(drop).unwrap_err();
    assert!(refusal.message().contains("request fewer"), "{refusal}");
    // Longer than a barrier waits for the clients that have closed their streams.
    assert_drain_has_one_laggard(&api, 8_000).await;
}
