//! Watches during failures of members.

use std::{sync::Arc, time::Duration};

use quorate_model::{Filter, Load, MemberAddress};
use quorate_proto::registry::{event, watch_request::Request, watch_response::Told};
use tokio::time::timeout;
use tokio_stream::StreamExt;

use crate::{
    Client, Error, InstanceLoad, Reason, ResetReason, WatchChange, WatchEvent, WatchPosition, Watcher,
    testing::{
        EPOCH, MockMember, MockMembers, MockWatches, batch, deleted, describe, ended, instance, loads, progress, put,
        reset, until,
    },
};

/// Long enough for any event on a busy machine.
const SOON: Duration = Duration::from_secs(20);

/// The shortest allowed interval, so that unresponsive members are detected soon.
const INTERVAL: Duration = Duration::from_millis(100);

fn client(endpoints: &[&MemberAddress], interval: Duration) -> Client {
    let builder = Client::builder().endpoints(endpoints.iter().copied().cloned());
    let builder = builder.seed(1).discover(false).progress_interval(interval);
    builder.build().unwrap()
}

fn watch(client: &Client) -> Watcher {
    client.watch(&"s".parse().unwrap(), Filter::default()).open()
}

/// One member, and a watcher with a subscription to it.
async fn one_member() -> (MockMembers, Arc<MockMember>, Client, Watcher) {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let client = client(&[&address], Duration::from_secs(60));
    let watcher = watch(&client);
    member.watches.wait_for_messages(1, 2).await;
    (members, member, client, watcher)
}

async fn next(watcher: &mut Watcher) -> WatchEvent {
    timeout(SOON, watcher.next())
        .await
        .expect("an event arrives in time")
        .unwrap()
}

async fn failure(watcher: &mut Watcher) -> Error {
    timeout(SOON, watcher.next())
        .await
        .expect("an event arrives in time")
        .unwrap_err()
}

/// Summarizes the next event.
async fn next_summary(watcher: &mut Watcher) -> String {
    match next(watcher).await {
        WatchEvent::Reset {
            revision, instances, ..
        } => format!("reset {revision} {}", instances.len()),
        WatchEvent::Batch { revision, changes, .. } => format!("batch {revision} {}", changes.len()),
        WatchEvent::Progress { revision, .. } => format!("progress {revision}"),
        WatchEvent::Loads(loads) => format!("loads {}", loads.len()),
    }
}

/// Two members, and a watcher that has received the state of revision 5 from one of them.
struct Pair {
    client: Client,
    watcher: Watcher,
    current: Arc<MockMember>,
    other: Arc<MockMember>,
    _members: MockMembers,
}

async fn pair(interval: Duration) -> Pair {
    let mut members = MockMembers::default();
    let (first, one) = members.start(&[]);
    let (second, two) = members.start(&[]);
    let client = client(&[&first, &second], interval);
    let mut watcher = watch(&client);
    let (current, other) = tokio::select! {
        _ = one.watches.wait_for_messages(1, 2) => (&one, &two),
        _ = two.watches.wait_for_messages(1, 2) => (&two, &one),
    };
    current.watches.send(1, Told::Reset(reset(5, &[instance("a")]))).await;
    assert_eq!(next_summary(&mut watcher).await, "reset 5 1");
    Pair {
        client,
        watcher,
        current: Arc::clone(current),
        other: Arc::clone(other),
        _members: members,
    }
}

/// Waits until the watch has resumed on a member. Returns its subscription id and the position.
async fn wait_for_resume(mock: &MockWatches) -> (u64, String) {
    let messages = describe(&mock.wait_for_messages(1, 2).await);
    assert_eq!(messages[0].split(' ').next(), Some("open"));
    let rest = messages[1].strip_prefix("subscribe ").unwrap();
    let (id, from) = rest.split_once(' ').unwrap_or((rest, ""));
    (id.parse().unwrap(), from.to_owned())
}

