//! Commands of operators: overrides and settings.

use quorate_model::{
    AnyOverrideTarget, Availability, EffectiveState, InstanceSpec, LogTime, OverrideKind, ServiceSettings, SpecParts,
    Weight, limits,
};
use quorate_state::{Command, Effect, EffectiveStates, Event, Limit, Outcome, Rejection};

use crate::samples::{
    Node, batch, clear_override, deregister, disable_target, key, minimum_patch, parts, register, set_availability,
    set_override, set_settings, snapshot_round_trip, spec, spec_of, take_over, web, weight_target, zone_out_target,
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

/// The targets of all overrides in the default namespace.
fn targets(node: &Node) -> Vec<AnyOverrideTarget> {
    let overrides = node.state.overrides_in(&web().namespace, None, None);
    overrides.map(|current| current.spec.target().clone()).collect()
}

#[test]
fn override_survives_the_registration() {
    let mut node = Node::bootstrapped();
    node.apply(&set_override(disable_target("a"), 0));
    for command in [
        register("a", spec_of(80, "pod", 1)),
        register("a", spec_of(80, "pod", 2)),
        take_over("a", spec_of(80, "other", 1)),
        set_availability("a", Availability::Enabled, None),
    ] {
        node.apply(&command);
        assert_eq!(
            effective_state(&node, "a").availability,
            Availability::Disabled,
            "{command:?}"
        );
    }
    node.apply(&deregister("a", None));
    node.apply(&register("a", spec_of(80, "pod", 3)));
    assert_eq!(effective_state(&node, "a").availability, Availability::Disabled);
    node.state = snapshot_round_trip(&node.state);
    assert_eq!(kinds(&node, "a"), [OverrideKind::Disable]);

    let cleared = Outcome::OverrideCleared { existed: true };
    assert_eq!(node.apply(&clear_override(disable_target("a"))).0, cleared);
    assert_eq!(
        effective_state(&node, "a"),
        EffectiveState::of(&node.state.instance(&key("a")).unwrap())
    );
    let absent = Outcome::OverrideCleared { existed: false };
    assert_eq!(node.apply_unchanged(&clear_override(disable_target("a"))), absent);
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
fn overrides_expire_by_log_time_with_the_command() {
    let mut node = Node::bootstrapped();
    node.apply_stamped(100, &set_override(disable_target("a"), 50));
    node.apply_stamped(100, &set_override(disable_target("b"), 20));
    node.apply_stamped(100, &set_override(disable_target("c"), 0));
    assert_eq!(node.state.next_due(), Some(LogTime::from_ms(120)));

    let expired = |count| Outcome::OverridesExpired { count };
    assert_eq!(node.apply_stamped(119, &Command::ExpireOverrides), (expired(0), vec![]));
    node.apply_stamped(120, &deregister("z", None));
    assert_eq!(
        node.state.override_count(),
        3,
        "only the command removes an expired override"
    );
    // The clock of a leader that is behind does not decrease the log time.
    let (outcome, events) = node.apply_stamped(7, &Command::ExpireOverrides);
    assert_eq!(outcome, expired(1));
    assert!(
        matches!(events.as_slice(), [Event::OverrideCleared { previous }] if *previous.spec.target() == disable_target("b"))
    );
    assert_eq!(node.state.log_time(), LogTime::from_ms(120));

    assert_eq!(node.apply_stamped(u64::MAX, &Command::ExpireOverrides).0, expired(1));
    assert_eq!(
        (targets(&node), node.state.next_due()),
        (vec![disable_target("c")], None)
    );
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
}

#[test]
fn override_set_again_loses_its_old_expiry() {
    let mut node = Node::bootstrapped();
    node.apply(&set_override(disable_target("a"), 10));
    node.apply(&set_override(disable_target("a"), 0));
    assert_eq!(node.state.next_due(), None);
    node.apply_stamped(11, &Command::ExpireOverrides);
    assert_eq!(targets(&node), [disable_target("a")]);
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
fn overrides_are_listed_in_the_order_of_their_targets() {
    let mut node = Node::bootstrapped();
    let sorted = vec![
        zone_out_target(None, "eu-1"),
        zone_out_target(Some("api"), "eu-1"),
        disable_target("a"),
        disable_target("b"),
        weight_target("a"),
        zone_out_target(Some("web"), "eu-1"),
    ];
    for target in sorted.iter().rev() {
        node.apply(&set_override(target.clone(), 0));
    }
    assert_eq!(targets(&node), sorted);
    let web = web();
    let of_web = node.state.overrides_in(&web.namespace, Some(&web.service), None);
    let of_web: Vec<_> = of_web.map(|current| current.spec.target().clone()).collect();
    assert_eq!(of_web, [&sorted[..1], &sorted[2..]].concat());
    let after = node.state.overrides_in(&web.namespace, None, sorted.last());
    let after: Vec<_> = after.map(|current| current.spec.target().clone()).collect();
    assert_eq!(after, sorted[2..]);
}

#[test]
fn settings_are_the_defaults_until_they_are_set() {
    let mut node = Node::bootstrapped();
    assert_eq!(node.state.settings(&web()), ServiceSettings::default());
    let settings = ServiceSettings::default().patched(&minimum_patch(3));
    let set = |settings, effect| Outcome::SettingsSet { settings, effect };
    assert_eq!(
        node.apply(&set_settings(minimum_patch(3), false)).0,
        set(settings, Effect::Changed)
    );
    assert_eq!(
        node.apply_unchanged(&set_settings(minimum_patch(3), false)),
        set(settings, Effect::Unchanged)
    );
    node.state = snapshot_round_trip(&node.state);
    assert_eq!(
        (node.state.settings(&web()), node.state.settings_count()),
        (settings, 1)
    );

    // Resets all settings to the defaults before the patch.
    let two = ServiceSettings::default().patched(&minimum_patch(2));
    assert_eq!(
        node.apply(&set_settings(minimum_patch(2), true)).0,
        set(two, Effect::Changed)
    );
    let defaults = ServiceSettings::default();
    assert_eq!(
        node.apply(&set_settings(minimum_patch(0), false)).0,
        set(defaults, Effect::Changed)
    );
    assert_eq!(
        node.state.settings_count(),
        0,
        "settings equal to the defaults are not stored"
    );
    assert_eq!(node.state.hash(), Node::bootstrapped().state.hash());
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

#[test]
fn log_time_is_the_highest_timestamp() {
    let mut node = Node::default();
    let time = |node: &Node| node.state.log_time().as_ms();
    node.apply_stamped(5, &crate::samples::bootstrap());
    assert_eq!(time(&node), 5);
    node.apply_stamped(3, &deregister("a", None));
    assert_eq!(time(&node), 5);
    // A rejected command also advances the log time.
    node.apply_stamped(8, &batch(Some((9, 1)), vec![]));
    assert_eq!(time(&node), 8);
    node.state.advance(quorate_model::LogIndex::new(9));
    assert_eq!(time(&node), 8);
    assert_eq!(snapshot_round_trip(&node.state), node.state);
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
}
