//! Leases at their limits.

use quorate_model::{LeaseTtl, RemoveAfter};

use super::*;
use crate::MutationOutcome;

fn lease(id: u64) -> LeaseRecord {
    let lease = Lease {
        id: LeaseId::new(id),
        owner: None,
        incarnation: id.try_into().unwrap(),
        ttl: LeaseTtl::default(),
        remove_after: RemoveAfter::default_for(LeaseTtl::default()),
        kind: LeaseKind::Granted,
        granted_at_ms: 0,
    };
    LeaseRecord::new(lease, Sequence::FIRST, Revision::new(id))
}

fn key(lease: u64, sequence: u64, part: u32) -> OutcomeKey {
    OutcomeKey {
        lease: LeaseId::new(lease),
        sequence: sequence.try_into().unwrap(),
        part,
    }
}

fn outcome() -> RetainedOutcome {
    RetainedOutcome {
        digest: 7,
        outcome: Ok(MutationOutcome::Deregistered { existed: true }),
    }
}

fn over(limit: Limit) -> Result<(), Rejection> {
    Err(Rejection::LimitExceeded { limit })
}

/// Retains an outcome if there is capacity.
fn retain(leases: &mut Leases, key: OutcomeKey) -> Result<(), Rejection> {
    leases.check_outcome_capacity(key.lease)?;
    assert!(leases.retain_outcome(key, outcome()));
    Ok(())
}

#[test]
fn default_limit_is_a_million_leases() {
    assert_eq!(Leases::default().limits.leases, 1_048_576);
}

#[test]
fn leases_over_the_limit_of_their_token_are_rejected() {
    let mut leases = Leases::with_limits(LeaseLimits {
        leases: 2,
        ..LeaseLimits::default()
    });
    assert_eq!(leases.insert(lease(1)), Ok(()));
    assert_eq!(leases.insert(lease(2)), Ok(()));
    assert_eq!(leases.check_capacity(None, 1), over(Limit::Leases));
    assert_eq!(leases.check_capacity(Some(TokenId::from_random(1)), 1), Ok(()));
    assert!(leases.remove(LeaseId::new(1)).is_some());
    assert_eq!(leases.check_capacity(None, 1), Ok(()));
    assert_eq!(leases.insert(lease(3)), Ok(()));
    assert_eq!(leases.len(), 2);
}

#[test]
fn insert_rejects_a_second_lease_of_an_id_or_holder() {
    let mut leases = Leases::default();
    assert_eq!(leases.insert(lease(1)), Ok(()));
    assert_eq!(leases.insert(lease(1)), over(Limit::Leases));
    let mut other_id = Lease::clone(lease(1).lease());
    other_id.id = LeaseId::new(2);
    assert_eq!(
        leases.insert(LeaseRecord::new(other_id, Sequence::FIRST, Revision::new(2))),
        over(Limit::Leases)
    );
}

#[test]
fn outcomes_over_the_limit_of_lease_or_cluster_are_rejected() {
    let mut leases = Leases::with_limits(LeaseLimits {
        outcomes: 3,
        outcomes_per_lease: 2,
        ..LeaseLimits::default()
    });
    leases.insert(lease(1)).unwrap();
    leases.insert(lease(2)).unwrap();
    assert_eq!(retain(&mut leases, key(1, 1, 0)), Ok(()));
    assert_eq!(retain(&mut leases, key(1, 1, 1)), Ok(()));
    assert_eq!(retain(&mut leases, key(1, 2, 0)), over(Limit::RetainedOutcomesPerLease));
    assert_eq!(retain(&mut leases, key(2, 1, 0)), Ok(()));
    assert_eq!(retain(&mut leases, key(2, 2, 0)), over(Limit::RetainedOutcomes));

    assert_eq!(leases.remove_outcome(&key(1, 1, 0)), Some(outcome()));
    assert_eq!(retain(&mut leases, key(2, 2, 0)), Ok(()));
    assert_eq!(leases.get(LeaseId::new(1)).unwrap().retained_outcome_count(), 1);
    assert_eq!(leases.outcome_count(), 3);
}

#[test]
fn outcome_is_retained_once_and_only_within_the_window() {
    let mut leases = Leases::default();
    assert!(!leases.retain_outcome(key(1, 1, 0), outcome()));
    leases.insert(lease(1)).unwrap();
    assert!(leases.retain_outcome(key(1, 1, 0), outcome()));
    assert!(!leases.retain_outcome(key(1, 1, 0), outcome()));
    leases.move_window(LeaseId::new(1), 5.try_into().unwrap());
    assert!(!leases.retain_outcome(key(1, 4, 0), outcome()));
    assert!(leases.retain_outcome(key(1, 5, 0), outcome()));
}

#[test]
fn outcomes_below_returns_keys_of_one_lease_only() {
    let mut leases = Leases::default();
    for id in 1..4 {
        leases.insert(lease(id)).unwrap();
        leases.retain_outcome(key(id, 1, 0), outcome());
        leases.retain_outcome(key(id, 1, u32::MAX), outcome());
        leases.retain_outcome(key(id, u64::MAX, 0), outcome());
    }
    let below = |end: Option<u64>| leases.outcomes_below(LeaseId::new(2), end.map(|end| end.try_into().unwrap()));
    assert_eq!(below(None), [key(2, 1, 0), key(2, 1, u32::MAX), key(2, u64::MAX, 0)]);
    assert_eq!(below(Some(2)), [key(2, 1, 0), key(2, 1, u32::MAX)]);
    assert_eq!(below(Some(1)), []);
}