#[tokio::test]
async fn events_are_delivered_in_order() {
    let (_members, member, client, mut watcher) = one_member().await;
    let mock = &member.watches;
    mock.send(1, Told::Reset(reset(5, &[instance("a")]))).await;
    let mut part = batch(7, vec![put(&instance("b"))]);
    part.more = true;
    mock.send(1, Told::Batch(part)).await;
    mock.send(1, Told::Batch(batch(7, vec![deleted(&instance("a"))]))).await;
    mock.send(1, progress(8, Some(4))).await;
    assert_eq!(
        next(&mut watcher).await,
        WatchEvent::Reset {
            reason: ResetReason::New,
            epoch: quorate_model::Epoch::new(EPOCH),
            revision: quorate_model::Revision::new(5),
            instances: vec![instance("a")],
        }
    );
    let WatchEvent::Batch { changes, .. } = next(&mut watcher).await else {
        panic!("expected a batch");
    };
    let expected = [
        WatchChange::Put(instance("b")),
        WatchChange::Deleted(instance("a").key().clone()),
    ];
    assert_eq!(changes, expected);
    let WatchEvent::Progress { staleness, .. } = next(&mut watcher).await else {
        panic!("expected progress");
    };
    assert_eq!(staleness, Some(Duration::from_millis(4)));
    assert_eq!(watcher.position().unwrap().revision.get(), 8);
    let seen = client.rpc.revisions().newest().unwrap();
    assert_eq!(seen.revision.get(), 8, "a later read could be older than a watch event");
}

#[tokio::test]
async fn watchers_of_all_clones_share_one_stream() {
    let (_members, member, client, mut first) = one_member().await;
    let mut second = client
        .clone()
        .watch_prefix("s".parse().unwrap(), Filter::default())
        .open();
    member.watches.wait_for_messages(1, 3).await;
    member.watches.send(2, Told::Reset(reset(5, &[]))).await;
    member.watches.send(1, Told::Reset(reset(5, &[instance("a")]))).await;
    assert_eq!(next_summary(&mut first).await, "reset 5 1");
    assert_eq!(next_summary(&mut second).await, "reset 5 0");
    drop(first);
    let messages = describe(&member.watches.wait_for_messages(1, 4).await);
    assert_eq!(messages[3], "unsubscribe 1");
    // The member may not have received the cancellation yet.
    member.watches.send(1, progress(6, None)).await;
    // The member has rejected the watch before it was cancelled, and sends the end of both.
    member.watches.send(1, ended("LIMIT_EXCEEDED")).await;
    member.watches.send(1, ended("")).await;
    member.watches.send(2, progress(6, None)).await;
    assert_eq!(next_summary(&mut second).await, "progress 6");
    drop((second, client));
    until(&member.watches.ended, |ended| ended[..] == [Some(true)]).await;
}

#[tokio::test]
async fn only_received_events_are_acknowledged() {
    let (_members, member, _client, mut watcher) = one_member().await;
    let mock = &member.watches;
    for current in [
        Told::Reset(reset(5, &[])),
        Told::Batch(batch(6, vec![put(&instance("a"))])),
        progress(7, None),
    ] {
        mock.send(1, current).await;
    }
    assert_eq!(next_summary(&mut watcher).await, "reset 5 0");
    assert_eq!(next_summary(&mut watcher).await, "batch 6 1");
    let messages = describe(&mock.wait_for_messages(1, 3).await);
    assert_eq!(messages[2], "acknowledge 1 5");
    watcher.acknowledge();
    let messages = describe(&mock.wait_for_messages(1, 4).await);
    assert_eq!(messages[3], "acknowledge 1 6");
    assert_eq!(next_summary(&mut watcher).await, "progress 7");
    watcher.close().await;
    until(&mock.ended, |ended| ended[..] == [Some(true)]).await;
    assert_eq!(describe(&mock.wait_for_messages(1, 5).await)[4..], ["acknowledge 1 7"]);
}

