//! The checks of a holder that is denied.

use quorate_model::{
    Check, CheckOutput, Checks, FeatureLevel, Health, LeaseId, LeaseTtl, Lifetime, Probe, RemoveAfter, Revision,
    SpecParts, Verdict, old_rules,
};
use quorate_state::{AtomicBatch, Command, LeaseGrant, Mutation, Operation, Takeover};

use crate::samples::{
    Node, bearer, create_token, grant, key, lapse, parts, raise_guard, revive, revoke_token, set_enforcement, set_role,
    snapshot_round_trip, spec, web_scope,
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
fn warning(level: FeatureLevel) -> (Node, u64) {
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
    (node, lease)
}

/// Lets the lease lapse. Returns the commands for the denial of its holder and for its revival.
fn let_lapse(node: &mut Node, lease: u64) -> (Command, Command) {
    let id = LeaseId::new(lease);
    let since = node.state.lease(id).expect("granted").changed_at();
    node.apply(&lapse(&[(lease, since.get())]));
    let at = node.state.revision();
    let bytes = Command::FailDeniedChecks(id, Some(at)).encode().expect("valid");
    (Command::decode(&bytes).expect("valid"), revive(&[(lease, at.get())]))
}

fn abandon(lease: u64) -> Command {
    let command = Command::FailDeniedChecks(LeaseId::new(lease), None);
    Command::decode(&command.encode().expect("valid")).expect("valid")
}

fn is_denied(node: &Node, lease: u64) -> bool {
    !node.state.denied_leases([LeaseId::new(lease)].into_iter()).is_empty()
}

/// The health of the instance, and the number of instances that guards keep.
fn guarded(node: &Node) -> (Health, usize) {
    assert_eq!(snapshot_round_trip(&node.state), node.state);
    (health(node), node.state.raised_guards().map(|it| it.suspect).sum())
}

fn to_deny(node: &Node, incarnation: u64) -> Vec<(LeaseId, Revision)> {
    node.state
        .lapses_to_deny(None, incarnation.try_into().expect("valid"), None)
}

#[test]
fn check_is_critical_only_from_the_denial_to_the_revival() {
    let (mut node, lease) = warning(old_rules::TOKEN_SHARES);
    assert_eq!(to_deny(&node, 1), []);
    node.apply(&set_role("web", &["register default/other"]));
    node.apply(&revoke_token(1));
    let (denial, revival) = let_lapse(&mut node, lease);
    assert_eq!(health(&node), Health::Warning, "the holder may have another token");
    assert_eq!(to_deny(&node, 1), [(LeaseId::new(lease), node.state.revision())]);
    assert_eq!(to_deny(&node, 2), []);
    assert!(!is_denied(&node, lease));
    node.apply(&denial);
    assert!(is_denied(&node, lease));
    assert_eq!(health(&node), Health::Critical);
    assert_eq!(snapshot_round_trip(&node.state), node.state);
    assert_eq!(to_deny(&node, 1), []);
    node.apply_unchanged(&denial);
    node.apply(&revival);
    node.apply_unchanged(&denial);
    let_lapse(&mut node, lease);
    node.apply_unchanged(&denial);
    assert_eq!(health(&node), Health::Warning);
}

#[test]
fn report_after_a_denial_outlasts_the_revival() {
    let (mut node, lease) = warning(old_rules::TOKEN_SHARES);
    let (denial, revival) = let_lapse(&mut node, lease);
    for command in [denial, report(Verdict::Critical), revival] {
        node.apply(&command);
    }
    assert_eq!(health(&node), Health::Critical);
}

#[test]
fn denial_needs_level_4_and_applies_to_earlier_leases() {
    let (mut node, lease) = warning(old_rules::KEYS);
    let (denial, _) = let_lapse(&mut node, lease);
    node.apply_unchanged(&denial);
    node.apply(&Command::RaiseFeatureLevel {
        by: crate::samples::LEADERSHIP,
        level: old_rules::TOKEN_SHARES,
    });
    node.apply(&denial);
    assert_eq!(health(&node), Health::Critical);
}

#[test]
fn abandoned_lease_keeps_its_results_until_a_lapse_that_no_guard_covers() {
    for level in [old_rules::KEYS, old_rules::TOKEN_SHARES] {
        let (mut node, lease) = warning(level);
        node.apply(&Command::RaiseFeatureLevel {
            by: crate::samples::LEADERSHIP,
            level: old_rules::TOKEN_SHARES,
        });
        node.apply(&raise_guard(web_scope(), 60_000));
        let incarnation = 1_u64.try_into().expect("valid");
        assert_eq!(
            node.state.leases_to_abandon(None, incarnation, None),
            [LeaseId::new(lease)]
        );
        assert_eq!(node.apply(&abandon(lease)).1, []);
        assert_eq!(node.state.leases_to_abandon(None, incarnation, None), []);
        assert_eq!(guarded(&node), (Health::Warning, 0));
        assert!(!is_denied(&node, lease));
        let (_, revival) = let_lapse(&mut node, lease);
        assert_eq!(guarded(&node), (Health::Critical, 0));
        assert!(is_denied(&node, lease));
        node.apply_unchanged(&abandon(lease));
        node.apply(&revival);
        let_lapse(&mut node, lease);
        assert_eq!(guarded(&node), (Health::Warning, 1));
    }
}

#[test]
fn repeated_grant_restores_the_guard_until_the_next_stop() {
    let (mut node, lease) = warning(old_rules::TOKEN_SHARES);
    node.apply(&raise_guard(web_scope(), 60_000));
    node.apply(&abandon(lease));
    node.apply(&create_token(2, &["web"], 0));
    node.apply_from(bearer(2), &grant("", 1));
    let_lapse(&mut node, lease);
    assert_eq!(guarded(&node), (Health::Warning, 1));
    node.apply(&abandon(lease));
    assert_eq!(guarded(&node), (Health::Critical, 0));
}

#[test]
fn lease_of_a_registration_is_found_by_its_id_and_holder() {
    let (mut node, _) = warning(old_rules::TOKEN_SHARES);
    let registered = node.state.instance(&key("a")).expect("registered").spec().clone();
    node.apply(&Command::Mutate(Mutation::Register {
        key: key("a"),
        spec: registered,
        takeover: Takeover::Forbidden,
        lifetime: Lifetime::Ttl(LeaseTtl::from_ms(3_000).expect("valid")),
        registered_at_ms: 0,
    }));
    let id = LeaseId::new(node.state.revision().get());
    let_lapse(&mut node, id.get());
    let find = |incarnation: u64| {
        node.state
            .lapses_to_deny(None, incarnation.try_into().expect("valid"), Some(id))
    };
    assert_eq!(find(1), [(id, node.state.revision())]);
    assert_eq!(find(2), []);
}

#[test]
fn batch_revives_a_denied_lease_only_if_its_token_may_use_it() {
    let (mut node, lease) = warning(old_rules::TOKEN_SHARES);
    node.apply(&set_role("other", &["register default/other"]));
    node.apply(&create_token(2, &["other"], 0));
    let (denial, _) = let_lapse(&mut node, lease);
    node.apply(&denial);
    let mut other = key("b");
    other.service = "other".parse().expect("valid");
    let write = Operation::Mutate(Mutation::Register {
        key: other.clone(),
        spec: spec(parts(81)),
        takeover: Takeover::Forbidden,
        lifetime: Lifetime::Persistent,
        registered_at_ms: 0,
    });
    let batch = Command::Atomic(Box::new(AtomicBatch {
        operations: vec![write, Operation::Revive(LeaseId::new(lease))],
        ..AtomicBatch::default()
    }));
    node.apply_from(bearer(2), &batch);
    assert!(node.state.instance(&other).is_some());
    assert_eq!(health(&node), Health::Critical);
    node.apply_from(bearer(1), &batch);
    assert_eq!(health(&node), Health::Warning);
}

fn grant_with_secret(incarnation: u64, hash: u64) -> Command {
    grant_to_owner(None, incarnation, hash)
}

fn grant_to_owner(owner: Option<&str>, incarnation: u64, hash: u64) -> Command {
    let terms = LeaseGrant {
        owner: owner.map(|it| it.parse().expect("valid")),
        incarnation: incarnation.try_into().expect("valid"),
        ttl: LeaseTtl::default(),
        remove_after: RemoveAfter::default_for(LeaseTtl::default()),
        granted_at_ms: 0,
    };
    let command = Command::GrantWithSecret(terms, hash.try_into().expect("valid"));
    Command::decode(&command.encode().expect("valid")).expect("valid")
}

#[test]
fn stored_hash_is_replaced_only_by_a_token_that_may_use_the_lease() {
    let (mut node, lease) = warning(old_rules::TOKEN_SHARES);
    node.apply(&set_role("other", &["register default/other"]));
    node.apply(&create_token(2, &["other"], 0));
    let_lapse(&mut node, lease);
    for (token, hash, expected) in [(1, 7, [1, 0]), (2, 8, [1, 0]), (1, 8, [0, 1])] {
        node.apply_from(bearer(token), &grant_with_secret(1, hash));
        assert_eq!([7, 8].map(|it| to_deny(&node, it).len()), expected);
        assert_eq!(snapshot_round_trip(&node.state), node.state);
    }
    node.apply_from(bearer(1), &grant("", 1));
    assert_eq!(to_deny(&node, 8).len(), 1);
    for command in [
        abandon(lease),
        Command::RevokeLease {
            id: LeaseId::new(lease),
        },
    ] {
        node.apply(&command);
        assert_eq!(snapshot_round_trip(&node.state), node.state);
    }
}

#[test]
fn only_leases_with_the_same_owner_and_hash_count_towards_the_limit_of_a_secret() {
    let (mut node, lease) = warning(old_rules::TOKEN_SHARES);
    node.apply_from(bearer(1), &grant_with_secret(1, 7));
    let_lapse(&mut node, lease);
    for (owner, hash, expected) in [(None, 8, 1), (Some("clone"), 7, 1), (None, 7, 0)] {
        for number in 0..128 {
            node.apply_from(bearer(1), &grant_to_owner(owner, 100 + number, hash));
        }
        assert_eq!(to_deny(&node, 7).len(), expected);
    }
}

#[test]
fn stored_hash_needs_level_4() {
    let (mut node, _) = warning(old_rules::SENDERS);
    node.apply_unchanged(&grant_with_secret(1, 7));
}

#[test]
fn leases_of_a_stored_hash_are_examined_one_by_one() {
    let (mut node, lease) = warning(old_rules::TOKEN_SHARES);
    for incarnation in [1, 2] {
        node.apply_from(bearer(1), &grant_with_secret(incarnation, 7));
    }
    let ids = [node.state.revision().get(), lease].map(LeaseId::new);
    let_lapse(&mut node, lease);
    let (state, hash) = (&node.state, 7_u64.try_into().expect("valid"));
    assert_eq!(
        state.leases_of_report(None, (hash, hash), None),
        ids.map(|id| (id, hash))
    );
    let incarnation = 1_u64.try_into().expect("valid");
    assert_eq!(
        state.leases_of_report(None, (hash, incarnation), None),
        [],
        "each hash proves only its own field"
    );
    assert_eq!(ids.map(|id| state.lapses_to_deny(None, hash, Some(id)).len()), [0, 1]);
}

#[test]
fn earlier_lease_gets_the_hash_after_the_level_is_raised() {
    let (mut node, lease) = warning(old_rules::SENDERS);
    let_lapse(&mut node, lease);
    let expected = (LeaseId::new(lease), node.state.revision());
    node.apply(&Command::RaiseFeatureLevel {
        by: crate::samples::LEADERSHIP,
        level: old_rules::TOKEN_SHARES,
    });
    assert_eq!(to_deny(&node, 7), []);
    // A member proposes a repeated grant only while this is false.
    let is_stored = |it: &Node| {
        let record = it.state.lease(LeaseId::new(lease)).expect("granted");
        record.is_granted_with(7_u64.try_into().ok())
    };
    assert!(!is_stored(&node));
    node.apply_from(bearer(1), &grant_with_secret(1, 7));
    assert!(is_stored(&node));
    assert_eq!(to_deny(&node, 7), [expected]);
    assert_eq!(snapshot_round_trip(&node.state), node.state);
}
