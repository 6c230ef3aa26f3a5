//! Sessions with members that lose responses, reject requests, or stop.

use std::time::Duration;

use quorate_model::{InstanceId, MemberAddress, ServiceName, limits};
use quorate_proto::registry as pb;

use super::*;
use crate::{
    Write,
    testing::{self, Behavior, LEASE, MockMember, MockMembers},
};

/// The response to a write is lost.
const LOST: Behavior = Behavior::Refuse(Reason::OutcomeUnknown);

fn client(endpoints: &[&MemberAddress]) -> Client {
    let builder = Client::builder().endpoints(endpoints.iter().copied().cloned());
    builder.seed(1).discover(false).build().unwrap()
}

fn service() -> ServiceName {
    "s".parse().unwrap()
}

fn id(id: usize) -> InstanceId {
    format!("i-{id}").parse().unwrap()
}

fn options() -> SessionOptions {
    SessionOptions {
        owner: Some("pod-1".parse().unwrap()),
        ..SessionOptions::default()
    }
}

/// The request keys of the registrations that a member received: lease, sequence, and acknowledged sequences.
fn keys(member: &MockMember) -> Vec<(u64, u64, u64)> {
    let registrations = member.registrations.lock();
    let keys = registrations.iter().map(|request| request.key.unwrap());
    keys.map(|key| (key.lease_id, key.sequence, key.acked_below)).collect()
}

async fn register(session: &Session, number: usize) -> Result<(), Error> {
    let registered = session.register(&service(), &id(number), testing::registration()).await;
    registered.map(|_| ())
}

#[tokio::test]
async fn write_with_a_lost_response_is_repeated_with_the_same_key() {
    let mut members = MockMembers::default();
    // The first behavior is for the grant of the lease.
    let (first, one) = members.start(&[Behavior::Respond, LOST, LOST]);
    let (second, two) = members.start(&[LOST]);
    let session = client(&[&first, &second]).open_session(options()).await.unwrap();
    assert_eq!(session.lease().get(), LEASE);
    register(&session, 1).await.unwrap();
    register(&session, 2).await.unwrap();
    assert_eq!(keys(&one), [(LEASE, 1, 1), (LEASE, 1, 1)]);
    assert_eq!(keys(&two), [(LEASE, 1, 1), (LEASE, 1, 1), (LEASE, 2, 2)]);
    let (one, two) = (one.registrations.lock(), two.registrations.lock());
    assert_eq!(one[0], two[0], "the repeated request differs from the first one");
    assert_eq!((one[0].owner.as_str(), one[0].incarnation != 0), ("pod-1", true));
}

#[tokio::test]
async fn lease_request_is_repeated_with_the_same_incarnation() {
    let mut members = MockMembers::default();
    let (first, one) = members.start(&[LOST]);
    let (second, two) = members.start(&[]);
    client(&[&first, &second]).open_session(options()).await.unwrap();
    assert_eq!(*one.incarnations.lock(), *two.incarnations.lock());
}

#[tokio::test]
async fn session_without_lease_is_lost_permanently() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[Behavior::Respond, Behavior::Refuse(Reason::LeaseNotFound)]);
    let session = client(&[&address]).open_session(options()).await.unwrap();
    let other = session.clone();
    for session in [&session, &other] {
        let error = register(session, 1).await.unwrap_err();
        assert!(matches!(error, Error::SessionLost { .. }), "{error}");
    }
    let outcomes = session
        .write_batch(vec![Write::deregister(service(), id(1), None)])
        .await;
    assert!(matches!(outcomes[..], [Err(Error::SessionLost { .. })]), "{outcomes:?}");
    assert_eq!(member.request_count(), 2, "a lost session sent a request");
}

#[tokio::test]
async fn closed_session_sends_no_writes() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let session = client(&[&address]).open_session(options()).await.unwrap();
    session.close().await.unwrap();
    let error = register(&session, 1).await.unwrap_err();
    assert!(matches!(error, Error::SessionLost { .. }), "{error}");
    assert_eq!(keys(&member), []);
}

#[tokio::test]
async fn cancelled_write_frees_its_sequence() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[Behavior::Respond, Behavior::Hang]);
    let session = client(&[&address]).open_session(options()).await.unwrap();
    let cancelled = tokio::time::timeout(Duration::from_millis(200), register(&session, 1)).await;
    assert!(cancelled.is_err());
    register(&session, 2).await.unwrap();
    assert_eq!(keys(&member), [(LEASE, 1, 1), (LEASE, 2, 2)]);
}

