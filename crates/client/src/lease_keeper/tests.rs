//! Renewals through members that do not respond, fail, or disconnect.

use std::{sync::Arc, time::Duration};

use quorate_model::{LeaseTtl, MemberAddress};
use tokio::time::Instant;

use super::*;
use crate::{
    Client, Error, Reason, Session, SessionOptions,
    testing::{self, LEASE, MockMember, MockMembers, RenewalBehavior, until},
};

/// The shortest TTL, for fast tests.
const TTL: Duration = Duration::from_secs(2);

fn client(endpoints: &[&MemberAddress]) -> Client {
    let builder = Client::builder().endpoints(endpoints.iter().copied().cloned());
    builder.seed(1).discover(false).build().unwrap()
}

async fn open(client: &Client) -> Session {
    let options = SessionOptions {
        ttl: LeaseTtl::try_from(TTL).unwrap(),
        ..SessionOptions::default()
    };
    client.open_session(options).await.unwrap()
}

fn set_behaviors(member: &MockMember, behaviors: &[RenewalBehavior]) {
    member.renewals.behaviors.lock().extend(behaviors);
}

async fn wait_for_state(session: &Session, expected: KeepAliveState) {
    let mut state = session.keep_alive_state().unwrap();
    let waiting = tokio::time::timeout(Duration::from_secs(20), state.wait_for(|current| *current == expected));
    waiting.await.expect("the state is reported in time").unwrap();
}

#[tokio::test]
async fn leases_of_all_clones_share_one_stream() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let client = client(&[&address]);
    let first = open(&client).await;
    let second = open(&client.clone()).await;
    let both = [LEASE, LEASE + 1];
    let is_shared = |frame: &Vec<u64>| both.iter().all(|lease| frame.contains(lease));
    member
        .renewals
        .until(|frames| frames.iter().filter(|frame| is_shared(frame)).count() >= 2)
        .await;
    assert_eq!(*member.renewals.streams.borrow(), 1);

    drop(second);
    let count = member.renewals.frames.borrow().len();
    member.renewals.until(|frames| frames.len() >= count + 3).await;
    assert_eq!(member.renewals.frames.borrow().last().unwrap(), &[LEASE]);
    wait_for_state(&first, KeepAliveState::Live).await;
}

#[tokio::test]
async fn stream_ends_with_the_last_handle() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let client = client(&[&address]);
    let session = open(&client).await;
    drop(client);
    member.renewals.until(|frames| frames.len() >= 2).await;
    drop(session);
    until(&member.renewals.streams, |streams| *streams == 0).await;
}

#[tokio::test]
async fn session_without_keep_alive_is_not_renewed() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let client = client(&[&address]);
    let options = SessionOptions {
        keep_alive: false,
        ttl: LeaseTtl::try_from(TTL).unwrap(),
        ..SessionOptions::default()
    };
    let alone = client.open_session(options).await.unwrap();
    assert!(alone.keep_alive_state().is_none());
    let _kept_alive = open(&client).await;
    let frames = member.renewals.until(|frames| frames.len() >= 3).await;
    assert!(frames.iter().all(|frame| *frame == [LEASE + 1]), "{frames:?}");
    let renewed = client.renew(vec![alone.lease()]).await.unwrap();
    assert_eq!(renewed.value[0].lease, alone.lease());
}

/// Makes the current member fail a frame, and returns the time until the other member receives it.
async fn failed_over(behavior: RenewalBehavior) -> Duration {
    let mut members = MockMembers::default();
    let (first, one) = members.start(&[]);
    let (second, two) = members.start(&[]);
    for member in [&one, &two] {
        set_behaviors(member, &[RenewalBehavior::Live, behavior]);
    }
    let session = open(&client(&[&first, &second])).await;
    let second_frame = |member: &Arc<MockMember>| {
        let member = Arc::clone(member);
        async move { member.renewals.until(|frames| frames.len() >= 2).await }
    };
    let mut pair = (&one, &two);
    tokio::select! {
        _ = second_frame(&one) => {}
        _ = second_frame(&two) => pair = (&two, &one),
    }
    let failed = Instant::now();
    pair.1.renewals.until(|frames| !frames.is_empty()).await;
    let elapsed = failed.elapsed();
    wait_for_state(&session, KeepAliveState::Live).await;
    elapsed
}

