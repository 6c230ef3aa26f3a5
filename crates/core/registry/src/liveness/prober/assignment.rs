//! The assignment: the set of members that run checks. Every member runs this task, but only the leader proposes
//! changes.
//!
//! A member that has not responded for a while leaves the set, and the others take over its checks. No set is proposed
//! while the catalog has no checks.

use std::{sync::Arc, time::Duration};

use quorate_consensus::{Consensus, Member, Role, Status, runtime::sleep_to_tick};
use quorate_model::{Clock, LogIndex, MemberId, Term, limits};
use quorate_state::Command;

use crate::{TaskPolicy, Tasks};

/// How often the members are examined.
const UPDATE_INTERVAL: Duration = Duration::from_millis(500);

/// A member that has been silent for longer leaves the set.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// A member that lacks more log entries than this does not join the set: it would not have its targets yet.
const LAG_ENTRIES_MAX: u64 = 10_000;

/// How long an entry may take. The next examination tries again.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Starts the task that maintains the assignment.
pub(super) fn start(own: MemberId, consensus: Consensus, clock: Arc<dyn Clock>, tasks: &Tasks) {
    tasks.spawn("check-assignment", TaskPolicy::Essential, run(own, consensus, clock));
}

async fn run(own: MemberId, consensus: Consensus, clock: Arc<dyn Clock>) {
    let mut leader_since: Option<(Term, Duration)> = None;
    loop {
        sleep_to_tick(UPDATE_INTERVAL).await;
        let view = consensus.view();
        if consensus.leader() != Some(own) || view.probed_instance_count() == 0 {
            continue;
        }
        let status = consensus.status();
        let now = clock.now();
        if status.role != Role::Leader {
            continue;
        }
        let since = leader_since
            .filter(|(term, _)| *term == status.term)
            .map_or(now, |(_, since)| since);
        leader_since = Some((status.term, since));
        let assigned = view.probers().map_or(&[][..], |probers| probers.members());
        let mut members = available_members(&status, own, assigned, now.saturating_sub(since));
        // An isolated member suspends its checks, even if it still responds to heartbeats.
        members.retain(|member| consensus.monitoring().is_linked_with(*member));
        if members != assigned {
            propose_probers(own, &consensus, members).await;
        }
    }
}

/// Returns the members that can run checks, in order. A new leader has not received responses from all members yet:
/// those that are already in the set stay for a while.
fn available_members(status: &Status, own: MemberId, assigned: &[MemberId], led_for: Duration) -> Vec<MemberId> {
    let can_probe = |member: &&Member| {
        let is_assigned = assigned.contains(&member.id);
        let responds = match member.last_heard {
            Some(silence) => silence <= SILENCE_MAX,
            None => is_assigned && led_for <= SILENCE_MAX,
        };
        member.id == own || (responds && (is_assigned || has_caught_up(member, status.last_log)))
    };
    let members = status.members.iter().filter(can_probe).map(|member| member.id);
    let mut members: Vec<MemberId> = members.take(limits::MEMBERS_MAX).collect();
    members.sort_unstable();
    members
}

fn has_caught_up(member: &Member, last_log: LogIndex) -> bool {
    let matched = member.matched.map_or(0, LogIndex::get);
    matched.saturating_add(LAG_ENTRIES_MAX) >= last_log.get()
}

async fn propose_probers(own: MemberId, consensus: &Consensus, members: Vec<MemberId>) {
    let ids: Vec<String> = members.iter().map(ToString::to_string).collect();
    let command = Command::SetProbers { members }.encode();
    let command = command.expect("the ids of all members fit into an entry");
    match consensus.propose(own, command, PROPOSE_TIMEOUT).await {
        Ok(applied) => {
            let revision = applied.revision;
            tracing::info!(%revision, members = %ids.join(","), "assigned checks to members");
        }
        Err(error) => tracing::debug!(%error, "cannot assign checks to members yet"),
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus::{MemberInfo, MemberRole, TargetRole};

    use super::*;

    fn member(id: u64) -> MemberId {
        id.try_into().unwrap()
    }

    fn status(members: &[(u64, Option<u64>, u64)]) -> Status {
        let members = members.iter().map(|(id, heard_ms, matched)| Member {
            id: member(*id),
            info: MemberInfo {
                name: None,
                zone: None,
                client_address: "127.0.0.1:7300".parse().unwrap(),
                peer_address: "127.0.0.1:7400".parse().unwrap(),
                target_role: TargetRole::Voter,
            },
            role: MemberRole::Voter,
            matched: Some(LogIndex::new(*matched)),
            last_heard: heard_ms.map(Duration::from_millis),
            free_disk_bytes: None,
        });
        Status {
            role: Role::Leader,
            term: Term::new(1),
            leader: Some(member(1)),
            last_log: LogIndex::new(50_000),
            applied: LogIndex::new(50_000),
            members: members.collect(),
        }
    }

    fn assigned_members(members: &[(u64, Option<u64>, u64)], previous: &[u64], led_for_ms: u64) -> Vec<u64> {
        let previous: Vec<MemberId> = previous.iter().copied().map(member).collect();
        let members = available_members(
            &status(members),
            member(1),
            &previous,
            Duration::from_millis(led_for_ms),
        );
        members.into_iter().map(MemberId::get).collect()
    }

    #[test]
    fn members_that_respond_run_checks() {
        let members = [(1, None, 0), (2, Some(3_000), 50_000), (3, Some(3_001), 50_000)];
        assert_eq!(assigned_members(&members, &[], 60_000), [1, 2]);
        assert_eq!(assigned_members(&members, &[1, 2, 3], 60_000), [1, 2]);
    }

    #[test]
    fn new_leader_keeps_assigned_members_until_they_had_time_to_respond() {
        let members = [(1, None, 0), (2, None, 50_000), (3, None, 50_000)];
        assert_eq!(assigned_members(&members, &[1, 2], 3_000), [1, 2]);
        assert_eq!(assigned_members(&members, &[1, 2], 3_001), [1]);
    }

    #[test]
    fn lagging_member_is_not_added_but_stays_if_already_assigned() {
        let members = [(1, None, 0), (2, Some(0), 39_999), (3, Some(0), 40_000)];
        assert_eq!(assigned_members(&members, &[], 60_000), [1, 3]);
        assert_eq!(assigned_members(&members, &[2], 60_000), [1, 2, 3]);
    }
}
