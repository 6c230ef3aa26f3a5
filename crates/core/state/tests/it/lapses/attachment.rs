//! Instances attached to leases: granted ones, and leases of a single registration.

use quorate_model::{Generation, Holder, LeaseId, LeaseKind, Lifetime, limits};
use quorate_state::{Command, LeaseRecord, Limit, Outcome, RegistrationChange, Rejection};

use super::{LAPSED, REVIVED, generation_of, is_returned, lapsed, lease_of, leased, over, registered, rejected};
use crate::samples::{
    Node, batch, deregister, grant, key, lapse, register, register_with_lease, register_with_lifetime,
    register_with_ttl, revive, revoke, snapshot_round_trip, spec_of, take_over, ttl,
};

#[test]
fn registration_with_ttl_creates_and_removes_its_own_lease() {
    let mut node = Node::bootstrapped();
    let (outcome, _) = node.apply(&register_with_ttl("a", 10_000));
    assert_eq!(outcome, registered(2, 2, RegistrationChange::Created, 2));
    let lease = node.state.lease(LeaseId::new(2)).unwrap().lease().clone();
    assert_eq!(
        (lease.kind, lease.ttl, lease.remove_after.as_ms()),
        (LeaseKind::Own, ttl(10_000), 20_000)
    );
    assert_eq!(lease.owner, None);

    node.apply(&deregister("a", None));
    assert_eq!(node.state.lease_count(), 0);
    assert_eq!(node.state.hash(), Node::bootstrapped().state.hash());
}

#[test]
fn repeated_registration_reuses_its_lease_unless_the_ttl_changes() {
    let mut node = Node::bootstrapped();
    let spec = spec_of(80, "pod", 1);
    let with = |ttl_ms| register_with_lifetime("a", spec.clone(), Lifetime::Ttl(ttl(ttl_ms)));
    node.apply(&with(10_000));
    assert_eq!(
        node.apply_unchanged(&with(10_000)),
        registered(2, 2, RegistrationChange::Unchanged, 2)
    );
    let other_content = register_with_lifetime("a", spec_of(81, "pod", 1), Lifetime::Ttl(ttl(10_000)));
    assert_eq!(
        node.apply(&other_content).0,
        registered(2, 4, RegistrationChange::Updated, 2)
    );

    assert_eq!(
        node.apply(&with(20_000)).0,
        registered(2, 5, RegistrationChange::Updated, 5)
    );
    assert_eq!((node.state.lease(LeaseId::new(2)), node.state.lease_count()), (None, 1));
    // After a restart of the owner, the old lease is not reused.
    let restarted = register_with_lifetime("a", spec_of(80, "pod", 2), Lifetime::Ttl(ttl(20_000)));
    assert_eq!(
        node.apply(&restarted).0,
        registered(6, 6, RegistrationChange::Restarted, 6)
    );
    assert_eq!(
        node.apply_unchanged(&lapse(&[(5, 5)])),
        Outcome::LeasesLapsed { count: 0 }
    );
    // A persistent registration needs no lease.
    assert_eq!(
        node.apply(&register("a", spec_of(80, "pod", 2))).0,
        registered(6, 8, RegistrationChange::Updated, 0)
    );
    assert_eq!(node.state.lease_count(), 0);
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
}

#[test]
fn registration_can_move_to_another_lease() {
    let mut node = leased();
    let own = register_with_lifetime("a", spec_of(80, "pod", 1), Lifetime::Ttl(ttl(10_000)));
    assert_eq!(node.apply(&own).0, registered(3, 4, RegistrationChange::Updated, 4));
    let of = |node: &Node, id| node.state.lease(LeaseId::new(id)).map(LeaseRecord::instance_count);
    assert_eq!(
        (of(&node, 2), of(&node, 4)),
        (Some(0), Some(1)),
        "a granted lease stays"
    );
    assert_eq!(
        node.apply(&register_with_lease("a", 2)).0,
        registered(3, 5, RegistrationChange::Updated, 2)
    );
    assert_eq!(
        (of(&node, 2), of(&node, 4)),
        (Some(1), None),
        "a lease of a single registration is removed"
    );
}

