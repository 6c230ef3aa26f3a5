//! The "power of two choices": picks two candidates, and returns the one with the lower load relative to its weight.
//!
//! Loads are slightly outdated. The candidate with the lowest reported load would get the requests of all clients until
//! its next report. With two choices, it gets at most twice its share, and the candidate with the highest load gets
//! none.
//!
//! Loads are compared as exact fractions. Each load is multiplied by the number of reported loads. An unknown load then
//! is the sum of the reported ones, which is the same multiple of their mean.

use std::cmp::Ordering;

use super::{Candidate, pick_by_weight, weight_of};

/// Summary of the reported loads.
#[derive(Debug, Clone, Copy, Default)]
struct LoadTotals {
    /// Number of candidates with a reported load.
    count: u64,
    /// Sum of these loads.
    sum: u64,
}

/// Load relative to the weight, as a fraction.
#[derive(Debug, Clone, Copy)]
struct RelativeLoad {
    load: u128,
    weight: u128,
}

/// Picks two candidates by weight, and returns the index of the one with the lower relative load. Returns the first one
/// if both are equal, which is a pick by weight if no load is reported. `None` if there are no candidates. All weights
/// must be above 0.
pub(super) fn pick<'a>(eligible: impl Iterator<Item = (usize, Candidate<'a>)> + Clone, draw: u64) -> Option<usize> {
    let (first_index, first, next_draw) = pick_by_weight(eligible.clone(), draw)?;
    let others = eligible.clone().filter(|(index, _)| *index != first_index);
    let Some((second_index, second, _)) = pick_by_weight(others, next_draw) else {
        return Some(first_index);
    };
    let totals = LoadTotals::of(eligible);
    let is_less = totals.share(second).compare(totals.share(first)).is_lt();
    Some(if is_less { second_index } else { first_index })
}

// === impl LoadTotals ===

impl LoadTotals {
    fn of<'a>(eligible: impl Iterator<Item = (usize, Candidate<'a>)>) -> Self {
        let loads = eligible.filter_map(|(_, candidate)| candidate.load);
        loads.fold(Self::default(), |totals, load| Self {
            count: totals.count + 1,
            sum: totals.sum + u64::from(load.get()),
        })
    }

    fn share(self, candidate: Candidate<'_>) -> RelativeLoad {
        let load = match candidate.load {
            Some(load) => u128::from(load.get()) * u128::from(self.count),
            None => self.sum.into(),
        };
        RelativeLoad {
            load,
            weight: weight_of(candidate).into(),
        }
    }
}

// === impl RelativeLoad ===

impl RelativeLoad {
    fn compare(self, other: Self) -> Ordering {
        (self.load * other.weight).cmp(&(other.load * self.weight))
    }
}
