//! The decision about traffic: nodes, weights, and the feature level that enables both.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use proptest::prelude::*;
use quorate_model::{
    Availability, Check, CheckOptions, Checks, GuardScope, Health, InstanceKey, Lifetime, LogTime, Metadata,
    OverrideTarget, Probe, SpecParts, Takeover, Verdict, VersionEffect, Weight, old_rules,
};
use quorate_state::{Command, EntryPosition, Mutation, Outcome, Rejection, State};

use crate::{
    changes::{all_instances, apply_changes},
    governance::{set_minimum, set_version},
    samples::{
        LEADERSHIP, Node, batch, clear_override, deregister, drain, drop_guard, key, lapse, parts, position,
        raise_guard, register, register_with_ttl, revive, set_override, snapshot_round_trip, spec, ttl, web,
        weight_target,
    },
};

const RAISE: Command = Command::RaiseFeatureLevel {
    by: LEADERSHIP,
    level: old_rules::TRAFFIC,
};

pub(crate) fn node_key(name: &str) -> InstanceKey {
    InstanceKey {
        namespace: "consul".parse().unwrap(),
        service: "nodes".parse().unwrap(),
        id: name.parse().unwrap(),
    }
}

/// Registers the record of a node, with one check.
pub(crate) fn set_node(name: &str, verdict: Verdict) -> Command {
    let (mut parts, mut options) = (parts(9), CheckOptions::default());
    options.initial = Some(verdict);
    let check = Check::new(Health::from(verdict).as_str().parse().unwrap(), Probe::Reported);
    parts.checks = Checks::with_options(vec![(check, options)]).unwrap();
    Command::Mutate(Mutation::Register {
        key: node_key(name),
        spec: spec(parts),
        takeover: Takeover::Forbidden,
        lifetime: Lifetime::Ttl(ttl(2_000)),
        registered_at_ms: 1_000,
    })
}

/// Registers a service of the version 2 as the Consul API does.
pub(crate) fn register_in_consul(id: &str, passing: u16) -> Command {
    let attributes = format!(r#"{{"weights": {{"Passing": {passing}, "Warning": 1}}}}"#);
    let metadata = Metadata::parse([("consul.attributes", attributes.as_str()), ("version", "2")]).unwrap();
    let weight = Weight::new(passing.saturating_mul(100));
    register(
        id,
        spec(SpecParts {
            weight,
            metadata,
            ..parts(80)
        }),
    )
}

fn weights(node: &Node) -> Vec<u16> {
    let instances = all_instances(&node.state)
        .into_values()
        .filter(|it| it.key().service.as_str() == "web");
    instances
        .map(|it| if it.gets_traffic() { it.weight().get() } else { 0 })
        .collect()
}

#[test]
fn full_quota_accepts_only_records_of_failing_nodes_with_instances() {
    let mut node = Node::at_level(old_rules::QUOTAS);
    node.apply(&register_in_consul("a:1", 1));
    let limits = quorate_state::QuotaLimits {
        instances: Some(0),
        keys: None,
        bytes: Some(0),
    };
    node.apply(&Command::SetQuota("consul/nodes".parse().unwrap(), limits));
    for leaked in [set_node("a", Verdict::Passing), set_node("empty", Verdict::Critical)] {
        let outcome = node.apply(&leaked).0;
        assert!(matches!(outcome, Outcome::Rejected(Rejection::Quota(_))), "{outcome:?}");
    }
    node.apply(&set_node("a", Verdict::Critical));
    assert_eq!(weights(&node), [0]);
}

fn is_below_minimum(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Rejected(Rejection::BelowMinimum { .. }))
}

fn force_clearing() -> Command {
    let target = weight_target("a");
    Command::ClearOverride { target, force: true }
}

#[test]
fn node_changes_its_500_services_in_one_entry() {
    let mut node = Node::at_level(old_rules::TRAFFIC);
    for number in 0..500 {
        node.apply(&register_in_consul(&format!("a:{number}"), 3));
    }
    node.apply(&register_in_consul("ab:0", 3));
    for (verdict, weight) in [(Verdict::Warning, 100), (Verdict::Critical, 0), (Verdict::Passing, 300)] {
        assert_eq!(node.apply(&set_node("a", verdict)).1.len(), 501);
        assert_eq!(weights(&node), [vec![weight; 500], vec![300]].concat());
    }
}

#[test]
fn instance_of_another_api_is_on_the_node_with_its_address() {
    for (address, name) in [
        ("10.0.0.7", "10.0.0.7"),
        ("fd00::7", "x--fd00_3A_3A7"),
        ("db.test", "db.test"),
    ] {
        let (mut node, mut endpoint) = (
            Node::at_level(old_rules::TRAFFIC),
            parts(80).endpoints.as_slice()[0].clone(),
        );
        endpoint.address = address.parse().unwrap();
        node.apply(&register("a", spec(SpecParts::new(endpoint.into()))));
        node.apply(&set_node(name, Verdict::Critical));
        assert_eq!(weights(&node), [0], "{address}");
    }
}

