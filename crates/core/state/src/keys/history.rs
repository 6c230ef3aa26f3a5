//! The history of keys: how a change adds to it, and what it tells about earlier revisions.
//!
//! Versions are dropped in the order in which they were replaced, not written. Otherwise a full history would drop a
//! value of last year at the moment at which a mistake overwrites it.

use std::{cmp::Ordering, iter, ops::Bound, sync::Arc};

use quorate_model::{
    NamespaceName, Revision,
    keys::{
        Deletion, HistoryDepth, Key, KeyEntry, KeyName, KeyPrefix, KeyScope, KeyVersion, PackedEntry, Stamp,
        limits::{CHANGES_MAX, HISTORY_LEN_MAX},
    },
};

use super::{
    Gap, GapKind, KeyStore, Settings,
    eviction::{Eviction, KeyTeams},
    group::key_path,
    rollback::has_lock_flags,
    within,
};

/// Vault stores its keyrings here. Old ones must disappear when it rotates them.
const WITHOUT_HISTORY: &str = "vault/";

/// A key at an earlier revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PastVersion {
    /// Its entry at that time; none if it did not exist.
    Known(Option<Arc<KeyEntry>>),
    /// It was held, and the history has no versions of held keys. This is its entry before the acquisition.
    Held(Option<Arc<KeyEntry>>),
    /// The version was dropped.
    Gone,
}

fn is_held(version: &KeyVersion) -> bool {
    version.entry().is_some_and(|entry| entry.holder.is_some())
}

impl KeyStore {
    /// A key as it was at a revision.
    pub fn get_at(&self, key: &Key, revision: Revision) -> PastVersion {
        let entry = self.entries.get(key);
        if let Some(entry) = entry.filter(|entry| entry.revision() <= revision) {
            return PastVersion::Known(Some(entry.unpack_as(key.clone())));
        }
        let deletion = self.deletions.get(key);
        if deletion.is_some_and(|deletion| deletion.version.stamp.revision <= revision) {
            return PastVersion::Known(None);
        }
        // Versions are dropped in their order, so only a time with a holder is missing between two of them.
        if let Some((version, replaced_at)) = self.history.at(key, revision) {
            return if revision < *replaced_at {
                PastVersion::Known(version.entry().cloned())
            } else {
                PastVersion::Held(version.entry().cloned())
            };
        }
        if self.since(key).is_some_and(|since| since <= revision)
            || revision < self.settings.floor
            || self.lost.covers(key, revision)
            || self.skipped.covers(key, revision)
        {
            return PastVersion::Gone;
        }
        PastVersion::Known(None)
    }

    /// The revision of the first version of a key that exists, or whose deletion is remembered.
    pub(super) fn since(&self, key: &Key) -> Option<Revision> {
        let deleted = self.deletions.get(key).map(|latest| latest.since);
        deleted.or_else(|| self.entries.get(key).map(|packed| packed.history().0))
    }

    /// Whether [`KeyStore::names`] contains all keys that a scope had at a revision.
    pub fn knows_keys_at(&self, scope: &KeyScope, revision: Revision) -> bool {
        !self.has_lost_keys(scope, revision) && self.skipped_gaps(scope, revision) == 0
    }

    /// The existing and the deleted keys of a scope that follow `after`, in order.
    pub fn names<'a>(&'a self, scope: &'a KeyScope, after: Option<&KeyName>) -> impl Iterator<Item = Key> + use<'a> {
        let mut existing = self.list(scope, after).map(PackedEntry::key).peekable();
        let mut deleted = within(&self.deletions, scope, after)
            .map(|(key, _)| key.clone())
            .peekable();
        iter::from_fn(
            move || match existing.peek().zip(deleted.peek()).map(|(a, b)| a.cmp(b)) {
                Some(Ordering::Greater) => deleted.next(),
                Some(Ordering::Equal) => deleted.next().and(existing.next()),
                Some(Ordering::Less) | None => existing.next().or_else(|| deleted.next()),
            },
        )
    }

