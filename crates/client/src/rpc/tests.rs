//! Requests to members that respond, reject, hang, disconnect, or do not exist.

use std::time::Duration;

use quorate_proto::{
    cluster::{StatusRequest, cluster_client::ClusterClient},
    registry::ResponseHeader,
    status::Reason,
};
use rand::SeedableRng as _;

use super::{activity::QUIET_MAX, *};
use crate::{
    Status as MemberStatus, TcpConnector,
    testing::{Behavior, MockMembers, refusing_address},
};

const DEADLINE: Duration = Duration::from_secs(3);

fn rpc_client(endpoints: impl IntoIterator<Item = MemberAddress>, deadline: Duration) -> RpcClient {
    RpcClient::new(RpcClientParts {
        endpoints_file: None,
        endpoints: endpoints.into_iter().collect(),
        credentials: Arc::default(),
        connector: Arc::new(TcpConnector),
        connect_timeout: Duration::from_secs(1),
        deadline,
        cluster_id: None,
        discovers: false,
        rng: SmallRng::seed_from_u64(1),
        secret_key: 1,
    })
}

async fn request_status(rpc_client: &RpcClient, kind: RequestKind) -> Result<ClusterResponse<MemberStatus>, Error> {
    let send = |channel, request| async move { ClusterClient::new(channel).status(request).await };
    rpc_client.call(kind, StatusRequest {}, send).await
}

#[test]
fn client_works_after_the_end_of_its_first_runtime() {
    let runtime = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
    };
    let (started, starting) = std::sync::mpsc::channel();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    std::thread::scope(|threads| {
        threads.spawn(move || {
            runtime().block_on(async {
                let mut members = MockMembers::default();
                started.send(members.start(&[]).0).unwrap();
                stopped.await.unwrap_err();
            });
        });
        let rpc_client = rpc_client([starting.recv().unwrap()], DEADLINE);
        for _ in 0..2 {
            runtime()
                .block_on(request_status(&rpc_client, RequestKind::Read))
                .unwrap();
        }
        drop(stop);
    });
}

#[test]
fn random_ids_are_exact_in_json() {
    let rpc_client = rpc_client(["127.0.0.1:7300".parse().unwrap()], DEADLINE);
    let ids: Vec<u64> = (0..100).map(|_| rpc_client.random_id().get()).collect();
    assert!(ids.iter().all(|id| *id < 1 << 53), "{ids:?}");
    assert!(
        ids.iter().any(|id| *id >= 1 << 52),
        "the ids do not use all 53 bits: {ids:?}"
    );
}

#[tokio::test]
async fn unreachable_member_is_not_tried_first_again() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let rpc_client = rpc_client([refusing_address(), address.clone()], DEADLINE);
    for count in 1..=2 {
        request_status(&rpc_client, RequestKind::Write).await.unwrap();
        assert_eq!(member.request_count(), count);
        assert_eq!(rpc_client.members.by_preference(true)[0].address(), &address);
    }
}

#[tokio::test]
async fn write_goes_to_the_next_member_if_the_first_accepts_connections_but_never_responds() {
    let mut members = MockMembers::default();
    let silent = members.start_silent();
    let (address, member) = members.start(&[]);
    for kind in [RequestKind::Write, RequestKind::IdempotentWrite, RequestKind::Read] {
        let rpc_client = rpc_client([silent.clone(), address.clone()], DEADLINE);
        request_status(&rpc_client, kind).await.unwrap();
    }
    assert_eq!(member.request_count(), 3);
}

#[tokio::test]
async fn write_goes_to_the_next_member_if_the_first_hangs_after_a_response() {
    let mut members = MockMembers::default();
    let (first, hanging) = members.start(&[Behavior::Respond, Behavior::Hang, Behavior::Hang]);
    let (second, member) = members.start(&[]);
    let rpc_client = rpc_client([first, second], DEADLINE);
    request_status(&rpc_client, RequestKind::Write).await.unwrap();
    assert_eq!(
        (hanging.request_count(), member.request_count()),
        (1, 0),
        "a new connection was checked with a status request"
    );
    tokio::time::sleep(QUIET_MAX).await;
    request_status(&rpc_client, RequestKind::Write).await.unwrap();
    assert_eq!((hanging.request_count(), member.request_count()), (2, 1));
}

#[tokio::test]
async fn write_goes_to_the_next_member_if_the_first_did_not_execute_it() {
    for reason in [
        Reason::NoLeader,
        Reason::NoQuorum,
        Reason::NotReady,
        Reason::Stopping,
        Reason::Overloaded,
    ] {
        let mut members = MockMembers::default();
        let (first, _) = members.start(&[Behavior::Refuse(reason)]);
        let (second, member) = members.start(&[]);
        request_status(&rpc_client([first, second], DEADLINE), RequestKind::Write)
            .await
            .unwrap();
        assert_eq!(member.request_count(), 1, "{reason}");
    }
}

