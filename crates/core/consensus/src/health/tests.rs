//! Tests of the conclusions from reports.

use proptest::prelude::*;

use super::{LinkState::*, *};
use crate::{
    problem::{Problem, ProblemKind},
    status::{Member, MemberRole},
    type_config::{LeaderId, MemberInfo, TargetRole},
};

const SECOND: Duration = Duration::from_secs(1);

fn id(number: u64) -> MemberId {
    number.try_into().unwrap()
}

/// A cluster that member 1 leads, with faults on the connections from the first to the second member of each pair.
fn cluster(size: u64, state: LinkState, faulty: &[(u64, u64)]) -> Topology {
    let report = |from| Report {
        links: faulty
            .iter()
            .filter(|link| link.0 == from)
            .map(|link| (id(link.1), state))
            .collect(),
        leader: Some(LeaderId { term: 1, node_id: 1 }),
        ..Report::default()
    };
    Topology {
        voters: VoterSets::new(1, vec![(1..=size).map(id).collect()]),
        reports: (1..=size).map(|from| (id(from), report(from))).collect(),
    }
}

fn report(topology: &mut Topology, member: u64) -> &mut Report {
    topology.reports.get_mut(&id(member)).unwrap()
}

fn successor(topology: &Topology) -> Option<(u64, Reason)> {
    choose_successor(topology, id(1), |_| true).map(|successor| (successor.id.get(), successor.reason))
}

fn messages(topology: &Topology) -> Vec<String> {
    problems(topology, BTreeMap::new())
        .into_iter()
        .map(|problem| problem.message)
        .collect()
}

fn problems(topology: &Topology, replication_waits: BTreeMap<MemberId, Duration>) -> Vec<Problem> {
    let member = |id: MemberId| Member {
        id,
        info: MemberInfo {
            name: Some(format!("n{id}").parse().unwrap()),
            zone: None,
            peer_address: format!("10.0.0.{id}:7400").parse().unwrap(),
            client_address: format!("10.0.0.{id}:7300").parse().unwrap(),
            target_role: TargetRole::Voter,
        },
        role: MemberRole::Voter,
        matched: None,
        last_heard: None,
        free_disk_bytes: None,
    };
    let members: Vec<Member> = topology.voters.voters().into_iter().map(member).collect();
    let diagnosis = Diagnosis {
        own: id(1),
        members: &members,
        topology,
        replication_waits,
        wrong_clocks: Vec::new(),
        running_within: SECOND,
    };
    diagnosis.problems()
}

#[tokio::test(start_paused = true)]
async fn follower_that_acknowledges_no_entries_is_named_unless_a_link_explains_it() {
    let health = Health::new(
        id(1),
        Timing::default(),
        Arc::new(crate::testing::ManualClock::default()),
    );
    health.set_peers(&[id(2), id(3)]);
    for second in 0..10 {
        health.note_lacking(|peer| Some(if peer == id(2) { 7 } else { second }));
        tokio::time::advance(SECOND).await;
    }
    let named = |faulty: &[_]| {
        let problems = problems(&cluster(3, Down, faulty), health.replication_waits());
        problems.iter().map(|it| (it.kind, it.member)).collect::<Vec<_>>()
    };
    assert_eq!(named(&[]), [(ProblemKind::NotReady, Some(id(2)))]);
    assert_eq!(named(&[(1, 2), (2, 1)]), [(ProblemKind::NoConnections, None)]);
}

#[test]
fn any_fault_or_election_ends_the_rare_tests_of_links() {
    assert!(cluster(3, Good, &[]).is_quiet());
    assert!(!cluster(3, Unsteady, &[(2, 3)]).is_quiet());
    let faults: [fn(&mut Report); 2] = [|it| it.leader = None, |it| it.disk_wait = FAST_SYNC];
    for fault in faults {
        let mut topology = cluster(3, Good, &[]);
        fault(report(&mut topology, 3));
        assert!(!topology.is_quiet());
    }
}

#[test]
fn isolated_member_does_not_advise_to_replace_its_peers() {
    let mut topology = cluster(3, Down, &[(1, 2), (1, 3)]);
    for (member, report) in &mut topology.reports {
        (report.leader, report.age) = (None, 2 * SECOND * u32::from(*member != id(1)));
    }
    let problems = problems(&topology, BTreeMap::new());
    assert_eq!(problems[0].kind, ProblemKind::NoQuorum);
    assert_eq!(problems[1].advice, "check that n2 is running, and the network of n1");
}

