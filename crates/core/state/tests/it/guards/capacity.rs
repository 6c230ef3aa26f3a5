//! Guards when the maximum number of guards is reached.

use quorate_model::{Availability, GuardCause, GuardScope, limits};
use quorate_state::{Limit, Outcome, Rejection};

use super::{Fleet, dropped, service};
use crate::samples::{drop_guard, raise_guard, set_availability, snapshot_round_trip, web_scope, zone_scope};

/// A node with raised guards for `count` services without instances.
fn with_guards(count: usize) -> Fleet {
    let mut fleet = Fleet::new();
    for number in 0..count {
        fleet
            .node
            .apply(&raise_guard(service(&format!("s{number}")), 86_400_000));
    }
    fleet
}

#[test]
fn more_than_10_000_guards_are_rejected() {
    let mut fleet = with_guards(limits::GUARDS_MAX);
    let limit = Limit::Guards;
    let over = Outcome::Rejected(Rejection::LimitExceeded { limit });
    for scope in [web_scope(), zone_scope("eu-1"), GuardScope::Cluster] {
        assert_eq!(fleet.node.apply_unchanged(&raise_guard(scope, 1)), over);
    }
    // Existing guards can still change, and be raised again.
    for command in [
        raise_guard(service("s7"), 1),
        drop_guard(service("s7")),
        raise_guard(service("s7"), 1),
    ] {
        assert_ne!(fleet.node.apply(&command).0, over);
    }
    assert_eq!(fleet.node.state.raised_guard_count(), limits::GUARDS_MAX);
    assert_eq!(snapshot_round_trip(&fleet.node.state), fleet.node.state);
}

#[test]
fn cluster_guard_is_raised_if_no_other_can_be_stored() {
    let mut fleet = with_guards(limits::GUARDS_MAX);
    fleet.add("default", "web", "", 2);
    fleet.add("default", "large", "", 100);
    assert_eq!(fleet.lapse(1_000, 0..2), [(GuardScope::Cluster, GuardCause::Floor)]);
    assert_eq!(fleet.resolvable_count(), 2);
    assert_eq!(snapshot_round_trip(&fleet.node.state), fleet.node.state);
    // It stands in for other guards, so that a small share of the whole cluster does not drop it.
    let (_, events) = fleet.node.apply(&set_availability("i1", Availability::Draining, None));
    assert_eq!(dropped(&events), vec![]);
    fleet.node.apply(&set_availability("i1", Availability::Enabled, None));
    assert_eq!(fleet.revive([0]), vec![]);
    assert_eq!(fleet.resolvable_count(), 2);
    assert_eq!(fleet.revive([1]), [GuardScope::Cluster]);
}

#[test]
fn stored_guard_can_be_raised_again_at_the_limit() {
    let mut fleet = with_guards(limits::GUARDS_MAX - 1);
    fleet.add("default", "web", "", 2);
    fleet.node.apply(&raise_guard(web_scope(), 1));
    fleet.node.apply(&drop_guard(web_scope()));
    assert_eq!(fleet.lapse(1_000, 0..2), [(web_scope(), GuardCause::Floor)]);
}
