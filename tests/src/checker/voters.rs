//! Checks changes of the voters. The input comes from the logs on the disks, and not from reports of the members.

use std::collections::{BTreeMap, BTreeSet};

/// The end of a member's log, and the last membership in it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogEnd {
    /// Term, leader and index of the last entry. Elections compare logs in this order.
    pub last: (u64, u64, u64),
    /// One set of voters, or two in a joint configuration.
    pub voters: Vec<BTreeSet<u64>>,
}

/// Checks that no partition of the network would let both sides elect a leader. `logs` has the log of each member.
///
/// Members may disagree about the voters, as long as newer logs deny an outdated candidate its majority.
pub fn single_quorum(logs: &BTreeMap<u64, LogEnd>) -> Result<(), String> {
    let can_elect = |side: &BTreeSet<u64>| {
        side.iter().map(|id| &logs[id]).any(|candidate| {
            let is_majority = |voters: &BTreeSet<u64>| {
                let votes = voters.intersection(side).filter(|id| logs[*id].last <= candidate.last);
                votes.count() * 2 > voters.len()
            };
            !candidate.voters.is_empty() && candidate.voters.iter().all(is_majority)
        })
    };
    // The last member is always on the other side, which leaves out mirror images.
    for mask in 1..(1_u32 << logs.len()) / 2 {
        let selected = logs.keys().enumerate().filter(|(bit, _)| mask & (1_u32 << *bit) != 0);
        let one: BTreeSet<u64> = selected.map(|(_, id)| *id).collect();
        let other: BTreeSet<u64> = logs.keys().copied().filter(|id| !one.contains(id)).collect();
        if can_elect(&one) && can_elect(&other) {
            return Err(format!("two quorums: {one:?} and {other:?}, with the logs {logs:?}"));
        }
    }
    Ok(())
}

/// Checks a replacement that the leader began when it had to know that the members in `failed` do not work.
pub fn safe_replacement(before: &BTreeSet<u64>, after: &BTreeSet<u64>, failed: &BTreeSet<u64>) -> Result<(), String> {
    let problem = if after.difference(failed).count() < before.difference(failed).count() {
        "leaves fewer healthy voters"
    } else if after.len() != before.len() || after.difference(before).count() != 1 {
        "does not exchange exactly one voter"
    } else if after.difference(before).any(|id| failed.contains(id)) {
        "promotes a failed member"
    } else {
        return Ok(());
    };
    Err(format!(
        "the replacement of {before:?} by {after:?} {problem}; failed members: {failed:?}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &[u64] = &[1, 2, 3];
    const NEW: &[u64] = &[1, 2, 4];

    fn set(ids: &[u64]) -> BTreeSet<u64> {
        ids.iter().copied().collect()
    }

    /// Checks four members that have stored `memberships` up to the positions in `ends`.
    fn check(memberships: &[&[&[u64]]], ends: [usize; 4]) -> Result<(), String> {
        let logs = ends.map(|end| LogEnd {
            last: (1, 1, end as u64),
            voters: memberships[end].iter().copied().map(set).collect(),
        });
        single_quorum(&(1..).zip(logs).collect())
    }

    #[test]
    fn each_step_of_a_joint_change_has_a_single_quorum() {
        for ends in [[0, 0, 0, 0], [1, 0, 0, 1], [1, 1, 0, 1], [2, 1, 0, 2], [2, 2, 0, 2]] {
            assert_eq!(check(&[&[OLD], &[OLD, NEW], &[NEW]], ends), Ok(()));
        }
    }

    #[test]
    fn exchange_without_a_joint_configuration_has_two_quorums() {
        let problem = check(&[&[OLD], &[NEW]], [1, 0, 0, 0]).unwrap_err();
        assert!(problem.starts_with("two quorums: {2, 3} and {1, 4}"), "{problem}");
    }

    #[test]
    fn joint_configuration_that_ends_before_its_commit_has_two_quorums() {
        let problem = check(&[&[OLD], &[OLD, NEW], &[NEW]], [2, 0, 0, 1]).unwrap_err();
        assert!(problem.starts_with("two quorums: {2, 3} and {1, 4}"), "{problem}");
    }

    #[test]
    fn replacement_by_a_healthy_spare_is_safe() {
        for failed in [set(&[]), set(&[3]), set(&[3, 5])] {
            assert_eq!(safe_replacement(&set(OLD), &set(NEW), &failed), Ok(()));
        }
    }

    #[test]
    fn replacement_by_a_failed_spare_or_with_another_number_of_voters_is_reported() {
        for (after, failed, expected) in [
            (set(NEW), set(&[4]), "leaves fewer healthy voters"),
            (set(NEW), set(&[3, 4]), "promotes a failed member"),
            (set(&[1, 2]), set(&[3]), "does not exchange exactly one voter"),
            (set(&[1, 4, 5]), set(&[3]), "does not exchange exactly one voter"),
        ] {
            let problem = safe_replacement(&set(OLD), &after, &failed).unwrap_err();
            assert!(problem.contains(expected), "{problem}");
        }
    }
}
