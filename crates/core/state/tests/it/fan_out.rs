//! The fan-out of commands. The numbers decide the results of entries, so they belong to the feature level.

use std::ops::Range;

use quorate_model::{Verdict, VersionEffect, old_rules};
use quorate_state::{Authorization, Command, FanOut, Outcome, Rejection};

use crate::{
    copies,
    governance::{set_minimum, set_version},
    samples::{
        Node, atomic, batch, deregister, drain, grant, parts, position, register, register_with_lease, revoke,
        snapshot_round_trip, spec,
    },
    traffic::{register_in_consul, set_node},
};

/// The service `web` with 100 instances, of which 10 are on the node `a`.
fn with_service() -> Node {
    let mut node = Node::at_level(old_rules::TRAFFIC);
    for id in 0..10 {
        node.apply(&register_in_consul(&format!("a:{id}"), 1));
    }
    for id in 10..100 {
        node.apply(&register(&id.to_string(), spec(parts(80))));
    }
    node
}

fn fan_out(node: &Node, command: &Command) -> u32 {
    node.state.fan_out(command).expect("names instances").0
}

fn apply_up_to(node: &mut Node, command: &Command, max: u32) -> Outcome {
    let access = Authorization {
        fan_out_max: Some(FanOut(max)),
        ..Authorization::default()
    };
    let (at, bytes) = (
        position(node.state.applied().get() + 1),
        command.encode_authorized(access),
    );
    node.state
        .apply_with_changes(at, &bytes.expect("short"))
        .expect("readable")
        .0
}

fn exceeded(actual: u32) -> Outcome {
    Outcome::Rejected(Rejection::FanOutExceeded { actual: FanOut(actual) })
}

#[test]
fn ordinary_writes_have_no_fan_out() {
    let node = with_service();
    assert_eq!(fan_out(&node, &deregister("10", None)), 0);
    assert_eq!(fan_out(&node, &register_in_consul("a:0", 1_000)), 0);
    assert_eq!(node.state.fan_out(&grant("any", 1)), None);
}

#[test]
fn instance_with_a_large_weight_counts_the_change_of_its_whole_service_once() {
    let mut node = with_service();
    node.apply(&register_in_consul("a:0", 1_000));
    let (large, small) = (drain("a:0", 500), drain("a:1", 500));
    assert_eq!((fan_out(&node, &large), fan_out(&node, &small)), (700, 12));
    assert_eq!(fan_out(&node, &batch(None, vec![small.clone(), large.clone()])), 700);
    assert_eq!(fan_out(&node, &atomic(vec![large, small])), 700);
}

#[test]
fn node_counts_its_instances_and_their_services() {
    let mut node = with_service();
    node.apply(&set_node("a", Verdict::Passing));
    for name in ["a", "A"] {
        assert_eq!(fan_out(&node, &set_node(name, Verdict::Critical)), 60);
    }
    node.apply(&register_in_consul("a:0", 1_000));
    assert_eq!(fan_out(&node, &set_node("a", Verdict::Critical)), 60 + 700);
    assert_eq!(fan_out(&node, &set_node("b", Verdict::Critical)), 0);
}

#[test]
fn large_weights_count_only_if_the_command_can_take_the_last_of_them_out() {
    let mut node = Node::at_level(old_rules::TRAFFIC);
    for id in 0..100 {
        node.apply(&register_in_consul(&format!("a:{id}"), 1_000));
    }
    node.apply(&set_node("a", Verdict::Passing));
    let drains = |ids: Range<u32>| batch(None, ids.map(|id| drain(&format!("a:{id}"), 500)).collect());
    assert_eq!(
        (fan_out(&node, &drains(0..99)), fan_out(&node, &drains(0..100))),
        (0, 700)
    );
    assert_eq!(fan_out(&node, &set_node("a", Verdict::Critical)), 600 + 700);
    node.apply(&drains(0..60));
    assert_eq!(fan_out(&node, &drains(60..61)), 7, "the search for the scale");
    assert_eq!(fan_out(&node, &drains(60..100)), 700);
}

