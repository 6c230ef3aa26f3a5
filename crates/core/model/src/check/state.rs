//! Results of checks, and the health that follows from them.

use crate::{Check, CheckOutput, Checks, Health, InvalidValue, MemberId, Vantage};

/// Result of a check by one member, or reported by the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verdict {
    /// The instance works.
    Passing,
    /// The instance works, but needs attention.
    Warning,
    /// The instance does not work.
    Critical,
}

/// Current state of a check.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CheckState {
    /// Health by the votes of all assigned members.
    pub health: Health,
    /// The latest result of each member, in the order of the member ids.
    pub votes: Vec<(MemberId, Verdict)>,
    /// Output of the result that last changed the health.
    pub output: CheckOutput,
}

// === impl Verdict ===

impl From<Verdict> for Health {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Passing => Self::Passing,
            Verdict::Warning => Self::Warning,
            Verdict::Critical => Self::Critical,
        }
    }
}

impl TryFrom<Health> for Verdict {
    type Error = InvalidValue;

    fn try_from(health: Health) -> Result<Self, InvalidValue> {
        match health {
            Health::Passing => Ok(Self::Passing),
            Health::Warning => Ok(Self::Warning),
            Health::Critical => Ok(Self::Critical),
            Health::Unknown => Err(InvalidValue::new(
                "verdict",
                "unknown is not the result of a check; use passing, warning or critical",
            )),
        }
    }
}

// === impl CheckState ===

impl CheckState {
    /// The state of a check without results.
    #[must_use]
    pub fn unknown() -> Self {
        Self {
            health: Health::Unknown,
            votes: Vec::new(),
            output: CheckOutput::default(),
        }
    }

    /// Returns the states of the `new` checks. Keeps the state of each of the `old` checks that still probes the same.
    /// `states` has one state for each of the `old` checks, in the same order.
    pub fn carried_over(old: &Checks, states: &[Self], new: &Checks) -> Box<[Self]> {
        let state_of = |check: &Check| {
            let carried = old
                .iter()
                .zip(states)
                .find(|(before, _)| before.shares_result_with(check));
            carried.map_or_else(Self::unknown, |(_, state)| state.clone())
        };
        new.iter().map(state_of).collect()
    }

    /// The latest result of `member`, if there is one.
    pub fn vote_of(&self, member: MemberId) -> Option<Verdict> {
        let index = self.votes.binary_search_by_key(&member, |(voter, _)| *voter).ok()?;
        self.votes.get(index).map(|(_, verdict)| *verdict)
    }

    /// Returns the state after a result of one of the `assigned` members. Removes the votes of members that are no
    /// longer assigned. Replaces the output only if the health changes.
    #[must_use]
    pub fn after_vote(
        &self,
        member: MemberId,
        verdict: Verdict,
        output: CheckOutput,
        assigned: &[MemberId],
        vantage: Vantage,
    ) -> Self {
        let mut votes = self.votes.clone();
        votes.retain(|(voter, _)| *voter != member && assigned.contains(voter));
        let index = votes.partition_point(|(voter, _)| *voter < member);
        votes.insert(index, (member, verdict));
        let health = health_from_votes(self.health, &votes, assigned, vantage);
        self.with_health(health, votes, output)
    }

    /// Returns the state after a result that the client reported.
    #[must_use]
    pub fn after_report(&self, verdict: Verdict, output: CheckOutput) -> Self {
        self.with_health(verdict.into(), Vec::new(), output)
    }

    fn with_health(&self, health: Health, votes: Vec<(MemberId, Verdict)>, output: CheckOutput) -> Self {
        let output = if health == self.health {
            self.output.clone()
        } else {
            output
        };
        Self { health, votes, output }
    }
}