/// A state with instances at the host `localhost`.
fn at_localhost(instances: usize) -> Node {
    let mut node = Node::at_level(old_rules::TRAFFIC);
    let mut endpoint = parts(80).endpoints.as_slice()[0].clone();
    endpoint.address = "localhost".parse().unwrap();
    for id in 0..instances {
        node.apply(&register(
            &id.to_string(),
            spec(SpecParts::new(endpoint.clone().into())),
        ));
    }
    node
}

/// One of the 512 spellings of `localhost`.
fn spelling(number: usize) -> String {
    let in_case = |(index, letter): (usize, char)| match number >> index & 1 {
        0 => letter.to_ascii_uppercase(),
        _ => letter,
    };
    "localhost".chars().enumerate().map(in_case).collect()
}

#[test]
fn batch_with_many_spellings_of_a_host_changes_each_instance_once() {
    let mut node = at_localhost(20);
    let verdict = |number| [Verdict::Warning, Verdict::Critical][usize::from(number == 7)];
    let records = (0..200).map(|number| set_node(&spelling(number), verdict(number)));
    assert_eq!(node.apply(&batch(None, records.collect())).1.len(), 200 + 20);
    assert_eq!(weights(&node), [0; 20]);
    node.apply(&set_node(&spelling(7), Verdict::Passing));
    assert!(!weights(&node).contains(&0));
}

#[test]
fn failing_spelling_of_a_host_decides_beside_an_expired_spelling_that_the_instance_outlives() {
    for (failing, expired) in [(0, 1), (1, 0)] {
        let mut node = at_localhost(1);
        let instance = node.state.instance(&key("0")).unwrap();
        node.apply(&set_node(&spelling(expired), Verdict::Passing));
        let lease = node.state.revision().get();
        node.apply(&lapse(&[(lease, lease)]));
        node.apply(&register("1", instance.spec().clone()));
        assert_eq!(weights(&node), [0, 100]);
        node.apply(&set_node(&spelling(failing), Verdict::Critical));
        assert_eq!(weights(&node), [0, 0]);
    }
}

#[test]
fn drain_or_override_of_the_record_of_a_node_takes_no_instance_out() {
    let mut node = Node::at_level(old_rules::TRAFFIC);
    node.apply(&register_in_consul("a:1", 1));
    node.apply(&set_node("a", Verdict::Passing));
    node.apply(&set_override(OverrideTarget::Disable { key: node_key("a") }.into(), 0));
    let (key, availability) = (node_key("a"), Availability::Draining);
    node.apply(&Command::Mutate(Mutation::SetAvailability {
        key,
        availability,
        drain: None,
        generation: None,
    }));
    assert_eq!(weights(&node), [100]);
}

#[test]
fn stored_instances_get_their_properties_when_the_level_is_raised() {
    let mut node = Node::at_level(old_rules::MIRRORS);
    for (id, passing) in [("a:1", 3), ("b:1", 3), ("c:1", 1_000), ("c:2", 10_000)] {
        node.apply(&register_in_consul(id, passing));
    }
    node.apply(&set_node("a", Verdict::Critical));
    node.apply(&set_node("b", Verdict::Warning));
    node.apply(&set_minimum("web", 3));
    let mut unraised = Node {
        state: node.state.clone(),
    };
    unraised.apply(&set_version("2", VersionEffect::Weight, 0, false));
    assert_eq!(weights(&unraised), [300, 300, 65_535, 65_535]);
    assert!(!is_below_minimum(&unraised.apply(&drain("c:1", 100)).0));

    node.apply(&RAISE);
    assert_eq!(weights(&node), [0, 5, 5_000, 50_000]);
    assert!(is_below_minimum(&node.apply_unchanged(&drain("c:1", 100))));
    node.apply(&set_version("2", VersionEffect::Weight, 0, false));
    assert_eq!(weights(&node), [0, 5, 5, 5]);
}

#[test]
fn minimum_judges_the_removal_of_an_override_from_level_4_on() {
    let mut node = Node::at_level(old_rules::MIRRORS);
    let (set, clear) = (set_override(weight_target("a"), 0), clear_override(weight_target("a")));
    node.apply(&register(
        "a",
        spec(SpecParts {
            weight: Weight::new(0),
            ..parts(80)
        }),
    ));
    node.apply(&set_minimum("web", 1));
    node.apply(&set);
    node.apply_unchanged(&force_clearing());
    assert_eq!(node.apply(&clear).0, Outcome::OverrideCleared { existed: true });
    node.apply(&set);
    node.apply(&RAISE);
    assert!(is_below_minimum(&node.apply_unchanged(&clear)));
    let forced = node
        .state
        .apply_encoded(position(99), &force_clearing().encode().unwrap());
    assert_eq!(forced.unwrap().0, Outcome::OverrideCleared { existed: true });
}

