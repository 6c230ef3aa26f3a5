//! Gaps: where and when keys have existed whose deletions the store no longer remembers.
//!
//! At their limit, the gaps in the busiest part of the name space are merged. So they may cover more keys and revisions than
//! they have to, but never fewer.
//!
//! A gap keeps the [tag](super::boundaries) that its key had, and covers only names that begin as in that tag. So merging the
//! gaps of a team across namespaces does not cover the other teams there.

use std::iter;

use bytes::Bytes;
use imbl::OrdMap;
use quorate_model::{
    NamespaceName, Revision,
    keys::{Key, KeyScope},
};

use super::{
    KeyObject, KeyStore,
    boundaries::{PathSet, tag_of, tagged},
    eviction::KeyTeams,
    group::{key_path, prefix_path},
    weights::Weights,
};

/// The gaps of each kind, besides one for each pattern of a team. A rollback of a prefix may examine all of them.
const GAPS_MAX: usize = 5_000;

/// The search for gaps to merge may examine all of them. So it makes room for this many.
const MARGIN: usize = 64;

/// The effect of a gap on the rollback of a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GapKind {
    /// Its keys had a history: the rollback fails.
    Lost,
    /// Its keys were locks, or had the depth 0: the rollback skips them.
    Skipped,
}

/// The revisions at which unknown keys may have existed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Gap {
    pub(crate) since: Revision,
    /// The last deletion.
    pub(crate) until: Revision,
}

/// The gaps of one kind, by the path of a key or by a beginning of such paths. No path begins with another.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Gaps {
    by_path: OrdMap<Bytes, Gap>,
    weights: Weights,
    /// The names in the tags of the paths.
    tags: PathSet,
}

// === impl Gap ===

impl Gap {
    fn contains(self, revision: Revision) -> bool {
        (self.since..self.until).contains(&revision)
    }
}

// === impl Gaps ===

impl Gaps {
    pub(super) fn is_empty(&self) -> bool {
        self.by_path.is_empty()
    }

    pub(super) fn into_objects(self, kind: GapKind) -> impl Iterator<Item = KeyObject> + Send {
        let all = self.by_path.into_iter();
        all.map(move |(path, gap)| KeyObject::Gap(kind, path, gap))
    }

    /// The gaps that may cover keys of a scope.
    pub(super) fn of_scope(&self, scope: &KeyScope) -> impl Iterator<Item = Gap> + use<'_> {
        let path = if scope.range.is_prefix() {
            prefix_path(&scope.namespace, scope.range.as_str())
        } else {
            key_path(&scope.first())
        };
        let paths = self.with_tags(&scope.namespace, path);
        paths.flat_map(move |path| self.overlapping(path)).map(|(_, gap)| *gap)
    }

    /// The number of gaps that a scope has at a revision.
    pub(super) fn count_at(&self, scope: &KeyScope, revision: Revision) -> usize {
        self.of_scope(scope).filter(|gap| gap.contains(revision)).count()
    }

    pub(super) fn covers(&self, key: &Key, revision: Revision) -> bool {
        !self.is_empty() && self.count_at(&KeyScope::from(key.clone()), revision) > 0
    }

    /// The path of a key or a prefix: without a tag, and with each tag under which its keys may have gaps.
    fn with_tags(&self, namespace: &NamespaceName, path: Bytes) -> impl Iterator<Item = Bytes> + use<'_> {
        let names = self.tags.overlapping(path.slice(namespace.as_str().len() + 1..));
        iter::once(path.clone()).chain(names.map(move |name| tagged(name, &path)))
    }

    /// The gap that covers all of a path, or else those that begin with it.
    fn overlapping(&self, path: Bytes) -> impl Iterator<Item = (&Bytes, &Gap)> + use<'_> {
        let first = match self.by_path.get_prev(&path) {
            Some((wider, _)) if path.starts_with(wider) => wider.clone(),
            Some(_) | None => path,
        };
        let rest = self.by_path.range(first.clone()..);
        rest.take_while(move |(path, _)| path.starts_with(&first))
    }
}

// === impl KeyStore ===

impl KeyStore {
    /// Whether a scope may have had keys with a history at a revision that [`KeyStore::names`] lacks.
    pub(crate) fn has_lost_keys(&self, scope: &KeyScope, revision: Revision) -> bool {
        revision < self.settings.floor || self.lost.count_at(scope, revision) > 0
    }

    /// The number of forgotten locks and keys without a history in a scope at a revision. Merged gaps count as one key.
    pub(crate) fn skipped_gaps(&self, scope: &KeyScope, revision: Revision) -> usize {
        self.skipped.count_at(scope, revision)
    }

