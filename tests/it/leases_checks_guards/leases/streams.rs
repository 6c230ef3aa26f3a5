//! Streams of renewals with many small messages.

use std::collections::BTreeSet;

use futures::future::join_all;
use quorate_model::LeaseId;
use quorate_proto::registry::{self as pb, leases_client::LeasesClient};
use quorate_tests::Cluster;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::{TTL, grant};
use crate::grpc_api::wire;

/// More than the member processes at once.
const FRAMES: u64 = 600;

#[tokio::test]
#[ignore = "long: processes"]
async fn each_of_many_messages_gets_the_results_of_its_own_leases() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let granted = join_all((0..20).map(|_| grant(&client, TTL * 30))).await;
    let known: Vec<u64> = granted.into_iter().map(LeaseId::get).collect();
    let unknown = 1 << 60;
    // Some messages have two leases, and some leases are in several messages.
    let leases = |frame: u64| match frame % 7 {
        0 => vec![unknown],
        1 => vec![known[1], known[0]],
        _ => vec![known[usize::try_from(frame).expect("a small number") % known.len()]],
    };
    let request = |frame, lease_ids| pb::KeepAliveRequest {
        frame,
        lease_ids,
        loads: Vec::new(),
    };
    let (requests, sent) = mpsc::unbounded_channel();
    for frame in 0..FRAMES {
        requests
            .send(request(frame, leases(frame)))
            .expect("the stream is open");
    }
    let mut renewals = LeasesClient::new(wire::channel(cluster.member(1)).await);
    let opened = renewals.keep_alive(UnboundedReceiverStream::new(sent)).await;
    let mut responses = opened.expect("the member accepts streams").into_inner();

    let mut answered = BTreeSet::new();
    while answered.len() < usize::try_from(FRAMES).expect("a small number") {
        let response = responses.message().await.expect("all messages are valid");
        let response = response.expect("the stream is open");
        let state = |lease| {
            if lease == unknown {
                pb::RenewalState::Unknown
            } else {
                pb::RenewalState::Live
            }
        };
        let expected: Vec<_> = leases(response.frame)
            .into_iter()
            .map(|lease| (lease, state(lease)))
            .collect();
        let renewed = response
            .renewed
            .iter()
            .map(|renewed| (renewed.lease_id, renewed.state()));
        assert_eq!(renewed.collect::<Vec<_>>(), expected, "{response:?}");
        assert!(answered.insert(response.frame), "a second response: {response:?}");
    }

    // The valid message is answered, although an invalid one arrives with it.
    requests
        .send(request(FRAMES, vec![known[0]]))
        .expect("the stream is open");
    requests.send(request(0, Vec::new())).expect("the stream is open");
    let last = responses.message().await.expect("the message is valid");
    assert_eq!(last.expect("the stream is open").frame, FRAMES);
    let refused = responses.message().await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{refused}");
}
