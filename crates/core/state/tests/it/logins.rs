//! Issuers, blocked subjects, the tokens of logins, senders with a JWT, and the sources of objects.

use std::{collections::BTreeSet, sync::Arc};

use quorate_model::{FeatureLevel, Issuer, JwtIdentity, ObjectName, SettingsPatch, TokenHash, TokenId};
use quorate_state::{Block, Command, LoginCommand, Outcome, Rejection, Sender, StoredIssuer};
use serde_json::{Value, json};

use crate::samples::{
    Node, authorize_from, delete_role, grant, minimum_patch, revoke, set_enforcement, set_role, set_settings,
    snapshot_round_trip, web,
};

fn login(command: LoginCommand) -> Command {
    Command::Login(Box::new(command))
}

fn set_issuer(changes: &[(&str, Value)]) -> Command {
    let mut parts =
        json!({"url": "https://a", "audience": "q", "bindings": [{"when": {"g": "x"}, "roles": ["reader"]}]});
    for (field, value) in changes {
        parts[field] = value.clone();
    }
    let issuer: Issuer = serde_json::from_value(parts).expect("valid");
    login(LoginCommand::SetIssuer("a".parse().expect("valid"), issuer))
}

fn sender(id: u64, rule: &str) -> Sender {
    let name = (
        "a".parse().expect("valid"),
        "Pod".parse().expect("valid"),
        TokenId::from_random(id),
    );
    Sender::Jwt(Arc::new(
        JwtIdentity::new(name, BTreeSet::new(), vec![rule.parse().expect("valid")]).expect("valid"),
    ))
}

fn block() -> Command {
    let block = Block::new("a".parse().expect("valid"), &"POD".parse().expect("valid"));
    login(LoginCommand::SetBlocked(block, true))
}

fn node() -> Node {
    let mut node = Node::at_level(FeatureLevel::LOGINS);
    node.apply(&set_role("reader", &["read */*"]));
    node.apply(&set_issuer(&[]));
    node.apply(&set_enforcement(true));
    node
}

fn stored(node: &Node) -> Arc<StoredIssuer> {
    Arc::clone(node.state.access().logins().issuers().values().next().expect("valid"))
}

fn is_refused(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Rejected(Rejection::AccessChangeRefused { .. }))
}

/// Whether a command makes members check their callers again.
fn narrows(node: &mut Node, command: &Command) -> bool {
    node.apply(command);
    node.state.access().narrowed_at() == node.state.revision()
}

#[test]
fn roles_that_an_issuer_names_exist() {
    let mut node = node();
    assert!(is_refused(&node.apply_unchanged(&delete_role("reader"))));
    let missing = node.apply_unchanged(&set_issuer(&[("bindings", json!([{"roles": ["other"]}]))]));
    assert!(matches!(missing, Outcome::Rejected(Rejection::RoleNotFound { .. })));
}

#[test]
fn keys_outlast_a_failed_fetch_and_new_bindings_but_not_another_url() {
    let mut node = node();
    let set_at = stored(&node).set_at;
    let fetched = |keys: Result<&[&str], &str>| {
        let keys = keys.map(|keys| keys.iter().map(ToString::to_string).collect());
        login(LoginCommand::SetKeys(
            "a".parse().unwrap(),
            set_at,
            keys.map_err(str::to_owned),
        ))
    };
    assert!(!narrows(&mut node, &fetched(Ok(&["old", "new"]))));
    assert!(narrows(&mut node, &fetched(Ok(&["new"]))));
    assert!(!narrows(&mut node, &fetched(Err("down"))));
    assert_eq!(
        (stored(&node).keys(), stored(&node).problem.as_str()),
        (&["new".to_owned()][..], "down")
    );
    assert!(narrows(
        &mut node,
        &set_issuer(&[("bindings", json!([{"roles": ["admin"]}]))])
    ));
    assert_eq!(stored(&node).keys().len(), 1);
    node.apply(&set_issuer(&[("url", json!("https://b"))]));
    node.apply_unchanged(&fetched(Ok(&["of the earlier url"])));
    assert_eq!(stored(&node).keys().len(), 0);
}

