//! Drains with a time limit, and availability across registrations.

use quorate_model::{Availability, Endpoint, FeatureLevel, Generation, LeaseId, Lifetime, LogTime};
use quorate_state::{Command, Effect, Event, MutationOutcome, Outcome};

use super::{is_returned, lapsed, leased, passed};
use crate::samples::{
    Node, deregister, drain, key, lapse, register, register_with_lease, register_with_lifetime, set_availability,
    snapshot_round_trip, spec, spec_of, take_over, ttl,
};

#[test]
fn drained_instance_is_disabled_when_its_time_is_over() {
    let mut node = leased();
    let (outcome, events) = node.apply_stamped(5_000, &drain("a", 700));
    assert!(matches!(
        outcome,
        Outcome::Mutated(MutationOutcome::AvailabilitySet {
            effect: Effect::Changed,
            ..
        })
    ));
    assert_eq!(events.len(), 1);
    assert_eq!(node.state.next_due(), Some(LogTime::from_ms(5_700)));
    assert!(!is_returned(&node, "a"));
    node.state = snapshot_round_trip(&node.state);
    assert_eq!(node.apply_stamped(5_699, &Command::PassTime), (passed(0), vec![]));

    let (outcome, events) = node.apply_stamped(5_700, &Command::PassTime);
    assert_eq!(outcome, passed(1));
    let [Event::Put { instance, .. }] = events.as_slice() else {
        panic!("expected one Put, found {events:?}");
    };
    assert_eq!(
        (instance.availability(), instance.drains_until()),
        (Availability::Disabled, None)
    );
    assert_eq!(instance.generation(), Generation::new(3));
    assert_eq!(node.state.next_due(), None);
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
}

#[test]
fn repeated_drain_restarts_the_time_limit() {
    let mut node = leased();
    let end = |node: &Node| {
        node.state
            .instance(&key("a"))
            .unwrap()
            .drains_until()
            .map(LogTime::as_ms)
    };
    node.apply_stamped(5_000, &drain("a", 700));
    node.apply_stamped(5_100, &drain("a", 700));
    assert_eq!(
        (end(&node), node.state.next_due()),
        (Some(5_800), Some(LogTime::from_ms(5_800)))
    );
    for availability in [Availability::Draining, Availability::Enabled, Availability::Disabled] {
        node.apply(&drain("a", 700));
        node.apply(&set_availability("a", availability, None));
        assert_eq!((end(&node), node.state.next_due()), (None, None), "{availability}");
    }
    // Deregistration ends the drain.
    node.apply(&drain("a", 700));
    node.apply(&deregister("a", None));
    assert_eq!(node.apply_stamped(90_000, &Command::PassTime), (passed(0), vec![]));
}

#[test]
fn registration_neither_enables_an_instance_nor_ends_its_drain() {
    let registrations = [
        register_with_lease("a", 2),
        register_with_lifetime("a", spec_of(81, "", 0), Lifetime::Lease(LeaseId::new(2))),
        register_with_lifetime("a", spec_of(80, "pod", 1), Lifetime::Ttl(ttl(5_000))),
        register("a", spec_of(80, "pod", 1)),
        register("a", spec_of(80, "pod", 2)),
        take_over("a", spec_of(80, "other", 1)),
    ];
    for registration in &registrations {
        let mut node = leased();
        node.apply_stamped(5_000, &drain("a", 700));
        node.apply(registration);
        let instance = node.state.instance(&key("a")).unwrap();
        assert_eq!(instance.availability(), Availability::Draining, "{registration:?}");
        assert_eq!(
            instance.drains_until(),
            Some(LogTime::from_ms(5_700)),
            "{registration:?}"
        );
        node.apply_stamped(5_700, &Command::PassTime);
        node.apply(registration);
        let instance = node.state.instance(&key("a")).unwrap();
        assert_eq!(instance.availability(), Availability::Disabled, "{registration:?}");
    }
    // Taking over a lapsed id does not make it available either.
    let mut node = lapsed();
    node.apply(&set_availability("a", Availability::Disabled, None));
    node.apply(&register("a", spec_of(80, "other", 1)));
    assert!(!is_returned(&node, "a"));
}

#[test]
fn drain_stays_with_its_host_and_not_with_its_name() {
    let at = |address: &str, owner, incarnation| {
        let mut parts = spec_of(80, owner, incarnation).into_parts();
        let endpoint = Endpoint {
            address: address.parse().unwrap(),
            ..parts.endpoints.as_slice()[0].clone()
        };
        parts.endpoints = vec![endpoint].try_into().unwrap();
        spec(parts)
    };
    for (successor, is_enabled) in [
        (at("10.0.0.2", "pod", 1), false),
        (at("10.0.0.1", "pod", 2), false),
        (at("10.0.0.2", "pod", 2), true),
        (at("10.0.0.1", "other", 2), true),
    ] {
        let mut node = Node::at_level(FeatureLevel::DRAIN_HOLDERS);
        node.apply(&register("a", at("10.0.0.1", "pod", 1)));
        node.apply(&drain("a", 700));
        node.apply(&take_over("a", successor.clone()));
        assert_eq!(is_returned(&node, "a"), is_enabled, "{successor:?}");
    }
}

/// A node whose instance "a" of "pod" has got this command, and has then expired.
fn expired_after(command: &Command, level: u8, incarnation: u64) -> Node {
    let mut node = Node::at_level(FeatureLevel::new(level));
    let lifetime = Lifetime::Ttl(ttl(5_000));
    node.apply(&register_with_lifetime("a", spec_of(80, "pod", incarnation), lifetime));
    node.apply_stamped(1_000, command);
    node.apply_stamped(10_000, &lapse(&[(2, 2)]));
    node.apply_stamped(50_000, &Command::PassTime);
    assert_eq!(node.state.instance_count(), 0);
    assert_eq!(snapshot_round_trip(&node.state), node.state);
    node
}

#[test]
fn disable_outlasts_the_expiry_only_for_the_same_process() {
    let disable = set_availability("a", Availability::Disabled, None);
    for case @ (level, before, (owner, after), is_enabled) in [
        (4, 1, ("pod", 1), false),
        (4, 1, ("pod", 2), true),
        (4, 1, ("other", 1), true),
        (4, 0, ("pod", 0), true),
        (3, 1, ("pod", 1), true),
    ] {
        let mut node = expired_after(&disable, level, before);
        node.apply(&register("a", spec_of(80, owner, after)));
        assert_eq!(is_returned(&node, "a"), is_enabled, "{case:?}");
        node.apply(&deregister("a", None));
        node.apply(&register("a", spec_of(80, "pod", before)));
        assert!(is_returned(&node, "a"), "{case:?}");
        assert_eq!(node.state.hash(), node.state.recomputed_hash());
    }
}

#[test]
fn time_limit_of_a_drain_outlasts_the_expiry() {
    let mut node = expired_after(&drain("a", 60_000), 4, 1);
    node.apply(&register("a", spec_of(80, "pod", 1)));
    for (ms, expected) in [(60_999, Availability::Draining), (61_000, Availability::Disabled)] {
        node.apply_stamped(ms, &Command::PassTime);
        assert_eq!(node.state.instance(&key("a")).unwrap().availability(), expected);
    }
}
