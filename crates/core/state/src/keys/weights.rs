//! A radix tree that finds the part of a name space which uses the most of a limit.
//!
//! Rules grant names by their beginning, so the names of a team form a subtree. The search follows the heaviest branch at
//! each fork. So it finds a team by its total, however many names that is spread over.

use std::{mem, sync::Arc};

use bytes::Bytes;

/// A path with more than one such part of the total is judged alone: a subtree may also consist of many small teams.
const PARTS: usize = 16;

/// Weights of paths, of which none may begin with another. The shape depends only on the content. A clone costs O(1).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Weights {
    /// The common beginning of all paths in this tree.
    path: Bytes,
    total: usize,
    /// The highest weight of a single path.
    largest: usize,
    /// None, or at least two, by descending rank.
    branches: Arc<Vec<Self>>,
}

impl Weights {
    /// Adds a positive amount.
    pub(super) fn add(&mut self, path: &Bytes, amount: usize) {
        self.add_below(0, path, amount);
    }

    /// Subtracts an amount that was added to this path.
    pub(super) fn subtract(&mut self, path: &[u8], amount: usize) {
        self.total -= amount;
        if self.total == 0 {
            *self = Self::default();
        }
        let Some(index) = self.branch_to(path) else {
            self.update_largest();
            return;
        };
        Arc::make_mut(&mut self.branches)[index].subtract(path, amount);
        self.demote(index);
    }

    /// The copy of a path in this tree, if it was added.
    pub(super) fn stored(&self, path: &[u8]) -> Option<&Bytes> {
        let mut end = self;
        while let Some(index) = end.branch_to(path) {
            end = &end.branches[index];
        }
        (*end.path == *path).then_some(&end.path)
    }

    pub(super) fn total(&self) -> usize {
        self.total
    }

    /// Removes and returns the paths with this beginning, if there are any.
    pub(super) fn split_off(&mut self, beginning: &[u8]) -> Option<Self> {
        if self.path.starts_with(beginning) {
            return Some(mem::take(self));
        }
        let index = self
            .branch_to(beginning)
            .filter(|_| beginning.starts_with(&self.path))?;
        let part = Arc::make_mut(&mut self.branches)[index].split_off(beginning)?;
        self.total -= part.total;
        self.demote(index);
        Some(part)
    }

    /// Restores the shape after a branch has lost weight.
    fn demote(&mut self, mut index: usize) {
        let branches = Arc::make_mut(&mut self.branches);
        while index + 1 < branches.len() && branches[index].rank() < branches[index + 1].rank() {
            branches.swap(index, index + 1);
            index += 1;
        }
        if branches[index].total == 0 {
            branches.remove(index);
        }
        if branches.len() == 1 {
            *self = branches.remove(0);
        }
        self.update_largest();
    }

    /// The path that has to give way: the largest if it exceeds its part, or else the end of the heaviest branches.
    pub(super) fn next_to_evict(&self) -> &Bytes {
        if self.largest <= self.total / PARTS {
            return self.heaviest().1;
        }
        let mut end = self;
        while let Some(next) = end.branches.iter().max_by_key(|&it| (it.largest, &it.path)) {
            end = next;
        }
        &end.path
    }

    /// Follows the heaviest branches. Returns the path of the last fork, and the path at the end.
    pub(super) fn heaviest(&self) -> (&Bytes, &Bytes) {
        let mut fork = self;
        let mut end = self;
        while let Some(next) = end.branches.first() {
            fork = end;
            end = next;
        }
        (&fork.path, &end.path)
    }

    /// The first `matched` bytes of the path are known to be those of this tree.
    fn add_below(&mut self, matched: usize, path: &Bytes, amount: usize) {
        if self.total == 0 {
            self.path = path.clone();
            self.total = amount;
            self.largest = amount;
            return;
        }
        let rest = self.path[matched..].iter().zip(&path[matched..]);
        let common = matched + rest.take_while(|(own, new)| own == new).count();
        if common < self.path.len() {
            let old = mem::take(self);
            self.path = path.slice(..common);
            self.total = old.total;
            self.branches = Arc::new(vec![old]);
        }
        self.total += amount;
        if common == path.len() {
            self.update_largest();
            return;
        }
        let mut index = self.branch_to(path).unwrap_or(self.branches.len());
        let branches = Arc::make_mut(&mut self.branches);
        if index == branches.len() {
            branches.push(Self::default());
        }
        branches[index].add_below(common, path, amount);
        while index > 0 && branches[index].rank() > branches[index - 1].rank() {
            branches.swap(index, index - 1);
            index -= 1;
        }
        self.update_largest();
    }

    fn update_largest(&mut self) {
        self.largest = self.branches.iter().map(|it| it.largest).max().unwrap_or(self.total);
    }

    fn branch_to(&self, path: &[u8]) -> Option<usize> {
        let fork = self.path.len();
        self.branches.iter().position(|it| it.path.get(fork) == path.get(fork))
    }

    fn rank(&self) -> (usize, &Bytes) {
        (self.total, &self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn weights(paths: &[(&'static str, usize)]) -> Weights {
        let mut weights = Weights::default();
        for (path, amount) in paths {
            weights.add(&Bytes::from(*path), *amount);
        }
        weights
    }

    #[test]
    fn many_light_paths_outweigh_a_heavier_neighbour_and_the_last_wins_a_tie() {
        let all = weights(&[("n/a1/", 2), ("n/b/", 5), ("n/a3/", 2), ("n/a2/", 2)]);
        assert_eq!(all.heaviest(), (&Bytes::from("n/a"), &Bytes::from("n/a3/")));
    }

    #[test]
    fn large_path_is_evicted_before_a_heavier_subtree_of_smaller_ones() {
        let mut all = weights(&[("n/a/", 5), ("n/b/", 5), ("n/c/", 5), ("ci/log/", 9)]);
        assert_eq!(all.next_to_evict(), &Bytes::from("ci/log/"));
        all.subtract(b"ci/log/", 5);
        assert_eq!(all.next_to_evict(), &Bytes::from("n/c/"));
    }

    #[test]
    fn split_leaves_two_trees_of_the_usual_shape() {
        let mut all = weights(&[("n/a1/", 9), ("n/b/", 5), ("n/a2/", 2)]);
        assert_eq!(all.split_off(b"m/a"), None);
        assert_eq!(all.split_off(b"n/a"), Some(weights(&[("n/a1/", 9), ("n/a2/", 2)])));
        assert_eq!(all, weights(&[("n/b/", 5)]));
    }

    #[test]
    fn shape_does_not_depend_on_the_order_of_changes() {
        let mut changed = weights(&[("a1/", 9), ("b/", 5), ("a2/", 2), ("c/", 1)]);
        changed.subtract(b"a2/", 2);
        changed.subtract(b"a1/", 8);
        assert_eq!(changed, weights(&[("c/", 1), ("a1/", 1), ("b/", 5)]));
    }
}