#[test]
fn block_deletes_the_tokens_of_all_spellings_and_outlasts_its_issuer() {
    let mut node = node();
    let hash = TokenHash::new([1; 32]);
    node.apply(&set_issuer(&[("consul_login", json!(true))]));
    node.apply_from(sender(1, "read */*"), &login(LoginCommand::LogIn(hash, 0)));
    assert!(node.state.access().logins().token(hash).is_some());
    assert!(narrows(&mut node, &block()));
    assert_eq!(node.state.access().logins().token(hash), None);
    assert_eq!(snapshot_round_trip(&node.state), node.state);
    assert!(narrows(
        &mut node,
        &login(LoginCommand::DeleteIssuer("a".parse().unwrap()))
    ));
    assert!(is_refused(&node.apply_unchanged(&block())));
    node.apply(&set_issuer(&[]));
    assert_eq!(node.state.access().logins().blocks().len(), 1);
}

#[test]
fn lease_belongs_to_the_identity_and_not_to_another_of_the_same_binding() {
    let mut node = node();
    let granting = |node: &mut Node, sender| {
        let Outcome::LeaseGranted { id, .. } = node.apply_from(sender, &grant("pod", 1)) else {
            panic!("no lease")
        };
        id
    };
    let lease = granting(&mut node, sender(1, "register shop/pay"));
    assert_eq!(node.state.lease(lease).unwrap().token(), Some(TokenId::from_random(1)));
    assert_eq!(granting(&mut node, sender(1, "register shop/pay")), lease);
    assert_ne!(granting(&mut node, sender(2, "register shop/orders")), lease);
    let foreign = node.apply_from(sender(2, "register shop/orders"), &revoke(lease.get()));
    assert_eq!(foreign, Outcome::Rejected(Rejection::AccessNarrowed));
    assert_eq!(snapshot_round_trip(&node.state), node.state);
}

#[test]
fn token_of_a_login_needs_consul_login_and_ends_with_it() {
    let mut node = node();
    let hash = |byte| TokenHash::new([byte; 32]);
    let log_in = |node: &mut Node, byte, at_ms| {
        node.apply_from(sender(1, "read */*"), &login(LoginCommand::LogIn(hash(byte), at_ms)))
    };
    let exists = |node: &Node, byte| node.state.access().logins().token(hash(byte)).is_some();
    assert!(is_refused(&log_in(&mut node, 1, 0)));
    node.apply(&set_issuer(&[
        ("consul_login", json!(true)),
        ("consul_login_seconds", json!(60)),
    ]));
    for (byte, at_ms) in [(1, 0), (2, 59_000), (3, 60_000)] {
        log_in(&mut node, byte, at_ms);
    }
    assert_eq!([1, 2, 3].map(|byte| exists(&node, byte)), [false, true, true]);
    assert_eq!(snapshot_round_trip(&node.state), node.state);
    node.apply(&set_issuer(&[]));
    assert!(!exists(&node, 2) && !exists(&node, 3));
}

#[test]
fn source_ends_with_its_object() {
    let mut node = node();
    let source = "platform".parse().unwrap();
    for (object, create, remove) in [
        ("role a".parse().unwrap(), set_role("a", &[]), delete_role("a")),
        (
            ObjectName::Service(web()),
            set_settings(minimum_patch(2), false),
            set_settings(SettingsPatch::default(), true),
        ),
    ] {
        let claim = Command::SetSource(object.clone(), Clone::clone(&source));
        assert!(is_refused(&node.apply_unchanged(&claim)));
        node.apply(&create);
        node.apply(&claim);
        assert_eq!(
            node.state.listed_objects(None, 9, |_| true),
            std::slice::from_ref(&object)
        );
        assert_eq!(snapshot_round_trip(&node.state), node.state);
        node.apply(&remove);
        node.apply(&create);
        assert_eq!(node.state.source_of(&object), None);
    }
}

#[test]
fn commands_need_level_5_and_have_fixed_bytes() {
    let mut old = Node::at_level(FeatureLevel::SERVED);
    assert!(matches!(
        old.apply_unchanged(&block()),
        Outcome::Rejected(Rejection::Invalid { .. })
    ));
    let bytes = authorize_from(&old.state, &set_issuer(&[]), Some(sender(7, "read a/b")));
    let payload = &bytes[quorate_model::envelope::HEADER_LEN..];
    let sender = b"\0\x02\x01a\x03Pod\x07\0\x01\x08read a/b";
    let command = b"9\0\x01a\thttps://a\x01q\0\0\0\0\0\0\0\0\x01\x01\x01g\x01x\0\x01\x06reader\0";
    assert_eq!(payload, [&sender[..], &command[..]].concat());
}
