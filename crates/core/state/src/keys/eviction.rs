//! The choice of the team that loses versions or remembered deletions at their limit.
//!
//! Names alone do not tell one team with many prefixes from many teams. Roles and quotas do, also across rotations of tokens.

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use bytes::Bytes;
use quorate_model::{
    LogTime, Role, RoleName,
    keys::{KeyAction, KeyPattern},
};

use super::{
    EvictionQueue, KeyStore,
    boundaries::{PathSet, beginning, tag_of, tagged, untagged},
    weights::Weights,
};

/// A comparison of teams examines all their patterns. So it frees this fraction of the limit for the next writes.
const MARGIN_FRACTION: usize = 1_024;

/// The teams are compared again after one has lost this fraction of the limit.
const ROUND_FRACTION: usize = 64;

/// Beginnings of paths, each with the roles that have a rule to write it. A group belongs to its longest beginning.
///
/// Beginnings with the same roles form a team. One that only a quota names is a team, and so are all other groups together.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct KeyTeams(BTreeMap<Bytes, Vec<RoleName>>);

/// The teams, from the first eviction until a role or a quota changes.
#[derive(Debug, Clone, Default)]
pub(super) struct CachedTeams(Option<Arc<KeyTeams>>);

/// Selects the items that one transaction drops from a queue.
#[derive(Debug)]
pub(super) struct Eviction<'a> {
    teams: &'a KeyTeams,
    limit: usize,
    /// The groups that lose items until the total of the queue is `round_end`.
    part: Weights,
    round_end: usize,
    /// The group of the last item, and the total before its removal.
    last: Option<(Bytes, usize)>,
}

// === impl KeyStore ===

impl KeyStore {
    /// Must accompany each change of a role.
    pub(crate) fn replace_role(&mut self, old: Option<&Role>, new: Option<&Role>) {
        self.replace_patterns(
            old.into_iter().flat_map(|role| role.key_patterns(KeyAction::Write)),
            new.into_iter().flat_map(|role| role.key_patterns(KeyAction::Write)),
        );
    }

    /// Must accompany each change of a quota. Examines only the history within boundaries that appear or disappear.
    pub(crate) fn replace_patterns<'a>(
        &mut self,
        old: impl IntoIterator<Item = &'a KeyPattern>,
        new: impl IntoIterator<Item = &'a KeyPattern>,
    ) {
        self.teams.0 = None;
        let before = self.boundaries.clone();
        let mut changed: Vec<&KeyPattern> = Vec::new();
        changed.extend(new.into_iter().filter(|it| self.boundaries.update(it, PathSet::add)));
        changed.extend(old.into_iter().filter(|it| self.boundaries.update(it, PathSet::remove)));
        if self.isolates_prefixes {
            self.regroup(&changed, &before);
        }
    }

    /// Drops versions and remembered deletions beyond their limits, and merges gaps.
    pub(crate) fn enforce_history_limits<'a>(
        &mut self,
        now: LogTime,
        quotas: impl Iterator<Item = &'a KeyPattern>,
        roles: impl Iterator<Item = &'a Role>,
    ) {
        if self.extension.is_some_and(|it| it.until <= now) {
            self.set_extension(None);
        }
        if !self.exceeds_history_limits() && !self.has_many_gaps() {
            return;
        }
        let teams = if self.isolates_prefixes {
            let find = || Arc::new(KeyTeams::new(quotas, roles));
            Arc::clone(self.teams.0.get_or_insert_with(find))
        } else {
            Arc::default()
        };
        self.evict(&teams);
        self.limit_gaps(&teams);
    }
}

/// Equal states may differ in whether they have filled the cache.
impl PartialEq for CachedTeams {
    fn eq(&self, other: &Self) -> bool {
        self.0.is_none() || other.0.is_none() || self.0 == other.0
    }
}

impl Eq for CachedTeams {}

// === impl KeyTeams ===

