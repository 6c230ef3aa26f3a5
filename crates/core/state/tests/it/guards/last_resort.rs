//! From feature level 5 on, the instances of an automatic guard are the last resort of their service.

use quorate_model::{FeatureLevel, GuardScope, LeaseId, Liveness, Revision};
use quorate_state::{Command, QuotaLimits};

use super::Fleet;
use crate::{
    governance::set_minimum,
    samples::{LEADERSHIP, minimum_patch, raise_guard, set_settings, web_scope},
};

#[test]
fn guarded_instances_are_returned_only_while_no_instance_is_live() {
    let mut fleet = Fleet::at_level(5, 10);
    assert_ne!(fleet.lapse(1_000, 0..9), []);
    assert_eq!(fleet.resolvable_count(), 1);
    fleet.lapse(2_000, [9]);
    assert_eq!((fleet.resolvable_count(), fleet.liveness(0)), (10, Liveness::Suspect));

    fleet.add("default", "web", "", 1);
    assert_eq!((fleet.resolvable_count(), fleet.liveness(0)), (1, Liveness::Lapsed));
    fleet.pass_time(120_000);
    assert_eq!(
        fleet.node.state.instance_count(),
        11,
        "the guard keeps them from expiring"
    );
}

#[test]
fn either_minimum_brings_the_guarded_instances_back() {
    for setting in [set_minimum("web", 3), set_settings(minimum_patch(3), false)] {
        let mut fleet = Fleet::at_level(5, 20);
        fleet.node.apply(&setting);
        fleet.lapse(1_000, 0..17);
        assert_eq!(fleet.resolvable_count(), 3);
        fleet.lapse(1_000, [17]);
        assert_eq!(fleet.resolvable_count(), 20);
    }
}

#[test]
fn guard_of_an_operator_returns_all_instances_beside_an_automatic_one() {
    for scope in [web_scope(), GuardScope::Cluster] {
        let mut fleet = Fleet::at_level(5, 10);
        fleet.node.apply(&raise_guard(scope, 60_000));
        fleet.lapse(1_000, 0..5);
        assert_eq!(fleet.resolvable_count(), 10);
    }
}

#[test]
fn live_node_does_not_replace_the_guarded_records_of_other_nodes() {
    let mut fleet = Fleet::at_level(5, 0);
    fleet.add("consul", "nodes", "", 6);
    fleet.lapse(1_000, 0..5);
    assert_eq!(fleet.liveness(0), Liveness::Suspect);
}

#[test]
fn lapsed_instance_of_another_namespace_gives_way_in_a_shared_quota() {
    let mut fleet = Fleet::at_level(5, 0);
    fleet.add("a", "web", "", 1);
    fleet.add("ci-1", "web", "", 1);
    fleet.lapse(1_000, 0..2);
    let limits = QuotaLimits {
        instances: Some(1),
        ..QuotaLimits::default()
    };
    fleet.node.apply(&Command::SetQuota("ci-*/*".parse().unwrap(), limits));
    fleet.add("ci-2", "web", "", 1);
    let exists = |(key, _): &(_, _)| fleet.node.state.instance(key).is_some();
    assert_eq!(
        fleet.members.iter().map(exists).collect::<Vec<_>>(),
        [true, false, true]
    );
}

#[test]
fn raise_of_the_level_tells_watchers_that_guarded_instances_have_left() {
    let mut fleet = Fleet::at_level(4, 10);
    fleet.lapse(1_000, 0..5);
    assert_eq!(fleet.resolvable_count(), 10);
    let level = FeatureLevel::LAST_RESORT;
    let (_, events) = fleet.node.apply(&Command::RaiseFeatureLevel { by: LEADERSHIP, level });
    assert_eq!((fleet.resolvable_count(), events.len()), (5, 1));
}

#[test]
fn leases_from_a_backup_lapse_without_a_guard() {
    let mut fleet = Fleet::at_level(5, 10);
    let leases = fleet.leases(0..10).into_iter();
    let leases = leases
        .map(|(id, since)| (LeaseId::new(id), Revision::new(since)))
        .collect();
    let command = Command::LapseRestoredLeases { by: LEADERSHIP, leases };
    assert_eq!(Command::decode(&command.encode().unwrap()).unwrap(), command);
    fleet.node.apply_stamped(1_000, &command);
    assert_eq!((fleet.scopes(), fleet.resolvable_count()), (vec![], 0));
}

#[test]
fn all_guards_end_when_their_instances_return_in_one_entry() {
    let mut fleet = Fleet::at_level(5, 0);
    for number in 0..200 {
        fleet.add("default", &format!("s{number}"), "", 5);
    }
    for first in (0..1_000).step_by(250) {
        fleet.lapse(1_000, first..first + 250);
    }
    assert_eq!(fleet.scopes().len(), 202);
    fleet.revive(0..1_000);
    assert_eq!(fleet.scopes(), []);
}
