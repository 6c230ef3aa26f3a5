//! The highest limits at their real size: one team reaches its part, and another team still has room.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::ops::Range;

use quorate_model::{InstanceKey, LeaseId, Lifetime, old_rules};
use quorate_state::{Command, Mutation, Outcome, QuotaLimits, Takeover};

use crate::{
    keys::{name, transaction, value, write},
    samples::{Node, batch, bearer, create_token, deregister, grant, key, parts, set_enforcement, set_role, spec},
};

const BATCH_LEN: u64 = 1_000;

/// The text of the first rejection. Empty if there is none.
fn refusal(outcome: Outcome) -> String {
    if let Outcome::Rejected(rejection) = outcome {
        return rejection.to_string();
    }
    let Outcome::Batch(items) = outcome else {
        return String::new();
    };
    let first = items.into_iter().find_map(Result::err);
    first.map_or_default(|rejection| rejection.to_string())
}

fn instances(team: &str, ids: Range<u64>) -> Command {
    let service = format!("{team}-{}", ids.start);
    let register = |id: u64| {
        Command::Mutate(Mutation::Register {
            key: InstanceKey {
                service: service.parse().unwrap(),
                ..key(&id.to_string())
            },
            spec: spec(parts(80)),
            takeover: Takeover::Forbidden,
            lifetime: Lifetime::Persistent,
            registered_at_ms: 1_000,
        })
    };
    batch(None, ids.map(register).collect())
}

fn keys(team: &str, ids: Range<u64>) -> Command {
    write(ids.fold(transaction(), |all, id| {
        all.put(name(&format!("{team}/{id}")), value(""))
    }))
}

/// Fills the cluster from two teams, whose quotas add up to its limit.
fn fill_quotas(limit: u64, words: &str, add: fn(&str, Range<u64>) -> Command) {
    let mut node = Node::at_level(old_rules::QUOTAS);
    for (team, quota) in [("a", limit - BATCH_LEN), ("b", BATCH_LEN)] {
        let limits = QuotaLimits {
            instances: Some(quota),
            keys: Some(quota),
            bytes: None,
        };
        node.apply(&Command::SetQuota(format!("default/{team}*").parse().unwrap(), limits));
        for first in (0..quota / BATCH_LEN).map(|number| number * BATCH_LEN) {
            assert_eq!(refusal(node.apply(&add(team, first..first + BATCH_LEN)).0), "");
        }
        if team == "a" {
            let text = refusal(node.apply(&add(team, quota..limit)).0);
            assert!(text.contains("the quota default/a*"), "{text}");
        }
    }
    let text = refusal(node.apply(&add("c", 0..1)).0);
    assert!(text.contains(words), "{text}");
}

#[test]
#[ignore = "long: limits"]
fn quotas_divide_a_million_instances() {
    fill_quotas(1_000_000, "instances of the cluster", instances);
}

#[test]
#[ignore = "long: limits"]
fn quotas_divide_half_a_million_keys() {
    fill_quotas(500_000, "keys of the cluster", keys);
}

fn with_two_tokens() -> Node {
    let mut node = Node::at_level(old_rules::TOKEN_SHARES);
    for (id, role, rule) in [(1, "a", "register default/a"), (2, "b", "register default/b")] {
        node.apply(&set_role(role, &[rule]));
        node.apply(&create_token(id, &[role], 0));
    }
    node.apply(&set_enforcement(true));
    node
}

#[test]
#[ignore = "long: limits"]
fn token_with_all_leases_leaves_a_reserve_to_another_token() {
    let mut node = with_two_tokens();
    for incarnation in 1..=1_048_576 {
        assert_eq!(refusal(node.apply_from(bearer(1), &grant("a", incarnation))), "");
    }
    let text = refusal(node.apply_from(bearer(1), &grant("more", 1)));
    assert!(text.contains("1048576 leases"), "{text}");
    assert_eq!(refusal(node.apply_from(bearer(2), &grant("b", 1))), "");
}

#[test]
#[ignore = "long: limits"]
fn token_with_all_retained_outcomes_loses_only_its_own() {
    let mut node = with_two_tokens();
    let mut leases = Vec::new();
    // The other token has the least recently used lease. 64 full leases reach the limit.
    for incarnation in 1..=65 {
        let sender = bearer(if incarnation == 1 { 2 } else { 1 });
        node.apply_from(sender, &grant("pod", incarnation));
        let lease = node.state.revision().get();
        for sequence in 1..=32 {
            let items = (0..1_024).map(|id: u32| deregister(&id.to_string(), None)).collect();
            assert_eq!(refusal(node.apply(&batch(Some((lease, sequence)), items)).0), "");
        }
        leases.push(LeaseId::new(lease));
    }
    let retained = |index: usize| node.state.lease(leases[index]).unwrap().retained_outcome_count();
    assert_eq!([0, 1, 2].map(retained), [32_768, 0, 32_768]);
    assert_eq!(node.state.retained_outcome_count(), 2_097_152);
}
