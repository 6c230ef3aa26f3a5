//! The feature level of keys, their rules in roles, and the use of strict leases by the senders of commands.

use quorate_model::{LeaseId, RuleKind, keys::Author, old_rules};
use quorate_state::{Command, Effect, Outcome, Rejection, Sender};

use super::{acquire, grant_strict, key, keyed, put, set_key_rules, set_store_size, transaction, write};
use crate::samples::{
    LEADERSHIP, Node, bearer, create_token, grant, revoke, revoke_token, role_name, set_enforcement, set_role,
    snapshot_round_trip,
};

/// The tokens, by their rules.
const APP: u64 = 1;
const OTHER: u64 = 2;
const DEFAULT_NAMESPACE: u64 = 3;
const READER: u64 = 4;
const REGISTRANT: u64 = 5;

fn enforced() -> Node {
    let mut node = Node::at_level(old_rules::KEYS);
    for (id, name, command) in [
        (APP, "app", set_key_rules("app", &["key-write default/app/*"])),
        (OTHER, "other", set_key_rules("other", &["key-write default/other/*"])),
        (DEFAULT_NAMESPACE, "all", set_key_rules("all", &["key-write default/*"])),
        (READER, "reader", set_key_rules("reader", &["key-read */*"])),
        (REGISTRANT, "web", set_role("web", &["register */*"])),
    ] {
        node.apply(&command);
        node.apply(&create_token(id, &[name], 0));
    }
    node.apply(&set_enforcement(true));
    node
}

/// The tokens that may use the lease of incarnation 1, in a state that was restored from a snapshot.
fn users(node: &Node, lease: LeaseId) -> Vec<u64> {
    let state = snapshot_round_trip(&node.state);
    let may_use = |token: &u64| {
        let uses = [
            grant_strict(1, 0),
            write(acquire("app/new", lease)),
            keyed(transaction(), lease, 1),
            revoke(lease.get()),
        ];
        let accepted = uses.map(|command| {
            let mut copy = Node { state: state.clone() };
            copy.apply_from(bearer(*token), &command) != Outcome::Rejected(Rejection::AccessNarrowed)
        });
        assert_eq!(accepted, [accepted[0]; 4], "token {token}");
        accepted[0]
    };
    (APP..=REGISTRANT).filter(may_use).collect()
}

fn raise() -> Command {
    Command::RaiseFeatureLevel {
        by: LEADERSHIP,
        level: old_rules::KEYS,
    }
}

#[test]
fn strict_lease_without_keys_is_only_for_writers_that_cover_its_grantor() {
    let mut node = enforced();
    node.apply_from(bearer(APP), &grant_strict(1, 0));
    assert_eq!(users(&node, node.state.revision().into()), [APP, DEFAULT_NAMESPACE]);
}

#[test]
fn strict_lease_with_keys_is_only_for_writers_of_all_of_them() {
    let mut node = enforced();
    node.apply_from(Sender::Administrator, &grant_strict(1, 0));
    let lease = node.state.revision().into();
    assert_eq!(users(&node, lease), [0; 0]);
    node.apply_from(Sender::Administrator, &write(acquire("app/lock", lease)));
    assert_eq!(users(&node, lease), [APP, DEFAULT_NAMESPACE]);
    node.apply_from(Sender::Administrator, &write(acquire("other/lock", lease)));
    assert_eq!(users(&node, lease), [DEFAULT_NAMESPACE]);
}

#[test]
fn writer_of_keys_cannot_use_an_empty_lease_for_instances() {
    let mut node = enforced();
    node.apply(&grant("pod", 1));
    let lease: LeaseId = node.state.revision().into();
    let outcome = node.apply_from(bearer(APP), &keyed(put("app/a", "1"), lease, 1));
    assert_eq!(outcome, Outcome::Rejected(Rejection::AccessNarrowed));
    let outcome = node.apply_from(bearer(REGISTRANT), &revoke(lease.get()));
    assert_eq!(outcome, Outcome::LeaseRevoked { existed: true });
}

#[test]
fn version_names_the_sender_as_its_author() {
    let mut node = enforced();
    node.apply_from(bearer(APP), &write(put("app/a", "1")));
    node.apply_from(Sender::Administrator, &write(put("app/a", "2")));
    let versions = node.state.keys().versions(&key("app/a"));
    let authors: Vec<_> = versions.iter().filter_map(|version| version.stamp().author).collect();
    assert_eq!(authors, [Author::Administrator, Author::Token(APP.try_into().unwrap())]);
}

#[test]
fn role_keeps_its_rules_for_keys_unless_the_command_sets_them() {
    let mut node = enforced();
    let counts = |node: &Node| {
        let role = node.state.access().role(&role_name("app")).unwrap();
        let count = |kind: RuleKind| kind.select(role.rules()).count();
        (count(RuleKind::Base), count(RuleKind::Keys))
    };
    let (narrowed_at, effect) = (node.state.access().narrowed_at(), Effect::Unchanged);
    assert_eq!(
        node.apply_unchanged(&set_role("app", &[])),
        Outcome::AccessChanged { effect }
    );
    node.apply(&set_role("app", &["read */*"]));
    assert_eq!(
        (counts(&node), node.state.access().narrowed_at()),
        ((1, 1), narrowed_at)
    );

    node.apply(&set_role("app", &[]));
    node.apply(&set_key_rules("app", &[]));
    assert_eq!(
        (counts(&node), node.state.access().narrowed_at()),
        ((0, 0), node.state.revision())
    );
    assert_eq!(snapshot_round_trip(&node.state), node.state);
}

#[test]
fn raise_to_level_3_records_the_tokens_that_may_save_snapshots() {
    let mut node = Node::at_level(old_rules::ACCESS);
    node.apply(&set_role("cluster", &["cluster-read"]));
    node.apply(&set_role("services", &["read */*"]));
    let both = ["cluster", "services"];
    for (id, roles) in [(1, &both[..]), (2, &both[..1]), (3, &both[1..]), (4, &["admin"])] {
        node.apply(&create_token(id, roles, 0));
    }
    let recorded = |node: &Node| {
        assert_eq!(node.state.hash(), node.state.recomputed_hash());
        let state = snapshot_round_trip(&node.state);
        let ids = state.access().backup_tokens().iter().map(|id| id.get());
        ids.collect::<Vec<_>>()
    };
    node.apply(&raise());
    node.apply(&create_token(5, &both, 0));
    node.apply(&raise());
    assert_eq!(recorded(&node), [1]);

    // A new token with the same id does not inherit the exception.
    node.apply(&revoke_token(1));
    node.apply(&create_token(1, &both, 0));
    assert_eq!(recorded(&node), [0; 0]);
}

#[test]
fn commands_of_keys_are_rejected_below_level_3() {
    let reason = "it needs feature level 3: run `quorate upgrade finish`".to_owned();
    let rejected = Outcome::Rejected(Rejection::Invalid { reason });
    for command in [
        write(put("a", "1")),
        grant_strict(1, 0),
        set_store_size(1 << 20),
        set_key_rules("app", &["key-read */*"]),
    ] {
        let mut node = Node::at_level(old_rules::ACCESS);
        assert_eq!(node.apply_unchanged(&command), rejected);
        node.apply(&raise());
        let (outcome, _) = node.apply(&command);
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    }
}
