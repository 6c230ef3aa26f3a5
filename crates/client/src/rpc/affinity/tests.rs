//! The members and connections of a client that rarely writes.

use std::collections::BTreeMap;

use quorate_proto::registry::{self as pb, ResponseHeader};
use tokio::time::{advance, pause, resume};

use super::*;
use crate::{
    Client, ClusterResponse, Registered,
    rpc::registry_client,
    testing::{MockMembers, header},
};

/// A client of three members to which it never connects.
fn unconnected(seed: u64) -> Client {
    let endpoints = (1..=3).map(|port| format!("127.0.0.1:{port}").parse::<MemberAddress>().unwrap());
    Client::builder().endpoints(endpoints).seed(seed).build().unwrap()
}

async fn write(client: &Client) -> ClusterResponse<Registered> {
    let send = |channel, request| async move { registry_client(channel).register(request).await };
    let request = pb::RegisterRequest::default();
    client
        .rpc
        .call(RequestKind::IdempotentWrite, request, send)
        .await
        .unwrap()
}

#[tokio::test]
async fn streams_share_a_member_also_after_a_failure_and_clients_spread_evenly() {
    let mut clients = BTreeMap::<String, usize>::new();
    for seed in 0..300 {
        let client = unconnected(seed);
        let first = client.rpc.choose_member(&[]);
        assert_eq!(client.rpc.choose_member(&[]).address(), first.address());
        let second = client.rpc.choose_member(std::slice::from_ref(first.address()));
        assert_ne!(second.address(), first.address());
        assert_eq!(client.rpc.choose_member(&[]).address(), second.address());
        *clients.entry(first.to_string()).or_default() += 1;
    }
    assert!(clients.values().all(|count| (70..130).contains(count)), "{clients:?}");
}

#[tokio::test(start_paused = true)]
async fn single_stream_joins_the_others_unless_their_member_has_failed() {
    let client = unconnected(1);
    let channels = client.rpc.members.by_preference(false);
    let target = || {
        client
            .rpc
            .join_other_streams(&channels[0])
            .map(|it| it.address().clone())
    };
    let _renewals = channels[0].replacements();
    assert_eq!(target(), None);
    let _watches = channels[2].replacements();
    assert_eq!(target().as_ref(), Some(channels[2].address()));
    channels[2].start_cooldown();
    assert_eq!(target(), None);
}

#[tokio::test]
async fn only_a_busy_writer_uses_the_leader_and_a_quiet_one_keeps_one_connection() {
    let mut running = MockMembers::default();
    let (addresses, members): (Vec<_>, Vec<_>) = (0..3).map(|_| running.start(&[])).unzip();
    for member in &members {
        *member.header.lock() = ResponseHeader {
            leader_id: 2,
            leader_address: addresses[1].to_string(),
            ..header(7)
        };
    }
    let writes = |index: usize| members[index].registrations.lock().len();
    let client = Client::builder().endpoints(addresses).seed(1).build().unwrap();
    let channels = client.rpc.members.by_preference(false);
    for _ in 0..BURST_MAX {
        write(&client).await;
    }
    assert_eq!(writes(1), 0, "a few writes went to the leader");
    for _ in 0..BURST_MAX {
        write(&client).await;
    }
    assert!(writes(1) > 0, "a busy writer does not use the leader");

    channels[2].request_header(IDLE_MAX).await.unwrap();
    let _stream = channels[2].replacements();
    client.rpc.stream_succeeded(&channels[2]);
    pause();
    advance(IDLE_MAX).await;
    resume();
    client.rpc.stream_succeeded(&channels[2]);
    let connected: Vec<bool> = channels.iter().map(|it| it.silence() < Duration::MAX).collect();
    assert_eq!(connected, [false, false, true]);
    write(&client).await;
    assert_eq!(writes(2), 1, "the write did not follow the stream");
}

#[tokio::test]
async fn calls_move_only_to_current_members_and_keep_one_connection() {
    let mut running = MockMembers::default();
    let (addresses, members): (Vec<_>, Vec<_>) = (0..3).map(|_| running.start(&[])).unzip();
    for (member, staleness_ms) in members.iter().zip([Some(0), Some(0), None]) {
        *member.header.lock() = ResponseHeader {
            staleness_ms,
            ..header(7)
        };
    }
    let client = Client::builder().endpoints(addresses).seed(1).build().unwrap();
    for _ in 0..30 {
        client.rpc.move_calls().await;
        write(&client).await;
    }
    let used = [0, 1, 2].map(|index: usize| !members[index].registrations.lock().is_empty());
    assert_eq!(used, [true, true, false]);

    pause();
    advance(IDLE_MAX).await;
    resume();
    client.rpc.disconnect_further_members();
    let channels = client.rpc.members.by_preference(false);
    let connected: Vec<bool> = channels.iter().map(|it| it.silence() < Duration::MAX).collect();
    assert_eq!(connected, [true, false, false]);
}
