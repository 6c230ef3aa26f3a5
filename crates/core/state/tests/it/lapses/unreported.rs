//! The checks of a holder whose token has lost the rule for its service.

use quorate_model::{
    Check, CheckOutput, Checks, FeatureLevel, Health, LeaseId, Lifetime, Probe, Revision, SpecParts, Verdict,
};
use quorate_state::{Command, Mutation, Takeover};

use crate::samples::{
    LEADERSHIP, Node, bearer, create_token, delete_role, grant, key, lapse, parts, position, revive, revoke_token,
    set_enforcement, set_role, snapshot_round_trip, spec,
};

fn report(verdict: Verdict) -> Command {
    Command::Mutate(Mutation::ReportCheck {
        key: key("a"),
        generation: None,
        check: "alive".parse().expect("valid"),
        verdict,
        output: CheckOutput::default(),
    })
}

fn health(node: &Node) -> Health {
    node.state.instance(&key("a")).expect("valid").health()
}

/// An instance that warns, and its lease of the token 1.
fn warning(level: FeatureLevel, expires_at_ms: u64) -> (Node, u64) {
    let mut node = Node::at_level(level);
    node.apply(&set_role("web", &["register default/*"]));
    node.apply(&create_token(1, &["web"], expires_at_ms));
    node.apply(&set_enforcement(true));
    node.apply_from(bearer(1), &grant("", 1));
    let lease = node.state.revision().get();
    let checks = Checks::try_from(vec![Check::new("alive".parse().expect("valid"), Probe::Reported)]).expect("valid");
    node.apply(&Command::Mutate(Mutation::Register {
        key: key("a"),
        spec: spec(SpecParts { checks, ..parts(80) }),
        takeover: Takeover::Forbidden,
        lifetime: Lifetime::Lease(LeaseId::new(lease)),
        registered_at_ms: 0,
    }));
    node.apply(&report(Verdict::Warning));
    (node, lease)
}

/// Lets that instance lapse long after `changes`. Also returns the command that revives it.
fn lapsed_after(level: FeatureLevel, changes: &[&Command]) -> (Node, Command) {
    let (mut node, lease) = warning(level, 0);
    node.apply(&set_role("successor", &["register default/*"]));
    node.apply(&create_token(2, &["successor"], 0));
    for change in changes {
        node.apply(change);
    }
    node.apply_stamped(100_000, &lapse(&[(lease, lease)]));
    let revival = revive(&[(lease, node.state.revision().get())]);
    (node, revival)
}

#[test]
fn check_is_critical_only_during_the_lapse_of_a_token_without_the_rule() {
    let narrowing = set_role("web", &["register default/other"]);
    for (level, change, expected) in [
        (FeatureLevel::TOKEN_SHARES, &narrowing, Health::Critical),
        (FeatureLevel::TOKEN_SHARES, &Command::PassTime, Health::Warning),
        (FeatureLevel::TOKEN_SHARES, &revoke_token(1), Health::Warning),
        (FeatureLevel::KEYS, &narrowing, Health::Warning),
    ] {
        let (mut node, revival) = lapsed_after(level, &[change]);
        assert_eq!(health(&node), expected, "{change:?}");
        assert_eq!(snapshot_round_trip(&node.state), node.state);
        node.apply(&revival);
        assert_eq!(health(&node), Health::Warning);
    }
    let (mut node, revival) = lapsed_after(FeatureLevel::TOKEN_SHARES, &[&narrowing]);
    node.apply(&report(Verdict::Critical));
    node.apply(&revival);
    assert_eq!(health(&node), Health::Critical, "a report replaces the last result");
}

#[test]
fn revoked_token_is_judged_by_its_former_roles_and_the_remaining_tokens() {
    for (change, expected) in [
        (set_role("web", &["register default/other"]), Health::Critical),
        (delete_role("web"), Health::Warning),
        (revoke_token(2), Health::Critical),
    ] {
        let (node, _) = lapsed_after(FeatureLevel::TOKEN_SHARES, &[&revoke_token(1), &change]);
        assert_eq!(health(&node), expected, "{change:?}");
    }
}

#[test]
fn lapse_just_after_a_revocation_is_critical_only_if_the_holder_used_that_token() {
    for (used, revoked, expected) in [
        (1, 1, Health::Critical),
        (1, 2, Health::Warning),
        (2, 1, Health::Warning),
        (2, 2, Health::Critical),
    ] {
        let (mut node, lease) = warning(FeatureLevel::TOKEN_SHARES, 0);
        node.apply(&create_token(2, &["web"], 0));
        node.apply_from(bearer(used), &grant("", 1));
        node.apply_stamped(100_000, &revoke_token(revoked));
        assert_eq!(snapshot_round_trip(&node.state), node.state);
        node.apply_stamped(104_000, &lapse(&[(lease, lease)]));
        assert_eq!(health(&node), expected, "{used} is used, {revoked} is revoked");
    }
}

#[test]
fn lapse_is_critical_unless_the_lease_has_outlived_its_expired_token() {
    for (wall_ms, expected) in [
        (4_999, Health::Warning),
        (9_000, Health::Critical),
        (100_000, Health::Warning),
    ] {
        let (mut node, lease) = warning(FeatureLevel::TOKEN_SHARES, 5_000);
        node.apply(&create_token(2, &["web"], 0));
        let command = Command::LapseLeases {
            by: LEADERSHIP,
            leases: vec![(LeaseId::new(lease), Revision::new(lease))],
            wall_ms: Some(wall_ms),
        };
        let at = position(node.state.applied().get() + 1);
        node.state.apply_with_changes(at, &command.encode().unwrap()).unwrap();
        assert_eq!(health(&node), expected, "at {wall_ms} ms");
    }
}
