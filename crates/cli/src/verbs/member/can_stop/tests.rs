//! Tests of the decision whether member 1 can stop.

use quorate_model::{ClusterId, Term};
use quorate_proto::{cluster as pb, registry::ResponseHeader};

use super::*;

fn id(number: u64) -> MemberId {
    number.try_into().unwrap()
}

fn header() -> ResponseHeader {
    ResponseHeader {
        cluster_id: ClusterId::new(7).to_string(),
        member_id: 1,
        leader_id: 1,
        term: 2,
        ..ResponseHeader::default()
    }
}

fn healthy(voters: u64) -> Evidence {
    let members = (1..=voters).map(|id| pb::Member {
        id,
        peer_address: "10.0.0.1:7400".to_owned(),
        client_address: "10.0.0.1:7300".to_owned(),
        voter: true,
        matched_index: Some(50),
        ..pb::Member::default()
    });
    let list = pb::ListMembersResponse {
        header: Some(header()),
        members: members.collect(),
        last_log_index: 50,
        changing: false,
    };
    let status = pb::StatusResponse {
        header: Some(header()),
        role: pb::Role::Follower.into(),
        ready: true,
        applied_index: 49,
        state_hash: "0".repeat(32),
        leases: Some(pb::LeaseStatus {
            complete: true,
            ..pb::LeaseStatus::default()
        }),
        ..pb::StatusResponse::default()
    };
    let passed = || Probe {
        report: status.clone().try_into().unwrap(),
        reached: (1..=voters).map(id).collect(),
    };
    let before = ClusterResponse::<MemberReport>::try_from(list).unwrap();
    Evidence {
        after: before.value.list.clone(),
        before,
        probes: (2..=voters).map(|number| (id(number), Ok(passed()))).collect(),
    }
}

fn second(evidence: &mut Evidence) -> &mut Probe {
    evidence.probes.get_mut(&id(2)).unwrap().as_mut().unwrap()
}

fn add_problem(evidence: &mut Evidence, kind: &str, member_id: u64) {
    let problem = pb::Problem {
        kind: kind.to_owned(),
        member_id,
        message: kind.to_owned(),
        advice: String::new(),
    };
    second(evidence).report.value.problems.push(problem.into());
}

fn reasons(voters: u64, change: fn(&mut Evidence)) -> String {
    let mut evidence = healthy(voters);
    change(&mut evidence);
    evidence.reasons(&BTreeSet::from([id(1)])).join("; ")
}

#[test]
fn member_can_stop_if_the_others_are_a_majority() {
    assert_eq!(reasons(3, |it| add_problem(it, "slow-disk", 1)), "");
    assert_eq!(reasons(2, |_| {}), "1 healthy voter would remain, and a quorum needs 2");
    assert!(reasons(1, |_| {}).ends_with("a quorum needs 1"));
    assert!(
        reasons(2, |it| {
            it.before.value.list.members[0].voter = false;
            it.after.members[0].voter = false;
        })
        .ends_with("a quorum needs 2")
    );
}

#[test]
fn faulty_voter_prevents_a_stop_among_three_but_not_among_five() {
    let expect = |reason: &str, change: fn(&mut Evidence)| {
        let found = reasons(3, change);
        assert!(
            found.starts_with("member 2") && found.contains(reason),
            "{reason}: {found}"
        );
        assert_eq!(reasons(5, change), "");
    };
    expect("is down", |it| drop(it.probes.insert(id(2), Err("is down".to_owned()))));
    expect("is not ready", |it| second(it).report.value.status.ready = false);
    expect("renewals", |it| second(it).report.value.status.leases.complete = false);
    expect("does not follow", |it| second(it).report.header.term = Term::new(3));
    expect("49 of 50", |it| {
        it.after.members[1].matched_index = Some(LogIndex::new(49))
    });
    expect("slow-disk", |it| add_problem(it, "slow-disk", 2));
    expect("cannot connect to member 3", |it| {
        second(it).reached.retain(|peer| *peer != id(3))
    });
}

#[test]
fn unsettled_cluster_prevents_every_stop() {
    let expect = |reason: &str, change: fn(&mut Evidence)| {
        let found = reasons(5, change);
        assert!(found.contains(reason), "{reason}: {found}");
    };
    expect("in progress", |it| it.before.value.list.changing = true);
    expect("in progress", |it| it.after.changing = true);
    expect("in progress", |it| it.after.members[4].voter = false);
    expect("in progress", |it| {
        second(it).report.header.members_index = LogIndex::new(50)
    });
    expect("does not follow", |it| it.before.header.term = Term::new(1));
    expect("read-only: full", |it| {
        second(it).report.value.status.read_only = Some("full".to_owned())
    });
    expect("large-packets-lost", |it| add_problem(it, "large-packets-lost", 0));
}