#[tokio::test]
async fn batch_with_failed_items_is_repeated_with_the_same_key() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    member.failures.lock().extend([
        vec![None, Some(Reason::OutcomeUnknown), Some(Reason::NotFound)],
        vec![None, None, Some(Reason::NotFound)],
    ]);
    let session = client(&[&address]).open_session(options()).await.unwrap();
    let writes = (0..3).map(|number| Write::deregister(service(), id(number), None));
    let outcomes = session.write_batch(writes.collect()).await;
    assert_eq!(outcomes[0].as_ref().unwrap().revision.get(), 9);
    assert!(outcomes[1].is_ok(), "{outcomes:?}");
    assert_eq!(outcomes[2].as_ref().unwrap_err().reason(), Some(Reason::NotFound));
    let batches = member.batches.lock();
    assert_eq!(batches.len(), 2);
    assert_eq!(batches[0], batches[1]);
    assert_eq!(batches[0].key.unwrap().sequence, 1);
}

#[tokio::test]
async fn unknown_item_stays_unknown_if_the_cluster_becomes_unavailable() {
    let mut members = MockMembers::default();
    let no = Behavior::Refuse(Reason::NoQuorum);
    let (address, member) = members.start(&[&[Behavior::Respond, Behavior::Respond][..], &[no; 100]].concat());
    let failures = vec![Some(Reason::OutcomeUnknown), Some(Reason::NoLeader), None];
    member.failures.lock().push_back(failures);
    let builder = Client::builder().endpoints([address]).discover(false);
    let client = builder.deadline(Duration::from_millis(700)).build().unwrap();
    let session = client.open_session(options()).await.unwrap();
    let writes = (0..3).map(|number| Write::deregister(service(), id(number), None));
    let outcomes = session.write_batch(writes.collect()).await;
    assert!(matches!(outcomes[0], Err(Error::OutcomeUnknown { .. })), "{outcomes:?}");
    assert!(matches!(outcomes[1], Err(Error::Unavailable { .. })), "{outcomes:?}");
    assert!(outcomes[2].is_ok(), "{outcomes:?}");
}

#[tokio::test]
async fn item_is_unknown_if_the_first_response_was_lost() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[Behavior::Respond, LOST]);
    let failures = vec![vec![Some(Reason::NoLeader), None, Some(Reason::NotFound)]; 100];
    member.failures.lock().extend(failures);
    let builder = Client::builder().endpoints([address]).discover(false);
    let client = builder.deadline(Duration::from_millis(700)).build().unwrap();
    let session = client.open_session(options()).await.unwrap();
    let writes = (0..3).map(|number| Write::deregister(service(), id(number), None));
    let outcomes = session.write_batch(writes.collect()).await;
    assert!(matches!(outcomes[0], Err(Error::OutcomeUnknown { .. })), "{outcomes:?}");
    assert!(outcomes[1].is_ok(), "{outcomes:?}");
    assert_eq!(outcomes[2].as_ref().unwrap_err().reason(), Some(Reason::NotFound));
}

#[tokio::test]
async fn batch_without_a_key_is_sent_once_and_stops_later_requests() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[Behavior::Respond, LOST]);
    let writes = (0..2_500).map(|number| Write::deregister(service(), id(number), None));
    let outcomes = client(&[&address]).write_batch(writes.collect()).await;
    let count = |is: fn(&Result<crate::Written, Error>) -> bool| outcomes.iter().filter(|outcome| is(outcome)).count();
    assert_eq!(count(Result::is_ok), 1_000);
    assert_eq!(
        count(|outcome| matches!(outcome, Err(Error::OutcomeUnknown { .. }))),
        1_000
    );
    assert_eq!(count(|outcome| matches!(outcome, Err(Error::Unavailable { .. }))), 500);
    assert_eq!(member.request_count(), 2);
}

#[test]
fn batch_is_split_into_requests_within_the_limits() {
    let address = "127.0.0.1:1".parse().unwrap();
    let note = "x".repeat(8_000);
    let write = |number| {
        let RegisterOptions { spec, .. } = testing::registration();
        let mut parts = spec.into_parts();
        parts.metadata = quorate_model::Metadata::parse([("note", note.as_str())]).unwrap();
        Write::register(service(), id(number), InstanceSpec::new(parts).unwrap().into())
    };
    let requests = client(&[&address]).split((0..300).map(write).collect());
    assert_eq!(requests.iter().map(|request| request.items.len()).sum::<usize>(), 300);
    assert_eq!(requests.len(), 3);
    for request in requests {
        let key = Some(pb::RequestKey {
            lease_id: u64::MAX,
            sequence: u64::MAX,
            acked_below: u64::MAX,
        });
        let request = pb::WriteBatchRequest { key, ..request };
        assert!(request.encoded_len() <= limits::REQUEST_LEN_MAX);
    }
    assert_eq!(client(&[&address]).split(Vec::new()), []);
}
