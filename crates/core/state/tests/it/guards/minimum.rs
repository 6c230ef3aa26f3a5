//! The minimum of a service from feature level 1 on: there is none until an operator sets one.

use quorate_model::{FeatureLevel, GuardCause, GuardScope};
use quorate_state::Command;

use super::{Fleet, share};
use crate::samples::{
    LEADERSHIP, deregister, minimum_patch, namespace_scope, set_settings, snapshot_round_trip, web_scope,
};

const FLOOR: GuardCause = GuardCause::Floor;

#[test]
fn lapsed_instances_are_not_returned_without_a_minimum() {
    for count in 1..=4 {
        let mut fleet = Fleet::at_level(1, count);
        assert_eq!(fleet.lapse(1_000, 0..count), vec![], "{count}");
        assert_eq!(fleet.resolvable_count(), 0, "{count}");
    }
}

#[test]
fn guard_for_the_share_is_raised_without_a_minimum() {
    let mut fleet = Fleet::at_level(1, 5);
    let scopes = [web_scope(), namespace_scope(), GuardScope::Cluster];
    assert_eq!(fleet.lapse(1_000, 0..5), scopes.map(share));
    assert_eq!(fleet.resolvable_count(), 5);
}

#[test]
fn guard_for_the_minimum_drops_when_enough_instances_are_back() {
    let mut fleet = Fleet::at_level(1, 3);
    fleet.node.apply(&set_settings(minimum_patch(2), false));
    assert_eq!(fleet.lapse(1_000, 0..1), vec![]);
    assert_eq!(fleet.lapse(1_000, 1..3), [(web_scope(), FLOOR)]);
    assert_eq!(fleet.resolvable_count(), 3);
    assert_eq!(fleet.revive([0]), vec![]);
    assert_eq!(fleet.revive([1]), [web_scope()]);
    assert_eq!(fleet.resolvable_count(), 2);
}

#[test]
fn entries_from_before_the_raise_keep_the_implicit_minimum() {
    let mut fleet = Fleet::at_level(0, 3);
    assert_eq!(fleet.lapse(1_000, 0..3), [(web_scope(), FLOOR)]);
    let level = FeatureLevel::new(1);
    fleet.node.apply(&Command::RaiseFeatureLevel { by: LEADERSHIP, level });
    assert_eq!(fleet.resolvable_count(), 3);
    assert_eq!(snapshot_round_trip(&fleet.node.state), fleet.node.state);

    // The new rule applies from the next change of the service on.
    fleet.node.apply(&deregister("i0", None));
    assert_eq!((fleet.scopes(), fleet.resolvable_count()), (vec![], 0));
}
