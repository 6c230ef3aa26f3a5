//! Tests of the decisions and their reasons.

use quorate_consensus::Role;
use quorate_model::{LogIndex, Term};

use super::*;
use crate::{membership::tests, testing::member as id};

const LAST_LOG: u64 = 1_000;
const SILENCE_MAX: Duration = Duration::from_secs(2);

fn voter(number: u64) -> Member {
    Member {
        matched: Some(LogIndex::new(LAST_LOG)),
        last_heard: Some(Duration::from_millis(100)),
        free_disk_bytes: None,
        ..tests::member(number, 7400 + 2 * u16::try_from(number).unwrap(), MemberRole::Voter)
    }
}

fn learner(number: u64) -> Member {
    Member {
        role: MemberRole::Learner,
        ..voter(number)
    }
}

fn silent(member: Member) -> Member {
    Member {
        last_heard: Some(Duration::from_secs(12)),
        free_disk_bytes: None,
        ..member
    }
}

/// The status of member 1, which leads these members.
fn leading(members: impl IntoIterator<Item = Member>) -> Status {
    Status {
        role: Role::Leader,
        term: Term::new(1),
        leader: Some(id(1)),
        last_log: LogIndex::new(LAST_LOG),
        applied: LogIndex::new(LAST_LOG),
        members: members.into_iter().collect(),
    }
}

fn rules(status: &Status) -> MembershipRules<'_> {
    MembershipRules {
        status,
        leader: id(1),
        silence_max: SILENCE_MAX,
        unlinked: Vec::new(),
        disks: tests::disks_with_space(status),
    }
}

#[track_caller]
fn assert_reason(decision: &Decision, parts: &[&str]) {
    let (Decision::NotYet(reason) | Decision::Refuse(reason) | Decision::NoQuorum(reason)) = decision else {
        panic!("{decision:?}");
    };
    assert!(parts.iter().all(|part| reason.contains(part)), "{reason}");
}

#[test]
fn voter_can_be_removed_if_the_others_are_a_quorum() {
    let status = leading((1..=3).map(voter));
    assert_eq!(
        rules(&status).remove(id(3)),
        Decision::Apply(MembershipChange::Remove(id(3)))
    );
    assert_eq!(
        rules(&status).demote(id(3)),
        Decision::Apply(MembershipChange::Demote(id(3)))
    );
}

#[test]
fn change_that_would_lose_the_quorum_is_refused_with_the_silent_members() {
    let status = leading([voter(1), voter(2), silent(voter(3))]);
    let rules = rules(&status);
    for decision in [rules.remove(id(2)), rules.demote(id(2))] {
        assert_reason(
            &decision,
            &[
                "2 of 2 voters are needed",
                "member 3 has been silent for 12.0 s",
                "remove it first",
            ],
        );
    }
    assert_eq!(rules.remove(id(3)), Decision::Apply(MembershipChange::Remove(id(3))));
}

#[test]
fn all_changes_are_refused_without_a_quorum() {
    let status = leading([voter(1), silent(voter(2)), silent(voter(3)), learner(4)]);
    let rules = rules(&status);
    for decision in [
        rules.remove(id(3)),
        rules.remove(id(4)),
        rules.promote(id(4)),
        rules.replace(id(3), id(4)),
    ] {
        assert!(matches!(decision, Decision::NoQuorum(_)), "{decision:?}");
        assert_reason(&decision, &["2 of 3 voters are needed", "member 2 has been silent"]);
    }
}

#[test]
fn last_voter_cannot_be_removed() {
    let status = leading([voter(1), learner(2)]);
    for decision in [rules(&status).remove(id(1)), rules(&status).demote(id(1))] {
        assert!(matches!(decision, Decision::Refuse(_)), "{decision:?}");
        assert_reason(&decision, &["member 1 is the last voter"]);
    }
}

#[test]
fn only_voter_cannot_be_replaced() {
    let status = leading([voter(1), learner(2)]);
    let decision = rules(&status).replace(id(1), id(2));
    assert!(matches!(decision, Decision::Refuse(_)), "{decision:?}");
    assert_reason(&decision, &["promote member 2 first", "then remove member 1"]);
    let status = leading([voter(1), voter(2)]);
    assert_eq!(rules(&status).replace(id(1), id(2)), Decision::StepDown);
}

#[test]
fn leader_steps_down_before_its_removal_if_that_is_allowed() {
    let status = leading((1..=3).map(voter).chain([learner(4)]));
    let rules = rules(&status);
    for decision in [rules.remove(id(1)), rules.demote(id(1)), rules.replace(id(1), id(4))] {
        assert_eq!(decision, Decision::StepDown);
    }
    let status = leading([voter(1), voter(2), silent(voter(3))]);
    assert_reason(&self::rules(&status).remove(id(1)), &["2 of 2 voters are needed"]);
}

#[test]
fn learner_is_promoted_if_it_responds_and_has_caught_up() {
    let at = |matched: Option<u64>| Member {
        matched: matched.map(LogIndex::new),
        ..learner(2)
    };
    let promote = |member| rules(&leading([voter(1), member])).promote(id(2));
    let make = Decision::Apply(MembershipChange::Promote(id(2)));
    assert_eq!(promote(at(Some(LAST_LOG - LAG_ENTRIES_MAX))), make);
    assert_reason(
        &promote(at(Some(LAST_LOG - LAG_ENTRIES_MAX - 1))),
        &["index 899 of 1000"],
    );
    assert_reason(&promote(at(None)), &["no log entries"]);
    assert_reason(&promote(silent(at(Some(LAST_LOG)))), &["silent for 12.0 s"]);
    assert_eq!(promote(voter(2)), Decision::AlreadyDone);
}

