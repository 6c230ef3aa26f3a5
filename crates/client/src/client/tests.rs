//! Consistency of reads, and writes that are not repeated.

use quorate_model::{Epoch, MemberId, OverrideSpec, OverrideTarget, Revision, ServiceName, SettingsPatch};
use quorate_proto::registry::ResponseHeader;

use super::*;
use crate::testing::{Behavior, MockMember, MockMembers, header};

mod access;

/// Starts a member that responds with this epoch and revision.
fn start(members: &mut MockMembers, behaviors: &[Behavior], epoch: u64, revision: u64) -> (Client, Arc<MockMember>) {
    let (address, member) = members.start(behaviors);
    set_revision(&member, epoch, revision);
    let builder = Client::builder().endpoints([address]).discover(false);
    (builder.build().unwrap(), member)
}

fn set_revision(member: &MockMember, epoch: u64, revision: u64) {
    *member.header.lock() = ResponseHeader {
        epoch,
        revision,
        ..header(7)
    };
}

/// The consistency of the reads so far.
fn consistencies(member: &MockMember) -> Vec<Consistency> {
    let consistencies = member.consistencies.lock();
    let parse = |consistency: &Option<_>| quorate_proto::convert::consistency(*consistency).unwrap();
    consistencies.iter().map(parse).collect()
}

fn at_least(epoch: u64, revision: u64) -> Consistency {
    Consistency::AtLeast {
        epoch: Some(Epoch::new(epoch)),
        revision: Revision::new(revision),
    }
}

#[tokio::test]
async fn reads_return_at_least_the_newest_revision_seen_by_any_clone() {
    let mut members = MockMembers::default();
    let (client, member) = start(&mut members, &[], 3, 9);
    client.clone().list_services().await.unwrap();
    set_revision(&member, 3, 5);
    client.list_services().await.unwrap();
    let confirmed = client.with_consistency(Consistency::Linearizable);
    confirmed.list_services().await.unwrap();
    client.list_services().await.unwrap();
    let expected = [
        Consistency::Stale,
        at_least(3, 9),
        Consistency::Linearizable,
        at_least(3, 9),
    ];
    assert_eq!(consistencies(&member), expected);
}

#[tokio::test]
async fn revisions_seen_before_a_restore_are_discarded() {
    let mut members = MockMembers::default();
    let behaviors = [Behavior::Respond, Behavior::Refuse(Reason::EpochMismatch)];
    let (client, member) = start(&mut members, &behaviors, 3, 9);
    client.list_services().await.unwrap();
    set_revision(&member, 4, 1);
    client.list_services().await.unwrap();
    client.list_services().await.unwrap();
    assert_eq!(
        consistencies(&member),
        [Consistency::Stale, at_least(3, 9), Consistency::Stale, at_least(4, 1)]
    );
}

#[tokio::test]
async fn configured_revision_is_still_requested_after_a_restore() {
    let mut members = MockMembers::default();
    let behaviors = [Behavior::Refuse(Reason::EpochMismatch)];
    let (client, member) = start(&mut members, &behaviors, 4, 1);
    let read = client.with_consistency(at_least(3, 9)).list_services().await;
    assert_eq!(read.unwrap_err().reason(), Some(Reason::EpochMismatch));
    assert_eq!(consistencies(&member), [at_least(3, 9)]);
}

/// Loses the response to an operator's write, and returns the number of requests to another member.
async fn retries<T: std::fmt::Debug, F>(change: impl FnOnce(Client) -> F) -> usize
where
    F: Future<Output = Result<ClusterResponse<T>, Error>>,
{
    let mut members = MockMembers::default();
    let (first, one) = members.start(&[Behavior::Refuse(Reason::OutcomeUnknown)]);
    let (second, two) = members.start(&[]);
    let builder = Client::builder().endpoints([first, second]).discover(false);
    let error = change(builder.build().unwrap()).await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
    assert_eq!(one.request_count(), 1);
    two.request_count()
}

#[tokio::test]
async fn writes_of_operators_are_not_retried_after_a_lost_response() {
    let service = || "s".parse::<ServiceName>().unwrap();
    let target = || OverrideTarget::ZoneOut {
        namespace: "default".parse().unwrap(),
        service: None,
        zone: "eu-1a".parse().unwrap(),
    };
    let spec = || OverrideSpec::new(target(), None, "why".parse().unwrap()).unwrap();
    let address = || "10.0.0.1:7".parse().unwrap();
    let id = |id: u64| MemberId::try_from(id).unwrap();
    let (a, b) = (address(), address());
    let consistencies = [
        retries(|client| async move { client.set_override(spec(), None).await }).await,
        retries(|client| async move { client.clear_override(target()).await }).await,
        retries(|client| async move {
            let patch = SettingsPatch::default();
            client.configure_service(&service(), patch, None, true).await
        })
        .await,
        retries(|client| async move { client.add_member(&a, &b, crate::TargetRole::Voter).await }).await,
        retries(|client| async move { client.remove_member(id(4)).await }).await,
        retries(|client| async move { client.replace_member(id(3), id(4)).await }).await,
        retries(|client| async move { client.update_member(id(4), None, None).await }).await,
        retries(|client| async move { client.promote_member(id(4)).await }).await,
        retries(|client| async move { client.demote_member(id(4)).await }).await,
        retries(|client| async move { client.transfer_leader(Some(id(2))).await }).await,
    ];
    assert_eq!(consistencies, [0; 10]);
}

#[tokio::test]
async fn only_writes_with_a_propagation_barrier_wait() {
    let mut members = MockMembers::default();
    let (address, _) = members.start(&[]);
    let client = Client::builder().endpoints([address]).discover(false).build().unwrap();
    let waiting = client.with_propagation(Propagate::from_ms(7_000).unwrap());
    let (service, id) = ("s".parse().unwrap(), "i".parse().unwrap());
    let waited =
        |propagation: Option<crate::Propagation>| propagation.map(|propagation| propagation.acknowledged_count);
    let deregistered = waiting.deregister(&service, &id, None).await.unwrap();
    assert_eq!(waited(deregistered.value.propagation), Some(7_000));
    let draining = quorate_model::Availability::Draining;
    let drained = waiting.set_availability(&service, &id, None, draining).await.unwrap();
    assert_eq!(waited(drained.value.propagation), Some(7_000));
    let updated = waiting.update(&service, &id, None, quorate_model::InstancePatch::default());
    assert_eq!(waited(updated.await.unwrap().value.propagation), None);
    let deregistered = client.deregister(&service, &id, None).await.unwrap();
    assert_eq!(waited(deregistered.value.propagation), None);
    let options = crate::SessionOptions {
        keep_alive: false,
        ..crate::SessionOptions::default()
    };
    let session = waiting.open_session(options).await.unwrap();
    let deregistered = session.deregister(&service, &id, None).await.unwrap();
    assert_eq!(waited(deregistered.value.propagation), Some(7_000));
}
