//! Access control: roles, tokens, their limits, and the rejection of commands that must be authorized again.

use quorate_model::{
    ClusterId, Epoch, FeatureLevel, Revision, Role, RoleCondition, RuleKind, Token, TokenHash, TokenId,
    limits::{ROLES_MAX, ROLES_PER_TOKEN_MAX, RULES_PER_ROLE_MAX, SNAPSHOT_CHUNK_LEN_MAX, TOKENS_MAX},
    old_rules,
};
use quorate_state::{Command, ConsulCommand, Effect, Limit, Outcome, Rejection, State};

use crate::samples::{
    LEADERSHIP, Node, allocate, authorize, batch, clear_override, create_token, delete_role, deregister,
    disable_target, drop_guard, grant, lapse, position, raise_guard, register, revive, revoke, revoke_token, role,
    role_name, set_enforcement, set_override, set_role, set_settings, snapshot_round_trip, spec_of, web_scope,
};

const CHANGED: Outcome = Outcome::AccessChanged {
    effect: Effect::Changed,
};

const UNCHANGED: Outcome = Outcome::AccessChanged {
    effect: Effect::Unchanged,
};

fn removed(existed: bool) -> Outcome {
    Outcome::AccessRemoved { existed }
}

fn rejected(rejection: Rejection) -> Outcome {
    Outcome::Rejected(rejection)
}

/// A node with the role `reader` and the token 1, which has it.
fn node() -> Node {
    let mut node = Node::at_level(old_rules::ACCESS);
    assert_eq!(node.apply(&set_role("reader", &["read */*"])).0, CHANGED);
    assert_eq!(node.apply(&create_token(1, &["reader"], 0)).0, CHANGED);
    node
}

fn enforced() -> Node {
    let mut node = node();
    assert_eq!(node.apply(&set_enforcement(true)).0, CHANGED);
    node
}

/// Applies the next entry. The state and its clone for watchers must have the same outcome.
fn apply_bytes(state: &mut State, bytes: &[u8]) -> Outcome {
    let at = position(state.applied().get() + 1);
    let (expected, ..) = state.clone().apply_with_changes(at, bytes).expect("readable");
    let (outcome, _) = state.apply_encoded(at, bytes).expect("readable");
    assert_eq!(outcome, expected);
    outcome
}

/// One command of each kind that callers send.
fn commands_of_callers() -> Vec<Command> {
    vec![
        register("a", spec_of(80, "", 0)),
        batch(None, vec![deregister("a", None)]),
        grant("pod", 1),
        revoke(300),
        set_override(disable_target("a"), 0),
        clear_override(disable_target("a")),
        set_settings(quorate_model::SettingsPatch::default(), true),
        raise_guard(web_scope(), 1),
        drop_guard(web_scope()),
        set_role("writer", &["register */*"]),
        create_token(2, &["reader"], 0),
        revoke_token(300),
        delete_role("writer"),
        set_enforcement(true),
    ]
}

fn commands_of_members() -> Vec<Command> {
    vec![
        allocate(1),
        Command::ExpireOverrides,
        Command::PassTime,
        lapse(&[]),
        revive(&[]),
        Command::SetProbers { members: vec![] },
        Command::ReportChecks {
            probers: Revision::ZERO,
            reporter: LEADERSHIP.leader,
            items: vec![],
        },
        Command::RaiseFeatureLevel {
            by: LEADERSHIP,
            level: FeatureLevel::NEWEST,
        },
    ]
}

