//! Selects the largest groups of a sorted list, with memory for only those groups.

use std::{cmp::Reverse, collections::BinaryHeap};

use quorate_state::{Resource, Usage};

/// The namespace and the name of a group, and `*` if the name is a prefix.
type Group<'a> = (&'a str, &'a str, &'static str);

/// The largest groups so far.
#[derive(Debug)]
pub(super) struct Ranking<'a> {
    total: Usage,
    top: usize,
    current: Option<(Group<'a>, Usage)>,
    /// Has the smallest group on top. One group beyond `top` shows that the list is incomplete.
    largest: BinaryHeap<(Reverse<u128>, Group<'a>, Usage)>,
}

impl<'a> Ranking<'a> {
    pub(super) fn new(total: Usage, top: usize) -> Self {
        Self {
            total,
            top,
            current: None,
            largest: BinaryHeap::new(),
        }
    }

    /// Adds to a group. All rows of a group must follow each other.
    pub(super) fn add(&mut self, group: Group<'a>, usage: Usage) {
        if self.current.is_some_and(|(current, _)| current != group) {
            self.close_group();
        }
        let sum = self.current.map_or(usage, |(_, sum)| sum + usage);
        self.current = Some((group, sum));
    }

    /// The groups as patterns, the largest first, and whether there were more.
    pub(super) fn finish(mut self) -> (Vec<(String, Usage)>, bool) {
        self.close_group();
        let is_truncated = self.largest.len() > self.top;
        let groups = self.largest.into_sorted_vec().into_iter().take(self.top);
        let rows = groups.map(|(_, (namespace, name, star), usage)| (format!("{namespace}/{name}{star}"), usage));
        (rows.collect(), is_truncated)
    }

    fn close_group(&mut self) {
        let Some((group, usage)) = self.current.take() else {
            return;
        };
        let totals = Resource::ALL.map(|resource| (resource, self.total.get(resource)));
        self.largest
            .push((Reverse(highest_fraction(usage, totals)), group, usage));
        if self.largest.len() > self.top + 1 {
            self.largest.pop();
        }
    }
}

/// The highest fraction that `usage` has of one of the amounts, as a fixed-point number.
pub(super) fn highest_fraction(usage: Usage, amounts: impl IntoIterator<Item = (Resource, u64)>) -> u128 {
    let fraction =
        |(resource, amount): (Resource, u64)| (u128::from(usage.get(resource)) << 64) / u128::from(amount.max(1));
    amounts.into_iter().map(fraction).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_with_the_most_keys_and_the_most_bytes_both_rank_high() {
        let usage = |keys, bytes| Usage {
            instances: 0,
            keys,
            bytes,
        };
        let mut ranking = Ranking::new(usage(100, 1_000), 2);
        for (name, keys, bytes) in [("a", 9, 50), ("b", 40, 5), ("b", 40, 5), ("c", 10, 40), ("d", 1, 900)] {
            ranking.add(("n", name, "*"), usage(keys, bytes));
        }
        let expected = vec![("n/d*".to_owned(), usage(1, 900)), ("n/b*".to_owned(), usage(80, 10))];
        assert_eq!(ranking.finish(), (expected, true));
    }
}
