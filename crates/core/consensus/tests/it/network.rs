//! Responses of a member to unusual and invalid requests of a peer.

use futures::future::{Either, select};
use quorate_consensus::Retention;
use quorate_proto::peer as pb;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;

use crate::{
    cluster::{Cluster, DEADLINE, identity_metadata},
    reads::{UNCONFIRMED_READ_TIMEOUT, leader_without_connections},
    sick_members::SECOND,
};

/// Sends a snapshot stream to `to`, as its leader would.
async fn send_snapshot(
    cluster: &Cluster,
    to: u64,
    parts: mpsc::Receiver<pb::InstallSnapshotRequest>,
) -> Result<(), tonic::Status> {
    let channel = cluster.channel(to);
    let mut client = pb::raft_client::RaftClient::new(channel);
    let mut request = tonic::Request::new(ReceiverStream::new(parts));
    for (key, value) in identity_metadata(1, to) {
        request.metadata_mut().insert(key, value.parse().unwrap());
    }
    client.install_snapshot(request).await.map(drop)
}

fn header() -> pb::InstallSnapshotRequest {
    use pb::install_snapshot_request::{Part, SnapshotHeader};
    let header = SnapshotHeader {
        vote: Some(pb::Vote::default()),
        chunk_count: 1,
    };
    pb::InstallSnapshotRequest {
        part: Some(Part::Header(header)),
    }
}

#[tokio::test]
async fn only_one_snapshot_is_received_at_a_time() {
    let cluster = Cluster::of(2, Retention::default()).await;
    let begin = async || {
        let (sender, parts) = mpsc::channel(1);
        sender.send(header()).await.unwrap();
        (sender, Box::pin(send_snapshot(&cluster, 2, parts)))
    };
    let ((one, first), (other, second)) = (begin().await, begin().await);
    // One of the two is received until its sender ends the stream: a chunk is missing.
    let (refused, received) = match timeout(DEADLINE, select(first, second)).await.unwrap() {
        Either::Left((refused, second)) => (refused, second),
        Either::Right((refused, first)) => (refused, first),
    };
    let refused = refused.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::Unavailable);
    assert_eq!(refused.message(), "another snapshot is being received");
    drop((one, other));
    assert_eq!(received.await.unwrap_err().code(), tonic::Code::DataLoss);
    let (sender, next) = begin().await;
    drop(sender);
    let next = next.await.unwrap_err();
    assert_eq!(next.code(), tonic::Code::DataLoss, "the permit was not released");
}

#[tokio::test]
async fn read_index_is_not_confirmed_by_a_follower_with_another_vote_or_missing_entries() {
    use pb::read_index_response::Result::Confirmed;
    let (cluster, leader, follower) = leader_without_connections(3).await;
    let send = async |from: u64, vote: Option<pb::Vote>, last_log_index: u64| {
        let mut client = pb::forward_client::ForwardClient::new(cluster.channel(leader));
        let mut request = tonic::Request::new(pb::ReadIndexRequest { vote, last_log_index });
        for (key, value) in identity_metadata(from, leader) {
            request.metadata_mut().insert(key, value.parse().unwrap());
        }
        let result = timeout(UNCONFIRMED_READ_TIMEOUT, client.read_index(request)).await;
        result.is_ok_and(|response| matches!(response.unwrap().into_inner().result, Some(Confirmed(_))))
    };
    let vote = pb::Vote {
        term: cluster.node(leader).status().term.get(),
        member_id: leader,
        committed: true,
    };
    let (term, non_member) = (vote.term, 9);
    let others = [
        Some(pb::Vote { term: term + 1, ..vote }),
        Some(pb::Vote { term: term - 1, ..vote }),
        Some(pb::Vote {
            committed: false,
            ..vote
        }),
        Some(pb::Vote {
            member_id: follower,
            ..vote
        }),
    ];
    let last = cluster.node(follower).status().last_log.get();
    for other in others {
        assert!(!send(follower, other, last).await, "{other:?}");
    }
    assert!(
        !send(non_member, Some(vote), last).await,
        "a node that is not a voter confirmed the read"
    );
    assert!(
        !send(follower, Some(vote), 0).await,
        "a follower that lost entries confirmed the read"
    );
    assert!(send(follower, Some(vote), last).await);
}

#[tokio::test(start_paused = true)]
async fn follower_whose_later_vote_is_being_synced_confirms_no_read() {
    let mut cluster = Cluster::of(3, Retention::default()).await;
    cluster.nodes[&2].disk.set_sync_time(5 * SECOND);
    cluster.kill(3).await;
    let request = vote_request(cluster.node(2).status().term.get() + 1);
    let mut voter = pb::raft_client::RaftClient::new(cluster.channel(2));
    assert!(
        timeout(SECOND / 10, voter.vote(request)).await.is_err(),
        "a vote before its sync"
    );
    let read = cluster.node(1).read_index(1.try_into().unwrap(), SECOND).await;
    assert!(read.is_err(), "{read:?}");
}

#[tokio::test(start_paused = true)]
async fn pre_vote_is_refused_only_during_the_sync_of_a_vote() {
    let mut cluster = Cluster::of(3, Retention::default()).await;
    cluster.kill(1).await;
    cluster.kill(3).await;
    cluster.nodes[&2].disk.set_sync_time(SECOND);
    let mut voter = pb::raft_client::RaftClient::new(cluster.channel(2));
    let mut rival = voter.clone();
    let term = cluster.node(2).status().term.get();
    let (vote, early) = tokio::join!(voter.vote(vote_request(term + 1)), async {
        tokio::time::sleep(SECOND / 2).await;
        rival.pre_vote(vote_request(term + 2)).await
    });
    let late = rival.pre_vote(vote_request(term + 2)).await;
    assert_eq!(
        [vote, early, late].map(|it| it.unwrap().into_inner().granted),
        [true, false, true]
    );
}

/// A request of member 3, with a longer log than that of any member.
fn vote_request(term: u64) -> tonic::Request<pb::VoteRequest> {
    let mut request = tonic::Request::new(pb::VoteRequest {
        vote: Some(pb::Vote {
            term,
            member_id: 3,
            committed: false,
        }),
        last_log_id: Some(pb::LogId {
            term: term - 1,
            member_id: 3,
            index: 999,
        }),
        leadership_transfer: true,
    });
    for (key, value) in identity_metadata(3, 2) {
        request.metadata_mut().insert(key, value.parse().unwrap());
    }
    request
}
