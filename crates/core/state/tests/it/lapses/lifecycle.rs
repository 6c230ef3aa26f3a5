//! Lapse, revival and expiry of leases.

use quorate_model::LeaseId;
use quorate_state::{Command, Effect, Outcome};

use super::{lapsed, leased, passed};
use crate::samples::{grant_with_remove_after, lapse, revive, snapshot_round_trip};

#[test]
fn granting_a_lapsed_lease_again_does_not_revive_it() {
    let mut node = lapsed();
    let again = node.apply_unchanged(&grant_with_remove_after("pod", 30_000));
    let is_the_same = matches!(
        again,
        Outcome::LeaseGranted { id, effect: Effect::Unchanged, .. } if id == LeaseId::new(2)
    );
    assert!(is_the_same, "{again:?}");
    assert_eq!(node.state.lapsed_lease_count(), 1, "only a renewal revives it");
}

#[test]
fn lapse_at_the_maximum_time_can_be_revived_and_expires() {
    let mut node = leased();
    node.apply_stamped(u64::MAX, &lapse(&[(2, 2)]));
    assert_eq!(snapshot_round_trip(&node.state), node.state);
    node.apply(&revive(&[(2, 4)]));
    node.apply(&lapse(&[(2, 5)]));
    assert_eq!(snapshot_round_trip(&node.state), node.state);
    assert_eq!(node.apply(&Command::PassTime).0, passed(1));
    assert_eq!(node.state.instance_count(), 0);
}
