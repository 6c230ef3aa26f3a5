//! The last change in a scope, which the Consul API returns as its index. It is the same on all members, and never
//! decreases.
//!
//! Ephemeral keys leave no deletion, so those of the default namespace leave a *mark*. A floor replaces forgotten marks
//! and deletions. It rises in large steps, because each rise is a change for all clients of older prefixes. A prefix
//! without keys has the index of the folder around it, because Spring relies on other writes to end its queries.

use quorate_model::{
    NamespaceName, Revision,
    keys::{Key, KeyScope, PackedEntry},
};

use super::{KeyStore, Settings, within};

/// The ephemeral keys whose deletion is marked. Dropping half of them is as much work as the largest transaction.
const MARKS_MAX: usize = 20_000;

impl KeyStore {
    /// The revision of the last write or deletion in a scope of the default namespace, or a later one. For an existing
    /// key, it is exact. None if finding it takes more than `examined_max` steps.
    pub fn last_change(&self, scope: &KeyScope, examined_max: usize) -> Option<Revision> {
        if !scope.range.is_prefix()
            && let Some(entry) = self.get(&scope.first())
        {
            return Some(entry.revision());
        }
        let written = self.list(scope, None).map(PackedEntry::revision);
        let deleted = within(&self.deletions, scope, None).map(|(_, latest)| latest.version.stamp.revision);
        let marked = within(&self.marks, scope, None).map(|(_, revision)| *revision);
        let gaps = self.lost.of_scope(scope).chain(self.skipped.of_scope(scope));
        let mut all = written.chain(deleted).chain(marked).chain(gaps.map(|gap| gap.until));
        let last = (all.by_ref().take(examined_max)).fold(self.settings.change_floor, Revision::max);
        all.next().is_none().then_some(last)
    }

    /// The revision at which a session of the Consul API was last created or ended.
    pub fn sessions_changed_at(&self) -> Revision {
        self.settings.sessions_changed_at
    }

    pub(crate) fn note_session_change(&mut self, sessions_changed_at: Revision) {
        self.set_settings(Settings {
            sessions_changed_at,
            ..self.settings
        });
    }

    /// Marks the deletion of an ephemeral key, which leaves no other trace.
    pub(super) fn mark_deletion(&mut self, key: &Key, now: Revision) {
        if key.namespace != NamespaceName::default() {
            return;
        }
        self.set_mark(key, Some(now));
        if self.marks.len() > MARKS_MAX {
            let mut by_age: Vec<(Revision, Key)> = self.marks.iter().map(|(key, at)| (*at, key.clone())).collect();
            let (older, (floor, _), _) = by_age.select_nth_unstable(MARKS_MAX / 2);
            self.raise_change_floor(*floor);
            for (_, key) in older {
                self.set_mark(key, None);
            }
        }
    }

    /// Before a deletion is forgotten without a gap. The floor covers half of all deletions at once, because each rise is
    /// a change for all clients of older prefixes.
    pub(super) fn cover_deletion(&mut self, revision: Revision) {
        if revision > self.settings.change_floor {
            let middle = self.deletions_by_age.get(self.deletions.len() / 2);
            self.raise_change_floor(middle.map_or(revision, |(_, middle, _)| *middle));
        }
    }

    fn raise_change_floor(&mut self, floor: Revision) {
        self.set_settings(Settings {
            change_floor: floor.max(self.settings.change_floor),
            ..self.settings
        });
    }
}
