//! The checks of a holder whose token has lost the rule for its service.

use quorate_model::{Check, CheckOutput, Checks, FeatureLevel, Health, LeaseId, Lifetime, Probe, SpecParts, Verdict};
use quorate_state::{Command, Mutation, Takeover};

use crate::samples::{
    Node, bearer, create_token, delete_role, grant, key, lapse, parts, revive, revoke_token, set_enforcement, set_role,
    snapshot_round_trip, spec,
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

/// An instance that warns, and lapses after `changes`. Also returns the command that revives it.
fn lapsed_after(level: FeatureLevel, changes: &[&Command]) -> (Node, Command) {
    let mut node = Node::at_level(level);
    node.apply(&set_role("web", &["register default/*"]));
    node.apply(&create_token(1, &["web"], 0));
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
    for change in changes {
        node.apply(change);
    }
    node.apply(&lapse(&[(lease, lease)]));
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
fn revoked_token_is_judged_by_its_former_roles_while_they_exist() {
    for (change, expected) in [
        (set_role("web", &["register default/other"]), Health::Critical),
        (delete_role("web"), Health::Warning),
    ] {
        let (node, _) = lapsed_after(FeatureLevel::TOKEN_SHARES, &[&revoke_token(1), &change]);
        assert_eq!(health(&node), expected, "{change:?}");
    }
}