#[test]
fn change_of_the_scale_rewrites_no_other_instance() {
    let mut node = Node::at_level(old_rules::TRAFFIC);
    node.apply(&register_in_consul("a:1", 1));
    assert_eq!(node.apply(&register_in_consul("a:2", 1_000)).1.len(), 1);
    assert_eq!(weights(&node), [50, 50_000]);
}

#[test]
fn expired_node_spares_the_instances_of_other_apis_that_have_a_later_sign_of_life() {
    for (verdict, spared) in [(Verdict::Passing, 100), (Verdict::Critical, 0)] {
        let mut node = Node::at_level(old_rules::TRAFFIC);
        let address = parts(80).endpoints.as_slice()[0].address.to_string();
        node.apply(&set_node(&address, verdict));
        node.apply(&register("earlier", spec(parts(80))));
        node.apply(&register_with_ttl("leased", 60_000));
        node.apply(&lapse(&lease_of(&node.state, &node_key(&address))));
        node.apply(&drop_guard(GuardScope::Service(node_key("a").service_key())));
        node.apply(&register_in_consul(&format!("{address}:1"), 1));
        node.apply(&register("later", spec(parts(80))));
        assert_eq!(weights(&node), [0, 0, spared, spared]);
        assert_eq!(snapshot_round_trip(&node.state), node.state);

        node.apply(&raise_guard(GuardScope::Service(web()), 60_000));
        node.apply(&lapse(&lease_of(&node.state, &key("leased"))));
        assert_eq!(weights(&node), [0, 0, spared, spared], "a guard keeps its effect");
    }
}

#[test]
fn instance_without_a_port_counts_for_the_minimum_only_among_its_like() {
    for level in [old_rules::MIRRORS, old_rules::TRAFFIC] {
        let (mut node, mut endpoint) = (Node::at_level(level), parts(9).endpoints.as_slice()[0].clone());
        endpoint.protocol = Some("no-port".parse().unwrap());
        node.apply(&register("a", spec(SpecParts::new(endpoint.into()))));
        node.apply(&set_minimum("web", 1));
        assert!(is_below_minimum(&node.apply_unchanged(&drain("a", 100))));
        node.apply(&register("b", spec(parts(80))));
        assert_eq!(
            is_below_minimum(&node.apply(&drain("b", 100)).0),
            level == old_rules::TRAFFIC
        );
    }
}

/// The lease of an instance with its revision, if it has a lease.
fn lease_of(state: &State, key: &InstanceKey) -> Vec<(u64, u64)> {
    let lease = state.instance(key).and_then(|record| state.lease(record.lease()?));
    Vec::from_iter(lease.map(|record| (record.lease().id.get(), record.changed_at().get())))
}

fn step(state: &State, (kind, node, choice): (u8, usize, usize)) -> Command {
    let node = ["a", "b", "10.0.0.1"][node];
    let (id, key) = (&format!("{node}:{}", choice % 2), node_key(node));
    let lease = lease_of(state, &key);
    match kind {
        0..=2 => set_node(node, [Verdict::Passing, Verdict::Warning, Verdict::Critical][choice]),
        3..=5 => register_in_consul(id, [7, 1_000, 9_000][choice]),
        6 => register(id, spec(parts(80))),
        7 => deregister(id, None),
        8 => Command::Mutate(Mutation::Deregister { key, generation: None }),
        9 | 10 => lapse(&lease),
        11 => revive(&lease),
        12 => raise_guard(
            [GuardScope::Cluster, GuardScope::Service(key.service_key())][choice % 2].clone(),
            20_000,
        ),
        13 => drop_guard(GuardScope::Cluster),
        14 => set_version("2", VersionEffect::Disable, 5_000, true),
        15 => set_override(weight_target(id), 5_000),
        16 => RAISE,
        _ => Command::PassTime,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn watchers_and_restored_members_have_the_same_traffic(
        steps in prop::collection::vec((0..19_u8, 0..3_usize, 0..3_usize), 120),
    ) {
        let mut state = Node::at_level(old_rules::MIRRORS).state;
        let mut watched = all_instances(&state);
        for (index, kind) in (2..).zip(steps) {
            let at = EntryPosition { time: LogTime::from_ms(index * 1_500), ..position(index) };
            let bytes = step(&state, kind).encode().unwrap();
            apply_changes(&mut watched, &state.apply_with_changes(at, &bytes).unwrap().1);
            prop_assert_eq!(&watched, &all_instances(&state));
            prop_assert_eq!(&snapshot_round_trip(&state), &state);
        }
    }
}
