//! The leases, sessions and lock delays of several tokens.

use quorate_model::{
    CheckOutput, FeatureLevel, LeaseId, TokenId, Verdict,
    keys::{
        ConsulSessionId,
        limits::{KEYS_PER_LEASE_MAX, LOCKS_PER_GROUP_MAX},
    },
    old_rules,
};
use quorate_state::{Command, ConsulSession, Counted, EndLeases, Limit, Mutation, Outcome, Rejection, State};

use super::{
    TAKEN_DELAY_MS, acquire,
    consul::{self, create, register_checked, session},
    grant_strict, key, name, prefix, put, set_key_rules, transacted, transaction, write,
};
use crate::samples::{
    self, LEADERSHIP, Node, bearer, bootstrap_at, create_token, grant, register_with_ttl, revoke, revoke_token,
    set_enforcement, set_role, snapshot_round_trip,
};

const A: u64 = 1;
const B: u64 = 2;

fn teams_in(state: State, level: FeatureLevel) -> Node {
    let mut node = Node { state };
    node.apply(&bootstrap_at(level));
    node.apply(&set_role("web", &["register default/*"]));
    for (id, team) in [(A, "a"), (B, "b")] {
        let own = format!("key-write default/{team}/*");
        node.apply(&set_key_rules(team, &[own.as_str(), "key-write default/shared/*"]));
        node.apply(&create_token(id, &[team, "web"], 0));
    }
    node.apply(&set_enforcement(true));
    node
}

fn teams() -> Node {
    teams_in(State::new(), old_rules::TOKEN_SHARES)
}

#[track_caller]
fn granted(node: &mut Node, token: u64, command: &Command) -> LeaseId {
    let outcome = node.apply_from(bearer(token), command);
    let Outcome::LeaseGranted { id, .. } = outcome else {
        panic!("no lease: {outcome:?}");
    };
    id
}

/// A new strict lease with these keys.
#[track_caller]
fn holding(node: &mut Node, token: u64, keys: &[impl AsRef<str>]) -> LeaseId {
    let request = grant_strict(node.state.revision().get(), 0);
    let lease = granted(node, token, &request);
    let all = (keys.iter()).fold(transaction(), |all, key| {
        all.acquire(name(key.as_ref()), lease, None, false)
    });
    transacted(node.apply_from(bearer(token), &write(all))).unwrap();
    lease
}

#[track_caller]
fn refusal(node: &mut Node, token: u64, command: &Command) -> Rejection {
    let before = node.state.hash();
    let outcome = node.apply_from(bearer(token), command);
    let Outcome::Rejected(rejection) = outcome else {
        panic!("not rejected: {outcome:?}");
    };
    assert_eq!(node.state.hash(), before);
    rejection
}

fn exhausted(counted: Counted, own: u64, total: u64) -> Rejection {
    Rejection::ShareExhausted { counted, own, total }
}

fn usage(node: &Node, counted: Counted) -> Vec<(u64, usize)> {
    let rows = node.state.token_usage().filter(|row| row.counted == counted);
    rows.map(|row| (row.token.map_or(0, TokenId::get), row.count)).collect()
}

/// Ends the leases of the token A, and returns the number of each step.
fn end_leases(node: &mut Node, all: bool) -> Vec<u64> {
    let (token, mut after, mut counts) = (TokenId::from_random(A), None, Vec::new());
    while counts.is_empty() || after.is_some() {
        let bytes = Command::EndLeases(EndLeases { token, all, after }).encode().unwrap();
        let (outcome, _) = node.apply(&Command::decode(&bytes).unwrap());
        let Ok(Outcome::LeasesEnded(ended)) = Outcome::decode(&outcome.encode().unwrap()) else {
            panic!("another outcome: {outcome:?}");
        };
        counts.push(ended.count);
        after = ended.next;
    }
    counts
}

#[track_caller]
fn verify(node: &Node) {
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
    let is_same = snapshot_round_trip(&node.state) == node.state;
    assert!(is_same, "the snapshot differs");
}

