//! The decisions about new addresses, without a cluster.

use quorate_consensus::{MemberRole, TargetRole};
use quorate_model::{LogIndex, Term};

use super::*;
use crate::testing::member as id;

fn addresses(number: u64) -> Addresses {
    Addresses {
        peer: format!("10.0.0.{number}:7400").parse().unwrap(),
        client: format!("10.0.0.{number}:7300").parse().unwrap(),
    }
}

/// Voters with the addresses of their numbers. Member 1 leads.
fn members(count: u64) -> Vec<Member> {
    let member = |number| {
        let Addresses { peer, client } = addresses(number);
        Member {
            id: id(number),
            info: MemberInfo {
                name: None,
                zone: None,
                peer_address: peer,
                client_address: client,
                target_role: TargetRole::Voter,
            },
            role: MemberRole::Voter,
            matched: Some(LogIndex::new(9)),
            last_heard: (number != 1).then_some(Duration::ZERO),
            free_disk_bytes: None,
        }
    };
    (1..=count).map(member).collect()
}

fn changes<const N: usize>(changes: [(u64, u64); N]) -> Changes {
    changes.map(|(member, to)| (id(member), addresses(to))).into()
}

#[test]
fn member_never_gets_an_address_of_another_one() {
    let mut requested = changes([(2, 3), (4, 9)]);
    let reasons = drop_refused(&members(4), &mut requested);
    assert_eq!(requested, changes([(4, 9)]));
    assert_eq!(
        reasons,
        ["member 2 cannot have the peer address 10.0.0.3:7400, which belongs to member 3"]
    );
}

#[test]
fn members_that_swapped_addresses_change_together() {
    let mut requested = changes([(1, 2), (2, 3), (3, 1)]);
    assert_eq!(drop_refused(&members(3), &mut requested), [""; 0]);
    assert_eq!(requested, changes([(1, 2), (2, 3), (3, 1)]));
    // Without the third, none of them can.
    let mut requested = changes([(1, 2), (2, 3)]);
    assert_eq!(drop_refused(&members(3), &mut requested).len(), 2);
    assert_eq!(requested, Changes::new());
}

#[test]
fn members_that_request_the_same_address_keep_their_own() {
    let mut requested = changes([(1, 9), (2, 9)]);
    assert_eq!(drop_refused(&members(3), &mut requested).len(), 2);
    assert_eq!(requested, Changes::new());
}

#[test]
fn only_running_members_that_advertise_other_addresses_have_moved() {
    let mut members = members(4);
    members[3].last_heard = Some(Duration::from_secs(9));
    let status = Status {
        role: Role::Leader,
        term: Term::new(1),
        leader: Some(id(1)),
        last_log: LogIndex::new(9),
        applied: LogIndex::new(9),
        members,
    };
    let rules = MembershipRules {
        status: &status,
        leader: id(1),
        silence_max: Duration::from_secs(2),
        unlinked: Vec::new(),
        disks: crate::membership::tests::disks_with_space(&status),
    };
    let report = |advertised: Option<u64>| NodeReport {
        addresses: advertised.map(addresses),
        ..NodeReport::without_data(RunId::try_from(1).unwrap())
    };
    // Member 1 has moved, 2 has not, 3 is of the first release, and 4 is silent.
    let reports = [(1, Some(7)), (2, Some(2)), (3, None), (4, Some(8))];
    let reports: BTreeMap<_, _> = reports
        .map(|(member, advertised)| (id(member), report(advertised)))
        .into();
    let moved: Vec<_> = moved_members(&rules, &reports)
        .map(|(member, to)| (member.id, to.clone()))
        .collect();
    assert_eq!(moved, [(id(1), addresses(7))]);
}