#[tokio::test]
async fn automatic_acknowledgement_waits_for_a_marker_with_a_new_revision() {
    let (_members, member, _client, mut watcher) = one_member().await;
    let mock = &member.watches;
    let change = |revision| Told::Batch(batch(revision, vec![put(&instance("a"))]));
    let first = [Told::Reset(reset(5, &[])), progress(5, None)];
    for message in first.into_iter().chain([6, 7, 8].map(change)) {
        mock.send(1, message).await;
        next(&mut watcher).await;
    }
    // The application is busy with revision 8, and does not read the marker.
    mock.send(1, progress(9, None)).await;
    let messages = describe(&mock.wait_for_messages(1, 4).await);
    assert_eq!(messages[2..], ["acknowledge 1 5", "acknowledge 1 7"]);
    assert_eq!(next_summary(&mut watcher).await, "progress 9");
    assert_eq!(describe(&mock.wait_for_messages(1, 5).await)[4..], ["acknowledge 1 8"]);
}

#[tokio::test]
async fn long_series_of_changes_is_acknowledged_without_a_marker() {
    let (_members, member, _client, mut watcher) = one_member().await;
    let changes = (6..=22).map(|revision| Told::Batch(batch(revision, vec![put(&instance("a"))])));
    for message in std::iter::once(Told::Reset(reset(5, &[]))).chain(changes) {
        member.watches.send(1, message).await;
        next(&mut watcher).await;
    }
    let messages = describe(&member.watches.wait_for_messages(1, 4).await);
    assert_eq!(messages[2..], ["acknowledge 1 5", "acknowledge 1 21"]);
}

#[tokio::test]
async fn manual_acknowledgement_disables_the_automatic_one() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let client = client(&[&address], Duration::from_secs(60));
    let builder = client
        .watch_namespace(Filter::default())
        .acknowledge_by_hand()
        .with_loads();
    let mut watcher = builder.open();
    let mock = &member.watches;
    mock.wait_for_messages(1, 2).await;
    for current in [
        Told::Reset(reset(5, &[])),
        progress(6, None),
        loads(&instance("a"), Some(3)),
    ] {
        mock.send(1, current).await;
    }
    assert_eq!(next_summary(&mut watcher).await, "reset 5 0");
    // A queued progress marker is replaced by the next one. Loads have no position in the order.
    assert_eq!(next_summary(&mut watcher).await, "progress 6");
    let load = InstanceLoad {
        key: instance("a").key().clone(),
        load: Some(Load::try_from(3).unwrap()),
    };
    assert_eq!(next(&mut watcher).await, WatchEvent::Loads(vec![load]));
    watcher.acknowledge();
    assert_eq!(describe(&mock.wait_for_messages(1, 3).await)[2..], ["acknowledge 1 6"]);
}

#[tokio::test]
async fn checkpoint_acknowledges_only_the_earlier_events() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let client = client(&[&address], Duration::from_secs(60));
    let mut watcher = client.watch_namespace(Filter::default()).acknowledge_by_hand().open();
    let mock = &member.watches;
    mock.wait_for_messages(1, 2).await;
    assert!(watcher.checkpoint().is_none());
    mock.send(1, Told::Reset(reset(5, &[]))).await;
    mock.send(1, Told::Batch(batch(6, vec![put(&instance("a"))]))).await;
    assert_eq!(next_summary(&mut watcher).await, "reset 5 0");
    let checkpoint = watcher.checkpoint().unwrap();
    assert_eq!(next_summary(&mut watcher).await, "batch 6 1");
    watcher.acknowledge_checkpoint(checkpoint);
    assert_eq!(describe(&mock.wait_for_messages(1, 3).await)[2..], ["acknowledge 1 5"]);
}