#[test]
fn leaked_sessions_leave_a_reserve_and_end_in_steps_after_the_revocation() {
    let mut node = teams();
    let endless = |nonce| create(nonce, ConsulSession { ttl: None, ..session() }, 0);
    for nonce in 1..=10_000 {
        granted(&mut node, A, &endless(nonce));
    }
    let expected = exhausted(Counted::EndlessSessions, 10_000, 10_000);
    assert_eq!(refusal(&mut node, A, &endless(10_001)), expected);
    granted(&mut node, B, &endless(10_001));
    node.apply(&revoke_token(A));
    node.apply(&create_token(3, &["a", "web"], 0));
    let inherited = exhausted(Counted::EndlessSessions, 10_000, 10_001);
    assert_eq!(refusal(&mut node, 3, &endless(10_002)), inherited);
    assert_eq!(usage(&node, Counted::Sessions), [(A, 10_000), (B, 1)]);
    assert_eq!(end_leases(&mut node, false), [vec![1_024; 9], vec![784]].concat());
    assert_eq!(usage(&node, Counted::Leases), [(B, 1)]);
    verify(&node);
}

#[test]
fn ended_sessions_delay_their_keys_and_registrations_end_only_on_request() {
    let mut node = teams();
    holding(&mut node, A, &["a/native"]);
    holding(&mut node, B, &["b/native"]);
    let id = ConsulSessionId::new(9, granted(&mut node, A, &create(9, session(), 0)));
    node.apply_from(bearer(A), &consul::write(vec![consul::lock("a/consul", id)], false));
    node.apply_from(bearer(A), &register_with_ttl("a", 10_000));
    assert_eq!(end_leases(&mut node, false), [2]);
    let delays = ["a/native", "a/consul", "b/native"].map(|text| node.state.lock_delay(&key(text)));
    assert_eq!(delays, [Some(TAKEN_DELAY_MS), Some(2 * TAKEN_DELAY_MS), None]);
    assert_eq!(usage(&node, Counted::LockDelays), [(A, 2)]);
    assert_eq!(node.state.instance_count(), 1);
    verify(&node);
    assert_eq!(end_leases(&mut node, true), [1]);
    assert_eq!(node.state.instance_count(), 0);
    assert!(node.state.awaits_lapse(&key("a/native")));
}

#[test]
fn token_at_its_limit_of_leases_still_reports_checks_and_repeats_registrations() {
    let mut node = teams_in(State::with_leases_max(2), old_rules::TOKEN_SHARES);
    node.apply_from(bearer(A), &register_checked());
    granted(&mut node, A, &grant("pod", 1));
    for command in [grant("pod", 2), grant_strict(1, 0), register_with_ttl("b", 10_000)] {
        assert_eq!(refusal(&mut node, A, &command), exhausted(Counted::Leases, 2, 2));
    }
    let report = Command::Mutate(Mutation::ReportCheck {
        key: samples::key("a"),
        generation: None,
        check: "alive".parse().unwrap(),
        verdict: Verdict::Warning,
        output: CheckOutput::default(),
    });
    for command in [report, register_checked()] {
        let outcome = node.apply_from(bearer(A), &command);
        assert!(matches!(outcome, Outcome::Mutated(_)), "{outcome:?}");
    }
    granted(&mut node, B, &grant("pod", 3));
    assert_eq!(usage(&node, Counted::Leases), [(A, 2), (B, 1)]);
}

#[test]
#[ignore = "long: limits"]
fn lock_delays_refuse_only_the_token_that_caused_them() {
    let mut node = teams();
    let spare = granted(&mut node, A, &grant_strict(1, 0));
    let limit = Limit::LocksPerGroup;
    for (top, expected) in [
        ("shared", Rejection::LimitExceeded { limit }),
        ("a", exhausted(Counted::LockDelays, 100_000, 100_000)),
    ] {
        let keys: Vec<String> = (0..LOCKS_PER_GROUP_MAX)
            .map(|number| format!("{top}/{number}"))
            .collect();
        for keys in keys.chunks(KEYS_PER_LEASE_MAX) {
            let lease = holding(&mut node, A, keys);
            node.apply(&revoke(lease.get()));
        }
        assert_eq!(refusal(&mut node, A, &write(acquire("shared/more", spare))), expected);
        holding(&mut node, B, &[format!("shared/after-{top}")]);
    }
    assert_eq!(node.state.lock_delay(&key("shared/0")), Some(TAKEN_DELAY_MS));
}

