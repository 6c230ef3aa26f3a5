//! Conditions under which guards are raised.

use quorate_model::{Availability, GuardCause, GuardScope, Liveness, LogTime};

use super::{Fleet, dropped, share, share_percent};
use crate::samples::{
    deregister, disable_target, drop_guard, minimum_patch, namespace_scope, parts, register, set_availability,
    set_override, set_settings, snapshot_round_trip, spec, spec_of, web, web_scope, zone_out_target, zone_scope,
};

#[test]
fn service_guard_is_raised_with_the_entry_that_exceeds_15_percent() {
    let mut fleet = Fleet::of_web(40);
    // Other services are large enough that the share of the whole cluster is small.
    fleet.add("default", "other", "", 100);
    assert_eq!(fleet.lapse(1_000, 0..6), vec![], "15 % is not more");
    assert_eq!((fleet.resolvable_count(), fleet.liveness(0)), (34, Liveness::Lapsed));
    assert_eq!(fleet.lapse(1_000, 6..7), [share(web_scope())]);
    assert_eq!(fleet.resolvable_count(), 40);
    let [raised] = fleet.raised().try_into().expect("one guard");
    assert_eq!((raised.suspect, raised.leased), (7, 40));
    assert_eq!(raised.guard.raised_at, LogTime::from_ms(1_000));
    assert_eq!(raised.guard.drops_at, LogTime::from_ms(601_000), "ten minutes later");
    assert_eq!(raised.guard.revision, fleet.node.state.revision());
    assert_eq!(fleet.node.state.guards_of(&web()), [raised]);
    assert_eq!(snapshot_round_trip(&fleet.node.state), fleet.node.state);
    assert_eq!(fleet.node.state.hash(), fleet.node.state.recomputed_hash());
}

#[test]
fn lapses_within_one_ttl_count_together() {
    let mut fleet = Fleet::of_web(20);
    for number in 0..4 {
        assert_eq!(fleet.lapse(1_000 + number as u64, [number]), vec![]);
    }
    // The first lapse is no longer recent.
    assert_eq!(fleet.lapse(11_000, [4]), vec![]);
    let raised: Vec<_> = fleet.lapse(11_000, [5]).into_iter().map(|(scope, _)| scope).collect();
    assert_eq!(raised, [web_scope(), namespace_scope(), GuardScope::Cluster]);
    let liveness: Vec<_> = (0..7).map(|number| fleet.liveness(number)).collect();
    let suspect = [Liveness::Suspect; 5];
    assert_eq!(
        liveness,
        [&[Liveness::Lapsed], suspect.as_slice(), &[Liveness::Live]].concat()
    );
    assert_eq!(fleet.resolvable_count(), 19);
}

#[test]
fn share_setting_applies_to_the_service_only() {
    let mut fleet = Fleet::of_web(20);
    fleet.add("default", "other", "", 100);
    fleet.node.apply(&set_settings(share_percent(40), false));
    assert_eq!(fleet.lapse(1_000, 0..8), vec![]);
    assert_eq!(fleet.lapse(1_000, 8..9), [share(web_scope())]);

    let mut fleet = Fleet::of_web(20);
    fleet.node.apply(&set_settings(share_percent(100), false));
    let raised = fleet.lapse(1_000, 0..5);
    assert_eq!(raised, [share(namespace_scope()), share(GuardScope::Cluster)]);
}

#[test]
fn zone_guard_covers_instances_of_all_services() {
    let mut fleet = Fleet::new();
    for number in 0..10 {
        let namespace = if number % 2 == 0 { "default" } else { "other" };
        fleet.add(namespace, &format!("s{number}"), "eu-1", 1);
        fleet.add(namespace, &format!("s{number}"), "eu-2", 9);
    }
    let in_eu_1: Vec<usize> = (0..10).map(|number| number * 10).collect();
    assert_eq!(fleet.lapse(1_000, in_eu_1[..4].iter().copied()), vec![]);
    assert_eq!(fleet.lapse(1_000, [in_eu_1[4]]), [share(zone_scope("eu-1"))]);
    assert_eq!(fleet.liveness(in_eu_1[0]), Liveness::Suspect);
    let [raised] = fleet.raised().try_into().expect("one guard");
    assert_eq!((raised.suspect, raised.leased), (5, 10));
    // An instance in another zone lapses.
    fleet.lapse(1_000, [1]);
    assert_eq!(fleet.liveness(1), Liveness::Lapsed);
    let guards = fleet.node.state.guards_of(&fleet.members[0].0.service_key());
    assert_eq!(
        guards.len(),
        1,
        "guards of the zones of a service's instances are included"
    );
}