#[tokio::test]
async fn watch_resumes_on_another_member_from_the_last_event() {
    for reason in [
        None,
        Some(Reason::Stopping),
        Some(Reason::Idle),
        Some(Reason::OutcomeUnknown),
    ] {
        let mut pair = pair(Duration::from_secs(60)).await;
        let mut part = batch(6, vec![put(&instance("b"))]);
        part.more = true;
        pair.current.watches.send(1, Told::Batch(part)).await;
        pair.current.watches.close_stream(reason).await;
        let (id, from) = wait_for_resume(&pair.other.watches).await;
        assert_eq!(from, format!("from {EPOCH}/5"), "{reason:?}");
        pair.other
            .watches
            .send(id, Told::Batch(batch(6, vec![put(&instance("b"))])))
            .await;
        assert_eq!(next_summary(&mut pair.watcher).await, "batch 6 1");
        drop(pair.client);
    }
}

#[tokio::test]
async fn all_streams_of_a_client_have_the_same_session() {
    let pair = pair(Duration::from_secs(60)).await;
    pair.current.watches.close_stream(None).await;
    wait_for_resume(&pair.other.watches).await;
    let session = |member: &MockMember| {
        let received = member.watches.received.borrow();
        let Request::Open(open) = &received[0][0] else {
            panic!("{received:?}");
        };
        open.session_id
    };
    assert_ne!(session(&pair.current), 0);
    assert_eq!(session(&pair.current), session(&pair.other));
}

#[tokio::test]
async fn events_of_one_member_are_not_acknowledged_to_another() {
    let mut pair = pair(Duration::from_secs(60)).await;
    pair.current.watches.close_stream(None).await;
    let (id, _) = wait_for_resume(&pair.other.watches).await;
    // This acknowledges the reset of the first member. The other one has not sent it.
    pair.watcher.acknowledge();
    pair.other.watches.send(id, progress(9, None)).await;
    assert_eq!(next_summary(&mut pair.watcher).await, "progress 9");
    pair.watcher.acknowledge();
    let messages = describe(&pair.other.watches.wait_for_messages(1, 3).await);
    assert_eq!(messages[2..], [format!("acknowledge {id} 9")]);
}

#[tokio::test]
async fn stream_to_an_unresponsive_member_is_aborted() {
    let mut pair = pair(INTERVAL).await;
    let (id, from) = wait_for_resume(&pair.other.watches).await;
    assert_eq!(from, format!("from {EPOCH}/5"));
    // Barriers continue to wait for this client until it has resumed.
    until(&pair.current.watches.ended, |ended| ended.first() == Some(&Some(false))).await;
    pair.other.watches.send(id, progress(6, None)).await;
    assert_eq!(next_summary(&mut pair.watcher).await, "progress 6");
}

/// Advances the clock, and lets waiting tasks run.
async fn advance(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[tokio::test]
async fn no_watch_times_out_while_a_state_is_received_in_parts() {
    // The timeout is 150 s.
    let (_members, member, client, mut quiet) = one_member().await;
    let (mock, mut slow, mut quick) = (&member.watches, watch(&client), watch(&client));
    mock.wait_for_messages(1, 4).await;
    for (id, watcher) in [(1, &mut quiet), (3, &mut quick)] {
        mock.send(id, Told::Reset(reset(5, &[]))).await;
        assert_eq!(next_summary(watcher).await, "reset 5 0");
    }
    let mut state = reset(6, &[instance("a")]);
    for (revision, more) in [(6, true), (7, true), (8, false)] {
        advance(Duration::from_secs(100)).await;
        state.more = more;
        mock.send(2, Told::Reset(state.clone())).await;
        // Messages are ordered: the part of the state was received before.
        mock.send(3, progress(revision, None)).await;
        assert_eq!(next_summary(&mut quick).await, format!("progress {revision}"));
    }
    assert_eq!(next_summary(&mut slow).await, "reset 6 3");
    assert_eq!(mock.received.borrow().len(), 1, "the watch was moved to another stream");
}

#[tokio::test]
async fn first_message_has_a_longer_timeout() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let client = client(&[&address], INTERVAL);
    let mut watcher = watch(&client);
    member.watches.wait_for_messages(1, 2).await;
    advance(Duration::from_secs(5)).await;
    member.watches.send(1, Told::Reset(reset(5, &[]))).await;
    assert_eq!(next_summary(&mut watcher).await, "reset 5 0");
    // After that the regular timeout applies.
    let messages = describe(&member.watches.wait_for_messages(2, 2).await);
    assert_eq!(messages[1], format!("subscribe 2 from {EPOCH}/5"));
}

