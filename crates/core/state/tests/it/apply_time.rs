//! Estimates of the time to apply a command follow the objects that the command examines.

use quorate_model::{Check, CheckOutput, Checks, Probe, Verdict, VersionEffect, old_rules};
use quorate_state::{Command, Mutation};

use crate::{
    copies,
    governance::{set_minimum, set_version},
    keys::{self, consul},
    samples::{
        Node, atomic, batch, deregister, drain, grant, parts, raise_guard, register, register_with_lease, revoke,
        set_override, spec, web_scope, zone_out_target,
    },
    traffic::{node_key, register_in_consul, set_node},
};

/// The estimate as a multiple of that of the cheapest write.
fn writes(node: &Node, command: &Command) -> f64 {
    let [cheapest, time] = [&grant("any", 1), command].map(|it| node.state.estimate_apply_time(it));
    time.div_duration_f64(cheapest)
}

#[test]
fn size_of_a_service_counts_only_for_commands_that_examine_the_service() {
    let mut large = Node::at_level(old_rules::TRAFFIC);
    for id in 0..2_000 {
        large.apply(&register(&id.to_string(), spec(parts(80))));
    }
    let plain = || register("0", spec(parts(81)));
    for command in [
        plain(),
        register_in_consul("a:1", 5),
        deregister("0", None),
        drain("0", 500),
    ] {
        assert!(writes(&large, &command) < 2.0, "{command:?}");
    }
    for (setup, command) in [
        (plain(), set_version("1", VersionEffect::Disable, 0, true)),
        (plain(), set_override(zone_out_target(Some("web"), "a"), 0)),
        (plain(), set_override(zone_out_target(None, "a"), 0)),
        (plain(), raise_guard(web_scope(), 1_000)),
        (plain(), set_minimum("web", 1)),
        (plain(), register_in_consul("a:1", 10_000)),
        (set_minimum("web", 1), drain("0", 500)),
        (register_in_consul("a:1", 10_000), plain()),
    ] {
        let mut node = Node {
            state: large.state.clone(),
        };
        node.apply(&setup);
        assert!(writes(&node, &command) > 10.0, "{command:?} after {setup:?}");
    }
}

#[test]
fn checks_of_stored_instances_count_for_short_items() {
    let (mut node, mut parts) = (Node::at_level(old_rules::TRAFFIC), parts(80));
    let checks = (0..8).map(|number| Check::new(format!("c{number}").parse().unwrap(), Probe::Reported));
    parts.checks = Checks::try_from(checks.collect::<Vec<_>>()).unwrap();
    node.apply(&register("a", spec(parts)));
    assert!(writes(&node, &batch(None, vec![drain("a", 500); 8])) > 64.0);
}

#[test]
fn lease_and_node_count_with_their_instances() {
    let mut node = Node::at_level(old_rules::TRAFFIC);
    node.apply(&grant("owner", 1));
    let lease = node.state.revision().get();
    for id in 0..200 {
        node.apply(&register_with_lease(&id.to_string(), lease));
        node.apply(&register_in_consul(&format!("a:{id}"), 1));
    }
    assert!(writes(&node, &revoke(lease)) > 200.0);
    let mut healthy = set_node("a", Verdict::Passing);
    assert!(writes(&node, &healthy) < 3.0);
    if let Command::Mutate(Mutation::Register { spec: record, .. }) = &mut healthy {
        let mut parts = parts(9);
        parts.checks = Checks::try_from(record.checks().iter().cloned().collect::<Vec<_>>()).unwrap();
        *record = spec(parts);
    }
    assert!(writes(&node, &healthy) > 20.0, "without an initial result");
    let passed = Command::Mutate(Mutation::ReportCheck {
        key: node_key("a"),
        generation: None,
        check: "passing".parse().unwrap(),
        verdict: Verdict::Passing,
        output: CheckOutput::from_lossy(""),
    });
    assert!(writes(&node, &atomic(vec![healthy.clone(), passed.clone()])) < 4.0);
    assert!(writes(&node, &atomic(vec![passed, healthy])) > 20.0);
    assert!(writes(&node, &set_node("a", Verdict::Critical)) > 20.0);
    node.apply(&set_node("a", Verdict::Critical));
    let lease_of_node = node.state.instance(&node_key("a")).unwrap().lease().unwrap();
    assert!(writes(&node, &Command::RevokeLease { id: lease_of_node }) > 20.0);
    assert!(writes(&node, &set_node("a", Verdict::Passing)) > 20.0);
    assert!(writes(&node, &set_node("A", Verdict::Passing)) > 20.0);
    assert!(writes(&node, &set_node("empty", Verdict::Critical)) < 3.0);
}

#[test]
fn large_weights_count_with_their_service_even_if_all_instances_have_them() {
    let mut node = Node::at_level(old_rules::TRAFFIC);
    for id in 0..1_000 {
        node.apply(&register_in_consul(&format!("a:{id}"), 10_000));
    }
    assert!(writes(&node, &drain("a:0", 500)) < 2.0);
    for id in 1..1_000 {
        node.apply(&drain(&format!("a:{id}"), 500));
    }
    assert!(writes(&node, &drain("a:0", 500)) > 150.0, "the scale changes");
}

#[test]
fn failure_of_a_node_counts_all_instances_until_any_node_has_a_record() {
    let mut node = Node::at_level(old_rules::TRAFFIC);
    for id in 0..2_000 {
        node.apply(&register_in_consul(&format!("a:{id}"), 1));
    }
    let failure = |node: &Node, name| writes(node, &set_node(name, Verdict::Critical));
    assert!(failure(&node, "a") > 300.0);
    node.apply(&set_node("b", Verdict::Passing));
    assert!(failure(&node, "a") > 300.0);
    assert!(failure(&node, "b") < 4.0);
}

#[test]
fn change_of_a_whole_service_counts_instances_that_may_be_in_flight() {
    let node = Node::at_level(old_rules::TRAFFIC);
    for command in [
        set_version("1", VersionEffect::Disable, 0, true),
        raise_guard(web_scope(), 1_000),
    ] {
        assert!(writes(&node, &command) > 50.0, "{command:?}");
    }
}

#[test]
fn standby_copies_count_only_near_a_failover() {
    let mut node = Node::at_level(old_rules::TRAFFIC);
    node.apply(&copies::write("east", true, &[("east.1", 80)]));
    for (ids, is_near) in [(0..200, true), (200..400, false)] {
        for id in ids {
            node.apply(&register(&id.to_string(), spec(parts(80))));
        }
        assert_eq!(writes(&node, &deregister("0", None)) > 2.0, is_near);
    }
}

#[test]
fn instance_counts_with_the_sessions_that_depend_on_it() {
    let mut node = Node::at_level(old_rules::TRAFFIC);
    node.apply(&consul::register_checked());
    let alone = writes(&node, &consul::register_checked());
    for nonce in 1..200 {
        node.apply(&consul::create(nonce, consul::dependent_session(), 0));
    }
    assert!(writes(&node, &consul::register_checked()) > alone + 20.0);
}

#[test]
fn prefix_counts_with_its_keys() {
    let mut node = Node::at_level(old_rules::TRAFFIC);
    for number in 0..500 {
        node.apply(&keys::write(keys::put(&format!("full/{number}"), "1")));
    }
    let delete = |prefix| writes(&node, &keys::write(keys::transaction().delete(keys::prefix(prefix))));
    assert!(delete("full/") > 10.0 * delete("empty/"));
}