#[tokio::test]
async fn rejected_request_is_not_retried() {
    let mut members = MockMembers::default();
    let (first, _) = members.start(&[Behavior::Refuse(Reason::StaleGeneration)]);
    let (second, member) = members.start(&[]);
    let error = request_status(&rpc_client([first, second], DEADLINE), RequestKind::Write)
        .await
        .unwrap_err();
    let (reason, message) = (Reason::StaleGeneration, "no".to_owned());
    assert_eq!(error, Error::Refused { reason, message });
    assert_eq!(member.request_count(), 0);
}

#[tokio::test]
async fn write_is_not_retried_after_a_lost_response() {
    let mut members = MockMembers::default();
    let unreliable = [
        members.start_hanging_up(),
        members.start(&[Behavior::Refuse(Reason::OutcomeUnknown)]).0,
    ];
    for first in unreliable {
        let (second, member) = members.start(&[]);
        let error = request_status(&rpc_client([first, second], DEADLINE), RequestKind::Write)
            .await
            .unwrap_err();
        assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
        assert_eq!(member.request_count(), 0);
    }
}

#[tokio::test]
async fn read_goes_to_the_next_member_after_a_lost_response() {
    let mut members = MockMembers::default();
    let first = members.start_hanging_up();
    let (second, member) = members.start(&[]);
    request_status(&rpc_client([first, second], DEADLINE), RequestKind::Read)
        .await
        .unwrap();
    assert_eq!(member.request_count(), 1);
}

#[tokio::test]
async fn hanging_member_leaves_time_to_read_from_the_next() {
    let mut members = MockMembers::default();
    let (first, _) = members.start(&[Behavior::Hang]);
    let (second, member) = members.start(&[]);
    request_status(
        &rpc_client([first, second], Duration::from_millis(600)),
        RequestKind::Read,
    )
    .await
    .unwrap();
    assert_eq!(member.request_count(), 1);
}

#[tokio::test]
async fn timeout_is_an_unknown_outcome_for_a_write_and_a_deadline_error_for_a_read() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[Behavior::Hang, Behavior::Hang]);
    let rpc_client = rpc_client([address], Duration::from_millis(200));
    let error = request_status(&rpc_client, RequestKind::Write).await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
    let error = request_status(&rpc_client, RequestKind::Read).await.unwrap_err();
    assert!(
        matches!(&error, Error::Deadline { message } if message.contains("in time")),
        "{error}"
    );
    assert_eq!(member.request_count(), 2);
}

#[tokio::test]
async fn remaining_time_is_sent_as_the_grpc_timeout() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    request_status(&rpc_client([address], DEADLINE), RequestKind::Read)
        .await
        .unwrap();
    let timeouts = member.timeouts.lock();
    let microseconds: u64 = timeouts[0].strip_suffix('u').unwrap().parse().unwrap();
    assert!((1..=3_000_000).contains(&microseconds), "{microseconds}");
}

#[tokio::test]
async fn request_fails_before_the_deadline_if_no_member_can_be_reached() {
    let started = Instant::now();
    let rpc_client = rpc_client([refusing_address(), refusing_address()], Duration::from_secs(600));
    let error = request_status(&rpc_client, RequestKind::Write).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error}");
    assert!(started.elapsed() < Duration::from_secs(60));
}

#[tokio::test]
async fn request_fails_at_the_deadline_if_the_member_never_becomes_ready() {
    let mut members = MockMembers::default();
    let (address, _) = members.start(&[Behavior::Refuse(Reason::NoQuorum); 100]);
    let error = request_status(&rpc_client([address], Duration::from_millis(700)), RequestKind::Write)
        .await
        .unwrap_err();
    assert!(
        matches!(&error, Error::Unavailable { message, .. } if message.contains("NO_QUORUM")),
        "{error}"
    );
}

#[tokio::test]
async fn failure_to_reconnect_is_not_a_lost_response() {
    let mut members = MockMembers::default();
    let (address, _) = members.start(&[]);
    let channel = MemberChannel::new(
        address,
        ChannelFactory {
            connector: Arc::new(TcpConnector),
            credentials: Arc::default(),
            connect_timeout: Duration::from_secs(1),
        },
    );
    let send = |channel, request| async move { ClusterClient::new(channel).status(request).await };
    channel.send(&StatusRequest {}, &send, DEADLINE).await.unwrap();
    members.stop().await;

    let until = Instant::now() + Duration::from_secs(10);
    loop {
        assert!(Instant::now() < until, "the connection never broke");
        match channel.send(&StatusRequest {}, &send, DEADLINE).await {
            Err(Failure::Unreachable { .. }) => return,
            // The client has not detected yet that the member has stopped.
            Ok(_) | Err(Failure::ResponseLost { .. }) => {}
            Err(failure) => panic!("{failure:?}"),
        }
    }
}

