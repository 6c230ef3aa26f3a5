//! The minimum of available instances, and overrides of versions.

mod minimum;
mod versions;

use quorate_model::{
    AnyOverrideTarget, Availability, ClusterId, DrainTime, Epoch, ExpiresAfter, Lifetime, OverrideSpec, ServiceKey,
    SettingsPatch, VersionEffect, VersionTarget, Weight, old_rules,
};
use quorate_state::{Command, Exemption, Mutation, Outcome, Rejection, Shortfall, Takeover};

use crate::samples::{
    Node, disable_target, key, minimum_patch, parts, set_override, set_settings, snapshot_round_trip, spec, web,
};

fn service(name: &str) -> ServiceKey {
    ServiceKey {
        service: name.parse().expect("valid"),
        ..web()
    }
}

pub(crate) fn set_minimum(name: &str, count: u32) -> Command {
    Command::SetServiceSettings {
        service: service(name),
        min_available: Some(count.try_into().expect("valid")),
        patch: SettingsPatch::default(),
        reset: false,
    }
}

fn force_override(target: AnyOverrideTarget) -> Command {
    let Command::SetOverride {
        spec,
        expires_after,
        set_at_ms,
        ..
    } = set_override(target, 500)
    else {
        unreachable!("the sample sets an override");
    };
    Command::SetOverride {
        spec,
        expires_after,
        set_at_ms,
        force: true,
    }
}

fn force_drain(id: &str, exemption: Exemption) -> Command {
    Command::Mutate(Mutation::ForceAvailability {
        key: key(id),
        availability: Availability::Draining,
        drain: DrainTime::from_ms(700).ok(),
        exemption,
    })
}

fn version_target(version: &str, effect: VersionEffect) -> AnyOverrideTarget {
    VersionTarget::new(web(), version.parse().expect("valid"), effect).into()
}

/// Overrides a version of `web`, with a weight of 5 if the effect is a weight. It never expires if `ms` is 0.
pub(crate) fn set_version(version: &str, effect: VersionEffect, ms: u64, force: bool) -> Command {
    let weight = (effect == VersionEffect::Weight).then_some(Weight::new(5));
    let spec = OverrideSpec::new(version_target(version, effect), weight, "why".parse().expect("valid"));
    Command::SetOverride {
        spec: spec.expect("valid"),
        expires_after: ExpiresAfter::from_ms(ms).ok(),
        set_at_ms: 1_000,
        force,
    }
}

fn clear_version(version: &str, effect: VersionEffect) -> Command {
    Command::ClearOverride {
        target: version_target(version, effect),
        force: false,
    }
}

fn register_in(name: &str, id: &str, version: &str, zone: &str) -> Command {
    let (mut key, mut parts) = (key(id), parts(80));
    key.service = name.parse().expect("valid");
    parts.version = Some(version.parse().expect("valid"));
    parts.locality.zone = Some(zone.parse().expect("valid"));
    Command::Mutate(Mutation::Register {
        key,
        spec: spec(parts),
        takeover: Takeover::Forbidden,
        lifetime: Lifetime::Persistent,
        registered_at_ms: 1_000,
    })
}

/// A node with `a` and `b` of version 1 in zone `x`, `c` of version 2 in zone `y`, and this minimum for `web`.
fn three_instances(minimum: u32) -> Node {
    let mut node = Node::at_level(old_rules::GOVERNANCE);
    for (id, version, zone) in [("a", "1", "x"), ("b", "1", "x"), ("c", "2", "y")] {
        accept(&mut node, &register_in("web", id, version, zone));
    }
    accept(&mut node, &set_minimum("web", minimum));
    node
}

#[track_caller]
fn accept(node: &mut Node, command: &Command) {
    let (outcome, _) = node.apply(command);
    assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?} for {command:?}");
}

/// The rejection for `web`.
fn below(remaining: u32, required: u32) -> Rejection {
    let services = vec![Shortfall {
        service: web(),
        remaining,
        required,
    }];
    Rejection::BelowMinimum { services, more: 0 }
}

/// One command of each stored format.
pub(crate) fn commands() -> Vec<Command> {
    vec![
        set_minimum("web", 300),
        force_override(disable_target("a")),
        set_version("2.0", VersionEffect::Disable, 0, true),
        set_version("2.0", VersionEffect::Weight, 500, false),
        clear_version("3.0", VersionEffect::Weight),
        force_drain("a", Exemption::Force),
        force_drain("b", Exemption::ForeignApi),
    ]
}

/// One outcome of each stored format.
pub(crate) fn outcomes() -> Vec<Outcome> {
    vec![
        three_instances(0).apply(&set_minimum("web", 300)).0,
        Outcome::Rejected(below(2, 300)),
    ]
}

/// A node with one object of each stored format.
pub(crate) fn populated() -> Node {
    let mut node = three_instances(0);
    for command in commands() {
        accept(&mut node, &command);
    }
    node
}

#[test]
fn commands_are_rejected_below_their_feature_level() {
    let mut node = Node::at_level(old_rules::ACCESS);
    node.apply(&register_in("web", "a", "1", "x"));
    for command in commands() {
        let outcome = node.apply_unchanged(&command);
        let needs_upgrade =
            matches!(&outcome, Outcome::Rejected(Rejection::Invalid { reason }) if reason.contains("level 3"));
        assert!(needs_upgrade, "{outcome:?} for {command:?}");
    }
}

#[test]
fn snapshots_and_restores_keep_minimums_and_version_overrides() {
    let state = populated().state;
    assert_eq!(state.hash(), state.recomputed_hash());
    assert_eq!(snapshot_round_trip(&state), state);

    let restored = snapshot_round_trip(&state.clone().into_restored(ClusterId::new(9), Epoch::new(9), 0));
    let namespace = web().namespace;
    assert_eq!(restored.min_available(&web()).get(), 300);
    assert_eq!(restored.overrides_in(&namespace, None, None).count(), 3);
    assert!(
        restored
            .overrides_in(&namespace, None, None)
            .eq(state.overrides_in(&namespace, None, None))
    );
    assert_eq!(restored.next_due(), state.next_due());
}

#[test]
fn configured_services_are_sorted_and_listed_once() {
    let mut node = three_instances(1);
    for command in [
        set_minimum("api", 1),
        set_minimum("zoo", 1),
        set_settings(minimum_patch(1), false),
    ] {
        accept(&mut node, &command);
    }
    let (service_key, patch) = (service("db"), minimum_patch(1));
    accept(
        &mut node,
        &Command::SetServiceSettings {
            service: service_key,
            patch,
            min_available: None,
            reset: false,
        },
    );
    let listed: Vec<_> = node.state.configured_services_from(service("b")).cloned().collect();
    assert_eq!(listed, ["db", "web", "zoo"].map(service));
    assert_eq!(node.state.configured_service_count(), 4);
}
