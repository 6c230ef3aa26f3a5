//! Unguarded leases: guards neither count nor keep their instances.

use quorate_model::{GuardCause, GuardScope, Liveness, old_rules};
use quorate_state::Sender;

use super::Fleet;
use crate::samples::{
    Node, grant_unguarded, key, lapse, minimum_patch, raise_guard, register_with_lease, set_settings,
    snapshot_round_trip, web_scope,
};

/// A fleet with `ordinary` instances of `web`, followed by `unguarded` ones.
fn fleet(ordinary: usize, unguarded: usize) -> Fleet {
    let mut fleet = Fleet::at_level(old_rules::UNGUARDED_LEASES.get(), ordinary);
    for number in 0..unguarded {
        let (name, lease) = (format!("u{number}"), fleet.node.state.revision().get() + 1);
        fleet.node.apply(&grant_unguarded(&name));
        fleet.node.apply(&register_with_lease(&name, lease));
        fleet.members.push((key(&name), lease));
    }
    fleet
}

/// A lapsed lease with an instance, and a live one with a grantor.
pub(crate) fn populated() -> Node {
    let mut node = Node::at_level(old_rules::UNGUARDED_LEASES);
    node.apply(&grant_unguarded("pod"));
    node.apply(&register_with_lease("a", 2));
    node.apply_stamped(300, &lapse(&[(2, 2)]));
    node.apply_from(Sender::Administrator, &grant_unguarded("sync"));
    node
}

#[test]
fn lapses_of_unguarded_leases_raise_no_guard_and_keep_no_other_instance() {
    let mut fleet = fleet(2, 20);
    assert_eq!(fleet.lapse(1_000, 2..22), []);
    assert_eq!(fleet.lapse(1_001, [0]), []);
    assert_eq!(fleet.resolvable_count(), 1);
    fleet.revive(2..22);
    assert_eq!(fleet.resolvable_count(), 21);
}

#[test]
fn unguarded_instances_are_not_in_the_total() {
    let mut fleet = fleet(10, 100);
    assert!(fleet.lapse(1_000, 0..5).contains(&(web_scope(), GuardCause::Share)));
    assert!(fleet.raised().iter().all(|it| (it.suspect, it.leased) == (5, 10)));
}

#[test]
fn unguarded_instances_do_not_count_towards_the_protected_minimum() {
    let mut fleet = fleet(1, 3);
    fleet.node.apply(&set_settings(minimum_patch(1), false));
    assert_eq!(fleet.lapse(1_000, [1]), []);
    assert_eq!(fleet.lapse(1_001, [0]), [(web_scope(), GuardCause::Floor)]);
}

#[test]
fn guard_neither_keeps_an_unguarded_instance_nor_postpones_its_removal() {
    let mut fleet = fleet(1, 1);
    fleet.node.apply(&raise_guard(GuardScope::Cluster, 600_000));
    fleet.lapse(1_000, 0..2);
    assert_eq!(
        [0, 1].map(|number| fleet.liveness(number)),
        [Liveness::Suspect, Liveness::Lapsed]
    );
    assert_eq!(snapshot_round_trip(&fleet.node.state), fleet.node.state);

    let exists = |fleet: &Fleet| [0, 1].map(|number| fleet.node.state.instance(&fleet.members[number].0).is_some());
    fleet.pass_time(30_999);
    assert_eq!(exists(&fleet), [true, true]);
    fleet.pass_time(31_000);
    assert_eq!(exists(&fleet), [true, false]);
}