#[tokio::test]
async fn response_from_another_cluster_is_rejected() {
    let mut members = MockMembers::default();
    let (first, _) = members.start_in(7, &[Behavior::Respond, Behavior::Refuse(Reason::Stopping)]);
    let (second, _) = members.start_in(8, &[]);
    let rpc_client = rpc_client([first, second.clone()], DEADLINE);
    request_status(&rpc_client, RequestKind::Read).await.unwrap();
    let error = request_status(&rpc_client, RequestKind::Read).await.unwrap_err();
    let (expected, found) = (ClusterId::new(7), ClusterId::new(8));
    let endpoint = second.to_string();
    assert_eq!(
        error,
        Error::WrongCluster {
            endpoint,
            expected,
            found
        }
    );
    // The next request goes to the member of the right cluster first.
    request_status(&rpc_client, RequestKind::Read).await.unwrap();
}

#[tokio::test]
async fn invalid_response_to_a_write_is_an_unknown_outcome() {
    let mut members = MockMembers::default();
    let (ours, _) = members.start_in(
        7,
        &[
            Behavior::Respond,
            Behavior::RespondGarbage,
            Behavior::RespondGarbage,
            Behavior::Refuse(Reason::Stopping),
        ],
    );
    let (other, _) = members.start_in(8, &[]);
    let rpc_client = rpc_client([ours, other], DEADLINE);
    request_status(&rpc_client, RequestKind::Write).await.unwrap();

    let error = request_status(&rpc_client, RequestKind::Read).await.unwrap_err();
    assert!(matches!(error, Error::BadAnswer { .. }), "{error}");
    for problem in ["does not understand", "belongs to cluster"] {
        let error = request_status(&rpc_client, RequestKind::Write).await.unwrap_err();
        assert!(
            matches!(&error, Error::OutcomeUnknown { message } if message.contains(problem)),
            "{error}"
        );
    }
}

#[tokio::test]
async fn request_over_the_size_limit_is_not_sent() {
    let rpc_client = rpc_client([refusing_address()], DEADLINE);
    let request = ResponseHeader {
        leader_address: "x".repeat(limits::REQUEST_LEN_MAX),
        ..ResponseHeader::default()
    };
    let send = |_, _| async { Err(Status::unknown("not sent")) };
    let error = rpc_client
        .call::<_, quorate_proto::cluster::StatusResponse, MemberStatus, _, _>(RequestKind::Write, request, send)
        .await
        .unwrap_err();
    assert!(
        matches!(&error, Error::InvalidArgument { message } if message.contains("over the limit of 1048576")),
        "{error}"
    );
}

#[tokio::test]
async fn idempotent_write_goes_to_the_next_member_after_a_lost_response() {
    let mut members = MockMembers::default();
    let unreliable = [
        members.start_hanging_up(),
        members.start(&[Behavior::Refuse(Reason::OutcomeUnknown)]).0,
        members.start(&[Behavior::Hang]).0,
    ];
    for first in unreliable {
        let (second, member) = members.start(&[]);
        let rpc_client = rpc_client([first, second], DEADLINE);
        request_status(&rpc_client, RequestKind::IdempotentWrite).await.unwrap();
        assert_eq!(member.request_count(), 1);
        // A member that hangs is not tried first again.
        request_status(&rpc_client, RequestKind::Write).await.unwrap();
        assert_eq!(member.request_count(), 2);
    }
}

#[tokio::test]
async fn lost_write_is_unknown_unless_the_state_machine_rejected_it() {
    let unreliable = Behavior::Refuse(Reason::OutcomeUnknown);
    for (reason, is_known) in [
        (Reason::StaleGeneration, true),
        (Reason::LimitExceeded, false),
        (Reason::Internal, false),
        (Reason::NoQuorum, false),
    ] {
        let mut members = MockMembers::default();
        let mut behaviors = vec![Behavior::Refuse(reason); 100];
        behaviors.insert(0, unreliable);
        let (address, _) = members.start(&behaviors);
        let rpc_client = rpc_client([address], Duration::from_millis(700));
        let error = request_status(&rpc_client, RequestKind::IdempotentWrite)
            .await
            .unwrap_err();
        let is_refused = matches!(error, Error::Refused { reason: found, .. } if found == reason);
        let is_unknown = matches!(error, Error::OutcomeUnknown { .. });
        assert_eq!((is_refused, is_unknown), (is_known, !is_known), "{error}");
    }
}

#[tokio::test]
async fn retry_waits_as_long_as_the_member_requests() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[Behavior::Refuse(Reason::NoQuorum)]);
    let started = Instant::now();
    request_status(&rpc_client([address], DEADLINE), RequestKind::Read)
        .await
        .unwrap();
    let wait = Reason::NoQuorum
        .row()
        .retry_after_ms
        .expect("NO_QUORUM has a retry delay");
    assert!(started.elapsed() >= Duration::from_millis(wait.into()));
    assert_eq!(member.request_count(), 2);
}