    /// Whether one of [`KeyStore::skipped_gaps`] is that of exactly this key.
    pub(crate) fn has_skipped_gap(&self, key: &Key, revision: Revision) -> bool {
        let mut paths = self.skipped.with_tags(&key.namespace, key_path(key));
        paths.any(|path| {
            self.skipped
                .by_path
                .get(&path)
                .is_some_and(|gap| gap.contains(revision))
        })
    }

    pub(super) fn record_gap(&mut self, kind: GapKind, key: &Key, gap: Gap) {
        let (path, _) = self.boundaries.locate(key);
        self.merge_gaps(kind, path, gap);
    }

    /// Whether [`KeyStore::limit_gaps`] may have work.
    pub(super) fn has_many_gaps(&self) -> bool {
        self.lost.by_path.len().max(self.skipped.by_path.len()) > GAPS_MAX
    }

    /// Merges the gaps beyond their limit.
    pub(super) fn limit_gaps(&mut self, teams: &KeyTeams) {
        let limit = GAPS_MAX + teams.pattern_count();
        for kind in [GapKind::Lost, GapKind::Skipped] {
            if self.gaps_mut(kind).by_path.len() > limit {
                self.reduce_gaps(kind, limit - MARGIN, teams);
                // An excess remains only with thousands of gaps between the patterns, which a wider rule has left.
                self.reduce_gaps(kind, limit - MARGIN, &KeyTeams::default());
            }
        }
    }

    /// Merges the busiest gaps until `target` remain, but not across the pattern of a team.
    fn reduce_gaps(&mut self, kind: GapKind, target: usize, teams: &KeyTeams) {
        let mut candidates = self.gaps_mut(kind).weights.clone();
        while candidates.total() > 1 && self.gaps_mut(kind).by_path.len() > target {
            let (fork, end) = candidates.heaviest();
            let fork = fork.clone();
            let gap = self.gaps_mut(kind).by_path.get(end).copied();
            candidates.split_off(&fork);
            if let Some(gap) = gap.filter(|_| !teams.divides(&fork)) {
                candidates.add(&fork, 1);
                self.merge_gaps(kind, fork, gap);
            }
        }
    }

    /// Returns false if the gap overlaps another.
    pub(super) fn restore_gap(&mut self, kind: GapKind, path: Bytes, gap: Gap) -> bool {
        let gaps = self.gaps_mut(kind);
        let fits = gaps.overlapping(path.clone()).next().is_none();
        if fits {
            self.merge_gaps(kind, path, gap);
        }
        fits
    }

    /// Stores one gap in place of a new one and all that overlap it.
    fn merge_gaps(&mut self, kind: GapKind, mut path: Bytes, mut gap: Gap) {
        let replaced = self.gaps_mut(kind).overlapping(path.clone());
        let replaced: Vec<(Bytes, Gap)> = replaced.map(|(path, gap)| (path.clone(), *gap)).collect();
        for (old_path, old) in replaced {
            path.truncate(old_path.len());
            (gap.since, gap.until) = (gap.since.min(old.since), gap.until.max(old.until));
            let gaps = self.gaps_mut(kind);
            gaps.by_path.remove(&old_path);
            gaps.weights.subtract(&old_path, 1);
            if let Some(name) = tag_of(&old_path) {
                gaps.tags.remove(name);
            }
            self.subtract(KeyObject::Gap(kind, old_path, old));
        }
        let gaps = self.gaps_mut(kind);
        gaps.by_path.insert(path.clone(), gap);
        gaps.weights.add(&path, 1);
        if let Some(name) = tag_of(&path) {
            gaps.tags.add(name);
        }
        self.add(KeyObject::Gap(kind, path, gap));
    }

    fn gaps_mut(&mut self, kind: GapKind) -> &mut Gaps {
        match kind {
            GapKind::Lost => &mut self.lost,
            GapKind::Skipped => &mut self.skipped,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_merged_across_namespaces_cover_no_other_team() {
        let mut store = KeyStore::default();
        store.boundaries.update(&"*/config/a/*".parse().unwrap(), PathSet::add);
        let key = |number: usize, name: &str| Key::new(format!("ci-{number}").parse().unwrap(), name.parse().unwrap());
        let (since, until) = (Revision::new(1), Revision::new(2));
        for number in 0..=GAPS_MAX {
            store.record_gap(GapKind::Lost, &key(number, "config/a/k"), Gap { since, until });
        }
        store.limit_gaps(&KeyTeams::default());
        assert!(store.lost.by_path.len() <= GAPS_MAX);
        for number in 0..=GAPS_MAX {
            let covered = ["config/a/k", "config/b/k"].map(|name| store.lost.covers(&key(number, name), since));
            assert_eq!(covered, [true, false], "namespace {number}");
        }
    }
}
