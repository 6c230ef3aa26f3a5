//! Effects of raised guards.

use quorate_model::{Availability, ClusterId, Epoch, GuardScope, InstancePatch, Liveness, LogIndex};
use quorate_state::{Command, Mutation};

use super::{Fleet, service};
use crate::samples::{
    clear_override, disable_target, drop_guard, key, namespace_scope, parts, raise_guard, register,
    register_with_lease, set_availability, set_override, snapshot_round_trip, spec_of, update, web_scope, zone_scope,
};

#[test]
fn guard_covers_recent_and_later_lapses_but_no_earlier_ones() {
    let mut fleet = Fleet::of_web(20);
    fleet.lapse(1_000, [0]);
    fleet.lapse(11_000, 1..6);
    assert_eq!(
        fleet.liveness(0),
        Liveness::Lapsed,
        "lapsed more than one TTL before the guard was raised"
    );
    fleet.lapse(300_000, [6]);
    assert_eq!(fleet.liveness(6), Liveness::Suspect);
    assert_eq!(fleet.raised()[0].suspect, 6);
    // Instances are suspect as long as the guard is raised, and lapsed after it drops.
    assert_eq!(fleet.liveness(1), Liveness::Suspect);
    fleet.node.state = snapshot_round_trip(&fleet.node.state);
    assert_eq!(fleet.resolvable_count(), 19);
    assert_eq!(
        fleet.pass_time(611_000),
        [web_scope(), namespace_scope(), GuardScope::Cluster]
    );
    assert_eq!(fleet.resolvable_count(), 13);
}

#[test]
fn suspect_instance_can_be_disabled_and_taken_over() {
    let mut fleet = Fleet::of_web(10);
    fleet.lapse(1_000, 0..5);
    fleet.node.apply(&set_availability("i0", Availability::Disabled, None));
    assert_eq!(fleet.resolvable_count(), 9);
    fleet.node.apply(&set_override(disable_target("i1"), 0));
    assert_eq!(fleet.resolvable_count(), 8);
    fleet.node.apply(&clear_override(disable_target("i1")));
    fleet.node.apply(&register("i2", spec_of(81, "other", 1)));
    assert_eq!(fleet.liveness(2), Liveness::Persistent);
    assert_eq!(fleet.resolvable_count(), 9);
}

#[test]
fn guard_postpones_expiry_until_it_drops() {
    let mut fleet = Fleet::of_web(10);
    fleet.lapse(1_000, [0]);
    fleet.lapse(11_000, 1..6);
    let instance_count = |fleet: &Fleet| fleet.node.state.instance_count();
    for ms in [31_000, 41_000, 71_000, 200_000, 600_000] {
        fleet.pass_time(ms);
        assert_eq!(instance_count(&fleet), 10, "at {ms}");
    }
    assert_eq!(fleet.pass_time(611_000).len(), 3);
    // It dropped at 611 s. All lapsed leases are retained for 30 s from then on, whether their instances were suspect
    // or not.
    fleet.pass_time(640_999);
    assert_eq!((instance_count(&fleet), fleet.resolvable_count()), (10, 4));
    fleet.pass_time(641_000);
    assert_eq!(instance_count(&fleet), 4);
    assert_eq!(fleet.node.state.hash(), fleet.node.state.recomputed_hash());
}

#[test]
fn dropped_guard_does_not_postpone_later_lapses() {
    let mut fleet = Fleet::of_web(40);
    fleet.lapse(1_000, 0..7);
    for scope in fleet.scopes() {
        fleet.node.apply_stamped(2_000, &drop_guard(scope));
    }
    fleet.lapse(20_000, [7]);
    fleet.pass_time(32_000);
    assert_eq!(fleet.node.state.instance_count(), 33, "30 s after the drop");
    fleet.pass_time(49_999);
    assert_eq!(fleet.node.state.instance_count(), 33);
    fleet.pass_time(50_000);
    assert_eq!(fleet.node.state.instance_count(), 32);
}

#[test]
fn lease_under_several_guards_expires_after_the_last_one_drops() {
    let mut fleet = Fleet::of_web(1);
    let lease = fleet.members[0].1;
    let mut in_other_service = register_with_lease("far", lease);
    if let Command::Mutate(Mutation::Register { key, .. }) = &mut in_other_service {
        key.service = "far".parse().expect("valid");
    }
    fleet.node.apply(&in_other_service);
    fleet.node.apply_stamped(1_000, &raise_guard(web_scope(), 100_000));
    fleet.node.apply(&raise_guard(service("far"), 200_000));
    fleet.lapse(1_000, [0]);
    fleet.pass_time(101_000);
    fleet.pass_time(160_000);
    assert_eq!(fleet.node.state.instance_count(), 2);
    fleet.pass_time(201_000);
    fleet.pass_time(230_999);
    assert_eq!(fleet.node.state.instance_count(), 2);
    fleet.pass_time(231_000);
    assert_eq!(fleet.node.state.instance_count(), 0);
}

#[test]
fn guard_survives_snapshot_and_restore() {
    let mut fleet = Fleet::of_web(10);
    fleet.lapse(1_000, 0..5);
    let old = fleet.node.state.clone();
    let restored = old.clone().into_restored(ClusterId::new(0xC9), Epoch::new(7), 0);
    for state in [snapshot_round_trip(&old), restored] {
        assert_eq!(state.hash(), state.recomputed_hash());
        fleet.node.state = state;
        assert_eq!((fleet.resolvable_count(), fleet.scopes().len()), (10, 3));
        fleet.node.state.advance(LogIndex::new(100));
        assert_eq!(fleet.revive(0..5).len(), 3);
    }
}

#[test]
fn instance_counts_in_its_new_zone_after_a_change() {
    let mut fleet = Fleet::new();
    fleet.add("default", "web", "eu-1", 10);
    fleet.lapse(1_000, 0..5);
    let suspect = |fleet: &Fleet, zone: &str| {
        let raised = fleet
            .raised()
            .into_iter()
            .find(|raised| raised.scope == zone_scope(zone));
        raised.map(|raised| (raised.suspect, raised.leased))
    };
    assert_eq!(suspect(&fleet, "eu-1"), Some((5, 10)));
    let mut locality = parts(80).locality;
    locality.zone = "eu-2".parse().ok();
    let patch = InstancePatch {
        locality: Some(locality),
        ..InstancePatch::default()
    };
    fleet.node.apply(&update("i0", None, patch));
    assert_eq!(suspect(&fleet, "eu-1"), Some((4, 9)));
    assert_eq!(suspect(&fleet, "eu-2"), None);
    assert_eq!(fleet.liveness(0), Liveness::Suspect, "by the guard of the service");
    assert_eq!(snapshot_round_trip(&fleet.node.state), fleet.node.state);
    assert!(fleet.node.state.instance(&key("i0")).is_some());
}
