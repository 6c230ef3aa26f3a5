//! Tests of the next action of the leader.

use std::time::Duration;

use quorate_consensus::{Member, MemberRole};
use quorate_model::{LogIndex, Term};

use super::*;
use crate::{membership::tests::member, testing::member as id};

const LAST_LOG: u64 = 1_000;

fn voter(number: u64) -> Member {
    Member {
        matched: Some(LogIndex::new(LAST_LOG)),
        last_heard: Some(Duration::ZERO),
        free_disk_bytes: None,
        ..member(number, 7400 + 2 * u16::try_from(number).unwrap(), MemberRole::Voter)
    }
}

fn learner(number: u64, matched: Option<u64>) -> Member {
    Member {
        role: MemberRole::Learner,
        matched: matched.map(LogIndex::new),
        ..voter(number)
    }
}

fn with_target_role(target_role: TargetRole, mut member: Member) -> Member {
    member.info.target_role = target_role;
    member
}

fn silent(member: Member) -> Member {
    Member {
        last_heard: Some(Duration::from_secs(60)),
        free_disk_bytes: None,
        ..member
    }
}

/// The next action of member 1, which leads these members.
fn next(members: Vec<Member>, is_joint: bool) -> Option<PromoterStep> {
    let status = Status {
        role: Role::Leader,
        term: Term::new(1),
        leader: Some(id(1)),
        last_log: LogIndex::new(LAST_LOG),
        applied: LogIndex::new(LAST_LOG),
        members,
    };
    let rules = MembershipRules {
        status: &status,
        leader: id(1),
        silence_max: Duration::from_secs(2),
        unlinked: Vec::new(),
        disks: crate::membership::tests::disks_with_space(&status),
    };
    next_step(&rules, is_joint)
}

fn promote(number: u64) -> PromoterStep {
    PromoterStep::Apply(MembershipChange::Promote(id(number)))
}

#[test]
fn interrupted_change_is_finished_first() {
    let members = vec![voter(1), learner(2, Some(LAST_LOG))];
    assert_eq!(next(members, true), Some(PromoterStep::Apply(MembershipChange::Finish)));
}

#[test]
fn permanent_learner_is_not_promoted() {
    let replica = with_target_role(TargetRole::Learner, learner(2, Some(LAST_LOG)));
    assert_eq!(next(vec![voter(1), replica], false), None);
}

#[test]
fn learner_is_not_promoted_beyond_the_voter_limit() {
    let members = |voters: usize| {
        let mut members: Vec<Member> = (1..).map(voter).take(voters).collect();
        members.push(learner(100, Some(LAST_LOG)));
        members
    };
    assert_eq!(next(members(limits::VOTERS_MAX), false), None);
    assert_eq!(next(members(limits::VOTERS_MAX - 1), false), Some(promote(100)));
}

#[test]
fn silent_learner_is_skipped() {
    let silent_learner = || silent(learner(4, Some(LAST_LOG)));
    assert_eq!(next(vec![voter(1), voter(2), silent_learner()], false), None);
    let responding = learner(5, Some(LAST_LOG));
    assert_eq!(
        next(vec![voter(1), voter(2), silent_learner(), responding], false),
        Some(promote(5))
    );
}

#[test]
fn promotion_is_blocked_if_the_cluster_would_lose_its_quorum() {
    let members = vec![voter(1), silent(voter(2)), learner(3, Some(LAST_LOG))];
    let Some(PromoterStep::Blocked(reason)) = next(members, false) else {
        panic!("the promotion must be blocked without a quorum");
    };
    assert!(reason.contains("2 of 2"), "{reason}");
}

#[test]
fn successor_replaces_its_predecessor_when_it_has_caught_up() {
    let successor = |matched| with_target_role(TargetRole::Successor(id(3)), learner(4, matched));
    let with = |successor| next(vec![voter(1), voter(2), silent(voter(3)), successor], false);
    assert_eq!(with(successor(None)), None);
    let replace = MembershipChange::Replace { old: id(3), new: id(4) };
    assert_eq!(with(successor(Some(LAST_LOG))), Some(PromoterStep::Apply(replace)));
}

#[test]
fn successor_of_a_removed_member_is_promoted() {
    let successor = with_target_role(TargetRole::Successor(id(3)), learner(4, Some(LAST_LOG)));
    assert_eq!(next(vec![voter(1), voter(2), successor], false), Some(promote(4)));
}

#[test]
fn successor_of_the_only_voter_is_blocked_and_logged_once() {
    let successor = with_target_role(TargetRole::Successor(id(1)), learner(2, Some(LAST_LOG)));
    let Some(PromoterStep::Blocked(reason)) = next(vec![voter(1), successor], false) else {
        panic!("the replacement must be blocked without another voter");
    };
    assert!(reason.contains("promote member 2 first"), "{reason}");
    let mut last_problem = None;
    assert!(is_new_problem(&mut last_problem, &reason));
    assert!(!is_new_problem(&mut last_problem, &reason));
    assert!(is_new_problem(&mut last_problem, "something else"));
}

#[test]
fn spare_is_not_promoted_and_does_not_stay_the_leader() {
    let spare = |number| with_target_role(TargetRole::Spare, learner(number, Some(LAST_LOG)));
    assert_eq!(next(vec![voter(1), spare(2)], false), None);
    assert_eq!(
        next(vec![spare(1), voter(2)], false),
        Some(PromoterStep::TransferLeadership)
    );
}
