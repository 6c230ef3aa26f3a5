//! Instances attached to leases: granted ones, and leases of a single registration.

use quorate_model::{LeaseId, Lifetime, limits};
use quorate_state::{Limit, Outcome, RegistrationChange, Rejection};

use super::{LAPSED, over, registered};
use crate::samples::{
    Node, batch, grant, key, lapse, register, register_with_lease, register_with_lifetime, register_with_ttl,
    snapshot_round_trip, spec_of, ttl,
};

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
