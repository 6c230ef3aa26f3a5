//! The rules of the minimum of available instances.

use proptest::prelude::*;
use quorate_model::{
    Availability, MinAvailable, OverrideSpec, SettingsPatch, VersionEffect, Weight, limits, old_rules,
};
use quorate_state::{Command, Effect, Exemption, Limit, Outcome, Rejection};

use super::{
    accept, below, force_drain, force_override, register_in, service, set_minimum, set_version, three_instances,
    version_target,
};
use crate::samples::{
    Node, atomic, batch, deregister, disable_target, drain, grant, key, lapse, minimum_patch, raise_guard,
    register_with_lease, set_availability, set_override, set_settings, snapshot_round_trip, web, web_scope,
    weight_target, zone_out_target,
};

fn enable(id: &str) -> Command {
    set_availability(id, Availability::Enabled, None)
}

fn rejections(outcome: Outcome) -> Vec<Option<Rejection>> {
    let Outcome::Batch(items) = outcome else {
        panic!("not a batch: {outcome:?}");
    };
    items.into_iter().map(Result::err).collect()
}

#[test]
fn drains_disables_and_overrides_stop_at_the_minimum() {
    let mut node = three_instances(2);
    accept(&mut node, &drain("a", 0));
    for command in [
        drain("b", 0),
        drain("b", 500),
        set_availability("b", Availability::Disabled, None),
        set_override(disable_target("b"), 0),
        set_override(zone_out_target(Some("web"), "x"), 0),
        set_override(zone_out_target(None, "y"), 0),
        set_version("2", VersionEffect::Disable, 0, false),
    ] {
        assert_eq!(
            node.apply_unchanged(&command),
            Outcome::Rejected(below(1, 2)),
            "{command:?}"
        );
    }
    accept(&mut node, &enable("a"));
    accept(&mut node, &drain("b", 0));
}

#[test]
fn owners_deregistrations_and_forced_changes_are_accepted() {
    let generation = three_instances(3).state.instance(&key("a")).unwrap().generation().get();
    for command in [
        set_availability("a", Availability::Draining, Some(generation)),
        deregister("a", None),
        force_drain("a", Exemption::Force),
        force_drain("a", Exemption::ForeignApi),
        force_override(disable_target("a")),
        force_override(zone_out_target(None, "y")),
        set_version("2", VersionEffect::Disable, 0, true),
    ] {
        let mut node = three_instances(3);
        accept(&mut node, &command);
        assert_eq!(node.state.counted_available(&web()), 2, "{command:?}");
    }
}

#[test]
fn changes_that_do_not_lower_the_number_are_accepted_below_the_minimum() {
    let mut node = three_instances(5);
    accept(&mut node, &force_override(disable_target("c")));
    for command in [
        drain("c", 0),
        set_override(disable_target("c"), 0),
        set_override(disable_target("absent"), 0),
        set_override(weight_target("a"), 0),
        set_override(zone_out_target(None, "y"), 0),
        set_version("2", VersionEffect::Disable, 0, false),
        set_version("1", VersionEffect::Weight, 0, false),
        enable("a"),
    ] {
        accept(&mut node, &command);
    }
    assert_eq!(
        node.apply_unchanged(&drain("absent", 0)),
        Outcome::Rejected(Rejection::NotFound)
    );
    assert_eq!(node.apply_unchanged(&drain("a", 0)), Outcome::Rejected(below(1, 5)));
}

#[test]
fn weight_of_zero_counts_as_a_disable() {
    let (zero, reason) = (Some(Weight::new(0)), || "why".parse().unwrap());
    let of_instance = |id| Command::SetOverride {
        spec: OverrideSpec::new(weight_target(id), zero, reason()).unwrap(),
        expires_after: None,
        set_at_ms: 0,
        force: false,
    };
    let of_version = Command::SetOverride {
        spec: OverrideSpec::new(version_target("2", VersionEffect::Weight), zero, reason()).unwrap(),
        expires_after: None,
        set_at_ms: 0,
        force: false,
    };
    let mut node = three_instances(2);
    accept(&mut node, &of_instance("a"));
    for command in [of_instance("b"), of_version, drain("b", 0)] {
        assert_eq!(node.apply_unchanged(&command), Outcome::Rejected(below(1, 2)));
    }
}

/// The count of a service stops at its minimum plus the items of one entry.
#[test]
fn full_batches_of_drains_stop_exactly_at_the_minimum_of_a_larger_service() {
    let mut node = Node::at_level(old_rules::GOVERNANCE);
    let ids: Vec<String> = (0..2 * limits::BATCH_ITEMS_MAX)
        .map(|number| format!("i{number}"))
        .collect();
    for id in &ids {
        node.apply(&register_in("web", id, "1", "x"));
    }
    accept(&mut node, &set_minimum("web", 3));
    let refused = ids.chunks(limits::BATCH_ITEMS_MAX).map(|ids| {
        let drains = ids.iter().map(|id| drain(id, 1_000)).collect();
        rejections(node.apply(&batch(None, drains)).0)
            .into_iter()
            .flatten()
            .count()
    });
    assert_eq!(refused.collect::<Vec<_>>(), [0, 3]);
}

