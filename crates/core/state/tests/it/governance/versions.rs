//! Overrides of versions.

use quorate_model::{
    Availability, LogTime, OverrideKind,
    VersionEffect::{Disable, Weight},
    limits,
};
use quorate_state::{Command, Effect, EntryPosition, Limit, Outcome, Rejection};

use super::{accept, below, clear_version, register_in, set_version, three_instances};
use crate::{
    changes::{all_instances, apply_changes},
    samples::{Node, disable_target, key, position, set_override, web, weight_target},
};

/// Whether an instance of `web` is enabled, and its weight.
fn standing(node: &Node, id: &str) -> (bool, u16) {
    let instance = node.state.instance(&key(id)).expect("registered");
    let state = node.state.effective_states(&web()).effective_state(&instance);
    (state.availability == Availability::Enabled, state.weight.get())
}

#[test]
fn disabled_version_includes_later_instances_and_matches_exactly() {
    let mut node = three_instances(0);
    accept(&mut node, &set_version("2", Disable, 0, false));
    accept(&mut node, &register_in("web", "later", "2", "x"));
    accept(&mut node, &register_in("web", "similar", "2.0", "x"));
    accept(&mut node, &register_in("api", "other", "2", "x"));
    let enabled = |node: &Node| ["a", "c", "later", "similar"].map(|id| standing(node, id).0);
    assert_eq!(enabled(&node), [true, false, false, true]);
    assert_eq!(node.state.counted_available(&super::service("api")), 1);
    let later = &all_instances(&node.state)[&key("later")];
    assert!(later.standing.overrides.contains(OverrideKind::Disable));

    assert_eq!(
        node.apply(&clear_version("2", Disable)).0,
        Outcome::OverrideCleared { existed: true }
    );
    assert_eq!(
        node.apply_unchanged(&clear_version("2", Disable)),
        Outcome::OverrideCleared { existed: false }
    );
    assert_eq!((enabled(&node), node.state.override_count()), ([true; 4], 0));
}

#[test]
fn weight_of_an_instance_takes_precedence_and_disabling_wins() {
    let mut node = three_instances(0);
    accept(&mut node, &set_override(weight_target("a"), 0));
    accept(&mut node, &set_version("1", Weight, 0, false));
    assert_eq!(
        ["a", "b", "c"].map(|id| standing(&node, id)),
        [(true, 7), (true, 5), (true, 100)]
    );
    accept(&mut node, &set_version("1", Disable, 0, false));
    assert_eq!(["a", "b", "c"].map(|id| standing(&node, id).0), [false, false, true]);
}

#[test]
fn disabling_the_last_available_version_needs_force() {
    let mut node = three_instances(0);
    accept(&mut node, &set_version("1", Disable, 0, false));
    assert_eq!(
        node.apply_unchanged(&set_version("2", Disable, 0, false)),
        Outcome::Rejected(below(0, 1))
    );
    accept(&mut node, &set_version("2", Disable, 0, true));
    let again = node.apply_unchanged(&set_version("2", Disable, 0, false));
    assert!(
        matches!(
            again,
            Outcome::OverrideSet {
                effect: Effect::Unchanged,
                ..
            }
        ),
        "{again:?}"
    );
}

#[test]
fn watchers_see_overrides_that_are_set_cleared_and_expired() {
    let mut state = three_instances(0).state;
    let mut watched = all_instances(&state);
    for (ms, command, changed) in [
        (0, set_version("1", Weight, 100, false), 2),
        (0, set_version("1", Weight, 300, false), 0),
        (0, set_version("2", Disable, 200, false), 1),
        (199, Command::PassTime, 0),
        (200, Command::PassTime, 1),
        (300, Command::ExpireOverrides, 2),
        (300, set_version("1", Disable, 0, false), 2),
        (300, clear_version("1", Disable), 2),
    ] {
        let at = EntryPosition {
            time: LogTime::from_ms(ms),
            ..position(state.applied().get() + 1)
        };
        let (_, changes, _) = state.apply_with_changes(at, &command.encode().unwrap()).unwrap();
        assert_eq!(changes.instances.len(), changed, "{command:?} at {ms}");
        apply_changes(&mut watched, &changes);
        assert_eq!(watched, all_instances(&state));
        assert_eq!(state.hash(), state.recomputed_hash());
    }
    assert_eq!((state.override_count(), state.next_due()), (0, None));
}

#[test]
fn overrides_of_versions_share_the_limit_of_overrides() {
    let mut node = three_instances(0);
    for number in 0..limits::OVERRIDES_MAX {
        accept(&mut node, &set_version(&format!("v{number}"), Weight, 0, false));
    }
    let full = Outcome::Rejected(Rejection::LimitExceeded {
        limit: Limit::Overrides,
    });
    assert_eq!(node.apply(&set_version("1", Weight, 0, false)).0, full);
    assert_eq!(node.apply(&set_override(disable_target("a"), 0)).0, full);
    accept(&mut node, &set_version("v0", Weight, 500, false));
}
