//! Tests of the steps for nodes that rejoin.

use std::time::Duration;

use quorate_consensus::MemberRole::{Learner, Voter};

use super::*;
use crate::{
    membership::tests::{info, member},
    testing::member as id,
};

/// The step of leader 1 for a node with its peer address on `port`.
fn step(members: &[Member], port: u16, assigned_id: Option<MemberId>) -> RejoinStep {
    let view = LeaderView {
        members,
        leader: id(1),
        led_for: Duration::from_secs(60),
    };
    let info = &info(port);
    next_step(view, JoiningNode { info, assigned_id })
}

fn learner(number: u64, port: u16, target_role: TargetRole) -> Member {
    let mut learner = member(number, port, Learner);
    learner.info.target_role = target_role;
    learner
}

#[test]
fn node_replaces_the_silent_member_at_its_address_only() {
    let members = [
        member(1, 7401, Voter),
        member(2, 7403, Voter),
        learner(3, 7405, TargetRole::Learner),
    ];
    assert_eq!(
        step(&members, 7403, None),
        RejoinStep::Join(TargetRole::Successor(id(2)))
    );
    assert_eq!(
        step(&members, 7405, None),
        RejoinStep::Join(TargetRole::Successor(id(3)))
    );
    assert_eq!(step(&members, 7407, None), RejoinStep::Join(TargetRole::Voter));
}

#[test]
fn node_waits_while_the_member_at_its_address_responds() {
    let mut members = [member(1, 7401, Voter), member(2, 7403, Voter)];
    members[1].last_heard = Some(Duration::from_millis(2_900));
    for port in [7401, 7403] {
        assert!(matches!(step(&members, port, None), RejoinStep::Wait(_)));
    }
}

#[test]
fn replacement_that_has_lost_its_data_too_is_removed_first() {
    let successor = TargetRole::Successor(id(2));
    let members = [
        member(1, 7401, Voter),
        member(2, 7403, Voter),
        learner(4, 7403, successor),
    ];
    assert_eq!(step(&members, 7403, None), RejoinStep::Remove(id(4)));
    // The replacement itself repeats its request.
    assert_eq!(step(&members, 7403, Some(id(4))), RejoinStep::Join(successor));
}

#[test]
fn replaced_voter_without_data_succeeds_its_spare_and_adds_no_voter() {
    let members = [member(1, 7401, Voter), learner(2, 7403, TargetRole::Spare)];
    assert_eq!(
        step(&members, 7403, None),
        RejoinStep::Join(TargetRole::Successor(id(2)))
    );
}