#[test]
fn suspect_instances_do_not_count() {
    let mut node = three_instances(3);
    node.apply(&grant("pod", 1));
    let lease = node.state.revision().get();
    for command in [
        register_with_lease("d", lease),
        raise_guard(web_scope(), 60_000),
        lapse(&[(lease, lease)]),
    ] {
        accept(&mut node, &command);
    }
    assert_eq!(node.state.available_count(&node.state.service(&web()).unwrap()), 4);
    assert_eq!(node.apply_unchanged(&drain("a", 0)), Outcome::Rejected(below(2, 3)));
    accept(&mut node, &drain("d", 0));
}

#[test]
fn retry_of_a_keyed_batch_returns_the_retained_refusal() {
    let mut node = three_instances(2);
    node.apply(&grant("pod", 1));
    let drains = batch(
        Some((node.state.revision().get(), 1)),
        vec![drain("a", 0), drain("b", 0)],
    );
    assert_eq!(rejections(node.apply(&drains).0), [None, Some(below(1, 2))]);
    accept(&mut node, &enable("a"));
    node.state = snapshot_round_trip(&node.state);
    assert_eq!(rejections(node.apply_unchanged(&drains)), [None, Some(below(1, 2))]);
}

#[test]
fn atomic_batch_below_the_minimum_has_no_effect() {
    let mut node = three_instances(2);
    let outcome = node.apply_unchanged(&atomic(vec![drain("a", 0), drain("b", 0)]));
    assert_eq!(rejections(outcome), [Some(Rejection::Aborted), Some(below(1, 2))]);
    let replace = atomic(vec![drain("a", 0), register_in("web", "d", "2", "x"), drain("b", 0)]);
    assert_eq!(rejections(node.apply(&replace).0), [None, None, None]);
}

#[test]
fn zone_override_names_the_first_services_with_a_shortfall() {
    let mut node = three_instances(1);
    accept(&mut node, &register_in("free", "a", "1", "x"));
    for name in (0..10).map(|number| format!("s{number}")) {
        accept(&mut node, &register_in(&name, "a", "1", "x"));
        accept(&mut node, &set_minimum(&name, 1));
    }
    let outcome = node.apply_unchanged(&set_override(zone_out_target(None, "x"), 0));
    let Outcome::Rejected(rejection) = outcome else {
        panic!("{outcome:?}");
    };
    let text = rejection.to_string();
    assert!(
        text.contains(": default/s0 would have 0 and needs 1, default/s1 "),
        "{text}"
    );
    assert!(
        text.ends_with("default/s7 would have 0 and needs 1, and 2 more"),
        "{text}"
    );
    accept(&mut node, &set_override(zone_out_target(Some("free"), "x"), 0));
}

#[test]
fn other_settings_keep_the_minimum_and_reset_clears_it() {
    let (mut node, without) = (three_instances(2), three_instances(0));
    let reported = |outcome| {
        let Outcome::MinimumSet {
            min_available,
            available,
            effect,
            ..
        } = outcome
        else {
            panic!("{outcome:?}");
        };
        (min_available.get(), available, effect)
    };
    assert_eq!(
        reported(node.apply_unchanged(&set_minimum("web", 2))),
        (2, 3, Effect::Unchanged)
    );
    assert_eq!(
        reported(node.apply(&set_settings(minimum_patch(1), false)).0),
        (2, 3, Effect::Changed)
    );
    accept(&mut node, &set_settings(SettingsPatch::default(), true));
    assert_eq!(node.state.min_available(&web()), MinAvailable::NONE);
    assert_eq!(node.state.hash(), without.state.hash());
}

#[test]
fn number_of_minimums_is_limited() {
    let mut node = Node::at_level(old_rules::GOVERNANCE);
    for number in 0..limits::SERVICE_SETTINGS_MAX {
        accept(&mut node, &set_minimum(&format!("s{number}"), 1));
    }
    let limit = Limit::ServiceSettings;
    assert_eq!(
        node.apply(&set_minimum("web", 1)).0,
        Outcome::Rejected(Rejection::LimitExceeded { limit })
    );
    accept(&mut node, &set_minimum("s0", 2));
    accept(&mut node, &set_minimum("s1", 0));
    accept(&mut node, &set_minimum("web", 1));
    assert_eq!(node.state.min_available(&service("s0")).get(), 2);
}

fn item() -> impl Strategy<Value = Command> {
    (0..8, prop::sample::select(vec!["a", "b", "c", "d", "e"])).prop_map(|(kind, id)| match kind {
        0 => enable(id),
        1 => deregister(id, None),
        2 => register_in("web", id, "1", "x"),
        3 => register_in("web", id, "withdrawn", "x"),
        4 => force_drain(id, Exemption::Force),
        _ => drain(id, 0),
    })
}

proptest! {
    /// A batch counts a service once and follows its events, and a single drain counts it again.
    #[test]
    fn batch_refuses_the_same_drains_as_single_commands(minimum in 1..4_u32, items in prop::collection::vec(item(), 1..24)) {
        let [mut batched, mut single] = [minimum; 2].map(|minimum| {
            let mut node = three_instances(minimum);
            accept(&mut node, &set_version("withdrawn", VersionEffect::Disable, 0, false));
            node
        });
        let expected = items.iter().map(|item| {
            let Outcome::Rejected(rejection) = single.apply(item).0 else { return None };
            Some(rejection)
        });
        let expected: Vec<_> = expected.collect();
        prop_assert_eq!(rejections(batched.apply(&batch(None, items)).0), expected);
    }
}
