//! Conditions under which guards are dropped.

use quorate_model::{GuardCause, GuardScope, Liveness, LogTime};
use quorate_state::{Effect, Outcome};

use super::{Fleet, dropped, share, share_percent};
use crate::samples::{
    deregister, drop_guard, namespace_scope, raise_guard, register, set_settings, snapshot_round_trip, spec_of,
    web_scope,
};

#[test]
fn guard_drops_below_two_thirds_of_its_share() {
    let mut fleet = Fleet::of_web(100);
    assert_eq!(fleet.lapse(1_000, 0..20).len(), 3);
    assert_eq!(fleet.revive(0..10), vec![], "10 % are not below 10 %");
    assert_eq!(fleet.resolvable_count(), 100);
    assert_eq!(
        fleet.revive(10..11),
        [web_scope(), namespace_scope(), GuardScope::Cluster]
    );
    assert_eq!(fleet.resolvable_count(), 91);
    assert_eq!(fleet.scopes(), vec![]);

    // The same applies to a share from the settings of the service.
    let mut fleet = Fleet::of_web(100);
    fleet.node.apply(&set_settings(share_percent(30), false));
    fleet.lapse(1_000, 0..40);
    let back = fleet.revive(0..21);
    assert!(back.contains(&web_scope()), "{back:?}");
}

#[test]
fn guard_drops_when_suspect_instances_are_removed_or_replaced() {
    let mut fleet = Fleet::of_web(100);
    fleet.lapse(1_000, 0..16);
    for number in 0..6 {
        let (_, events) = fleet.node.apply(&deregister(&format!("i{number}"), None));
        assert_eq!(dropped(&events), vec![]);
    }
    // 10 suspect instances of 94 are too many. After another owner has taken over one of them without a lease, 9 of 93
    // are left.
    let (_, events) = fleet.node.apply(&register("i6", spec_of(80, "other", 1)));
    assert_eq!(dropped(&events), [web_scope(), namespace_scope(), GuardScope::Cluster]);
}

#[test]
fn guard_dropped_by_operator_is_not_raised_for_the_same_lapses() {
    let mut fleet = Fleet::of_web(40);
    fleet.add("default", "other", "", 100);
    assert_eq!(fleet.lapse(1_000, 0..10), [share(web_scope())]);
    let (outcome, events) = fleet.node.apply(&drop_guard(web_scope()));
    assert_eq!((outcome, events.len()), (Outcome::GuardDropped { existed: true }, 1));
    assert_eq!((fleet.resolvable_count(), fleet.liveness(0)), (30, Liveness::Lapsed));
    assert_eq!(
        fleet.node.apply_unchanged(&drop_guard(web_scope())),
        Outcome::GuardDropped { existed: false }
    );

    // Within the same TTL, four more lapse. Only these count.
    assert_eq!(fleet.lapse(2_000, 10..14), vec![]);
    let back = fleet.node.state.clone();
    assert_eq!(fleet.lapse(2_000, 14..15).len(), 0, "5 of 40 are not more than 15 %");
    assert_eq!(fleet.lapse(2_000, 15..17), [share(web_scope())]);
    assert_eq!(
        (fleet.liveness(9), fleet.liveness(10)),
        (Liveness::Lapsed, Liveness::Suspect)
    );
    assert_eq!(fleet.raised()[0].suspect, 7);
    assert_eq!(snapshot_round_trip(&back), back);
}

#[test]
fn operator_can_raise_a_guard_before_any_lapse() {
    let mut fleet = Fleet::of_web(10);
    fleet.lapse(1_000, [0]);
    let (outcome, events) = fleet.node.apply_stamped(12_000, &raise_guard(web_scope(), 60_000));
    let effect = Effect::Changed;
    assert_eq!((outcome, events.len()), (Outcome::GuardRaised { effect }, 1));
    let effect = Effect::Unchanged;
    assert_eq!(
        fleet.node.apply_unchanged(&raise_guard(web_scope(), 60_000)),
        Outcome::GuardRaised { effect }
    );
    fleet.lapse(13_000, [1]);
    assert_eq!(
        (fleet.liveness(0), fleet.liveness(1)),
        (Liveness::Lapsed, Liveness::Suspect)
    );
    // It is not dropped when all instances are live again.
    assert_eq!(fleet.revive([1]), vec![]);
    assert_eq!(fleet.scopes(), [web_scope()]);
    // Raising it again extends it. It remains the same guard.
    let before = fleet.raised()[0].guard;
    fleet.node.apply_stamped(20_000, &raise_guard(web_scope(), 60_000));
    let guard = fleet.raised()[0].guard;
    assert_eq!((guard.revision, guard.raised_at), (before.revision, before.raised_at));
    assert_eq!(
        (guard.cause, guard.drops_at),
        (GuardCause::Operator, LogTime::from_ms(80_000))
    );
    assert_eq!(fleet.pass_time(79_999), vec![]);
    assert_eq!(fleet.pass_time(80_000), [web_scope()]);
}

#[test]
fn guard_extended_by_operator_does_not_drop_after_recovery() {
    let mut fleet = Fleet::of_web(10);
    fleet.lapse(1_000, 0..5);
    fleet.node.apply(&raise_guard(web_scope(), 86_400_000));
    assert_eq!(fleet.raised()[0].guard.cause, GuardCause::Operator);
    assert_eq!(fleet.resolvable_count(), 10, "suspect instances stay suspect");
    assert_eq!(fleet.revive(0..5), [namespace_scope(), GuardScope::Cluster]);
    assert_eq!(fleet.scopes(), [web_scope()]);
}