#[test]
fn standby_copies_count_only_near_a_failover() {
    let mut node = Node::at_level(old_rules::TRAFFIC);
    node.apply(&grant("owner", 1));
    let lease = node.state.revision().get();
    node.apply(&register_with_lease("leased", lease));
    node.apply(&register("other", spec(parts(80))));
    node.apply(&copies::write("east", true, &[("east.1", 80), ("east.2", 80)]));
    let commands = [
        deregister("leased", None),
        revoke(lease),
        copies::write("east", true, &[("east.1", 0)]),
    ];
    assert_eq!(commands.each_ref().map(|it| fan_out(&node, it)), [0; 3]);
    node.apply(&drain("other", 500));
    assert_eq!(
        commands.each_ref().map(|it| fan_out(&node, it)),
        [4 + 6 * 3, 4 + 6 * 3, 0]
    );
    node.apply(&drain("leased", 500));
    assert_eq!(commands.each_ref().map(|it| fan_out(&node, it)), [4 + 6 * 4; 3]);
}

#[test]
fn node_counts_a_failover_only_for_instances_that_depend_on_the_node() {
    let mut node = Node::at_level(old_rules::TRAFFIC);
    node.apply(&copies::write("east", true, &[("east.1", 80)]));
    node.apply(&register_in_consul("a:0", 1));
    for verdict in [Verdict::Passing, Verdict::Critical] {
        let mut node = Node {
            state: node.state.clone(),
        };
        node.apply(&set_node("a", verdict));
        assert!(fan_out(&node, &set_node("a", Verdict::Warning)) > 6, "{verdict:?}");
        node.apply(&drain("a:0", 500));
        assert_eq!(fan_out(&node, &set_node("a", Verdict::Warning)), 6, "{verdict:?}");
    }
}

#[test]
fn minimum_brings_no_failover_to_standby_copies_near() {
    let mut node = with_service();
    node.apply(&copies::write("east", true, &[("east.1", 80)]));
    node.apply(&set_minimum("web", 100));
    assert_eq!(fan_out(&node, &deregister("10", None)), 0);
}

#[test]
fn return_from_the_coarsest_scale_counts_for_each_step_to_that_scale() {
    let mut node = with_service();
    node.apply(&register_in_consul("a:0", u16::MAX));
    assert_eq!(fan_out(&node, &drain("a:0", 500)), 8 * 700);
}

#[test]
fn overrides_count_only_if_they_bring_a_failover_near() {
    let mut node = Node::at_level(old_rules::TRAFFIC);
    for id in 0..100 {
        node.apply(&register_in_consul(&format!("a:{id}"), 1));
    }
    node.apply(&copies::write("east", true, &[("east.1", 80)]));
    node.apply(&set_version("1", VersionEffect::Disable, 0, true));
    assert_eq!(
        fan_out(&node, &drain("a:0", 500)),
        12,
        "the search for a serving instance"
    );
    node.apply(&set_version("2", VersionEffect::Disable, 0, true));
    assert_eq!(fan_out(&node, &drain("a:0", 500)), 101 + 6);
}

#[test]
fn minimum_counts_its_service_for_drains() {
    let mut node = with_service();
    node.apply(&set_minimum("web", 1));
    assert_eq!(
        fan_out(&node, &batch(None, vec![drain("10", 500), drain("11", 500)])),
        20
    );
    assert_eq!(fan_out(&node, &deregister("10", None)), 0);
}

#[test]
fn command_above_its_limit_has_no_effect() {
    let (mut node, command) = (with_service(), deregister("a:0", None));
    let admitted = fan_out(&node, &command);
    node.apply(&register_in_consul("a:0", 1_000));
    let before = node.state.hash();
    for max in [admitted, 699] {
        assert_eq!(apply_up_to(&mut node, &command, max), exceeded(700));
    }
    assert_eq!(node.state.hash(), before);
    assert!(matches!(apply_up_to(&mut node, &command, 700), Outcome::Mutated(_)));
    assert_ne!(node.state.hash(), before);
}

#[test]
fn members_with_and_without_the_index_of_nodes_have_the_same_result() {
    let mut indexed = with_service();
    indexed.apply(&set_node("b", Verdict::Passing));
    indexed.apply(&Command::Mutate(quorate_state::Mutation::Deregister {
        key: crate::traffic::node_key("b"),
        generation: None,
    }));
    let mut restored = Node {
        state: snapshot_round_trip(&indexed.state),
    };
    let failure = set_node("a", Verdict::Critical);
    assert_eq!((fan_out(&indexed, &failure), fan_out(&restored, &failure)), (60, 0));
    for node in [&mut indexed, &mut restored] {
        assert_eq!(apply_up_to(node, &failure, 59), exceeded(60));
    }
}
