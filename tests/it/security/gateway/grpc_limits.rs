//! The limits of gRPC requests.

use futures::{StreamExt as _, stream};
use prost::Message as _;
use quorate_model::limits::REQUEST_LEN_MAX;
use quorate_proto::registry as pb;
use quorate_tests::READY_WITHIN;
use tokio::time::timeout;
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    server_reflection_request::MessageRequest,
};

use super::Fixture;
use crate::grpc_api::{
    wire,
    wire::{Api, reason},
};

#[tokio::test]
#[ignore = "long: processes"]
async fn request_of_exactly_the_limit_is_accepted_and_one_with_too_many_elements_is_not() {
    let fixture = Fixture::open("").await;
    let api = Api::of(fixture.member()).await;
    let mut longest = pb::ListServicesRequest::default().encode_to_vec();
    // An unknown field: two bytes for its number, and three for its length.
    prost::encoding::bytes::encode(1_000, &vec![0; REQUEST_LEN_MAX - 5], &mut longest);
    assert_eq!(longest.len(), REQUEST_LEN_MAX);
    let answer = api.call("registry.v1.Registry/ListServices", longest).await;
    assert!(answer.error.is_none(), "{answer:?}");

    let batch = pb::WriteBatchRequest {
        items: vec![pb::write_batch_request::Item::default(); 500_000],
        key: None,
        atomic: false,
    };
    let refused = api.call("registry.v1.Registry/WriteBatch", batch.encode_to_vec()).await;
    assert_eq!(reason(&refused.error.unwrap()), "REQUEST_TOO_LARGE");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn reflection_stream_does_not_delay_a_stop() {
    let fixture = Fixture::open("").await;
    let mut client = ServerReflectionClient::new(wire::channel(fixture.member()).await);
    let opened = client.server_reflection_info(stream::pending::<ServerReflectionRequest>());
    let mut responses = opened.await.unwrap().into_inner();
    tokio::join!(fixture.member().terminate(), responses.next());
    assert!(!fixture.member().log().contains("aborting requests"));
}

#[tokio::test]
#[ignore = "long: processes"]
async fn long_request_is_answered_without_the_end_of_its_stream() {
    let fixture = Fixture::open("").await;
    let mut long = Vec::new();
    prost::encoding::bytes::encode(1_000, &vec![0; 100_000], &mut long);
    let api = Api::of(fixture.member()).await;
    let answer = api.open("registry.v1.Registry/ListServices", long, 1).await;
    assert_eq!(answer.messages.len(), 1, "{answer:?}");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn request_for_reflection_is_too_short_for_long_echoes() {
    let fixture = Fixture::open("").await;
    let request = ServerReflectionRequest {
        host: "a".repeat(4_000),
        message_request: Some(MessageRequest::ListServices(String::new())),
    };
    let path = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    let answer = Api::of(fixture.member())
        .await
        .begin(path, request.encode_to_vec())
        .await;
    assert_eq!(answer.messages.len(), 0);
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn filters_of_watches_count_towards_the_memory_of_their_caller() {
    let fixture = Fixture::open("").await;
    let filter = pb::WatchFilter {
        tags: (0..64).map(|tag| format!("{tag:0250}")).collect(),
        ..pb::WatchFilter::default()
    };
    let subscribe = move |subscription_id| pb::WatchRequest {
        request: Some(pb::watch_request::Request::Subscribe(pb::watch_request::Subscribe {
            subscription_id,
            scope: Some(pb::watch_request::subscribe::Scope::Service("web".to_owned())),
            filter: Some(filter.clone()),
            ..pb::watch_request::Subscribe::default()
        })),
    };
    let api = Api::of(fixture.member()).await;
    let requests = || stream::iter(1..=1_000).map(subscribe.clone()).chain(stream::pending());
    // Each stream has filters of 39 MiB.
    let mut responses = stream::select(api.watch(requests()).await, api.watch(requests()).await);
    let refused = async { while !format!("{:?}", responses.next().await.unwrap().unwrap()).contains("OVERLOADED") {} };
    timeout(READY_WITHIN, refused).await.unwrap();
}