#[test]
fn voter_without_disk_space_hands_over_and_stops_writes_only_if_a_quorum_needs_it() {
    let mut topology = cluster(3, Down, &[]);
    report(&mut topology, 1).space.shortage = Some(Shortage::Bytes);
    assert_eq!(successor(&topology), Some((2, Reason::LowDisk)));
    assert_eq!(
        messages(&topology),
        ["n1 is short of disk space, and counts as a failed voter"]
    );
    assert!(!topology.is_read_only());

    report(&mut topology, 2).space.shortage = Some(Shortage::Inodes);
    assert_eq!(successor(&topology), Some((3, Reason::LowDisk)));
    assert!(topology.is_read_only());

    topology.reports.remove(&id(2));
    assert!(topology.is_read_only(), "a silent voter has no space to offer");
    report(&mut topology, 3).space.shortage = Some(Shortage::Bytes);
    assert_eq!(successor(&topology), None);
}

#[test]
fn faulty_links_of_the_leader_have_a_successor_and_one_message() {
    let (inbound, outbound) = ([(2, 1), (3, 1)], [(1, 2), (1, 3)]);
    for (state, faulty, expected, message) in [
        (
            Down,
            inbound,
            (2, Reason::NoMajority),
            "n1 accepts no connections from n2 and n3 at 10.0.0.1:7400",
        ),
        (
            Down,
            outbound,
            (2, Reason::NoMajority),
            "n1 cannot open connections to n2 and n3",
        ),
        (
            Down,
            [(1, 2), (2, 1)],
            (3, Reason::FewerVoters),
            "connections fail between n1 and n2",
        ),
        (
            ShortOnly,
            outbound,
            (2, Reason::NoMajority),
            "large packets are lost on the links of n1 to n2 and n3",
        ),
        (
            Lossy,
            inbound,
            (2, Reason::PacketLoss),
            "packets are lost or delayed on the links of n1 to n2 and n3",
        ),
    ] {
        let topology = cluster(3, state, &faulty);
        assert_eq!(successor(&topology), Some(expected), "{message}");
        assert_eq!(messages(&topology), [message]);
    }
}

#[test]
fn leader_stays_if_a_follower_or_all_members_have_the_fault() {
    for state in [Lossy, EstablishedOnly, ShortOnly, Down] {
        assert_eq!(successor(&cluster(3, state, &[(1, 2), (3, 2)])), None);
        assert_eq!(successor(&cluster(3, state, &[(1, 2), (2, 3), (3, 1)])), None);
    }
}

#[test]
fn members_without_reports_are_no_problem_and_no_successors() {
    let mut topology = cluster(3, Down, &[]);
    topology.reports.retain(|member, _| *member == id(1));
    assert_eq!(messages(&topology), [""; 0]);
    report(&mut topology, 1).links.insert(id(2), Down);
    assert_eq!(successor(&topology), None);
    assert_eq!(messages(&topology), ["n2 does not respond to n1 at 10.0.0.2:7400"]);
    topology.reports.insert(id(3), Report::default());
    assert_eq!(
        messages(&topology),
        ["n2 accepts no connections from n1 at 10.0.0.2:7400"]
    );
}

#[test]
fn leader_stays_if_the_other_voter_lags_or_only_has_a_lossy_link_more() {
    let mut topology = cluster(3, Down, &[(1, 2)]);
    assert_eq!(choose_successor(&topology, id(1), |_| false), None);
    report(&mut topology, 3).links.insert(id(2), Lossy);
    assert_eq!(successor(&topology), None);
}

#[test]
fn slow_disks_are_named_and_move_no_leadership() {
    let mut topology = cluster(3, Good, &[]);
    report(&mut topology, 1).last_sync = SECOND;
    assert_eq!(successor(&topology), None);
    report(&mut topology, 3).disk_wait = 7 * SECOND;
    let expected = [
        "the disk of n1 needs 1.0 s for a sync",
        "the disk of n3 has completed no sync for 7 s",
    ];
    assert_eq!(messages(&topology), expected);
}