#[test]
fn one_entry_creates_one_lease() {
    // Lease ids are revisions, so that a second lease needs another entry.
    let mut node = Node::bootstrapped();
    let both = batch(
        None,
        vec![register_with_ttl("a", 10_000), register_with_ttl("b", 10_000)],
    );
    let Outcome::Batch(outcomes) = node.apply(&both).0 else {
        panic!("not a batch");
    };
    assert!(outcomes[0].is_ok());
    let limit = Limit::Leases;
    assert_eq!(outcomes[1], Err(Rejection::LimitExceeded { limit }));
    assert!(node.state.instance(&key("b")).is_none());
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
}

#[test]
fn registration_with_a_lease_gets_its_holder() {
    let mut node = leased();
    let holder = Holder {
        owner: Some("pod".parse().unwrap()),
        incarnation: 1.try_into().ok(),
    };
    let instance = node.state.instance(&key("a")).unwrap();
    assert_eq!(
        *instance.spec().holder(),
        holder,
        "a registration with a lease may omit the holder"
    );
    // With and without an explicit holder.
    let explicit = register_with_lifetime("a", spec_of(80, "pod", 1), Lifetime::Lease(LeaseId::new(2)));
    for again in [explicit, register_with_lease("a", 2)] {
        assert_eq!(
            node.apply_unchanged(&again),
            registered(3, 3, RegistrationChange::Unchanged, 2)
        );
    }
    // With another spec, it is an update.
    let other = register_with_lifetime("a", spec_of(81, "", 0), Lifetime::Lease(LeaseId::new(2)));
    let revision = node.state.revision().get() + 1;
    assert_eq!(
        node.apply(&other).0,
        registered(3, revision, RegistrationChange::Updated, 2)
    );
}

#[test]
fn registration_with_another_holder_than_the_lease_is_rejected() {
    let mut node = leased();
    for (owner, incarnation) in [("other", 1), ("pod", 2), ("pod", 0), ("", 1)] {
        let wrong = register_with_lifetime("b", spec_of(80, owner, incarnation), Lifetime::Lease(LeaseId::new(2)));
        let outcome = node.apply_unchanged(&wrong);
        assert!(
            matches!(outcome, Outcome::Rejected(Rejection::Invalid { .. })),
            "{owner} {incarnation}: {outcome:?}"
        );
    }
}

#[test]
fn registration_with_a_missing_or_lapsed_lease_is_rejected() {
    let mut node = lapsed();
    assert_eq!(
        node.apply_unchanged(&register_with_lease("b", 9)),
        rejected(Rejection::LeaseNotFound)
    );
    assert_eq!(
        node.apply_unchanged(&register_with_lease("b", 2)),
        rejected(Rejection::LeaseLapsed)
    );
    assert_eq!(
        node.apply_unchanged(&register_with_lease("a", 2)),
        rejected(Rejection::LeaseLapsed)
    );
    node.apply(&revive(&[(2, 4)]));
    assert!(matches!(
        node.apply(&register_with_lease("b", 2)).0,
        Outcome::Mutated(_)
    ));
}