    /// All versions of a key, the newest first.
    pub fn versions(&self, key: &Key) -> Vec<KeyVersion> {
        let entry = self.entry(key).map(KeyVersion::Put);
        let deletion = self.deletions.get(key).map(|latest| Arc::clone(&latest.version));
        let earlier = self.history.of(key).iter().rev().map(|(version, _)| version.clone());
        let latest = entry.into_iter().chain(deletion.map(KeyVersion::Deleted));
        latest.chain(earlier).collect()
    }

    /// The keys and revisions of the earlier versions in a scope, in order.
    pub(crate) fn history_of<'a>(&'a self, scope: &'a KeyScope) -> impl Iterator<Item = (&'a Key, Revision)> {
        let rest = self.history.range(Bound::Included(scope.first()));
        let ids = rest.map(|(version, _)| (version.key(), version.stamp().revision));
        ids.take_while(|(key, _)| scope.contains(key))
    }

    /// The size of the history beyond which the next transaction keeps no versions: it can replace far more bytes than it
    /// may drop afterwards.
    ///
    /// The excess of another team must leave it half of the limit, its share beside that team. These additions end after
    /// about 20 transactions, because each drops [`CHANGES_MAX`] more versions than it adds.
    pub(crate) fn history_ceiling(&self) -> u64 {
        let usual = 2 * HISTORY_LEN_MAX;
        if self.isolates_prefixes {
            return usual.max(self.history_len + HISTORY_LEN_MAX / 2);
        }
        usual
    }

    /// Writes or deletes a key, at most once for each revision. Returns the change for watchers.
    ///
    /// `stored` is its current entry, and `ceiling` is the [`KeyStore::history_ceiling`] from before the transaction.
    /// Without one, the key keeps all its versions, even beyond its depth.
    pub(crate) fn write(
        &mut self,
        key: &Key,
        stored: Option<&PackedEntry>,
        entry: Option<Arc<KeyEntry>>,
        stamp: &Stamp,
        ceiling: Option<u64>,
    ) -> KeyVersion {
        let now = stamp.revision;
        let replaced = stored.map(|packed| self.uncount_entry(key, packed));
        if entry.is_none() && replaced.as_ref().is_some_and(|old| old.version.is_ephemeral()) {
            self.mark_deletion(key, now);
        }
        let replaced = replaced.filter(|old| !old.version.is_ephemeral());
        let is_lasting = entry.as_ref().is_some_and(|entry| !entry.is_ephemeral());
        let is_lock = self.isolates_prefixes
            && replaced.as_ref().is_some_and(|old| {
                old.version.holder.is_some() || !is_lasting && (old.is_lock || has_lock_flags(&old.version))
            });
        let previous = match replaced {
            Some(old) => Some((KeyVersion::Put(old.version), old.since)),
            None if is_lasting => (self.remove_deletion(key)).map(|old| (KeyVersion::Deleted(old.version), old.since)),
            None => None,
        };
        let deletion = || {
            let key = key.clone();
            let stamp = stamp.clone();
            Arc::new(Deletion { key, stamp })
        };
        let mut since = now;
        if let Some((version, first)) = previous {
            // Until its first release, a key that a lock has created has no version that the history could lose.
            let first = if is_held(&version) && first == version.stamp().revision {
                now
            } else {
                first
            };
            self.add_to_history(key, version, now, ceiling);
            if is_lasting {
                since = first;
            } else if self.isolates_prefixes && self.depth_of(key) == HistoryDepth::NONE {
                self.record_gap(
                    GapKind::Skipped,
                    key,
                    Gap {
                        since: first,
                        until: now,
                    },
                );
            } else {
                self.insert_deletion(deletion(), first, is_lock);
            }
        }
        let Some(mut entry) = entry else {
            self.entries.set(key, None);
            return KeyVersion::Deleted(deletion());
        };
        let packed = self.insert_entry(Arc::clone(&entry), since, is_lock);
        // The history of watches must not retain a second copy of the value.
        Arc::make_mut(&mut entry).value = packed.shared_value();
        KeyVersion::Put(entry)
    }

    /// Drops the oldest deletions and the oldest versions of the heaviest team, while they exceed their limits. The work
    /// is limited to twice what a transaction can add, and the next transactions continue it.
    pub(super) fn evict(&mut self, teams: &KeyTeams) {
        let (len_max, deletions_max) = self.history_limits();
        let mut deletions = Eviction::new(teams, deletions_max);
        let mut versions = Eviction::new(teams, usize::try_from(len_max).unwrap_or(usize::MAX));
        let mut dropped = 0;
        while dropped < 2 * CHANGES_MAX
            && let Some((_, until, key)) = deletions.select(&self.deletions_by_age)
        {
            self.record_loss(&key, until);
            self.remove_deletion(&key);
            dropped += 1 + self.trim_history(&key, HistoryDepth::NONE);
        }
        if self.isolates_prefixes {
            // Otherwise the deletions of one prefix could leave the history overfull for the next writer.
            dropped = 0;
        }
        while dropped < 2 * CHANGES_MAX
            && let Some((_, key, revision)) = versions.select(&self.history_by_age)
        {
            self.remove_version(&key, revision);
            dropped += 1;
        }
    }

    /// Before the deletion of a key at the revision `until` is forgotten.
    fn record_loss(&mut self, key: &Key, until: Revision) {
        if self.isolates_prefixes {
            let is_skipped = self.is_lock(key) || self.depth_of(key) == HistoryDepth::NONE;
            let kind = if is_skipped { GapKind::Skipped } else { GapKind::Lost };
            let since = self.since(key).unwrap_or_default();
            self.record_gap(kind, key, Gap { since, until });
        } else {
            self.cover_deletion(until);
            self.set_settings(Settings {
                floor: until,
                ..self.settings
            });
        }
    }

    fn add_to_history(&mut self, key: &Key, version: KeyVersion, now: Revision, ceiling: Option<u64>) {
        let depth = if ceiling.is_some_and(|ceiling| self.history_len > ceiling) {
            HistoryDepth::NONE
        } else {
            self.depth_of(key)
        };
        if depth > HistoryDepth::NONE && !is_held(&version) {
            self.insert_version(version, now, ceiling.map_or(usize::MAX, |_| depth.get().into()));
        } else {
            self.trim_history(key, depth);
        }
    }

    /// Returns the number of dropped versions.
    fn trim_history(&mut self, key: &Key, depth: HistoryDepth) -> usize {
        let excess = self.history.of(key).iter().rev().skip(depth.get().into());
        let excess: Vec<Revision> = excess.map(|(version, _)| version.stamp().revision).collect();
        for revision in &excess {
            self.remove_version(key, *revision);
        }
        excess.len()
    }

    /// The built-in depth for the default namespace, unless a setting replaces it.
    pub fn built_in_depth(&self) -> Option<(KeyScope, HistoryDepth)> {
        let scope = KeyScope::new(NamespaceName::default(), KeyPrefix::try_from(WITHOUT_HISTORY).ok()?);
        self.depth_rule(&scope).is_none().then_some((scope, HistoryDepth::NONE))
    }

    /// Whether a version has a value that was replaced, and that its key may not keep.
    pub fn is_erased(&self, version: &KeyVersion) -> bool {
        let is_replaced = |entry: &Arc<KeyEntry>| {
            self.get(&entry.key)
                .is_none_or(|current| *current.value() != *entry.value)
        };
        self.depth_of(version.key()) == HistoryDepth::NONE && version.entry().is_some_and(is_replaced)
    }

    /// The depth of the longest prefix that has one.
    pub(crate) fn depth_of(&self, key: &Key) -> HistoryDepth {
        let is_secret = key.name.as_str().starts_with(WITHOUT_HISTORY);
        let built_in = is_secret.then_some((WITHOUT_HISTORY.len(), HistoryDepth::NONE));
        let rule = self.longest_depth_rule(key);
        // Of equal lengths, the last one wins.
        let longest = built_in.into_iter().chain(rule).max_by_key(|(len, _)| *len);
        longest.map_or_default(|(_, depth)| depth)
    }

    /// The length and the depth of the longest prefix of a key with a setting.
    fn longest_depth_rule(&self, key: &Key) -> Option<(usize, HistoryDepth)> {
        if self.depths.is_empty() {
            return None;
        }
        let len = self.depth_paths.longest_prefix(key_path(key))?.len() - key.namespace.as_str().len() - 1;
        let prefix = KeyPrefix::try_from(key.name.as_str().get(..len)?).ok()?;
        Some((len, self.depth_rule(&KeyScope::new(key.namespace.clone(), prefix))?))
    }
}