#[test]
fn stalled_commit_moves_leadership_unless_disks_explain_it() {
    let mut topology = cluster(3, Good, &[]);
    report(&mut topology, 1).commit_wait = 4 * SECOND;
    assert_eq!(successor(&topology), Some((2, Reason::CommitStalled)));
    assert_eq!(
        messages(&topology),
        ["the leader n1 has committed none of its waiting entries for 4 s"]
    );
    for member in 1..=3 {
        report(&mut topology, member).last_sync = SECOND;
    }
    assert_eq!(successor(&topology), None);
}

#[test]
fn member_is_isolated_only_if_an_election_would_not_help_it() {
    let is_isolated = |state, faulty: &[_]| cluster(3, state, faulty).is_isolated(id(2), Some(id(1)));
    assert!(is_isolated(Down, &[(2, 1), (2, 3)]));
    assert!(is_isolated(Down, &[(2, 1)]), "the leader works without this member");
    assert!(is_isolated(Down, &[(1, 2), (3, 2)]), "this member receives no entries");
    assert!(is_isolated(ShortOnly, &[(2, 1), (2, 3)]));
    assert!(
        !is_isolated(Down, &[(2, 1), (3, 1)]),
        "the leader is about to be replaced"
    );
    assert!(!is_isolated(Down, &[(2, 3)]));
    assert!(
        !is_isolated(ShortOnly, &[(2, 1), (2, 3), (1, 3)]),
        "no member is better"
    );
}

#[test]
fn peers_with_quorum_are_reachable_and_need_the_report_of_the_leader() {
    let peers = |member, state, faulty: &[_]| cluster(3, state, faulty).peers_with_quorum(id(member));
    assert_eq!(peers(1, Down, &[]), []);
    assert_eq!(peers(2, Down, &[]), [id(1), id(3)]);
    assert_eq!(peers(2, ShortOnly, &[(2, 1)]), [id(3), id(1)]);
    assert_eq!(peers(2, Down, &[(2, 1)]), [id(3)]);
    let mut topology = cluster(3, Down, &[]);
    report(&mut topology, 1).leader = None;
    assert_eq!(topology.peers_with_quorum(id(2)), []);
}

#[test]
fn fault_that_follows_the_leader_causes_three_hand_overs_in_ten_minutes() {
    let topology = cluster(3, Lossy, &[(1, 2), (1, 3)]);
    let (own, better) = (topology.fitness(id(1)), choose_successor(&topology, id(1), |_| true));
    let start = Instant::now();
    let (mut timer, mut last, mut seconds) = (HandOverTimer::new(own, start), None, Vec::new());
    for second in 0..600 {
        let now = start + second * SECOND;
        if let Decision::HandOver(_) = timer.decide(better, last, now) {
            seconds.push(second);
            let count = u32::try_from(seconds.len()).unwrap();
            last = Some((
                HandOver {
                    term: count.into(),
                    chosen: None,
                    count,
                },
                now,
            ));
            timer = HandOverTimer::new(own, now);
        }
    }
    assert_eq!(seconds, [5, 95, 275]);
    assert_eq!(timer.decide(None, last, start + 600 * SECOND), Decision::Stay);
    assert_eq!(timer.decide(None, last, start + 620 * SECOND), Decision::ResetPause);
}

proptest! {
    #[test]
    fn hand_overs_end_at_a_voter_with_a_majority_if_there_is_one(
        links in prop::collection::vec((1..=5_u64, 1..=5_u64, prop::sample::select(&[Unsteady, Lossy, ShortOnly, Down])), 0..14),
        syncs_ms in prop::array::uniform5(prop::sample::select(&[1, 300, 2_000])),
    ) {
        let mut topology = cluster(5, Good, &[]);
        for (from, to, state) in links.into_iter().filter(|link| link.0 != link.1) {
            report(&mut topology, from).links.insert(id(to), state);
        }
        for (member, ms) in (1..).zip(syncs_ms) {
            report(&mut topology, member).last_sync = Duration::from_millis(ms);
        }
        let next = |leader: &MemberId| Some(choose_successor(&topology, *leader, |_| true)?.id);
        let leaders: Vec<MemberId> = std::iter::successors(Some(id(1)), next).take(6).collect();
        prop_assert!(leaders.len() <= 5, "leadership moves in a circle: {leaders:?}");
        let works = |member| topology.fitness(member).quorum_link.works();
        prop_assert_eq!(works(*leaders.last().unwrap()), (1..=5).map(id).any(works));
    }
}