#[test]
fn command_of_a_caller_without_authorization_is_rejected_while_access_is_enforced() {
    let narrowed = rejected(Rejection::AccessNarrowed);
    let open = node().state;
    let enforced = enforced().state;
    for command in commands_of_callers() {
        // A member that lags behind the enforcement encodes the command like this.
        let bytes = authorize(&open, &command);
        assert_ne!(apply_bytes(&mut open.clone(), &bytes), narrowed, "{command:?}");
        let mut state = enforced.clone();
        assert_eq!(apply_bytes(&mut state, &bytes), narrowed, "{command:?}");
        assert_eq!(state.hash(), enforced.hash(), "{command:?}");
        assert!(state.applied() > enforced.applied());

        let bytes = authorize(&enforced, &command);
        assert_ne!(apply_bytes(&mut enforced.clone(), &bytes), narrowed, "{command:?}");
    }
    for command in commands_of_members() {
        let outcome = apply_bytes(&mut enforced.clone(), &command.encode().unwrap());
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{command:?}: {outcome:?}");
    }
}

#[test]
fn authorized_command_is_rejected_after_callers_lost_permissions() {
    let write = register("a", spec_of(80, "", 0));
    for (change, is_narrowing) in [
        (set_role("reader", &["read */*", "cluster-read"]), false),
        (set_role("reader", &["cluster-read"]), true),
        (set_role("writer", &["register */*"]), false),
        (create_token(2, &["reader"], 0), false),
        (revoke_token(1), true),
        (revoke_token(2), false),
        (delete_role("none"), false),
        (set_enforcement(true), false),
        (set_enforcement(false), false),
    ] {
        let mut node = enforced();
        let authorized = authorize(&node.state, &write);
        node.apply(&change);
        let outcome = apply_bytes(&mut node.state, &authorized);
        let is_rejected = outcome == rejected(Rejection::AccessNarrowed);
        assert_eq!(is_rejected, is_narrowing, "{change:?}: {outcome:?}");
        // The member authorizes it again.
        let again = authorize(&node.state, &write);
        let outcome = apply_bytes(&mut node.state, &again);
        assert!(matches!(outcome, Outcome::Mutated(_)), "{outcome:?}");
    }
}

#[test]
fn enforcing_again_invalidates_earlier_authorizations() {
    let mut node = enforced();
    let authorized = authorize(&node.state, &register("a", spec_of(80, "", 0)));
    assert_eq!(node.apply_unchanged(&set_enforcement(true)), UNCHANGED);
    node.apply(&set_enforcement(false));
    node.apply(&set_enforcement(true));
    let outcome = apply_bytes(&mut node.state, &authorized);
    assert_eq!(outcome, rejected(Rejection::AccessNarrowed));
}

#[test]
fn rejected_write_with_a_request_key_takes_effect_once_it_is_authorized_again() {
    let mut node = enforced();
    node.apply(&grant("pod", 1));
    let lease = node.state.revision().get();
    let write = batch(Some((lease, 1)), vec![register("a", spec_of(80, "", 0))]);
    let outdated = authorize(&node.state, &write);
    node.apply(&revoke_token(1));
    let outcome = apply_bytes(&mut node.state, &outdated);
    assert_eq!(outcome, rejected(Rejection::AccessNarrowed));
    assert_eq!(node.state.retained_outcome_count(), 0);
    let authorized = authorize(&node.state, &write);
    let first = apply_bytes(&mut node.state, &authorized);
    assert!(matches!(&first, Outcome::Batch(items) if items[0].is_ok()), "{first:?}");
    assert_eq!(apply_bytes(&mut node.state, &authorized), first);
}

/// Sets the role `app` if it has the rules `seen`. The command has passed through its stored format.
fn set_role_if(rules: &[&str], seen: Option<&[&str]>) -> Command {
    let expected = RoleCondition::of(seen.map(|rules| role("app", rules)).as_ref());
    let wanted = role("app", rules).with_rules(RuleKind::Mirror, Vec::new());
    let command = Command::SetRoleIf(wanted.expect("few rules"), expected.digest());
    let decoded = Command::decode(&command.encode().expect("a short command")).expect("its own bytes");
    assert_eq!(decoded, command);
    decoded
}

