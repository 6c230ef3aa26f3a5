//! Prepared queries: their names, conditions, permissions and limit.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use quorate_model::{
    AnyRule, Revision, old_rules,
    prepared_query::{QUERIES_MAX, QueryDefinition, QueryId, QueryName},
};
use quorate_state::{Command, ConsulCommand, Counted, Effect, Outcome, QueryWrite, Rejection};

use crate::samples::{Node, bearer, snapshot_round_trip};

const CHANGED: Outcome = Outcome::QueryWritten(Effect::Changed);

/// A name with a star is a prefix.
fn write(id: u64, previous: Option<&str>, new: Option<&str>) -> QueryWrite {
    let name = |text: &str| QueryName::new(text.trim_end_matches('*'), text.ends_with('*')).unwrap();
    QueryWrite {
        id: QueryId([7, id]),
        previous: previous.map(name),
        expected: None,
        definition: new.map(|new| QueryDefinition::new(name(new), "pay".parse().ok(), "{}").unwrap()),
    }
}

fn command(write: QueryWrite) -> Command {
    Command::Consul(Box::new(ConsulCommand::WriteQuery(write)))
}

fn send(node: &mut Node, token: u64, write: QueryWrite) -> Outcome {
    node.apply_from(bearer(token), &command(write))
}

#[test]
fn name_finds_its_query_or_else_the_longest_template() {
    let mut node = Node::at_level(old_rules::QUERIES);
    for (id, name) in (1..).zip(["*", "geo*", "geo-db*", "Geo-DB-main"]) {
        assert_eq!(node.apply(&command(write(id, None, Some(name)))).0, CHANGED);
    }
    let id = QueryId([7, 4]).to_string();
    let names = ["wéb", "geo-d", "geo-db-main2", "GEO-db-main", id.as_str()];
    assert_eq!(
        names.map(|name| node.state.queries().find(name).unwrap().id.0[1]),
        [1, 2, 3, 4, 4]
    );
    assert_eq!(snapshot_round_trip(&node.state), node.state);
}

#[test]
fn write_needs_a_free_name_and_the_query_that_was_judged() {
    let mut node = Node::at_level(old_rules::QUERIES);
    assert_eq!(send(&mut node, 1, write(1, None, Some("a"))), CHANGED);
    let failed = Outcome::Rejected(Rejection::ConditionFailed { index: 0 });
    let outdated = QueryWrite {
        expected: Some(Revision::ZERO),
        ..write(1, Some("a"), Some("b"))
    };
    for (write, outcome) in [
        (write(1, None, Some("a")), Outcome::QueryWritten(Effect::Unchanged)),
        (write(2, None, Some("A*")), Outcome::Rejected(Rejection::QueryNameTaken)),
        (write(1, None, Some("b")), failed.clone()),
        (write(1, Some("b"), None), failed.clone()),
        (outdated, failed),
        (write(1, Some("a"), Some("b")), CHANGED),
        (write(2, None, Some("a")), CHANGED),
        (write(1, Some("b"), None), CHANGED),
    ] {
        assert_eq!(send(&mut node, 2, write.clone()), outcome, "{write:?}");
        assert_eq!(snapshot_round_trip(&node.state), node.state);
    }
    assert_eq!(node.state.queries().find("b"), None);
}

#[test]
fn write_is_rejected_below_level_4() {
    let outcome = send(&mut Node::at_level(old_rules::KEYS), 1, write(1, None, Some("a")));
    let reason = "it needs feature level 4: run `quorate upgrade finish`".to_owned();
    assert_eq!(outcome, Outcome::Rejected(Rejection::Invalid { reason }));
}

#[test]
fn rule_must_cover_both_names_and_the_service() {
    for (rule, previous, new, is_allowed) in [
        ("register default/pay", None, "PAY", true),
        ("operate default/pay*", Some("pay"), "pay-*", true),
        ("operate default/*", None, "*", true),
        ("read default/*", None, "pay", false),
        ("register default/pay", None, "pay*", false),
        ("register default/pay*", None, "*", false),
        ("register default/pay*", Some("shop"), "pay", false),
        ("register default/shop", None, "shop", false),
    ] {
        let (rule, needed) = (
            rule.parse::<AnyRule>().unwrap(),
            write(1, previous, Some(new)).permissions(),
        );
        assert_eq!(needed.iter().all(|it| rule.allows(it)), is_allowed, "{rule}: {new}");
    }
}

#[test]
fn queries_of_one_token_leave_a_reserve() {
    let (mut node, own) = (Node::at_level(old_rules::QUERIES), QUERIES_MAX as u64);
    let create = |id: u64| write(id, None, Some(&format!("q{id}")));
    for id in 0..own {
        assert_eq!(send(&mut node, 1, create(id)), CHANGED);
    }
    let (counted, total) = (Counted::Queries, own);
    let refused = Outcome::Rejected(Rejection::ShareExhausted { counted, own, total });
    assert_eq!(send(&mut node, 1, create(own)), refused);
    assert_eq!(send(&mut node, 2, create(own)), CHANGED);
    assert_eq!(send(&mut node, 1, write(0, Some("q0"), Some("renamed"))), CHANGED);
}
