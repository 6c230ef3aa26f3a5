//! Commands of operators: overrides and settings.

use quorate_model::{Availability, EffectiveState, InstanceSpec, OverrideKind, SpecParts, Weight, limits};
use quorate_state::{Command, Effect, EffectiveStates, Event, Limit, Outcome, Rejection};

use crate::samples::{
    Node, disable_target, key, minimum_patch, parts, register, set_override, set_settings, spec, spec_of, web,
    weight_target, zone_out_target,
};

/// A spec with a zone.
fn in_zone(zone: &str) -> InstanceSpec {
    let mut parts: SpecParts = parts(80);
    parts.locality.zone = Some(zone.parse().expect("valid"));
    spec(parts)
}

fn effective_state(node: &Node, id: &str) -> EffectiveState {
    let instance = node.state.instance(&key(id)).expect("it exists");
    node.state.effective_states(&web()).effective_state(&instance)
}

fn kinds(node: &Node, id: &str) -> Vec<OverrideKind> {
    effective_state(node, id).overrides.iter().collect()
}

#[test]
fn overrides_affect_only_their_targets() {
    let mut node = Node::bootstrapped();
    node.apply(&register("a", in_zone("eu-1")));
    node.apply(&register("b", in_zone("eu-2")));
    node.apply(&register("c", spec_of(80, "", 0)));
    node.apply(&set_override(weight_target("a"), 0));
    node.apply(&set_override(zone_out_target(None, "eu-1"), 0));
    node.apply(&set_override(zone_out_target(Some("web"), "eu-2"), 0));
    node.apply(&set_override(zone_out_target(Some("api"), "eu-2"), 0));

    assert_eq!(kinds(&node, "a"), [OverrideKind::Weight, OverrideKind::ZoneOut]);
    assert_eq!(effective_state(&node, "a").weight, Weight::new(7));
    assert_eq!(kinds(&node, "b"), [OverrideKind::ZoneOut]);
    assert_eq!(effective_state(&node, "b").weight, Weight::default());
    assert_eq!(kinds(&node, "c"), []);
    assert_eq!(effective_state(&node, "c").availability, Availability::Enabled);

    let mut elsewhere = web();
    elsewhere.namespace = "other".parse().unwrap();
    assert_eq!(node.state.effective_states(&elsewhere), EffectiveStates::default());
}

#[test]
fn repeated_override_without_a_change_has_no_event() {
    let mut node = Node::bootstrapped();
    let set = |revision: u64, effect| Outcome::OverrideSet {
        revision: quorate_model::Revision::new(revision),
        effect,
    };
    let (outcome, events) = node.apply(&set_override(weight_target("a"), 0));
    assert_eq!(outcome, set(2, Effect::Changed));
    let [
        Event::OverrideSet {
            current,
            previous: None,
        },
    ] = events.as_slice()
    else {
        panic!("expected one override, found {events:?}");
    };
    let mut late = set_override(weight_target("a"), 0);
    if let Command::SetOverride { set_at_ms, .. } = &mut late {
        *set_at_ms += 1;
    }
    assert_eq!(node.apply_unchanged(&late), set(2, Effect::Unchanged));
    // A new expiry is a change.
    let (outcome, events) = node.apply(&set_override(weight_target("a"), 5));
    assert_eq!(outcome, set(4, Effect::Changed));
    assert!(matches!(events.as_slice(), [Event::OverrideSet { previous: Some(previous), .. }] if previous == current));
    assert_eq!(node.state.override_count(), 1);
}

#[test]
fn overrides_are_limited_per_cluster_and_per_expiry() {
    let mut node = Node::bootstrapped();
    for number in 0..limits::OVERRIDES_MAX {
        node.apply(&set_override(disable_target(&format!("i{number}")), 1));
    }
    let limit = Limit::Overrides;
    let over = Outcome::Rejected(Rejection::LimitExceeded { limit });
    assert_eq!(node.apply_unchanged(&set_override(disable_target("one-more"), 1)), over);
    // Existing overrides can still change.
    let changed = node.apply(&set_override(disable_target("i7"), 2)).0;
    assert!(matches!(
        changed,
        Outcome::OverrideSet {
            effect: Effect::Changed,
            ..
        }
    ));

    let mut counts = vec![];
    while node.state.override_count() > 0 {
        let (outcome, events) = node.apply_stamped(9, &Command::ExpireOverrides);
        assert_eq!(
            outcome,
            Outcome::OverridesExpired {
                count: u32::try_from(events.len()).unwrap()
            }
        );
        counts.push(events.len());
    }
    assert_eq!((counts.len(), counts[0], counts[9]), (10, 1_024, 10_000 - 9 * 1_024));
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
}

#[test]
fn more_than_10_000_custom_settings_are_rejected() {
    let mut node = Node::bootstrapped();
    let of = |number: usize, count| {
        let mut command = set_settings(minimum_patch(count), false);
        if let Command::SetServiceSettings { service, .. } = &mut command {
            service.service = format!("s{number}").parse().unwrap();
        }
        command
    };
    for number in 0..limits::SERVICE_SETTINGS_MAX {
        node.apply(&of(number, 1));
    }
    let limit = Limit::ServiceSettings;
    let over = Outcome::Rejected(Rejection::LimitExceeded { limit });
    assert_eq!(node.apply_unchanged(&of(10_000, 1)), over);
    let one_more_at_the_defaults = node.apply_unchanged(&of(10_000, 0));
    assert!(matches!(
        one_more_at_the_defaults,
        Outcome::SettingsSet {
            effect: Effect::Unchanged,
            ..
        }
    ));
    assert!(matches!(node.apply(&of(7, 2)).0, Outcome::SettingsSet { .. }));
    node.apply(&of(7, 0));
    assert!(matches!(node.apply(&of(10_000, 1)).0, Outcome::SettingsSet { .. }));
}