#[tokio::test]
async fn watches_are_rebalanced_over_the_members() {
    // The timeout for messages is 25 minutes.
    let mut pair = pair(Duration::from_mins(10)).await;
    advance(Duration::from_mins(20)).await;
    let (again, elsewhere) = (
        pair.current.watches.wait_for_messages(2, 2),
        pair.other.watches.wait_for_messages(1, 2),
    );
    let (mock, messages) = tokio::select! {
        messages = again => (&pair.current.watches, messages),
        messages = elsewhere => (&pair.other.watches, messages),
    };
    assert_eq!(describe(&messages)[1], format!("subscribe 2 from {EPOCH}/5"));
    mock.send(2, Told::Batch(batch(6, vec![put(&instance("b"))]))).await;
    assert_eq!(next_summary(&mut pair.watcher).await, "batch 6 1");
    // The stream was aborted, so that barriers wait until the client has resumed.
    until(&pair.current.watches.ended, |ended| ended.first() == Some(&Some(false))).await;
}

#[tokio::test]
async fn invalid_event_is_not_delivered_and_the_member_is_abandoned() {
    let repeated = || Told::Batch(batch(5, vec![put(&instance("b"))]));
    let reordered = || Told::Batch(batch(4, vec![put(&instance("b"))]));
    let nonsense = || Told::Progress(quorate_proto::registry::Progress::default());
    for (event, subscription) in [
        (repeated(), 1),
        (reordered(), 1),
        (nonsense(), 1),
        (repeated(), 9),
        (repeated(), 0),
    ] {
        let mut pair = pair(Duration::from_secs(60)).await;
        pair.current.watches.send(subscription, event).await;
        let (id, from) = wait_for_resume(&pair.other.watches).await;
        assert_eq!(from, format!("from {EPOCH}/5"));
        pair.other
            .watches
            .send(id, Told::Batch(batch(6, vec![put(&instance("b"))])))
            .await;
        assert_eq!(next_summary(&mut pair.watcher).await, "batch 6 1");
    }
}

#[tokio::test]
async fn unknown_messages_of_later_versions_are_ignored() {
    let (_members, member, _client, mut watcher) = one_member().await;
    let mock = &member.watches;
    for subscription in [0, 1] {
        mock.send(subscription, None).await;
    }
    mock.send(1, Told::Reset(reset(5, &[]))).await;
    assert_eq!(next_summary(&mut watcher).await, "reset 5 0");
    assert_eq!(mock.received.borrow().len(), 1, "the watch was moved to another stream");
}

#[tokio::test]
async fn rejected_watch_fails_and_the_others_continue() {
    let (_members, member, client, mut first) = one_member().await;
    let mut second = watch(&client);
    member.watches.wait_for_messages(1, 3).await;
    member.watches.send(1, ended("INVALID_ARGUMENT")).await;
    let error = failure(&mut first).await;
    assert_eq!(error.reason(), Some(Reason::InvalidArgument));
    assert_eq!(failure(&mut first).await, error);
    assert_eq!(
        timeout(SOON, StreamExt::next(&mut first)).await.unwrap(),
        Some(Err(error))
    );
    assert_eq!(timeout(SOON, StreamExt::next(&mut first)).await.unwrap(), None);
    member.watches.send(2, Told::Reset(reset(5, &[]))).await;
    assert_eq!(next_summary(&mut second).await, "reset 5 0");
    assert_eq!(member.watches.received.borrow().len(), 1);
}