#[test]
fn lease_has_up_to_256_instances() {
    let mut node = Node::bootstrapped();
    node.apply(&grant("pod", 1));
    for number in 0..limits::INSTANCES_PER_LEASE_MAX {
        let (outcome, _) = node.apply(&register_with_lease(&format!("i{number}"), 2));
        assert!(matches!(outcome, Outcome::Mutated(_)), "{number}: {outcome:?}");
    }
    let one_more = register_with_lease("one-more", 2);
    assert_eq!(node.apply_unchanged(&one_more), over(Limit::InstancesPerLease));
    // Attached instances can still change, and be registered again.
    let (repeated, changed) = (
        register_with_lease("i7", 2),
        register_with_lifetime("i7", spec_of(81, "", 0), Lifetime::Lease(LeaseId::new(2))),
    );
    assert!(matches!(node.apply_unchanged(&repeated), Outcome::Mutated(_)));
    assert!(matches!(node.apply(&changed).0, Outcome::Mutated(_)));
    // An instance that is removed or becomes persistent frees capacity.
    node.apply(&register("i8", spec_of(80, "pod", 1)));
    assert!(matches!(node.apply(&one_more).0, Outcome::Mutated(_)));
    assert_eq!(
        node.apply_unchanged(&register_with_lease("i8", 2)),
        over(Limit::InstancesPerLease)
    );
    let record = node.state.lease(LeaseId::new(2)).unwrap();
    assert_eq!(record.instance_count(), 256);
    assert_eq!(node.state.lease_instances(LeaseId::new(2)).count(), 256);

    // All instances lapse in one entry.
    let (outcome, events) = node.apply(&lapse(&[(2, 2)]));
    let puts = events.iter().filter(|event| event.instance_key().is_some()).count();
    assert_eq!((outcome, puts), (LAPSED, 256));
    assert_eq!(snapshot_round_trip(&node.state), node.state);
}

#[test]
fn lapsed_id_can_be_taken_by_another_owner() {
    let mut node = leased();
    let other = register("a", spec_of(81, "other", 7));
    let owner = Some("pod".parse().unwrap());
    assert_eq!(
        node.apply_unchanged(&other),
        rejected(Rejection::AlreadyExists { owner }),
        "the lease is live"
    );

    let mut node = lapsed();
    assert_eq!(node.apply(&other).0, registered(5, 5, RegistrationChange::TakenOver, 0));
    assert!(is_returned(&node, "a"));
    // The lease is no longer related to the instance: neither its revival nor its removal affects it.
    let (outcome, events) = node.apply(&revive(&[(2, 4)]));
    assert_eq!((outcome, events), (REVIVED, vec![]));
    node.apply(&revoke(2));
    assert_eq!(generation_of(&node, "a"), 5);
}

#[test]
fn same_incarnation_gets_a_new_generation_after_a_lapse() {
    let mut node = lapsed();
    // A client that saw the lapse must be able to distinguish the new registration from the old one.
    let again = register("a", spec_of(80, "pod", 1));
    assert_eq!(node.apply(&again).0, registered(5, 5, RegistrationChange::Restarted, 0));
    let stale = deregister("a", Some(3));
    let current = Generation::new(5);
    assert_eq!(
        node.apply_unchanged(&stale),
        rejected(Rejection::StaleGeneration { current })
    );
}

#[test]
fn restart_detaches_the_instance_from_the_old_lease() {
    let mut node = leased();
    node.apply(&grant("pod", 2));
    let restarted = node.apply(&register_with_lease("a", 4)).0;
    assert_eq!(restarted, registered(5, 5, RegistrationChange::Restarted, 4));
    assert_eq!(lease_of(&node, "a"), 4);

    let (outcome, events) = node.apply_stamped(20_000, &lapse(&[(2, 2)]));
    assert_eq!((outcome, events), (LAPSED, vec![]));
    assert!(is_returned(&node, "a"));
    let (_, events) = node.apply_stamped(90_000, &Command::PassTime);
    assert_eq!(events, vec![]);
    assert_eq!(
        (node.state.lease(LeaseId::new(2)), generation_of(&node, "a")),
        (None, 5)
    );
}

#[test]
fn takeover_detaches_the_instance_from_its_lease() {
    let mut node = leased();
    assert_eq!(
        node.apply(&take_over("a", spec_of(80, "other", 1))).0,
        registered(4, 4, RegistrationChange::TakenOver, 0)
    );
    let (outcome, events) = node.apply(&lapse(&[(2, 2)]));
    assert_eq!((outcome, events), (LAPSED, vec![]));
    assert_eq!(
        node.apply(&revoke(2)),
        (Outcome::LeaseRevoked { existed: true }, vec![])
    );
    assert!(is_returned(&node, "a"));
}