#[tokio::test]
async fn renewals_move_to_another_member_immediately_after_a_failure() {
    for behavior in [RenewalBehavior::Fail(Reason::NoQuorum), RenewalBehavior::HangUp] {
        let elapsed = failed_over(behavior).await;
        assert!(elapsed < Duration::from_millis(500), "{elapsed:?}");
    }
}

#[tokio::test]
async fn stream_is_reopened_to_the_same_member_after_idling() {
    let mut members = MockMembers::default();
    let (first, one) = members.start(&[]);
    let (second, two) = members.start(&[]);
    for member in [&one, &two] {
        set_behaviors(member, &[RenewalBehavior::LiveThenIdle; 6]);
        // The last stream ends while a frame is in flight.
        set_behaviors(
            member,
            &[RenewalBehavior::Live, RenewalBehavior::Idle, RenewalBehavior::Live],
        );
    }
    let session = open(&client(&[&first, &second])).await;
    let all = |member: &Arc<MockMember>| {
        let member = Arc::clone(member);
        async move { member.renewals.until(|frames| frames.len() >= 9).await }
    };
    let silent = tokio::select! {
        _ = all(&one) => &two,
        _ = all(&two) => &one,
    };
    assert_eq!(
        *silent.renewals.frames.borrow(),
        [[0; 0]; 0],
        "the stream moved to the other member"
    );
    wait_for_state(&session, KeepAliveState::Live).await;
}

#[tokio::test]
async fn member_that_reports_idle_without_a_response_is_abandoned() {
    let mut members = MockMembers::default();
    let (first, one) = members.start(&[]);
    let (second, two) = members.start(&[]);
    for member in [&one, &two] {
        set_behaviors(member, &[RenewalBehavior::Idle]);
    }
    let session = open(&client(&[&first, &second])).await;
    for member in [&one, &two] {
        member.renewals.until(|frames| !frames.is_empty()).await;
    }
    wait_for_state(&session, KeepAliveState::Live).await;
}

#[tokio::test]
async fn silent_member_is_abandoned_after_a_sixth_of_the_ttl() {
    let elapsed = failed_over(RenewalBehavior::Ignore).await;
    assert!(elapsed + Duration::from_millis(50) >= TTL / 6, "{elapsed:?}");
    assert!(elapsed < TTL / 6 + Duration::from_millis(500), "{elapsed:?}");
}

#[tokio::test]
async fn lease_is_late_until_a_member_renews_it() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    // Each attempt times out after a third of a second, and the delay is at most half a second. The TTL is over after
    // at least three attempts.
    set_behaviors(&member, &[RenewalBehavior::Live]);
    set_behaviors(&member, &[RenewalBehavior::Ignore; 8]);
    set_behaviors(&member, &[RenewalBehavior::Revived, RenewalBehavior::Live]);
    let session = open(&client(&[&address])).await;
    wait_for_state(&session, KeepAliveState::Late).await;
    wait_for_state(&session, KeepAliveState::Revived).await;
    wait_for_state(&session, KeepAliveState::Live).await;
}

#[tokio::test]
async fn session_is_lost_with_its_lease() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    set_behaviors(&member, &[RenewalBehavior::Live, RenewalBehavior::Unknown]);
    let session = open(&client(&[&address])).await;
    wait_for_state(&session, KeepAliveState::Gone).await;
    let request_count = member.request_count();
    let service = "s".parse().unwrap();
    let id = "i".parse().unwrap();
    let error = session
        .register(&service, &id, testing::registration())
        .await
        .unwrap_err();
    assert!(matches!(error, Error::SessionLost { .. }), "{error}");
    assert_eq!(member.request_count(), request_count, "a lost session sent a request");
}
