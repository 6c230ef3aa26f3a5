//! Copies of mirrors, and the failover to standby copies.

mod claims;

use proptest::prelude::*;
use quorate_model::{
    Availability, CopyChange, Filter, InstancePatch, Liveness, LogTime, Origin, RuleKind, limits, old_rules,
};
use quorate_state::{Command, CopyWrite, EntryPosition, Outcome, Rejection, State};

use crate::{
    changes::{all_instances, apply_changes},
    samples::{
        Node, batch, clear_override, deregister, disable_target, drop_guard, key, lapse, parts, position, raise_guard,
        register, register_with_lease, register_with_ttl, revive, revoke, role, set_availability, set_override,
        snapshot_round_trip, spec, take_over, update, web, web_scope,
    },
};

/// Writes copies of `web`, each with its port. The port 0 removes the copy.
pub(crate) fn write(origin: &str, standby: bool, copies: &[(&str, u16)]) -> Command {
    let changes = copies.iter().map(|(id, port)| match port {
        0 => CopyChange::remove(web().service, key(id).id),
        _ => CopyChange::put(web().service, key(id).id, spec(parts(*port))),
    });
    Command::WriteCopies(Box::new(CopyWrite {
        writer: quorate_state::CopyWriter::Unnamed,
        origin: Origin::new(origin.parse().expect("valid"), standby),
        namespace: web().namespace,
        changes: changes.collect(),
        written_at_ms: 1_000,
    }))
}

/// The commands that were added for mirrors.
pub(crate) fn commands() -> Vec<Command> {
    let rules = vec!["mirror east default/*".parse().expect("valid")];
    let role = role("east", &["cluster-read"])
        .with_rules(RuleKind::Mirror, rules)
        .expect("valid");
    vec![
        write("east", true, &[("east.a", 80), ("east.b", 0)]),
        Command::SetRole { role },
    ]
}

/// The lease of an instance, with the revision of its last change.
fn lease_of(state: &State, id: &str) -> Vec<(u64, u64)> {
    let record = state.instance(&key(id)).and_then(|it| state.lease(it.lease()?));
    Vec::from_iter(record.map(|record| (record.lease().id.get(), record.changed_at().get())))
}

fn lapse_of(node: &mut Node, id: &str) {
    node.apply(&lapse(&lease_of(&node.state, id)));
}

fn resolved_with(state: &State, filter: &Filter) -> Vec<String> {
    let all = all_instances(state).into_values();
    let matching = all.filter(|it| filter.matches(&it.instance, &it.standing));
    matching.map(|it| it.key().id.to_string()).collect()
}

fn resolved(node: &Node) -> Vec<String> {
    resolved_with(&node.state, &Filter::default())
}

fn is_invalid(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Rejected(Rejection::Invalid { .. }))
        || matches!(outcome, Outcome::Batch(items) if matches!(items[..], [Err(Rejection::Invalid { .. })]))
}

#[test]
fn service_is_served_by_live_local_then_live_standby_then_suspect_instances() {
    let mut node = Node::at_level(old_rules::MIRRORS);
    node.apply(&register_with_ttl("a", 10_000));
    node.apply(&write("east", true, &[("east.a", 80)]));
    node.apply(&write("west", true, &[("west.a", 80)]));
    node.apply(&raise_guard(web_scope(), 600_000));
    assert_eq!(resolved(&node), ["a"]);
    for (origin, expected) in [("east", "east.a"), ("local", "a")] {
        let filter = Filter::default().with_origin(origin.parse().unwrap());
        assert_eq!(resolved_with(&node.state, &filter), [expected]);
    }

    lapse_of(&mut node, "a");
    assert_eq!(resolved(&node), ["east.a", "west.a"]);
    lapse_of(&mut node, "east.a");
    assert_eq!(resolved(&node), ["west.a"]);
    lapse_of(&mut node, "west.a");
    assert_eq!(resolved(&node), ["a"]);
    node.apply(&drop_guard(web_scope()));
    assert_eq!(resolved(&node), ["east.a", "west.a"]);
    assert_eq!(node.state.counted_available(&web()), 0);
}

#[test]
fn lapsed_copies_are_suspect_raise_no_guard_and_expire_after_a_day() {
    let mut node = Node::at_level(old_rules::MIRRORS);
    let ids: Vec<String> = (0..300).map(|number| format!("east.{number}")).collect();
    for chunk in ids.chunks(200) {
        let copies: Vec<_> = chunk.iter().map(|id| (id.as_str(), 80)).collect();
        node.apply(&write("east", false, &copies));
    }
    assert_eq!(node.state.lease_count(), 2);
    lapse_of(&mut node, "east.0");
    lapse_of(&mut node, "east.299");
    assert_eq!((resolved(&node).len(), node.state.raised_guard_count()), (300, 0));
    assert!(
        all_instances(&node.state)
            .values()
            .all(|it| it.liveness() == Liveness::Suspect)
    );
    assert_eq!(snapshot_round_trip(&node.state), node.state);

    node.apply_stamped(limits::COPY_REMOVE_AFTER_MS - 1, &Command::PassTime);
    assert_eq!(node.state.instance_count(), 300);
    node.apply_stamped(limits::COPY_REMOVE_AFTER_MS, &Command::PassTime);
    assert_eq!((node.state.instance_count(), node.state.lease_count()), (0, 0));
    assert!(!node.state.has_copies());
}