#[test]
fn each_way_to_break_a_lock_needs_all_keys_of_its_lease_from_level_4_on() {
    for breaking in [
        transaction().break_lock(name("shared/x")),
        put("shared/x", "v").force(),
        transaction().delete(name("shared/x")).force(),
        transaction().delete(prefix("shared/")),
    ] {
        let (mut node, command) = (teams(), write(breaking));
        let lease = holding(&mut node, B, &["b/leader", "shared/x"]);
        assert_eq!(refusal(&mut node, A, &command), Rejection::ForeignKeys { lease });
        for (level, other_key) in [(old_rules::TOKEN_SHARES, "shared/y"), (old_rules::KEYS, "b/leader")] {
            let mut node = teams_in(State::new(), level);
            let lease = holding(&mut node, B, &[other_key, "shared/x"]);
            transacted(node.apply_from(bearer(A), &command)).unwrap();
            assert!(node.state.has_ended(lease));
        }
    }
}

#[test]
fn no_token_adds_a_key_that_the_creator_of_a_lease_may_not_write() {
    for created_at in [old_rules::KEYS, old_rules::TOKEN_SHARES] {
        let mut node = teams_in(State::new(), created_at);
        let native = holding(&mut node, B, &["shared/x"]);
        let id = ConsulSessionId::new(9, granted(&mut node, B, &create(9, session(), 0)));
        let lock = |key: &str| consul::write(vec![consul::lock(key, id)], false);
        node.apply_from(bearer(B), &lock("shared/y"));
        node.apply(&Command::RaiseFeatureLevel {
            by: LEADERSHIP,
            level: old_rules::TOKEN_SHARES,
        });
        for (command, lease) in [(write(acquire("a/x", native)), native), (lock("a/x"), id.lease())] {
            assert_eq!(refusal(&mut node, A, &command), Rejection::BeyondGrantor { lease });
        }
        // The token of a running holder is rotated.
        node.apply(&create_token(3, &["b"], 0));
        node.apply(&revoke_token(B));
        transacted(node.apply_from(bearer(3), &write(acquire("b/x", native)))).unwrap();
    }
}

#[test]
fn token_gets_its_own_lease_for_an_incarnation_that_another_team_has_taken() {
    let (mut node, request) = (teams(), grant_strict(7, 0));
    node.apply(&create_token(3, &["b"], 0));
    let [taken, own] = [A, B].map(|token| granted(&mut node, token, &request));
    assert_ne!(taken, own);
    assert_eq!(
        [A, B, 3].map(|token| granted(&mut node, token, &request)),
        [taken, own, own]
    );
    verify(&node);
}

#[test]
fn depth_rules_of_one_team_leave_a_reserve() {
    for (top, expected) in [("", [100, 50]), ("config/", [50, 25])] {
        let mut node = teams();
        let rule = |text: String| write(transaction().set_history_depth(prefix(&text), Some(super::depth(1))));
        let reached = [(A, "a"), (B, "b")].map(|(token, team)| {
            node.apply(&set_key_rules(team, &[&format!("key-write default/{top}{team}*")]));
            let accepted = |number: &usize| {
                transacted(node.apply_from(bearer(token), &rule(format!("{top}{team}{number}/")))).is_ok()
            };
            (0..300).take_while(accepted).count()
        });
        assert_eq!(reached, expected, "below {top:?}");
        assert_eq!(snapshot_round_trip(&node.state), node.state);
    }
}

#[test]
fn depth_rules_of_many_teams_leave_a_floor() {
    for (top, limit) in [("", Limit::HistoryDepths), ("config/", Limit::HistoryDepthsPerGroup)] {
        let mut node = teams();
        let mut refusal = None;
        for team in 'a'..='l' {
            node.apply(&set_key_rules("a", &[&format!("key-write default/{top}{team}*")]));
            refusal = (0..300).find_map(|number| {
                let own = prefix(&format!("{top}{team}{number}/"));
                let rule = write(transaction().set_history_depth(own, Some(super::depth(1))));
                Some((number, transacted(node.apply_from(bearer(A), &rule)).err()?))
            });
        }
        assert_eq!(refusal, Some((2, Rejection::LimitExceeded { limit })), "below {top:?}");
        assert_eq!(snapshot_round_trip(&node.state), node.state);
    }
}