#[tokio::test]
async fn watch_with_a_temporary_error_resumes_on_another_member() {
    for why in ["NO_QUORUM", "STOPPING", "", "A_WORD_OF_LATER"] {
        let pair = pair(Duration::from_secs(60)).await;
        pair.current.watches.send(1, ended(why)).await;
        let (_, from) = wait_for_resume(&pair.other.watches).await;
        assert_eq!(from, format!("from {EPOCH}/5"), "{why}");
    }
}

#[tokio::test]
async fn watches_fail_if_all_members_reject_the_stream() {
    let mut members = MockMembers::default();
    let (first, one) = members.start(&[]);
    let (second, two) = members.start(&[]);
    for member in [&one, &two] {
        *member.watches.refuses.lock() = Some(Reason::Unimplemented);
    }
    let client = client(&[&first, &second], Duration::from_secs(60));
    let error = failure(&mut watch(&client)).await;
    assert_eq!(error.reason(), Some(Reason::Unimplemented));
    // One member that accepts the stream is enough.
    *two.watches.refuses.lock() = None;
    let _watcher = watch(&client);
    two.watches.wait_for_messages(1, 2).await;
}

#[tokio::test]
async fn watch_fails_after_repeated_contract_violations() {
    let (_members, member, _client, mut watcher) = one_member().await;
    let garbage = async {
        for streams in 1..=usize::MAX {
            let messages = describe(&member.watches.wait_for_messages(streams, 2).await);
            let id = messages[1].strip_prefix("subscribe ").unwrap().parse().unwrap();
            member.watches.send(id, progress(1, None)).await;
            until(&member.watches.ended, |ended| ended[streams - 1].is_some()).await;
            // Skips the delays, which become longer.
            if streams > 2 {
                advance(Duration::from_secs(5)).await;
            }
        }
    };
    tokio::select! {
        current = watcher.next() => {
            let error = current.unwrap_err();
            assert!(matches!(error, Error::BadAnswer { .. }), "{error}");
        }
        () = garbage => {}
    }
}

#[tokio::test]
async fn requested_retry_delay_is_respected() {
    let (_members, member, _client, _watcher) = one_member().await;
    let mock = &member.watches;
    let now = tokio::time::Instant::now();
    // Longer than the default for the first delay.
    let delay = Duration::from_secs(1);
    let busy = Reason::Overloaded.status_retry_after("no", delay);
    mock.close_stream_with(Some(busy)).await;
    mock.wait_for_messages(2, 2).await;
    assert!(now.elapsed() >= delay);
}

/// A batch so large that the queue has no space for two of them.
fn large_batch() -> Vec<event::Change> {
    (0..9_000).map(|_| put(&instance("a"))).collect()
}

/// Sends more to the first watcher than its queue can hold: it contains everything up to revision 6. The second watcher
/// receives its events.
async fn overflow(mock: &MockWatches, quick: &mut Watcher) {
    mock.send(1, Told::Reset(reset(5, &[]))).await;
    for revision in [6, 7, 8] {
        mock.send(1, Told::Batch(batch(revision, large_batch()))).await;
    }
    mock.send(1, progress(9, None)).await;
    mock.send(2, Told::Reset(reset(9, &[]))).await;
    assert_eq!(next_summary(quick).await, "reset 9 0");
}

#[tokio::test]
async fn slow_watcher_resumes_from_its_last_queued_event() {
    let (_members, member, client, mut watcher) = one_member().await;
    let (mock, mut quick) = (&member.watches, watch(&client));
    mock.wait_for_messages(1, 3).await;
    overflow(mock, &mut quick).await;
    assert_eq!(next_summary(&mut watcher).await, "reset 5 0");
    assert_eq!(next_summary(&mut watcher).await, "batch 6 9000");
    let messages = describe(&mock.wait_for_messages(1, 6).await);
    // The member always has a subscription of this watcher, with only the received events acknowledged.
    let expected = [
        "acknowledge 1 5".to_owned(),
        format!("subscribe 3 from {EPOCH}/6"),
        "unsubscribe 1".to_owned(),
    ];
    assert_eq!(messages[3..], expected);
    mock.send(1, ended("")).await;
    mock.send(3, Told::Batch(batch(7, large_batch()))).await;
    assert_eq!(next_summary(&mut watcher).await, "batch 7 9000");
}