/// Computes the health from the votes of the assigned members. It is critical if a quorum voted critical, and good if
/// the other members can no longer reach that quorum. Otherwise some members have not voted yet, and the health does
/// not change.
fn health_from_votes(before: Health, votes: &[(MemberId, Verdict)], assigned: &[MemberId], vantage: Vantage) -> Health {
    let count = |verdict| {
        let matching = votes
            .iter()
            .filter(|(voter, vote)| *vote == verdict && assigned.contains(voter));
        matching.count()
    };
    // With fewer members than the quorum, all of them have to agree.
    let needed = usize::from(vantage.quorum()).min(assigned.len());
    let good = count(Verdict::Passing) + count(Verdict::Warning);
    let critical = count(Verdict::Critical);
    if good + critical == 0 {
        before
    } else if critical >= needed {
        Health::Critical
    } else if assigned.len() - good < needed {
        match count(Verdict::Warning) {
            0 => Health::Passing,
            _ => Health::Warning,
        }
    } else {
        before
    }
}

/// Returns the health of an instance from the healths of its checks: the worst one, in the order passing, warning,
/// unknown, critical. Passing, if there are no checks.
pub fn worst_of(healths: impl IntoIterator<Item = Health>) -> Health {
    let severity = |health: &Health| match health {
        Health::Passing => 0,
        Health::Warning => 1,
        Health::Unknown => 2,
        Health::Critical => 3,
    };
    healths.into_iter().max_by_key(severity).unwrap_or(Health::Passing)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;
    use crate::Probe;

    const HEALTHS: [Health; 4] = [Health::Passing, Health::Warning, Health::Unknown, Health::Critical];

    fn member(id: u64) -> MemberId {
        id.try_into().unwrap()
    }

    /// The health after the votes (member, verdict), with `of` assigned members and the given quorum.
    fn after(before: Health, votes: &[(u64, Verdict)], of: u64, quorum: u32) -> Health {
        let assigned: Vec<MemberId> = (1..=of).map(member).collect();
        let vantage = Vantage::new(7, Some(quorum)).unwrap();
        let start = CheckState {
            health: before,
            ..CheckState::unknown()
        };
        let end = votes.iter().fold(start, |state, (voter, verdict)| {
            state.after_vote(member(*voter), *verdict, CheckOutput::default(), &assigned, vantage)
        });
        end.health
    }

    #[test]
    fn health_is_that_of_the_worst_check() {
        assert_eq!(worst_of([]), Health::Passing);
        for (index, worst) in HEALTHS.into_iter().enumerate() {
            for better in HEALTHS.into_iter().take(index + 1) {
                assert_eq!(worst_of([better, worst, better]), worst);
            }
        }
    }

    #[test]
    fn single_member_decides() {
        use Verdict::{Critical, Passing, Warning};
        for before in HEALTHS {
            assert_eq!(after(before, &[(1, Critical)], 1, 1), Health::Critical);
            assert_eq!(after(before, &[(1, Warning)], 1, 1), Health::Warning);
            assert_eq!(after(before, &[(1, Passing)], 1, 1), Health::Passing);
            assert_eq!(after(before, &[], 1, 1), before);
        }
    }

    #[test]
    fn quorum_of_two_out_of_three_decides() {
        use Verdict::{Critical, Passing};
        assert_eq!(after(Health::Passing, &[(1, Critical)], 3, 2), Health::Passing);
        assert_eq!(
            after(Health::Passing, &[(1, Critical), (3, Critical)], 3, 2),
            Health::Critical
        );
        assert_eq!(after(Health::Unknown, &[(1, Passing)], 3, 2), Health::Unknown);
        assert_eq!(
            after(Health::Unknown, &[(1, Passing), (2, Passing)], 3, 2),
            Health::Passing
        );
        let changed = [(1, Critical), (2, Critical), (2, Passing)];
        assert_eq!(
            after(Health::Passing, &changed, 3, 2),
            Health::Critical,
            "the third member has not voted"
        );
        let all = [(1, Critical), (2, Critical), (2, Passing), (3, Passing)];
        assert_eq!(after(Health::Passing, &all, 3, 2), Health::Passing);
    }

    #[test]
    fn quorum_is_limited_by_the_number_of_members() {
        let votes = [(1, Verdict::Critical), (2, Verdict::Critical)];
        assert_eq!(after(Health::Passing, &votes[..1], 2, 5), Health::Passing);
        assert_eq!(after(Health::Passing, &votes, 2, 5), Health::Critical);
    }

    #[test]
    fn votes_of_unassigned_members_are_removed() {
        let vantage = Vantage::new(3, Some(2)).unwrap();
        let voted = |state: &CheckState, id, assigned: &[MemberId]| {
            state.after_vote(member(id), Verdict::Critical, CheckOutput::default(), assigned, vantage)
        };
        let first = voted(&CheckState::unknown(), 1, &[member(1), member(2), member(3)]);
        assert_eq!(first.vote_of(member(1)), Some(Verdict::Critical));
        let second = voted(&first, 2, &[member(2), member(3), member(4)]);
        assert_eq!(second.votes, [(member(2), Verdict::Critical)]);
        assert_eq!(second.health, Health::Unknown, "one of three members has voted");
    }

    #[test]
    fn output_changes_only_with_the_health() {
        let output = |text: &str| CheckOutput::from_lossy(text);
        let state = CheckState::unknown().after_report(Verdict::Critical, output("no answer"));
        assert_eq!((state.health, state.output.as_str()), (Health::Critical, "no answer"));
        let same = state.after_report(Verdict::Critical, output("still none"));
        assert_eq!(same, state);
    }

    #[test]
    fn state_is_carried_over_if_the_probe_is_the_same() {
        let check = |name: &str, probe: Probe| Check::new(name.parse().unwrap(), probe);
        let checks = |checks: Vec<Check>| Checks::try_from(checks).unwrap();
        let old = checks(vec![
            check("a", Probe::Tcp),
            check("b", Probe::Tcp),
            check("c", Probe::Tcp),
        ]);
        let found = |verdict| CheckState::unknown().after_report(verdict, CheckOutput::default());
        let states = [
            found(Verdict::Passing),
            found(Verdict::Warning),
            found(Verdict::Critical),
        ];
        let rarer = Check {
            vantage: Vantage::new(3, None).unwrap(),
            ..check("c", Probe::Tcp)
        };
        let new = checks(vec![rarer, check("d", Probe::Tcp), check("b", Probe::Reported)]);
        let carried = CheckState::carried_over(&old, &states, &new);
        assert_eq!(
            *carried,
            [states[2].clone(), CheckState::unknown(), CheckState::unknown()]
        );
    }

    #[test]
    fn unknown_health_is_not_a_verdict() {
        for health in [Health::Passing, Health::Warning, Health::Critical] {
            assert_eq!(Verdict::try_from(health).map(Health::from), Ok(health));
        }
        assert!(Verdict::try_from(Health::Unknown).is_err());
    }

    fn verdicts() -> impl Strategy<Value = Vec<(u64, Verdict)>> {
        let verdict = select(&[Verdict::Passing, Verdict::Warning, Verdict::Critical][..]);
        vec((1..=9_u64, verdict), 0..20)
    }

    proptest! {
        #[test]
        fn health_depends_on_votes_only_once_all_members_voted(votes in verdicts(), of in 1..=7_u64, quorum in 1..=7_u32) {
            let assigned_votes: Vec<_> = votes.into_iter().filter(|(voter, _)| *voter <= of).collect();
            let all_votes: Vec<_> = (1..=of).map(|voter| (voter, Verdict::Passing)).chain(assigned_votes).collect();
            let decided = after(Health::Unknown, &all_votes, of, quorum);
            prop_assert_ne!(decided, Health::Unknown);
            let last = |voter| all_votes.iter().rev().find(|(member, _)| *member == voter).map(|(_, verdict)| *verdict);
            let critical = (1..=of).filter(|voter| last(*voter) == Some(Verdict::Critical)).count();
            let needed = usize::try_from(u64::from(quorum).min(of)).unwrap();
            prop_assert_eq!(decided == Health::Critical, critical >= needed);
        }

        #[test]
        fn votes_are_sorted_and_unique(votes in verdicts(), of in 1..=7_u64) {
            let assigned: Vec<MemberId> = (1..=of).map(member).collect();
            let mut state = CheckState::unknown();
            for (voter, verdict) in votes.into_iter().filter(|(voter, _)| *voter <= of) {
                let output = CheckOutput::default();
                state = state.after_vote(member(voter), verdict, output, &assigned, Vantage::default());
                prop_assert_eq!(state.vote_of(member(voter)), Some(verdict));
                prop_assert!(state.votes.is_sorted_by(|one, other| one.0 < other.0));
            }
        }
    }
}