#[test]
fn member_counts_as_silent_only_after_the_limit() {
    let with_response_time = |last_heard| {
        let second = Member {
            last_heard: Some(last_heard),
            free_disk_bytes: None,
            ..voter(2)
        };
        rules(&leading([voter(1), second, voter(3)])).remove(id(3))
    };
    assert!(matches!(with_response_time(SILENCE_MAX), Decision::Apply(_)));
    assert!(matches!(
        with_response_time(SILENCE_MAX + Duration::from_millis(1)),
        Decision::NotYet(_)
    ));
}

#[test]
fn voter_limit_prevents_promotions_but_not_replacements() {
    let most = limits::VOTERS_MAX as u64;
    let status = leading((1..=most).map(voter).chain([learner(100)]));
    assert_reason(&rules(&status).promote(id(100)), &["7 voters", "member replace"]);
    let replace = MembershipChange::Replace {
        old: id(2),
        new: id(100),
    };
    assert_eq!(rules(&status).replace(id(2), id(100)), Decision::Apply(replace));
}

#[test]
fn dead_member_is_replaced_by_one_that_has_caught_up() {
    let lagging = Member {
        matched: None,
        ..learner(4)
    };
    let with = |replacement: Member| {
        let (status, replacement_id) = (
            leading([voter(1), voter(2), silent(voter(3)), replacement.clone()]),
            replacement.id,
        );
        rules(&status).replace(id(3), replacement_id)
    };
    let replace = MembershipChange::Replace { old: id(3), new: id(4) };
    assert_eq!(with(learner(4)), Decision::Apply(replace));
    assert_eq!(
        with(voter(4)),
        Decision::Apply(replace),
        "a voter can replace another one, too"
    );
    assert_reason(&with(lagging), &["member 4 has not caught up"]);
    assert_reason(&with(silent(learner(4))), &["member 4 has been silent"]);
    let status = leading([voter(1)]);
    assert_reason(&rules(&status).replace(id(1), id(1)), &["replace itself"]);
}

#[test]
fn demoting_a_permanent_learner_changes_nothing() {
    let mut replica = learner(2);
    let to_be_promoted = leading([voter(1), replica.clone()]);
    let demote = Decision::Apply(MembershipChange::Demote(id(2)));
    assert_eq!(rules(&to_be_promoted).demote(id(2)), demote);
    replica.info.target_role = TargetRole::Learner;
    let status = leading([voter(1), replica]);
    assert_eq!(rules(&status).demote(id(2)), Decision::AlreadyDone);
}

#[test]
fn unknown_member_is_not_found() {
    let status = leading([voter(1)]);
    let (rules, not_found) = (rules(&status), Decision::NotFound(id(9)));
    assert_eq!(rules.remove(id(9)), not_found);
    assert_eq!(rules.promote(id(9)), not_found);
    assert_eq!(rules.demote(id(9)), not_found);
    assert_eq!(rules.replace(id(1), id(9)), not_found);
    assert_eq!(
        rules.replace(id(9), id(1)),
        Decision::AlreadyDone,
        "the replacement has been done already"
    );
    let status = leading([voter(1), learner(2)]);
    assert_eq!(self::rules(&status).replace(id(9), id(2)), not_found);
    assert_eq!(rules.cannot_lead(id(9)), Some(not_found));
}

#[test]
fn leadership_needs_a_responding_voter() {
    let status = leading([voter(1), voter(2), silent(voter(3)), learner(4)]);
    let rules = rules(&status);
    assert_eq!(rules.cannot_lead(id(2)), None);
    assert_reason(&rules.cannot_lead(id(3)).unwrap(), &["silent"]);
    assert_reason(&rules.cannot_lead(id(4)).unwrap(), &["promote it first"]);
}

#[test]
fn change_whose_quorum_needs_a_broken_link_is_refused() {
    let status = leading([voter(1), voter(2), voter(3)]);
    let mut rules = rules(&status);
    rules.unlinked = vec![id(3)];
    assert_reason(&rules.remove(id(2)), &["the link to member 3 is broken"]);
    assert_eq!(rules.remove(id(3)), Decision::Apply(MembershipChange::Remove(id(3))));
}

#[test]
fn member_becomes_a_spare_under_the_rules_of_a_demotion() {
    let mut status = leading([voter(1), voter(2), silent(voter(3)), learner(4), learner(5)]);
    status.members[3].info.target_role = TargetRole::Learner;
    status.members[4].info.target_role = TargetRole::Spare;
    let rules = rules(&status);
    assert_reason(&rules.make_spare(id(2)), &["would lose its quorum"]);
    for member in [id(3), id(4)] {
        let change = MembershipChange::MakeSpare(member);
        assert_eq!(rules.make_spare(member), Decision::Apply(change));
    }
    assert_eq!(rules.make_spare(id(5)), Decision::AlreadyDone);
    assert_reason(&rules.cannot_lead(id(5)).unwrap(), &["is a spare", "choose a voter"]);
}

#[test]
fn member_without_known_disk_space_gets_neither_a_vote_nor_the_leadership() {
    let status = leading([voter(1), voter(2), voter(3), learner(4), learner(5)]);
    let mut rules = rules(&status);
    for number in [2, 4] {
        rules.disks.get_mut(&id(number)).unwrap().shortage = Some(quorate_consensus::Shortage::Inodes);
    }
    assert_reason(&rules.promote(id(4)), &["member 4 is short of inodes"]);
    assert_reason(&rules.replace(id(3), id(4)), &["member 4 is short of inodes"]);
    assert_reason(&rules.cannot_lead(id(2)).unwrap(), &["member 2 is short of inodes"]);
    assert!(matches!(rules.replace(id(2), id(5)), Decision::Apply(_)));
    rules.disks.remove(&id(5));
    assert_reason(&rules.promote(id(5)), &["member 5 has not reported"]);
}
