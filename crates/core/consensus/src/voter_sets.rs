//! The sets of voters that form a quorum.

use std::collections::BTreeSet;

use quorate_model::MemberId;

/// The sets of voters. A quorum needs a majority of each: there is one set, or two in a joint configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VoterSets {
    /// Log index of the membership: a greater index is a later membership.
    pub index: u64,
    sets: Vec<BTreeSet<MemberId>>,
}

// === impl VoterSets ===

impl VoterSets {
    /// Creates the voter sets of the membership at `index`.
    pub fn new(index: u64, sets: Vec<BTreeSet<MemberId>>) -> Self {
        Self { index, sets }
    }

    /// Whether the members that satisfy `members` are a majority of each set.
    pub fn is_majority(&self, members: impl Fn(MemberId) -> bool) -> bool {
        let is_majority = |set: &BTreeSet<MemberId>| set.iter().filter(|id| members(**id)).count() * 2 > set.len();
        !self.sets.is_empty() && self.sets.iter().all(is_majority)
    }

    /// Returns the highest value that a majority of each set has reached.
    pub fn reached_by_majority(&self, value: impl Fn(MemberId) -> u64) -> u64 {
        let reached_in_set = |set: &BTreeSet<MemberId>| {
            let mut values: Vec<u64> = set.iter().map(|id| value(*id)).collect();
            values.sort_unstable();
            // The values are in ascending order: this value and the ones after it belong to a majority.
            values.get((values.len().saturating_sub(1)) / 2).copied().unwrap_or(0)
        };
        self.sets.iter().map(reached_in_set).min().unwrap_or(0)
    }

    /// Returns all voters.
    pub fn voters(&self) -> BTreeSet<MemberId> {
        self.sets.iter().flatten().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64) -> MemberId {
        id.try_into().unwrap()
    }

    fn voter_sets(sets: &[&[u64]]) -> VoterSets {
        let sets = sets.iter().map(|set| set.iter().map(|id| member(*id)).collect());
        VoterSets::new(7, sets.collect())
    }

    #[test]
    fn majority_needs_a_majority_of_each_set() {
        let joint = voter_sets(&[&[1, 2, 3], &[3, 4, 5]]);
        let is_majority = |ids: &[u64]| joint.is_majority(|id| ids.contains(&id.get()));
        assert!(is_majority(&[1, 3, 4]));
        assert!(!is_majority(&[1, 2, 3]));
        assert!(!voter_sets(&[]).is_majority(|_| true));
    }

    #[test]
    fn majority_reaches_the_median_of_each_set() {
        let values = |id: MemberId| id.get() * 10;
        assert_eq!(voter_sets(&[&[1]]).reached_by_majority(values), 10);
        assert_eq!(voter_sets(&[&[1, 2]]).reached_by_majority(values), 10);
        assert_eq!(voter_sets(&[&[1, 2, 3]]).reached_by_majority(values), 20);
        assert_eq!(voter_sets(&[&[1, 2, 3, 4]]).reached_by_majority(values), 20);
        assert_eq!(voter_sets(&[&[1, 2, 3], &[3, 4, 5]]).reached_by_majority(values), 20);
        assert_eq!(voter_sets(&[]).reached_by_majority(values), 0);
    }
}