impl KeyTeams {
    fn new<'a>(quotas: impl Iterator<Item = &'a KeyPattern>, roles: impl Iterator<Item = &'a Role>) -> Self {
        let mut teams = Self(quotas.filter_map(beginning).map(|path| (path, Vec::new())).collect());
        for role in roles {
            for path in role.key_patterns(KeyAction::Write).filter_map(beginning) {
                let roles = teams.0.entry(path).or_default();
                if roles.last() != Some(role.name()) {
                    roles.push(role.name().clone());
                }
            }
        }
        teams
    }

    pub(super) fn pattern_count(&self) -> usize {
        self.0.len()
    }

    /// Whether a pattern has only a part of the paths with this beginning.
    pub(super) fn divides(&self, start: &[u8]) -> bool {
        [start, untagged(start)].into_iter().any(|start| {
            let mut later = self.0.range::<[u8], _>((Bound::Excluded(start), Bound::Unbounded));
            later.next().is_some_and(|(path, _)| path.starts_with(start))
        })
    }

    /// The groups of the heaviest beginning of the heaviest team.
    fn heaviest_part(&self, all: Weights) -> Weights {
        let part = self.heaviest_below(Vec::new(), all);
        // A pattern with a tag may cross the namespaces of several other teams, which are compared in turn.
        match tag_of(part.heaviest().1).map(|name| tagged(name, b"")) {
            Some(tag) => self.heaviest_below(tag.to_vec(), part),
            None => part,
        }
    }

    /// The same for groups whose paths follow `start`.
    fn heaviest_below(&self, mut start: Vec<u8>, mut rest: Weights) -> Weights {
        let start_len = start.len();
        let mut teams: BTreeMap<_, Vec<Weights>> = BTreeMap::new();
        // In this order, each beginning precedes the shorter ones that contain it.
        for (path, roles) in self.0.iter().rev() {
            start.truncate(start_len);
            start.extend_from_slice(path);
            if let Some(part) = rest.split_off(&start) {
                let team = (roles, roles.is_empty().then_some(path));
                teams.entry(team).or_default().push(part);
            }
        }
        let all = teams.into_values().chain([vec![rest]]);
        let heaviest = all.max_by_key(|parts| parts.iter().map(Weights::total).sum::<usize>());
        heaviest
            .into_iter()
            .flatten()
            .max_by_key(Weights::total)
            .unwrap_or_default()
    }
}

// === impl Eviction ===

impl<'a> Eviction<'a> {
    pub(super) fn new(teams: &'a KeyTeams, limit: usize) -> Self {
        Self {
            teams,
            limit,
            part: Weights::default(),
            round_end: 0,
            last: None,
        }
    }

    /// The next item to drop. The caller removes it, and no other, before the next call.
    pub(super) fn select<T: Ord + Clone>(&mut self, queue: &EvictionQueue<T>) -> Option<T> {
        let total = queue.weights().total();
        let mut target = self.limit;
        if let Some((group, before)) = self.last.take() {
            self.part.subtract(&group, before - total);
            target -= self.limit / MARGIN_FRACTION;
        }
        if total <= target {
            return None;
        }
        if self.teams.0.is_empty() {
            return queue.get(0).cloned();
        }
        if self.part.total() == 0 || total <= self.round_end {
            self.part = self.teams.heaviest_part(queue.weights().clone());
            self.round_end = total - self.limit / ROUND_FRACTION;
        }
        let group = self.part.next_to_evict();
        self.last = Some((group.clone(), total));
        queue.get_from(group, 0).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn teams_are_compared_again_after_a_change_of_a_role() {
        let mut store = KeyStore::default();
        store.teams.0 = Some(Arc::default());
        assert_eq!(store, KeyStore::default());
        let rules = vec!["key-write default/app/*".parse().unwrap()];
        store.replace_role(None, Some(&Role::new("app".parse().unwrap(), rules).unwrap()));
        assert!(store.teams.0.is_none());
    }
}
