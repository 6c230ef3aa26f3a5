//! The record of the caller that granted a lease, and the use of leases by the senders of commands.

use quorate_model::{FeatureLevel, LeaseId, limits::PATTERNS_PER_LEASE_MAX, old_rules};
use quorate_state::{Command, Outcome, Rejection, Sender};

use crate::samples::{
    LEADERSHIP, Node, authorize, batch, bearer, create_token, deregister, grant, position, register_with_lease,
    register_with_ttl, revoke, set_enforcement, set_role, snapshot_round_trip,
};

const REFUSED: Outcome = Outcome::Rejected(Rejection::AccessNarrowed);

/// The tokens, by the services that they may register.
const WEB: u64 = 1;
const ADS: u64 = 2;
const DEFAULT_NAMESPACE: u64 = 3;

fn open(level: FeatureLevel) -> Node {
    let mut node = Node::at_level(level);
    for (id, name, rule) in [
        (WEB, "web", "register default/web"),
        (ADS, "ads", "register default/ads"),
        (DEFAULT_NAMESPACE, "all", "register default/*"),
    ] {
        node.apply(&set_role(name, &[rule, "operate */*"]));
        node.apply(&create_token(id, &[name], 0));
    }
    node
}

fn enforced(level: FeatureLevel) -> Node {
    let mut node = open(level);
    node.apply(&set_enforcement(true));
    node
}

/// Grants a lease to the holder of [`uses`], and returns its id.
fn granted(node: &mut Node, sender: Sender) -> u64 {
    node.apply_from(sender, &grant("pod", 1));
    node.state.revision().get()
}

/// Each way to use a lease.
fn uses(lease: u64) -> [Command; 5] {
    [
        grant("pod", 1),
        register_with_lease("a", lease),
        batch(None, vec![register_with_lease("a", lease)]),
        batch(Some((lease, 1)), vec![deregister("other", None)]),
        revoke(lease),
    ]
}

/// Whether each use of the lease is accepted from a token, in a state that was restored from a snapshot.
fn accepted(node: &Node, token: u64, lease: u64) -> [bool; 5] {
    uses(lease).map(|command| {
        let state = snapshot_round_trip(&node.state);
        let mut copy = Node { state };
        let is_accepted = copy.apply_from(bearer(token), &command) != REFUSED;
        assert!(is_accepted || copy.state.hash() == node.state.hash(), "{command:?}");
        is_accepted
    })
}

#[test]
fn empty_lease_is_only_for_senders_that_overlap_its_grantor() {
    let mut node = enforced(old_rules::SENDERS);
    let lease = granted(&mut node, bearer(WEB));
    assert_eq!(accepted(&node, WEB, lease), [true; 5]);
    assert_eq!(accepted(&node, DEFAULT_NAMESPACE, lease), [true; 5]);
    assert_eq!(accepted(&node, ADS, lease), [false; 5]);
    // The record outlasts the instances.
    node.apply_from(bearer(WEB), &register_with_lease("a", lease));
    node.apply_from(bearer(WEB), &deregister("a", None));
    assert_eq!(accepted(&node, ADS, lease), [false; 5]);
}

#[test]
fn instances_decide_who_may_use_a_lease_that_has_some() {
    let mut node = enforced(old_rules::SENDERS);
    let lease = granted(&mut node, Sender::Administrator);
    assert_eq!(accepted(&node, ADS, lease), [true; 5]);
    node.apply_from(bearer(WEB), &register_with_lease("a", lease));
    assert_eq!(accepted(&node, ADS, lease), [false; 5]);
    assert_eq!(accepted(&node, WEB, lease), [true; 5]);
}

#[test]
fn revocation_of_a_lease_that_is_created_after_the_check_is_rejected() {
    let mut node = enforced(old_rules::SENDERS);
    let guessed = revoke(node.state.revision().get() + 1);
    node.apply_from(bearer(WEB), &register_with_ttl("a", 10_000));
    assert_eq!(node.apply_from(bearer(ADS), &guessed), REFUSED);
    assert_eq!(node.state.instance_count(), 1);
}

#[test]
fn grantor_is_recorded_while_access_is_open_and_counts_once_it_is_enforced() {
    let mut node = open(old_rules::SENDERS);
    let lease = granted(&mut node, bearer(WEB));
    assert_eq!(accepted(&node, ADS, lease), [true; 5]);
    node.apply(&set_enforcement(true));
    assert_eq!(accepted(&node, ADS, lease), [false; 5]);
}

#[test]
fn lease_from_an_earlier_level_has_no_grantor() {
    let (mut node, mut without_sender) = (enforced(old_rules::ACCESS), enforced(old_rules::ACCESS));
    let lease = granted(&mut node, bearer(WEB));
    without_sender.apply(&grant("pod", 1));
    assert_eq!(node.state, without_sender.state);

    let outdated = authorize(&node.state, &grant("other", 1));
    node.apply(&Command::RaiseFeatureLevel {
        by: LEADERSHIP,
        level: old_rules::SENDERS,
    });
    assert_eq!(accepted(&node, ADS, lease), [true; 5]);
    // A member that has not applied the new level yet names no sender, and has to authorize the command again.
    let (outcome, _) = node.state.apply_encoded(position(lease + 2), &outdated).unwrap();
    assert_eq!(outcome, REFUSED);
}

#[test]
fn record_of_a_grantor_with_many_patterns_is_limited() {
    let mut node = enforced(old_rules::SENDERS);
    let rules: Vec<String> = (0..50).map(|number| format!("register default/web-{number}")).collect();
    node.apply(&set_role("web", &rules.iter().map(String::as_str).collect::<Vec<_>>()));
    let lease = granted(&mut node, bearer(WEB));
    let grantor = node.state.lease(LeaseId::new(lease)).unwrap().grantor().unwrap();
    assert_eq!(grantor.patterns().len(), PATTERNS_PER_LEASE_MAX);
    assert_eq!(accepted(&node, WEB, lease), [true; 5]);
    assert_eq!(accepted(&node, ADS, lease), [false; 5]);
}

#[test]
fn foreign_instance_does_not_lock_out_the_grantor_from_level_4_on() {
    for level in [3, 4] {
        let mut node = enforced(FeatureLevel::new(level));
        let lease = granted(&mut node, bearer(ADS));
        node.apply_from(bearer(DEFAULT_NAMESPACE), &register_with_lease("a", lease));
        assert_eq!(node.state.instance_count(), 1);
        assert_eq!(accepted(&node, ADS, lease), [level == 4; 5]);
        assert_eq!(accepted(&node, DEFAULT_NAMESPACE, lease), [true; 5]);
        node.apply(&set_role("ads", &["register default/other"]));
        assert_eq!(accepted(&node, ADS, lease), [false; 5]);
    }
}

#[test]
fn instances_protect_a_lease_without_a_grantor_from_foreign_grants_from_level_4_on() {
    for level in [3, 4] {
        let mut node = open(FeatureLevel::new(level));
        node.apply(&grant("pod", 1));
        let lease = LeaseId::new(node.state.revision().get());
        node.apply(&register_with_lease("a", lease.get()));
        node.apply(&set_enforcement(true));
        for (token, is_same) in [(ADS, level == 3), (WEB, true)] {
            let outcome = node.apply_from(bearer(token), &grant("pod", 1));
            assert!(
                matches!(outcome, Outcome::LeaseGranted { id, .. } if (id == lease) == is_same),
                "level {level}, token {token}: {outcome:?}"
            );
        }
        assert_eq!(snapshot_round_trip(&node.state), node.state);
    }
}