#[test]
fn conditional_write_of_a_role_fails_after_a_concurrent_creation_edit_or_deletion() {
    let mut node = Node::at_level(old_rules::ROLE_CONDITIONS);
    let failed = rejected(Rejection::ConditionFailed { index: 0 });
    let own = ["cluster-read"];
    assert_eq!(node.apply(&set_role_if(&[], None)).0, CHANGED);
    assert_eq!(node.apply_unchanged(&set_role_if(&own, None)), failed);

    let foreign = ["mirror east default/*", "key-read default/a"];
    node.apply(&set_role("app", &foreign));
    for seen in [&foreign[..0], &foreign[..1], &foreign[1..]] {
        assert_eq!(node.apply_unchanged(&set_role_if(&own, Some(seen))), failed);
    }
    let current = set_role_if(&own, Some(&foreign));
    assert_eq!(node.apply(&current).0, CHANGED);
    assert_eq!(node.apply_unchanged(&current), UNCHANGED);
    let stored = node.state.access().role(&role_name("app"));
    assert_eq!(stored, Some(role("app", &["cluster-read", "key-read default/a"])));

    node.apply(&delete_role("app"));
    assert_eq!(node.apply_unchanged(&set_role_if(&own, Some(&[]))), failed);
}

#[test]
fn conditional_write_of_a_role_needs_level_4() {
    let outcome = Node::at_level(old_rules::KEYS).apply_unchanged(&set_role_if(&[], None));
    let reason = "it needs feature level 4: run `quorate upgrade finish`".to_owned();
    assert_eq!(outcome, rejected(Rejection::Invalid { reason }));
}

#[test]
fn roles_over_the_limit_are_rejected() {
    let mut node = node();
    for number in 1..ROLES_MAX {
        assert_eq!(node.apply(&set_role(&number.to_string(), &[])).0, CHANGED);
    }
    let limit = Limit::Roles;
    let over = rejected(Rejection::LimitExceeded { limit });
    assert_eq!(node.apply_unchanged(&set_role("more", &[])), over);
    // Existing roles can still change, and deleting one frees capacity.
    assert_eq!(node.apply(&set_role("7", &["cluster-read"])).0, CHANGED);
    assert_eq!(node.apply(&delete_role("7")).0, removed(true));
    assert_eq!(node.apply(&set_role("more", &[])).0, CHANGED);
}

#[test]
fn new_token_over_the_limit_replaces_the_one_that_expired_first() {
    let id = |number| TokenId::try_from(number).unwrap();
    let mut node = node();
    // All tokens are created at 1,000 ms. One expires just after that.
    for (number, expires_at_ms) in [(2, 900), (3, 800), (4, 1_001)] {
        node.apply(&create_token(number, &["reader"], expires_at_ms));
    }
    let count = u64::try_from(TOKENS_MAX).unwrap();
    for number in 5..=count {
        assert_eq!(node.apply(&create_token(number, &["reader"], 0)).0, CHANGED);
    }
    for (number, replaced) in [(count + 1, 3), (count + 2, 2)] {
        assert!(node.state.access().token(id(replaced)).is_some());
        assert_eq!(node.apply(&create_token(number, &["reader"], 0)).0, CHANGED);
        assert_eq!(node.state.access().token(id(replaced)), None);
        assert_eq!(node.state.access().token_count(), TOKENS_MAX);
    }
    let limit = Limit::Tokens;
    let over = rejected(Rejection::LimitExceeded { limit });
    assert_eq!(node.apply_unchanged(&create_token(count + 3, &["reader"], 0)), over);
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
    assert_eq!(snapshot_round_trip(&node.state), node.state);
}

