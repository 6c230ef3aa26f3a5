//! Tests of the decision whether member 1 can stop.

use super::*;

fn id(number: u64) -> MemberId {
    number.try_into().unwrap()
}

fn healthy(voters: u64) -> Evidence {
    let members = (1..=voters).map(|number| Member {
        id: id(number),
        peer_address: "10.0.0.1:7400".parse().unwrap(),
        client_address: "10.0.0.1:7300".parse().unwrap(),
        voter: true,
        matched_index: Some(LogIndex::new(50)),
        last_heard_ms: None,
        calling: TargetRole::Voter,
    });
    let before = MemberList {
        members: members.collect(),
        last_log_index: LogIndex::new(50),
        changing: false,
        names: quorate_model::MemberNames::default(),
        details: BTreeMap::new(),
    };
    let leader = (Term::new(2), Some(id(1)));
    let passed = || Probe {
        leader,
        is_ready: true,
        has_renewals: true,
        applied_index: LogIndex::new(49),
        members_index: LogIndex::ZERO,
        faults: BTreeMap::new(),
        disk_problem: None,
        link_problems: (1..=voters).map(|number| (id(number), None)).collect(),
    };
    Evidence {
        leader,
        after: before.clone(),
        before,
        probes: (2..=voters).map(|number| (id(number), Ok(passed()))).collect(),
    }
}

fn second(evidence: &mut Evidence) -> &mut Probe {
    evidence.probes.get_mut(&id(2)).unwrap().as_mut().unwrap()
}

fn add_problem(evidence: &mut Evidence, kind: &str, member_id: u64) {
    second(evidence).faults.insert(id(member_id), kind.to_owned());
}

fn break_link(evidence: &mut Evidence, to: u64) {
    second(evidence).link_problems.insert(id(to), Some("lossy".to_owned()));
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
            it.before.members[0].voter = false;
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
    expect("is not ready", |it| second(it).is_ready = false);
    expect("renewals", |it| second(it).has_renewals = false);
    expect("does not follow", |it| second(it).leader.0 = Term::new(3));
    expect("49 of 50", |it| {
        it.after.members[1].matched_index = Some(LogIndex::new(49));
    });
    expect("slow-disk", |it| add_problem(it, "slow-disk", 2));
    expect("disk: hangs", |it| second(it).disk_problem = Some("hangs".to_owned()));
    expect("no good link to member 3: lossy", |it| break_link(it, 3));
    expect("member 3: the link was not tested", |it| {
        second(it).link_problems.remove(&id(3));
    });
}

#[test]
fn unsettled_cluster_prevents_every_stop() {
    let expect = |reason: &str, change: fn(&mut Evidence)| {
        let found = reasons(5, change);
        assert!(found.contains(reason), "{reason}: {found}");
    };
    expect("in progress", |it| it.before.changing = true);
    expect("in progress", |it| it.after.changing = true);
    expect("in progress", |it| it.after.members[4].voter = false);
    expect("in progress", |it| {
        second(it).members_index = LogIndex::new(50);
    });
    expect("does not follow", |it| it.leader.0 = Term::new(1));
}

#[test]
fn bad_link_outside_the_remaining_quorum_does_not_prevent_a_stop() {
    assert_eq!(reasons(3, |it| break_link(it, 1)), "");
    assert_eq!(reasons(3, |it| break_link(it, 4)), "");
}
