//! The shares of callers in the limits of a member, with callers that have tokens.

use std::time::Duration;

use quorate_proto::{
    cluster::{self as cluster_pb, access_client::AccessClient},
    registry::{self as pb, registry_client::RegistryClient, watch_response::Told, watches_client::WatchesClient},
};
use quorate_tests::{Cluster, LeaseHolders, Member, READY_WITHIN, ensure, eventually};
use tokio::{sync::mpsc, task::JoinSet};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming, transport::Channel};

use crate::grpc_api::wire;

/// Requests that the flooding caller always has in progress.
const FLOOD: usize = 256;

/// Their connections.
const CONNECTIONS: usize = 8;

const LEASES: usize = 20;

/// Long enough for a machine that is busy with other tests.
const TTL: Duration = Duration::from_secs(9);

/// Creates a token, and returns it as the value of a header.
async fn create_token(member: &Member) -> String {
    let request = cluster_pb::CreateTokenRequest {
        roles: vec!["admin".to_owned()],
        ..Default::default()
    };
    let created = AccessClient::new(wire::channel(member).await)
        .create_token(request)
        .await;
    format!("Bearer {}", created.unwrap().into_inner().secret)
}

fn with_token<T>(message: T, token: &str) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", token.parse().unwrap());
    request
}

/// An open watch stream. Both sides have to be dropped to close it.
#[derive(Debug)]
struct WatchStream {
    _requests: mpsc::Sender<pb::WatchRequest>,
    _responses: Streaming<pb::WatchResponse>,
}

/// Opens a watch stream, and returns it after its first response.
async fn watch(channel: &Channel, token: &str) -> Result<WatchStream, Status> {
    let first = pb::WatchRequest {
        request: Some(pb::watch_request::Request::Open(pb::watch_request::Open::default())),
    };
    let (requests, messages) = mpsc::channel(1);
    requests.send(first).await.unwrap();
    let response = WatchesClient::new(channel.clone())
        .watch(with_token(ReceiverStream::new(messages), token))
        .await?;
    let mut stream = response.into_inner();
    let opened = stream.message().await?.and_then(|response| response.told);
    assert!(matches!(opened, Some(Told::Opened(_))), "{opened:?}");
    Ok(WatchStream {
        _requests: requests,
        _responses: stream,
    })
}

#[tokio::test]
#[ignore = "long: processes"]
async fn caller_with_its_share_of_streams_is_refused_while_another_is_served() {
    let cluster = Cluster::start_with(1, "watch_streams_max = 8\n").await;
    let member = cluster.member(1);
    let (greedy, other) = (create_token(member).await, create_token(member).await);
    let channel = wire::channel(member).await;
    let mut streams = Vec::new();
    for _ in 0..6 {
        streams.push(watch(&channel, &greedy).await.unwrap());
    }
    let refused = watch(&channel, &greedy).await.unwrap_err();
    assert_eq!(wire::reason(&refused), "OVERLOADED");
    assert!(refused.message().contains("6 watch streams for token "), "{refused}");
    let _served = watch(&channel, &other).await.unwrap();

    streams.pop();
    eventually(READY_WITHIN, "a closed stream frees its share", async || {
        watch(&channel, &greedy)
            .await
            .map(drop)
            .map_err(|status| status.to_string())
    })
    .await;
}

/// Sends requests one after the other.
async fn flood(channel: Channel, token: String, number: usize) {
    let mut registry = RegistryClient::new(channel);
    for round in 0_u64..=u64::MAX {
        let service = "flood".to_owned();
        if number.is_multiple_of(2) {
            let request = pb::ResolveRequest {
                service,
                ..Default::default()
            };
            let _ignored = registry.resolve(with_token(request, &token)).await;
        } else {
            let request = pb::DeregisterRequest {
                service,
                id: format!("{number}-{round}"),
                ..Default::default()
            };
            let _ignored = registry.deregister(with_token(request, &token)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: processes"]
async fn flood_of_one_caller_causes_no_lapse() {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(1);
    let token = create_token(member).await;
    let holders = LeaseHolders::start(&cluster, "web", LEASES, TTL).await;
    let mut requests = JoinSet::new();
    let mut channels = Vec::new();
    for _ in 0..CONNECTIONS {
        channels.push(wire::channel(member).await);
    }
    for number in 0..FLOOD {
        let channel = channels[number % CONNECTIONS].clone();
        requests.spawn(flood(channel, token.clone(), number));
    }
    // The leases would lapse in this time if their renewals did not arrive.
    eventually(TTL * 10, "each lease is renewed four times", async || {
        let counts = holders.renewal_counts();
        ensure(counts.answered >= 4 * LEASES as u64, format!("{counts:?}"))
    })
    .await;
    let counts = holders.renewal_counts();
    assert_eq!((counts.revived, counts.unknown), (0, 0));
    requests.abort_all();
}