#[tokio::test]
async fn slow_watcher_is_resumed_on_another_member() {
    let (_members, member, client, mut watcher) = one_member().await;
    let (mock, mut quick) = (&member.watches, watch(&client));
    mock.wait_for_messages(1, 3).await;
    overflow(mock, &mut quick).await;
    mock.close_stream(None).await;
    let messages = describe(&mock.wait_for_messages(2, 3).await);
    assert_eq!(messages[1], format!("subscribe 3 from {EPOCH}/6"));
    mock.send(3, Told::Batch(batch(7, large_batch()))).await;
    assert_eq!(next_summary(&mut watcher).await, "reset 5 0");
    assert_eq!(next_summary(&mut watcher).await, "batch 6 9000");
    let messages = describe(&mock.wait_for_messages(2, 5).await);
    let expected = [format!("subscribe 5 from {EPOCH}/6"), "unsubscribe 3".to_owned()];
    assert_eq!(messages[3..], expected);
}

#[tokio::test]
async fn slow_subscription_ends_first_if_the_stream_is_full() {
    let (_members, member, client, mut watcher) = one_member().await;
    let (mock, mut quick) = (&member.watches, watch(&client));
    let _others: Vec<Watcher> = (2..1_000).map(|_| watch(&client)).collect();
    mock.wait_for_messages(1, 1_001).await;
    overflow(mock, &mut quick).await;
    assert_eq!(next_summary(&mut watcher).await, "reset 5 0");
    assert_eq!(next_summary(&mut watcher).await, "batch 6 9000");
    let messages = describe(&mock.wait_for_messages(1, 1_004).await);
    let expected = ["unsubscribe 1".to_owned(), format!("subscribe 1001 from {EPOCH}/6")];
    assert_eq!(messages[1_002..], expected);
}

#[tokio::test]
async fn watch_resumes_from_a_given_position() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let client = client(&[&address], Duration::from_secs(60));
    let position = WatchPosition {
        epoch: quorate_model::Epoch::new(EPOCH),
        revision: quorate_model::Revision::new(41),
    };
    let builder = client.watch_namespace(Filter::default()).from(position);
    let mut watcher = builder.open();
    let messages = describe(&member.watches.wait_for_messages(1, 2).await);
    assert_eq!(
        messages,
        ["open 60000".to_owned(), format!("subscribe 1 from {EPOCH}/41")]
    );
    member
        .watches
        .send(1, Told::Batch(batch(42, vec![put(&instance("a"))])))
        .await;
    assert_eq!(next_summary(&mut watcher).await, "batch 42 1");
}

#[tokio::test]
async fn number_of_watches_is_limited() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let client = client(&[&address], Duration::from_secs(60));
    let watchers: Vec<Watcher> = (0..1_000).map(|_| watch(&client)).collect();
    member.watches.wait_for_messages(1, 1_001).await;
    let error = failure(&mut watch(&client)).await;
    assert!(matches!(error, Error::InvalidArgument { .. }), "{error}");
    drop(watchers);
    let _one = watch(&client);
    member.watches.wait_for_messages(2, 2).await;
}

#[test]
fn watch_fails_when_its_runtime_has_ended() {
    let runtime = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
    };
    let client = client(&[&"127.0.0.1:1".parse().unwrap()], INTERVAL);
    let first = runtime();
    let mut watcher = first.block_on(async { watch(&client) });
    drop(first);
    let error = runtime().block_on(failure(&mut watcher));
    assert!(matches!(error, Error::Unavailable { .. }), "{error}");
}
