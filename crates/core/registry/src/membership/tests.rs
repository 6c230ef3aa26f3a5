//! Tests of the decisions about joining nodes.

use std::collections::BTreeMap;

use quorate_consensus::{DiskSpace, Member, MemberInfo, MemberRole, Status, TargetRole};
use quorate_model::limits;

use super::{
    join::{JoinDecision, JoiningNode, LeaderView, check_reservation, decide_join},
    *,
};
use crate::testing::member as id;

/// The time for which the leader has led: enough to know the silent members.
const LONG: Duration = Duration::from_secs(60);

/// A member with its peer address on this port, and its client address on the port before.
pub(super) fn member(number: u64, port: u16, role: MemberRole) -> Member {
    Member {
        id: id(number),
        info: info(port),
        role,
        matched: None,
        last_heard: None,
        free_disk_bytes: None,
    }
}

pub(super) fn info(port: u16) -> MemberInfo {
    MemberInfo {
        name: None,
        zone: None,
        peer_address: format!("127.0.0.1:{port}").parse().unwrap(),
        client_address: format!("127.0.0.1:{}", port - 1).parse().unwrap(),
        target_role: TargetRole::Voter,
    }
}

/// The decision of leader 1 about a node with `info`. The last member has the highest id that was assigned.
fn decide(members: &[Member], assigned_id: Option<MemberId>, info: &MemberInfo) -> JoinDecision {
    decide_after(LONG, members, assigned_id, info)
}

fn decide_after(
    led_for: Duration,
    members: &[Member],
    assigned_id: Option<MemberId>,
    info: &MemberInfo,
) -> JoinDecision {
    let last = members.iter().map(|member| member.id).max();
    let view = LeaderView {
        members,
        leader: id(1),
        led_for,
    };
    decide_join(view, JoiningNode { info, assigned_id }, |id| last >= Some(id))
}

fn successor(of: u64, port: u16) -> MemberInfo {
    MemberInfo {
        target_role: TargetRole::Successor(id(of)),
        ..info(port)
    }
}

#[track_caller]
fn reason(decision: JoinDecision) -> String {
    match decision {
        JoinDecision::Running(reason) | JoinDecision::Refuse(reason) => reason,
        JoinDecision::Admit | JoinDecision::AlreadyMember(_) => panic!("{decision:?}"),
    }
}

#[test]
fn wiped_node_is_refused_at_its_old_address() {
    for role in [MemberRole::Voter, MemberRole::Learner] {
        let members = [member(1, 7401, MemberRole::Voter), member(2, 7402, role)];
        let reason = reason(decide(&members, None, &info(7402)));
        for part in ["belongs to member 2", "--replace 2", "quorate member remove 2"] {
            assert!(reason.contains(part), "{reason}");
        }
    }
}

#[test]
fn node_with_the_client_address_of_a_member_is_refused() {
    let members = [member(1, 7401, MemberRole::Voter)];
    let taken = MemberInfo {
        client_address: members[0].info.client_address.clone(),
        ..info(7402)
    };
    let reason = reason(decide(&members, None, &taken));
    assert!(
        reason.contains("the client address 127.0.0.1:7400 belongs to member 1"),
        "{reason}"
    );
}

#[test]
fn joining_node_that_changed_its_address_is_refused_with_the_old_one() {
    let members = [member(1, 7401, MemberRole::Voter), member(2, 7402, MemberRole::Learner)];
    let reason = reason(decide(&members, Some(id(2)), &info(7409)));
    assert!(reason.contains("127.0.0.1:7402"), "{reason}");
}

#[test]
fn cluster_is_limited_to_64_members() {
    // Each member has two ports.
    let member = |number: u64| member(number, 7400 + 2 * u16::try_from(number).unwrap(), MemberRole::Learner);
    let mut members: Vec<_> = (1..limits::MEMBERS_MAX as u64).map(member).collect();
    assert_eq!(decide(&members, None, &info(9000)), JoinDecision::Admit);
    members.push(member(64));
    assert!(matches!(decide(&members, None, &info(9000)), JoinDecision::Refuse(_)));
    assert_eq!(
        decide(&members, Some(id(64)), &info(7528)),
        JoinDecision::AlreadyMember(id(64))
    );
}

#[test]
fn long_addresses_reduce_the_maximum_number_of_members() {
    let named = |number: usize| {
        let host = format!("{}.{}.{}.d{number:057}", "a".repeat(63), "b".repeat(63), "c".repeat(63));
        let address = |port: u16| format!("{host}:{port}").parse().unwrap();
        MemberInfo {
            name: None,
            zone: None,
            peer_address: address(17_401),
            client_address: address(17_301),
            target_role: TargetRole::Voter,
        }
    };
    let mut members = Vec::new();
    let reason = loop {
        let number = members.len() + 1;
        match decide(&members, None, &named(number)) {
            JoinDecision::Admit => members.push(Member {
                info: named(number),
                ..member(number as u64, 7_402, MemberRole::Learner)
            }),
            decision @ (JoinDecision::AlreadyMember(_) | JoinDecision::Running(_) | JoinDecision::Refuse(_)) => {
                break reason(decision);
            }
        }
    };
    assert!((50..limits::MEMBERS_MAX).contains(&members.len()), "{}", members.len());
    assert!(reason.contains("shorter names"), "{reason}");
    assert_eq!(
        decide(&members, None, &info(7402)),
        JoinDecision::Admit,
        "a short address still fits"
    );
}

