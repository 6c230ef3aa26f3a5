//! Tests of the decision about spares, and of the times on which it rests.

use quorate_consensus::{MemberHealth, MemberRole};
use quorate_model::Term;

use super::{
    decision::{Condition, Conditions},
    history::LOSSES_KEPT_FOR,
    *,
};
use crate::{
    membership::{rules::MembershipRules, tests::member},
    testing::member as id,
};

const AFTER: Duration = Duration::from_secs(10);

/// Parses members from id 1 on, such as `Va Sb:sick L`: voter, spare or learner, with an optional zone and state.
fn cluster(text: &str) -> (Status, Conditions) {
    let (mut members, mut conditions, last_log) = (Vec::new(), Conditions::new(), LogIndex::new(1_000));
    for (number, word) in (1..).zip(text.split(' ')) {
        let (head, fault) = word.split_once(':').unwrap_or((word, ""));
        let mut it = member(number, 7400, MemberRole::Learner);
        match &head[..1] {
            "V" => it.role = MemberRole::Voter,
            "S" => it.info.target_role = TargetRole::Spare,
            _ => it.info.target_role = TargetRole::Learner,
        }
        it.info.zone = head[1..].parse().ok();
        it.matched = (fault != "lagging").then_some(last_log);
        let (health, silent_for, running_for) = match fault {
            "dead" => (MemberHealth::Down, AFTER, Duration::ZERO),
            "stopped" => (MemberHealth::Down, AFTER / 2, Duration::ZERO),
            "unconfirmed" => (MemberHealth::Unknown, AFTER, Duration::ZERO),
            "cut" => (MemberHealth::FaultyLink, Duration::ZERO, Duration::ZERO),
            "sick" => (MemberHealth::FaultyLink, Duration::ZERO, 9 * AFTER),
            "hanging" => (MemberHealth::HangingDisk, AFTER, Duration::ZERO),
            "lossy" => (MemberHealth::LossyLink, Duration::ZERO, 9 * AFTER),
            "full" => (MemberHealth::FullDisk, Duration::ZERO, 9 * AFTER),
            "stalled" => (MemberHealth::Stalled, Duration::ZERO, 9 * AFTER),
            "new" => (MemberHealth::Healthy, Duration::ZERO, AFTER / 2),
            "recent" => (MemberHealth::Healthy, Duration::ZERO, AFTER),
            _ => (MemberHealth::Healthy, Duration::ZERO, 9 * AFTER),
        };
        it.last_heard = (!running_for.is_zero()).then_some(Duration::ZERO);
        let condition = Condition {
            health,
            silent_for,
            running_for,
            faulty_for: AFTER,
            has_stalled: false,
            is_unreliable: fault == "unreliable",
        };
        conditions.insert(it.id, condition);
        members.push(it);
    }
    let status = Status {
        role: Role::Leader,
        term: Term::new(1),
        leader: Some(id(1)),
        last_log,
        applied: last_log,
        members,
    };
    (status, conditions)
}

fn rules_for(status: &Status) -> MembershipRules<'_> {
    MembershipRules {
        status,
        leader: id(1),
        silence_max: Duration::from_secs(2),
        unlinked: Vec::new(),
        disks: crate::membership::tests::disks_with_space(status),
    }
}

fn outcome(status: &Status, conditions: &Conditions) -> String {
    match decide(&rules_for(status), conditions, AFTER) {
        None => "nothing".to_owned(),
        Some(SpareStep::Blocked(problem)) => problem.message,
        Some(SpareStep::Exchange(it)) => format!("{:?}: {} to {}", it.cause, it.voter, it.spare),
    }
}

#[test]
fn decisions_follow_the_table() {
    let cases = [
        ("V V V S", "nothing"),
        ("V V V:dead L", "nothing"),
        ("V V V:dead L S", "Silent: 3 to 5"),
        ("V V V:stopped S", "nothing"),
        ("V V V:full S", "LowDisk: 3 to 4"),
        ("V:full V V S", "nothing"),
        ("V V:full V:dead S", "Silent: 3 to 4"),
        ("V V V:full S:full", "member 4 is short of disk space"),
        ("V V V:unconfirmed S", "nothing"),
        ("V V V:cut S", "nothing"),
        ("V V:stopped V:dead S S", "nothing"),
        ("V V V V:dead V:dead S S", "Silent: 4 to 6"),
        ("V V V:dead S:dead", "member 4 does not respond"),
        ("V V V:dead S:sick", "member 4 has a faulty link"),
        ("V V V:dead S:lagging", "member 4 has not caught up"),
        ("V V V:dead S:new", "member 4 has not yet responded"),
        ("V V V:dead S:unreliable", "Silent: 3 to 4"),
        ("Va Vb Vc:dead Sc:unreliable Sa", "Silent: 3 to 5"),
        ("Va Vb Vc:dead Sa S Sc", "Silent: 3 to 6"),
        ("Va Vb Vc:dead Sc:sick Sa", "Silent: 3 to 5"),
        ("Va Vb Sc Va", "Spread: 4 to 3"),
        ("Va:recent Vb Sc Va", "Spread: 4 to 3"),
        ("Va Vb:recent Sc Vb", "Spread: 2 to 3"),
        ("Va Va Vb Vb Sc Va", "Spread: 6 to 5"),
        ("Va Vb Vc Sa Sd", "nothing"),
        ("Va Va Vb Vb Vc Sd", "nothing"),
        ("Va Vb Sb Va", "nothing"),
        ("Va Vb Sc:recent Va", "nothing"),
        ("Va Vb Sc:unreliable Va", "member 3 has lost its vote twice"),
        ("Va Vb Sc:unreliable Va Sc:new", "nothing"),
        ("Va Vb Sc:lossy Va", "zones: member 3 has a lossy link"),
        ("Va Vb:lossy Sc Va", "zones: member 2 has a lossy link"),
        ("V V V:dead S:lossy", "Silent: 3 to 4"),
        ("V V V:dead S:lossy S", "Silent: 3 to 5"),
        ("V V V:dead S:full", "member 4 is short of disk space"),
        ("Va Vb:stopped Sc Va", "zones: member 2 does not respond"),
        ("Va Vb:new Sc Va", "nothing"),
        ("Va V Sc Va", "nothing"),
        ("Va Vb S Va", "nothing"),
        ("Va Va Sb", "nothing"),
    ];
    for (members, expected) in cases {
        let (status, conditions) = cluster(members);
        let actual = outcome(&status, &conditions);
        assert!(actual.contains(expected), "{members}: {actual}, and not {expected}");
    }
}