#[test]
fn largest_role_and_token_take_at_most_a_quarter_of_a_snapshot_chunk() {
    let long = "n".repeat(128);
    let rules = (0..RULES_PER_ROLE_MAX).map(|number| format!("register {long}*/{number:0128}*").parse().unwrap());
    let role = Role::new(role_name(&"r".repeat(64)), rules.collect()).unwrap();
    let names = (0..ROLES_PER_TOKEN_MAX).map(|number| role_name(&format!("{number:064}")));
    let id_and_hash = (TokenId::from_random(u64::MAX), TokenHash::new([255; 32]));
    let description = "d".repeat(256).parse().unwrap();
    let token = Token::new(id_and_hash, names.collect(), description, u64::MAX, Some(u64::MAX)).unwrap();
    // Commands contain the same bytes as objects, in an envelope.
    for command in [Command::SetRole { role }, Command::CreateToken { token }] {
        let len = command.encode().unwrap().len();
        assert!(len <= SNAPSHOT_CHUNK_LEN_MAX / 4, "{len}");
    }
}

#[test]
fn restored_cluster_keeps_access_control() {
    let old = enforced().state;
    let new = old.clone().into_restored(ClusterId::new(9), Epoch::new(2), 0);
    assert_eq!(new.access(), old.access());
    assert_eq!(snapshot_round_trip(&new), new);
    // All revisions of the new cluster are later than the one in the authorization.
    let write = register("a", spec_of(80, "", 0));
    let authorized = authorize(&new, &write);
    let outcome = apply_bytes(&mut new.clone(), &authorized);
    assert!(matches!(outcome, Outcome::Mutated(_)), "{outcome:?}");
    let mut narrowed = Node { state: new };
    narrowed.apply(&revoke_token(1));
    let outcome = apply_bytes(&mut narrowed.state, &authorized);
    assert_eq!(outcome, rejected(Rejection::AccessNarrowed));
}

const IMPORTED: TokenHash = TokenHash::new([9; 32]);

fn import(id: u64, role: &str, expires_at_ms: u64, replaces: bool) -> Command {
    let mut token = crate::samples::token(id, &[role], expires_at_ms);
    token.hash = IMPORTED;
    Command::Consul(Box::new(ConsulCommand::ImportToken(token, replaces)))
}

#[test]
fn import_is_rejected_below_its_level() {
    let outcome = Node::at_level(old_rules::KEYS).apply(&import(1, "admin", 0, false)).0;
    let reason = "it needs feature level 4: run `quorate upgrade finish`".to_owned();
    assert_eq!(outcome, rejected(Rejection::Invalid { reason }));
}

#[test]
fn imported_secret_has_one_token_also_after_a_snapshot() {
    let mut node = Node::at_level(old_rules::IMPORTED_TOKENS);
    node.apply(&set_role("reader", &["read */*"]));
    // Its hash is the next one in the index.
    node.apply(&create_token(10, &["admin"], 0));
    assert_eq!(node.apply(&import(1, "admin", 0, false)).0, CHANGED);
    node.state = snapshot_round_trip(&node.state);
    let before = node.state.access().clone();
    assert_eq!(node.apply(&import(1, "admin", 0, true)).0, UNCHANGED);
    for other in [
        import(2, "admin", 0, true),
        import(1, "reader", 0, false),
        import(1, "admin", 5_000, false),
    ] {
        assert_eq!(node.apply(&other).0, rejected(Rejection::TokenExists));
    }
    let missing = rejected(Rejection::RoleNotFound { role: role_name("x") });
    assert_eq!(node.apply(&import(1, "x", 0, true)).0, missing);
    assert_eq!(*node.state.access(), before);

    assert_eq!(node.apply(&import(1, "reader", 5_000, true)).0, CHANGED);
    let access = node.state.access();
    assert_eq!(access.narrowed_at(), node.state.revision());
    assert_eq!(access.imported_token(IMPORTED).unwrap().expires_at_ms, Some(5_000));
    assert_eq!(node.apply(&revoke_token(1)).0, removed(true));
    assert_eq!(node.state.access().imported_token(IMPORTED), None);
    assert_eq!(snapshot_round_trip(&node.state).access(), node.state.access());
}
