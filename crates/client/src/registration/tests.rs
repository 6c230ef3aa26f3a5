//! Registrations with expired leases, later owners, and shutdown.

use std::time::Duration;

use quorate_model::{MemberAddress, Metadata};
use quorate_proto::registry as pb;

use super::*;
use crate::{
    Reason,
    testing::{self, Behavior, LEASE, MockMember, MockMembers, RenewalBehavior, until},
};

const TTL: Duration = Duration::from_secs(2);

fn client(address: &MemberAddress) -> Client {
    let builder = Client::builder().endpoints([address.clone()]);
    builder.seed(1).discover(false).build().unwrap()
}

async fn open(address: &MemberAddress) -> Registration {
    let builder = client(address).registration("s".parse().unwrap(), "i".parse().unwrap(), testing::registration());
    let builder = builder.owner("pod-1".parse().unwrap()).ttl(TTL.try_into().unwrap());
    builder.open().await.unwrap()
}

fn set_renewals(member: &MockMember, behaviors: &[RenewalBehavior]) {
    member.renewals.behaviors.lock().extend(behaviors);
}

/// The instance in the responses of a member, with this owner and generation.
fn instance(owner: &str, generation: u64) -> pb::Instance {
    pb::Instance {
        namespace: "default".into(),
        service: "s".into(),
        id: "i".into(),
        endpoints: vec![pb::Endpoint {
            address: "10.0.0.1".into(),
            port: 80,
            protocol: String::new(),
        }],
        health: 1,
        availability: 1,
        owner: owner.into(),
        generation,
        ..pb::Instance::default()
    }
}

fn registered(generation: u64, lease: u64) -> RegistrationState {
    RegistrationState::Registered {
        generation: Generation::new(generation),
        lease: LeaseId::new(lease),
    }
}

/// Waits for a state.
async fn wait_for_state(
    registration: &Registration,
    condition: impl FnMut(&RegistrationState) -> bool,
) -> RegistrationState {
    let mut state = registration.state();
    let waiting = tokio::time::timeout(Duration::from_secs(20), state.wait_for(condition));
    waiting.await.expect("the state is reached in time").unwrap().clone()
}

#[tokio::test]
async fn close_deregisters_the_instance_and_revokes_its_lease() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let registration = open(&address).await;
    assert_eq!(*registration.state().borrow(), registered(10, LEASE));
    {
        let registrations = member.registrations.lock();
        assert_eq!(
            (registrations[0].lease_id, registrations[0].owner.as_str()),
            (LEASE, "pod-1")
        );
        assert_eq!(registrations[0].incarnation, member.incarnations.lock()[0]);
    }
    registration
        .drain(Some(DrainTime::from_ms(500).unwrap()))
        .await
        .unwrap();
    registration.enable().await.unwrap();
    let state = registration.state();
    registration.close().await.unwrap();
    assert_eq!(*state.borrow(), RegistrationState::Closed);
    let expected = [
        "register 5",
        "DRAINING 10 500",
        "ENABLED 10 0",
        "DRAINING 10 0",
        "deregister 10",
        "revoke 5",
    ];
    assert_eq!(*member.changes.borrow(), expected);
}

#[tokio::test]
async fn rejected_registration_revokes_its_lease() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[Behavior::Respond, Behavior::Refuse(Reason::AlreadyExists)]);
    let builder = client(&address).registration("s".parse().unwrap(), "i".parse().unwrap(), testing::registration());
    let error = builder.open().await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::AlreadyExists));
    assert_eq!(*member.changes.borrow(), ["revoke 5"]);
}

#[tokio::test]
async fn instance_is_registered_again_with_its_last_content_after_lease_expiry() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let registration = open(&address).await;
    let metadata = Metadata::parse([("k", "v")]).unwrap();
    let patch = InstancePatch {
        metadata: Some(metadata),
        ..InstancePatch::default()
    };
    registration.update(patch).await.unwrap();
    registration.drain(None).await.unwrap();
    set_renewals(&member, &[RenewalBehavior::Unknown]);
    wait_for_state(&registration, |state| *state == registered(20, LEASE + 1)).await;
    let changes = until(&member.changes, |changes| changes.len() >= 5).await;
    assert_eq!(
        changes,
        [
            "register 5",
            "update 10",
            "DRAINING 10 0",
            "register 6",
            "DRAINING 20 0"
        ]
    );
    let registrations = member.registrations.lock();
    assert_eq!(registrations[1].metadata["k"], "v");
    assert_eq!(registrations[1].owner, "pod-1");
    assert_eq!(registrations[1].incarnation, registrations[0].incarnation);
}

#[tokio::test]
async fn write_without_lease_registers_the_instance_again_first() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[
        Behavior::Respond,
        Behavior::Respond,
        Behavior::Refuse(Reason::LeaseNotFound),
    ]);
    let registration = open(&address).await;
    let changed = registration.update(InstancePatch::default()).await.unwrap();
    assert_eq!(changed.value.generation, Generation::new(20));
    assert_eq!(*member.changes.borrow(), ["register 5", "register 6", "update 20"]);
    assert_eq!(*registration.state().borrow(), registered(20, LEASE + 1));
}