#[test]
fn only_its_origin_changes_a_copy_and_an_origin_changes_nothing_else() {
    let mut node = Node::at_level(old_rules::MIRRORS);
    node.apply(&write("east", false, &[("east.a", 80)]));
    node.apply(&register("east.local", spec(parts(80))));
    for command in [
        take_over("east.a", spec(parts(81))),
        update("east.a", None, InstancePatch::default()),
        set_availability("east.a", Availability::Draining, None),
        batch(None, vec![deregister("east.a", None)]),
        revoke(2),
        write("west", false, &[("east.a", 81)]),
        write("east", false, &[("east.local", 81)]),
        write("east", false, &[("east.host:80", 81)]),
    ] {
        assert!(is_invalid(&node.apply_unchanged(&command)), "{command:?}");
    }
    for command in [
        register_with_lease("b", 2),
        batch(Some((2, 1)), vec![deregister("b", None)]),
    ] {
        assert_eq!(
            node.apply_unchanged(&command),
            Outcome::Rejected(Rejection::LeaseNotFound)
        );
    }
    node.apply_unchanged(&write("west", false, &[("east.a", 0)]));
    node.apply_unchanged(&write("east", false, &[("east.local", 0), ("east.a", 80)]));
}

#[test]
fn copies_need_their_feature_level_and_a_limited_number_of_origins() {
    for command in commands() {
        assert!(is_invalid(&Node::at_level(old_rules::ACCESS).apply_unchanged(&command)));
    }
    let mut node = Node::at_level(old_rules::MIRRORS);
    let of = |number: usize| write(&format!("o{number}"), false, &[(&format!("o{number}.a"), 80)]);
    for number in 0..limits::ORIGINS_MAX {
        node.apply(&of(number));
    }
    assert!(is_invalid(&node.apply_unchanged(&of(limits::ORIGINS_MAX))));
}

/// A command of a random history. `instance` is 0 or 1.
fn step(state: &State, (kind, origin, instance): (u8, usize, u8)) -> Command {
    let origin = ["east", "west", "old"][origin];
    let (local, copy) = (format!("l{instance}"), format!("{origin}.{instance}"));
    let either = if origin == "old" { &local } else { &copy };
    match kind {
        0 | 1 => write(origin, origin != "old", &[(&copy, 80 + u16::from(kind))]),
        2 => write(origin, origin == "old", &[(&copy, 80)]),
        3 => write(origin, false, &[(&copy, 0)]),
        4 => register_with_ttl(&local, 10_000),
        5 => deregister(&local, None),
        6 => lapse(&lease_of(state, &local)),
        7 => lapse(&lease_of(state, &copy)),
        8 => revive(&lease_of(state, either)),
        9 => set_override(disable_target(either), 0),
        10 => clear_override(disable_target(either)),
        11 => raise_guard(web_scope(), 600_000),
        _ => drop_guard(web_scope()),
    }
}

proptest! {
    #[test]
    fn watchers_and_snapshots_follow_every_failover(steps in prop::collection::vec((0..13_u8, 0..3_usize, 0..2_u8), 100)) {
        let mut state = Node::at_level(old_rules::MIRRORS).state;
        let mut watched = all_instances(&state);
        for (index, kind) in (2..).zip(steps) {
            let at = EntryPosition { time: LogTime::from_ms(index), ..position(index) };
            let bytes = step(&state, kind).encode().unwrap();
            apply_changes(&mut watched, &state.apply_with_changes(at, &bytes).unwrap().1);
            prop_assert_eq!(&watched, &all_instances(&state));

            let is_returned = |it: &&quorate_model::ResolvedInstance| Filter::default().matches(&it.instance, &it.standing);
            let returned: Vec<_> = watched.values().filter(is_returned).collect();
            let has_live_local = returned.iter().any(|it| !it.instance.is_standby() && it.liveness() == Liveness::Live);
            prop_assert!(!has_live_local || returned.iter().all(|it| !it.instance.is_standby()));
            prop_assert!(!returned.is_empty() || watched.values().all(|it| !it.is_idle()));
            prop_assert_eq!(returned.len(), state.service(&web()).map_or(0, |it| state.available_count(&it)));
        }
        let counted: usize = state.origins().map(|(_, _, copies)| copies.count).sum();
        prop_assert_eq!(counted, watched.values().filter(|it| it.origin().is_some()).count());
        prop_assert_eq!(state.hash(), state.recomputed_hash());
        prop_assert_eq!(&snapshot_round_trip(&state), &state);
    }
}

/// A suspect standby copy, and a role with a rule for mirrors.
pub(crate) fn populated() -> Node {
    let mut node = Node::at_level(old_rules::MIRRORS);
    for command in commands() {
        node.apply(&command);
    }
    lapse_of(&mut node, "east.a");
    node
}
