//! The planned changes record which members stay, so that another leader can finish them.

use openraft::membership::RaftMembershipEdit as _;

use super::*;

fn id(id: u64) -> MemberId {
    id.try_into().unwrap()
}

fn info(id: u64, target_role: TargetRole) -> MemberInfo {
    MemberInfo {
        name: None,
        zone: None,
        peer_address: format!("10.0.0.{id}:7400").parse().unwrap(),
        client_address: format!("10.0.0.{id}:7300").parse().unwrap(),
        target_role,
    }
}

/// Members 1 to 4 with these voter sets. The last set is the target.
fn membership(configs: &[&[u64]], target_roles: [TargetRole; 4]) -> Membership {
    let configs = configs.iter().map(|ids| ids.iter().copied().collect()).collect();
    let members = (1..)
        .zip(target_roles)
        .map(|(id, target_role)| (id, info(id, target_role)));
    Membership::new(configs, members.collect::<BTreeMap<_, _>>()).unwrap()
}

const V: TargetRole = TargetRole::Voter;
const L: TargetRole = TargetRole::Learner;
const S: TargetRole = TargetRole::Spare;

fn set(number: u64, target_role: TargetRole) -> Change {
    ChangeMembers::SetNodes(BTreeMap::from([(number, info(number, target_role))]))
}

fn batch<const N: usize>(changes: [Change; N], retain: bool) -> Plan {
    Plan {
        change: ChangeMembers::Batch(changes.into()),
        retain,
    }
}

#[test]
fn promote_sets_the_target_role_voter() {
    let members = membership(&[&[1, 2, 3]], [V, V, V, L]);
    let add = ChangeMembers::AddVoterIds(BTreeSet::from([4]));
    assert_eq!(
        plan(&members, MembershipChange::Promote(id(4))),
        batch([set(4, V), add.clone()], true)
    );
    let ready = membership(&[&[1, 2, 3]], [V; 4]);
    assert_eq!(plan(&ready, MembershipChange::Promote(id(4))), batch([add], true));
}

#[test]
fn demote_sets_the_target_role_learner_and_remove_does_not() {
    let members = membership(&[&[1, 2, 3]], [V, V, V, L]);
    let remove = ChangeMembers::RemoveVoters(BTreeSet::from([3]));
    assert_eq!(
        plan(&members, MembershipChange::Demote(id(3))),
        batch([set(3, L), remove.clone()], true)
    );
    assert_eq!(plan(&members, MembershipChange::Remove(id(3))), batch([remove], false));
    let leave = ChangeMembers::RemoveNodes(BTreeSet::from([4]));
    assert_eq!(plan(&members, MembershipChange::Remove(id(4))), batch([leave], true));
}

#[test]
fn successor_replaces_a_voter_in_one_change() {
    let members = membership(&[&[1, 2, 3]], [V, V, V, TargetRole::Successor(id(3))]);
    let remove = ChangeMembers::RemoveVoters(BTreeSet::from([3]));
    let add = ChangeMembers::AddVoterIds(BTreeSet::from([4]));
    let replace = MembershipChange::Replace { old: id(3), new: id(4) };
    assert_eq!(plan(&members, replace), batch([set(4, V), remove, add], false));
}

#[test]
fn successor_of_a_learner_becomes_a_learner() {
    let members = membership(&[&[1, 2]], [V, V, L, TargetRole::Successor(id(3))]);
    let leave = ChangeMembers::RemoveNodes(BTreeSet::from([3]));
    let replace = MembershipChange::Replace { old: id(3), new: id(4) };
    assert_eq!(plan(&members, replace), batch([set(4, L), leave], true));
}

#[test]
fn learner_that_replaces_a_spare_becomes_one_and_a_voter_does_not() {
    let members = membership(&[&[1, 2]], [V, V, S, L]);
    let leave = || ChangeMembers::RemoveNodes(BTreeSet::from([3]));
    let replace = |new| plan(&members, MembershipChange::Replace { old: id(3), new });
    assert_eq!(replace(id(4)), batch([set(4, S), leave()], true));
    assert_eq!(replace(id(2)), batch([leave()], true));
}

#[test]
fn successor_takes_the_vacant_role_if_its_predecessor_leaves_early() {
    let (successor, third) = (TargetRole::Successor(id(3)), || BTreeSet::from([3]));
    let removal = MembershipChange::Remove(id(3));
    for role in [S, L] {
        let members = membership(&[&[1, 2]], [V, V, role, successor]);
        let expected = batch([ChangeMembers::RemoveNodes(third()), set(4, role)], true);
        assert_eq!(plan(&members, removal), expected);
    }
    let members = membership(&[&[1, 3]], [V, S, V, successor]);
    let remove = || ChangeMembers::RemoveVoters(third());
    assert_eq!(plan(&members, removal), batch([remove()], false));
    let add = ChangeMembers::AddVoterIds(BTreeSet::from([2]));
    assert_eq!(
        plan(&members, MembershipChange::Replace { old: id(3), new: id(2) }),
        batch([set(2, V), remove(), add, set(4, S)], false)
    );
}

#[test]
fn no_voter_departs_without_an_unfinished_change() {
    assert!(departing_voters(&membership(&[&[1, 2, 3]], [V, V, V, L])).is_empty());
    assert!(departing_voters(&Membership::default()).is_empty());
}

#[test]
fn finish_removes_departed_voters_but_not_demoted_ones() {
    let finish = |target_roles| {
        let half_done = membership(&[&[1, 2, 3], &[1, 2, 4]], target_roles);
        let Plan { change, retain } = plan(&half_done, MembershipChange::Finish);
        let finished = change.apply(&half_done, retain).unwrap();
        assert_eq!(*finished.get_joint_config(), [BTreeSet::from([1, 2, 4])]);
        finished.non_write_voter_ids().collect::<Vec<_>>()
    };
    assert!(finish([V, V, V, V]).is_empty(), "member 3 was removed or replaced");
    assert_eq!(finish([V, V, L, V]), [3], "member 3 was demoted");
    assert_eq!(finish([V, V, TargetRole::Spare, V]), [3], "member 3 became a spare");
}

#[test]
fn partial_change_is_reported_as_unknown_outcome() {
    let not_leader = || MembershipError::NotLeader(Some(id(2)));
    assert!(matches!(
        check_partial_change(not_leader(), true),
        MembershipError::NotLeader(Some(_))
    ));
    assert!(matches!(
        check_partial_change(not_leader(), false),
        MembershipError::OutcomeUnknown(_)
    ));
    let refused = MembershipError::Refused("no".to_owned());
    assert!(matches!(
        check_partial_change(refused, false),
        MembershipError::Refused(_)
    ));
}