#[tokio::test]
async fn registration_is_lost_to_a_later_owner_or_run() {
    let generation = Generation::new(12);
    let owner = Some("pod-2".parse().unwrap());
    for (successor, why) in [
        (instance("pod-1", 12), LostReason::Superseded { generation }),
        (instance("pod-2", 12), LostReason::Taken { owner }),
    ] {
        for behavior in [RenewalBehavior::Unknown, RenewalBehavior::Revived] {
            let mut members = MockMembers::default();
            let (address, member) = members.start(&[]);
            let registration = open(&address).await;
            *member.instance.lock() = Some(successor.clone());
            set_renewals(&member, &[behavior]);
            let lost = RegistrationState::Lost { why: why.clone() };
            wait_for_state(&registration, |state| *state == lost).await;
            let error = registration.update(InstancePatch::default()).await.unwrap_err();
            assert_eq!(error.reason(), Some(Reason::StaleGeneration));
            registration.close().await.unwrap();
            assert_eq!(
                *member.changes.borrow(),
                ["register 5"],
                "a lost registration sent a write"
            );
        }
    }
}

#[tokio::test]
async fn write_detects_that_the_instance_was_deregistered() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[Behavior::Respond, Behavior::Respond, Behavior::Refuse(Reason::NotFound)]);
    *member.knows_leases.lock() = true;
    let registration = open(&address).await;
    let error = registration.update(InstancePatch::default()).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::NotFound));
    let why = LostReason::Deregistered;
    assert_eq!(*registration.state().borrow(), RegistrationState::Lost { why });
}

#[tokio::test]
async fn late_lease_recovers_with_the_same_generation() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    *member.instance.lock() = Some(instance("pod-1", 10));
    set_renewals(&member, &[RenewalBehavior::Live]);
    set_renewals(&member, &[RenewalBehavior::Ignore; 8]);
    set_renewals(&member, &[RenewalBehavior::Revived]);
    let registration = open(&address).await;
    let is_late = |state: &RegistrationState| matches!(state, RegistrationState::Late { .. });
    wait_for_state(&registration, is_late).await;
    wait_for_state(&registration, |state| *state == registered(10, LEASE)).await;
    member.renewals.until(|frames| frames.len() >= 12).await;
    assert_eq!(*registration.state().borrow(), registered(10, LEASE));
}

#[tokio::test]
async fn dropped_registration_is_deregistered_in_the_background() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    drop(open(&address).await);
    let changes = until(&member.changes, |changes| changes.len() >= 4).await;
    assert_eq!(changes, ["register 5", "DRAINING 10 0", "deregister 10", "revoke 5"]);
    until(&member.renewals.streams, |streams| *streams == 0).await;
}

#[tokio::test]
async fn load_is_reported_again_after_a_new_registration() {
    let load = |load: u32| load.try_into().unwrap();
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let registration = open(&address).await;
    for number in [5, 6, 7] {
        registration.report_load(load(number));
    }
    let last = |loads: &Vec<Vec<u32>>| loads.last().is_some_and(|reported| *reported == [8]);
    until(&member.renewals.loads, last).await;
    set_renewals(&member, &[RenewalBehavior::Unknown]);
    wait_for_state(&registration, |state| *state == registered(20, LEASE + 1)).await;
    let count = member.renewals.loads.borrow().len();
    until(&member.renewals.loads, |loads| loads.len() > count && last(loads)).await;
    registration.close().await.unwrap();
}

#[tokio::test]
async fn close_and_drain_return_the_propagation() {
    let mut members = MockMembers::default();
    let (address, _) = members.start(&[]);
    let registration = open(&address).await;
    let wait = Propagate::from_ms(3_000).unwrap();
    let drained = registration.drain_propagated(None, wait).await.unwrap();
    assert_eq!(drained.value.propagation.unwrap().acknowledged_count, 3_000);
    let closed = registration.close_propagated(wait).await.unwrap();
    assert_eq!(closed.unwrap().acknowledged_count, 3_000);
}

#[tokio::test]
async fn registration_reports_denied_access_and_recovers_when_it_is_restored() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let registration = open(&address).await;
    assert_eq!(registration.failure(), None);
    set_renewals(&member, &[RenewalBehavior::Reject(Reason::Unauthenticated); 100]);
    wait_for_state(&registration, |state| matches!(state, RegistrationState::Late { .. })).await;
    let failure = registration.failure();
    assert!(matches!(failure, Some(Error::AccessDenied { .. })), "{failure:?}");
    let frames = member.renewals.frames.borrow().len();
    assert!(frames < 20, "{frames} attempts within the TTL");

    member.renewals.behaviors.lock().clear();
    wait_for_state(&registration, |state| *state == registered(10, LEASE)).await;
    assert_eq!(registration.failure(), None);
}

#[tokio::test]
async fn denied_registration_is_repeated_after_the_lease_has_expired() {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let registration = open(&address).await;
    let denied = [Reason::Unauthenticated, Reason::PermissionDenied].map(Behavior::Refuse);
    member.behaviors.lock().extend(denied);
    set_renewals(&member, &[RenewalBehavior::Unknown]);
    wait_for_state(&registration, |state| *state == registered(20, LEASE + 1)).await;
    assert_eq!(registration.failure(), None);
}