#[test]
fn replacement_is_admitted_when_the_old_member_is_silent_and_may_reuse_its_addresses() {
    let responded = |ms| Member {
        last_heard: Some(Duration::from_millis(ms)),
        free_disk_bytes: None,
        ..member(2, 7402, MemberRole::Voter)
    };
    let decide_for = |led_for, last_heard: Member, port| {
        let members = [member(1, 7401, MemberRole::Voter), last_heard];
        decide_after(Duration::from_millis(led_for), &members, None, &successor(2, port))
    };
    for port in [7402, 7409] {
        assert_eq!(decide_for(60_000, responded(3_000), port), JoinDecision::Admit);
        let decision = decide_for(60_000, responded(2_999), port);
        assert!(matches!(decision, JoinDecision::Running(_)), "{decision:?}");
    }
    let silent = || member(2, 7402, MemberRole::Voter);
    assert_eq!(decide_for(3_000, silent(), 7402), JoinDecision::Admit);
    // A new leader has received no responses yet.
    let decision = decide_for(2_999, silent(), 7402);
    assert!(matches!(decision, JoinDecision::Running(_)), "{decision:?}");
}

#[test]
fn current_leader_cannot_be_replaced_by_a_joining_node() {
    let members = [member(1, 7401, MemberRole::Voter), member(2, 7402, MemberRole::Voter)];
    for port in [7401, 7409] {
        let decision = decide(&members, None, &successor(1, port));
        let JoinDecision::Running(reason) = decision else {
            panic!("{decision:?}");
        };
        assert!(reason.contains("member 1 is the leader"), "{reason}");
    }
}

#[test]
fn replacement_of_the_only_voter_is_refused_with_advice() {
    let members = [member(1, 7401, MemberRole::Voter), member(2, 7402, MemberRole::Learner)];
    let decision = decide(&members, None, &successor(1, 7409));
    let JoinDecision::Refuse(reason) = decision else {
        panic!("{decision:?}");
    };
    for part in ["the only voter", "without --replace", "quorate member remove 1"] {
        assert!(reason.contains(part), "{reason}");
    }
}

#[test]
fn member_has_one_replacement_with_no_address_of_others() {
    let mut members = vec![member(1, 7401, MemberRole::Voter), member(2, 7402, MemberRole::Voter)];
    let other_address = reason(decide(&members, None, &successor(2, 7401)));
    assert!(other_address.contains("belongs to member 1"), "{other_address}");
    let unknown = reason(decide(&members, None, &successor(9, 7409)));
    assert!(unknown.contains("member 9 does not exist"), "{unknown}");

    let mut replacement = member(3, 7403, MemberRole::Learner);
    replacement.info.target_role = TargetRole::Successor(id(2));
    members.push(replacement);
    assert_eq!(
        decide(&members, Some(id(3)), &successor(2, 7403)),
        JoinDecision::AlreadyMember(id(3))
    );
    let second = reason(decide(&members, None, &successor(2, 7409)));
    assert!(
        ["member 3", "replacement of member 2"]
            .iter()
            .all(|part| second.contains(part)),
        "{second}"
    );
}

#[test]
fn reservation_matches_the_node_with_the_same_addresses() {
    let added = member(4, 7404, MemberRole::Learner);
    assert_eq!(check_reservation(&added, &info(7404)), Ok(()));
    let elsewhere = MemberInfo {
        client_address: "127.0.0.1:9999".parse().unwrap(),
        ..info(7404)
    };
    let refused = check_reservation(&added, &elsewhere).unwrap_err();
    assert!(refused.contains("127.0.0.1:7403, not 127.0.0.1:9999"), "{refused}");
    let refused = check_reservation(&added, &successor(3, 7404)).unwrap_err();
    assert!(refused.contains("without --replace"), "{refused}");
}

#[test]
fn replacement_of_a_removed_member_joins_as_an_additional_member() {
    let members = [member(1, 7401, MemberRole::Voter), member(3, 7403, MemberRole::Voter)];
    assert_eq!(decide(&members, None, &successor(2, 7402)), JoinDecision::Admit);
}

#[test]
fn spare_cannot_claim_a_reservation() {
    let spare = MemberInfo {
        target_role: TargetRole::Spare,
        ..info(7402)
    };
    let problem = check_reservation(&member(2, 7402, MemberRole::Learner), &spare).unwrap_err();
    assert!(problem.contains("is not a spare"), "{problem}");
}

pub(super) fn disks_with_space(status: &Status) -> BTreeMap<MemberId, DiskSpace> {
    let members = status.members.iter();
    members.map(|it| (it.id, DiskSpace::default())).collect()
}