#[test]
fn namespace_guard_covers_all_its_services() {
    let mut fleet = Fleet::new();
    for number in 0..5 {
        fleet.add("small", &format!("s{number}"), "", 4);
    }
    fleet.add("default", "web", "", 100);
    let small = GuardScope::Namespace("small".parse().expect("valid"));
    assert_eq!(fleet.lapse(1_000, [0, 4, 8, 12]), vec![]);
    assert_eq!(fleet.lapse(1_000, [16]), [share(small)]);
    fleet.lapse(1_000, [20]);
    assert_eq!(
        (fleet.liveness(0), fleet.liveness(20)),
        (Liveness::Suspect, Liveness::Lapsed)
    );
    assert_eq!(fleet.node.state.guards_of(&web()), vec![]);
}

#[test]
fn cluster_guard_covers_all_namespaces() {
    let mut fleet = Fleet::new();
    for namespace in ["a", "b", "c"] {
        fleet.add(namespace, "web", "", 8);
    }
    assert_eq!(fleet.lapse(1_000, [0, 1, 8, 9]), vec![]);
    assert_eq!(fleet.lapse(1_000, [16]), [share(GuardScope::Cluster)]);
    assert_eq!(fleet.liveness(0), Liveness::Suspect);
    // The guard of the cluster also affects a service without instances.
    assert_eq!(fleet.node.state.guards_of(&web()).len(), 1);
}

#[test]
fn lapse_can_raise_guards_of_several_scopes() {
    let mut fleet = Fleet::new();
    fleet.add("default", "web", "eu-1", 10);
    let scopes = [web_scope(), zone_scope("eu-1"), namespace_scope(), GuardScope::Cluster];
    assert_eq!(fleet.lapse(1_000, 0..5), scopes.clone().map(share));
    assert_eq!(fleet.scopes(), scopes);
    assert_eq!(fleet.node.state.raised_guard_count(), 4);
    // Instances under several guards are returned until the last one drops.
    for scope in &scopes {
        assert_eq!(fleet.resolvable_count(), 10);
        fleet.node.apply(&drop_guard(scope.clone()));
    }
    assert_eq!(fleet.resolvable_count(), 5);
}

#[test]
fn guard_is_raised_before_lapses_empty_a_service_of_several_instances() {
    for (count, has_guard) in [(1, false), (2, true), (3, true), (4, true)] {
        // In one entry, and one by one within one TTL.
        let (mut at_once, mut one_by_one) = (Fleet::of_web(count), Fleet::of_web(count));
        let raised = at_once.lapse(1_000, 0..count);
        let expected: Vec<_> = has_guard
            .then(|| (web_scope(), GuardCause::Floor))
            .into_iter()
            .collect();
        assert_eq!(raised, expected, "{count}");
        assert_eq!(at_once.resolvable_count(), if has_guard { count } else { 0 });
        for number in 0..count {
            let raised = one_by_one.lapse(1_000 + number as u64, [number]);
            assert_eq!(
                raised.is_empty(),
                number + 1 < count || !has_guard,
                "{number} of {count}"
            );
        }
        assert_eq!(one_by_one.resolvable_count(), if has_guard { count } else { 0 });
    }
}

#[test]
fn late_lapse_of_the_last_instance_raises_no_guard() {
    let mut fleet = Fleet::of_web(2);
    fleet.lapse(1_000, [0]);
    assert_eq!(fleet.lapse(11_000, [1]), vec![]);
    assert_eq!(fleet.resolvable_count(), 0);
}

#[test]
fn persistent_instance_counts_as_remaining() {
    let mut fleet = Fleet::of_web(2);
    fleet.node.apply(&register("persistent", spec_of(80, "", 0)));
    assert_eq!(fleet.lapse(1_000, 0..2), vec![]);
    assert_eq!(fleet.resolvable_count(), 1);
}