/// A leader with a manual clock.
#[derive(Default)]
struct Leader {
    history: History,
    now: Duration,
    term: u64,
}

impl Leader {
    /// Observes `members` for some seconds, and checks the decision at the end.
    #[track_caller]
    fn check(&mut self, members: &str, seconds: u64, expected: &str) {
        let (mut status, conditions) = cluster(members);
        status.term = Term::new(self.term);
        let health = conditions.iter().map(|(id, it)| (*id, it.health)).collect();
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            self.now += CHECK_INTERVAL;
            self.history.note_roles(&status, self.now);
            self.history.observe(&rules_for(&status), &health, self.now);
        }
        let actual = outcome(&status, &self.history.conditions());
        assert!(actual.contains(expected), "{members}: {actual}, and not {expected}");
    }
}

#[test]
fn silence_restarts_with_a_response_a_relayed_report_or_a_term() {
    let mut leader = Leader::default();
    for interruption in ["V V V S", "V V V:cut S"] {
        leader.check("V V V:dead S", 9, "nothing");
        leader.check(interruption, 1, "nothing");
    }
    leader.check("V V V:dead S", 9, "nothing");
    leader.term += 1;
    leader.check("V V V:dead S", 9, "nothing");
    leader.check("V V V:dead S", 2, "Silent: 3 to 4");
}

#[test]
fn time_in_a_pause_or_without_a_quorum_is_no_silence() {
    let mut leader = Leader::default();
    leader.check("V V V:dead S", 1, "nothing");
    leader.now += 9 * AFTER;
    leader.check("V V V:dead S", 1, "nothing");
    leader.check("V V:dead V:dead S", 60, "nothing");
    leader.check("V V V:dead S", 1, "nothing");
}

#[test]
fn spare_waits_after_an_outage_or_a_restart() {
    let mut leader = Leader::default();
    leader.check("V V V:dead S", 9, "nothing");
    leader.check("V V V:dead S:dead", 2, "does not respond");
    leader.check("V V V:dead S", 9, "has not yet responded");
    leader.history.note_process(id(4), 7_u64.try_into().ok());
    leader.check("V V V:dead S", 9, "has not yet responded");
    leader.check("V V V:dead S", 2, "Silent: 3 to 4");
}

#[test]
fn spread_is_restored_once_for_a_zone_that_keeps_failing() {
    let mut leader = Leader::default();
    for expected in ["Spread: 4 to 3", "member 3 has lost its vote twice"] {
        leader.check("Va Vb Vc:dead Sa", 11, "Silent: 3 to 4");
        leader.term += 1;
        leader.check("Va Vb Sc Va", 21, expected);
    }
    leader.now += LOSSES_KEPT_FOR;
    leader.check("Va Vb Sc Va", 1, "Spread: 4 to 3");
}

#[test]
fn voter_with_a_hanging_disk_is_replaced() {
    let mut leader = Leader::default();
    leader.check("V V V:hanging S", 9, "nothing");
    leader.check("V V V:hanging S", 2, "Silent: 3 to 4");
}

#[test]
fn spare_that_stalls_does_not_block_another_spare() {
    let mut leader = Leader::default();
    leader.check("V V V:dead S S", 11, "Silent: 3 to 4");
    leader.check("V V V:dead S:stalled S", 1, "Silent: 3 to 5");
    leader.check("V V V:dead S S", 9, "Silent: 3 to 5");
    leader.check("V V V:dead S S:stalled", 1, "Silent: 3 to 4");
}

#[test]
fn only_a_lasting_fault_of_a_spare_is_a_problem() {
    let mut leader = Leader::default();
    let full = "the spare 4 cannot take a vote: it is short of disk space";
    for (members, seconds, expected) in [
        ("V V V S:full S L:full", 1, ""),
        ("V V V S:full S L:full", 2, full),
        ("V V V S S L:full", 1, ""),
    ] {
        leader.check(members, seconds, "nothing");
        let problems = unusable_spares(&rules_for(&cluster(members).0), &leader.history.conditions());
        let messages: String = problems.into_iter().map(|it| it.message).collect();
        assert_eq!(messages, expected, "{members}");
    }
}

#[test]
fn exchange_needs_the_test_entry_on_the_spare_and_for_a_spread_on_the_remaining_voters() {
    for (cause, needed) in [(ExchangeCause::Silent, vec![3]), (ExchangeCause::Spread, vec![2, 3])] {
        for lacking in 2..=5_usize {
            let (mut status, _) = cluster("Va Vb Sc Va Sc");
            let (voter, spare) = (id(4), id(3));
            let pending = PendingExchange {
                exchange: Exchange { voter, spare, cause },
                term: status.term,
                index: status.last_log,
            };
            status.members[lacking - 1].matched = Some(LogIndex::new(status.last_log.get() - 1));
            assert_eq!(
                pending.is_confirmed(&status),
                !needed.contains(&lacking),
                "{cause:?}, {lacking}"
            );
        }
    }
}