#[test]
fn disabled_and_draining_instances_do_not_count_as_remaining() {
    // A service that is drained for its successor: its live instances are not returned by default.
    for excluded in [
        set_availability("persistent", Availability::Draining, None),
        set_availability("persistent", Availability::Disabled, None),
        set_override(disable_target("persistent"), 0),
        set_override(zone_out_target(None, "eu-1"), 0),
    ] {
        let mut fleet = Fleet::of_web(2);
        let mut zoned = parts(80);
        zoned.locality.zone = "eu-1".parse().ok();
        fleet.node.apply(&register("persistent", spec(zoned)));
        fleet.node.apply(&excluded);
        assert_eq!(fleet.resolvable_count(), 2);
        assert_eq!(
            fleet.lapse(1_000, 0..2),
            [(web_scope(), GuardCause::Floor)],
            "{excluded:?}"
        );
        assert_eq!(fleet.resolvable_count(), 2);
    }
    // An instance that was disabled before does not count as lost.
    let mut fleet = Fleet::of_web(2);
    fleet.node.apply(&set_availability("i0", Availability::Disabled, None));
    assert_eq!(fleet.lapse(1_000, 0..2), vec![]);
}

#[test]
fn guard_is_raised_below_the_protected_minimum() {
    let mut fleet = Fleet::of_web(5);
    fleet.node.apply(&set_settings(minimum_patch(4), false));
    assert_eq!(fleet.lapse(1_000, [0]), vec![]);
    assert_eq!(fleet.lapse(1_000, [1]), [(web_scope(), GuardCause::Floor)]);
    assert_eq!(fleet.resolvable_count(), 5);

    // The same if an earlier lapse is no longer recent.
    let mut fleet = Fleet::of_web(5);
    fleet.node.apply(&set_settings(minimum_patch(4), false));
    fleet.lapse(1_000, [0]);
    assert_eq!(fleet.lapse(21_000, [1]), [(web_scope(), GuardCause::Floor)]);
    assert_eq!((fleet.resolvable_count(), fleet.liveness(0)), (4, Liveness::Lapsed));

    // This also applies to a single instance.
    let mut fleet = Fleet::of_web(1);
    fleet.node.apply(&set_settings(minimum_patch(1), false));
    assert_eq!(fleet.lapse(1_000, [0]), [(web_scope(), GuardCause::Floor)]);
    assert_eq!(fleet.resolvable_count(), 1);
}

#[test]
fn guard_does_not_drop_while_the_minimum_needs_it() {
    // All but two instances have lapsed one by one, long ago.
    let mut fleet = Fleet::of_web(40);
    for number in 0..38 {
        assert_eq!(fleet.lapse(20_000 * number as u64, [number]), vec![]);
    }
    assert_eq!(fleet.resolvable_count(), 2);
    assert_eq!(fleet.lapse(900_000, 38..40), [(web_scope(), GuardCause::Floor)]);
    let patch = set_availability("i3", Availability::Draining, None);
    assert_eq!(dropped(&fleet.node.apply(&patch).1), vec![]);
    assert_eq!(dropped(&fleet.node.apply(&deregister("i4", None)).1), vec![]);
    assert_eq!(fleet.resolvable_count(), 2);
    // One live instance is enough, so that the other one is not returned any more.
    assert_eq!(fleet.revive([39]), [web_scope()]);
    assert_eq!(fleet.resolvable_count(), 1);

    // The same for a minimum of the service, with a guard that was raised for the share.
    let mut fleet = Fleet::of_web(100);
    fleet.node.apply(&set_settings(minimum_patch(95), false));
    let raised = fleet.lapse(1_000, 0..20);
    assert_eq!(raised[0], share(web_scope()));
    let back = fleet.revive(0..14);
    assert_eq!(back, [namespace_scope(), GuardScope::Cluster], "94 are live");
    assert_eq!(fleet.resolvable_count(), 100);
    assert_eq!(fleet.revive([14]), [web_scope()]);
    assert_eq!(fleet.resolvable_count(), 95);
}
