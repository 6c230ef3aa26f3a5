//! The objects that make up the store. Each change also updates the indexes, the sizes and the hash.

use std::{ops::Bound, sync::Arc};

use bytes::Bytes;
use quorate_model::{
    Revision,
    keys::{Deletion, HistoryDepth, Key, KeyEntry, KeyPattern, KeyScope, KeyVersion, PackedEntry},
};

use super::{
    Boundaries, Delay, EvictionQueue, Extension, Gap, GapKind, Group, KeyStore, Latest, Settings, Usage,
    boundaries::matching_keys, group::prefix_path,
};
use crate::format::{ObjectV1, key_objects, object_hash};

/// A part of the store.
#[derive(Debug)]
pub(crate) enum KeyObject {
    Settings(Settings),
    Depth(KeyScope, HistoryDepth),
    Version(KeyVersion, Place),
    Delay(Key, Delay),
    Mark(Key, Revision),
    Gap(GapKind, Bytes, Gap),
    Extension(Extension),
}

/// The place of a version among those of its key.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Place {
    Latest { since: Revision, is_lock: bool },
    Replaced { at: Revision },
}

/// The item of an earlier version in the eviction queue.
fn age_of(version: &KeyVersion, replaced_at: Revision) -> (Revision, Key, Revision) {
    (replaced_at, version.key().clone(), version.stamp().revision)
}

impl KeyStore {
    /// The sum of the hashes of all objects.
    pub(crate) fn hash(&self) -> u128 {
        self.hash
    }

    /// The number of objects that [`KeyStore::into_objects`] returns.
    pub(crate) fn object_count(&self) -> usize {
        self.object_count
    }

    /// All objects, as they are stored.
    pub(crate) fn into_objects(self) -> impl Iterator<Item = ObjectV1> + Send {
        let settings = (self.settings != Settings::default()).then_some(KeyObject::Settings(self.settings));
        let depths = self
            .depths
            .into_iter()
            .map(|(scope, depth)| KeyObject::Depth(scope, depth));
        let entries = self.entries.into_all();
        let entries = entries.map(|packed| Latest::unpack(&packed, packed.key()).object(KeyVersion::Put));
        let deletions = self.deletions.into_iter().map(|(_, it)| it.object(KeyVersion::Deleted));
        let history = self.history.into_all();
        let history = history.map(|(version, at)| KeyObject::Version(version, Place::Replaced { at }));
        let delays = self.delays.into_iter().map(|(key, delay)| KeyObject::Delay(key, delay));
        let marks = self.marks.into_iter().map(|(key, at)| KeyObject::Mark(key, at));
        let all = settings.into_iter().chain(depths).chain(entries).chain(deletions);
        let all = all.chain(self.lost.into_objects(GapKind::Lost));
        let all = all.chain(self.skipped.into_objects(GapKind::Skipped));
        let all = all.chain(self.extension.map(KeyObject::Extension));
        all.chain(history).chain(delays).chain(marks).flat_map(key_objects)
    }

    /// Restores an object from a snapshot of the revision `now`. Returns false if it exists already, or is newer than the
    /// snapshot.
    pub(crate) fn restore(&mut self, object: KeyObject, now: Revision) -> bool {
        match object {
            KeyObject::Settings(settings) if self.settings == Settings::default() => self.set_settings(settings),
            KeyObject::Depth(scope, depth) if !self.depths.contains_key(&scope) => self.set_depth(&scope, Some(depth)),
            KeyObject::Delay(key, delay) if !self.delays.contains_key(&key) => self.set_delay(&key, Some(delay)),
            KeyObject::Mark(key, at) if !self.marks.contains_key(&key) && at <= now => {
                self.set_mark(&key, Some(at));
            }
            KeyObject::Extension(extension) if self.extension.is_none() => self.set_extension(Some(extension)),
            KeyObject::Gap(kind, path, gap) => {
                return self.isolates_prefixes && gap.until <= now && self.restore_gap(kind, path, gap);
            }
            KeyObject::Version(version, place) if self.is_free(&version, place, now) => match (version, place) {
                (KeyVersion::Put(entry), Place::Latest { since, is_lock }) => {
                    self.insert_entry(entry, since, is_lock);
                }
                (KeyVersion::Deleted(deletion), Place::Latest { since, is_lock }) => {
                    self.insert_deletion(deletion, since, is_lock);
                }
                (version, Place::Replaced { at }) => self.insert_version(version, at, usize::MAX),
            },
            KeyObject::Settings(_)
            | KeyObject::Depth(..)
            | KeyObject::Delay(..)
            | KeyObject::Mark(..)
            | KeyObject::Extension(_)
            | KeyObject::Version(..) => {
                return false;
            }
        }
        true
    }

    /// Switches to the rules of feature level 4, and counts everything in its new group.
    pub(crate) fn isolate_prefixes(&mut self) {
        self.isolates_prefixes = true;
        self.lock_usage = Usage::default();
        for key in self.held.iter().chain(self.delays.keys()) {
            let group = self.group_of(key);
            self.lock_usage.add(group, 1);
        }
        self.deletions_by_age = EvictionQueue::default();
        for (key, latest) in &self.deletions {
            self.deletions_by_age.insert(self.deletion_group(key), latest.age(), 1);
        }
        self.history_by_age = EvictionQueue::default();
        for (version, at) in self.history.range(Bound::Unbounded) {
            let group = self.history_group(version.key());
            let age = age_of(version, *at);
            self.history_by_age.insert(group, age, version.size());
        }
    }

    /// Moves the deletions and the versions that match a pattern from the groups of earlier boundaries to the current ones.
    pub(super) fn regroup(&mut self, patterns: &[&KeyPattern], before: &Boundaries) {
        let deletions = &self.deletions;
        let history = &self.history;
        let after = &self.boundaries;
        let groups = |key: &Key| Some((before.group_of(key), after.group_of(key))).filter(|(old, new)| old != new);
        let deleted = matching_keys(patterns, |from| {
            let mut rest = deletions.range::<_, Key>((from, Bound::Unbounded));
            rest.next().map(|(key, _)| key)
        });
        for key in deleted {
            if let Some(((old, new), latest)) = groups(key).zip(deletions.get(key)) {
                self.deletions_by_age.remove(old, latest.age(), 1);
                self.deletions_by_age.insert(new, latest.age(), 1);
            }
        }
        let replaced = matching_keys(patterns, |from| Some(history.range(from).next()?.0.key()));
        for key in replaced {
            let Some((old, new)) = groups(key) else {
                continue;
            };
            for (version, at) in history.of(key) {
                let age = age_of(version, *at);
                self.history_by_age.remove(old.clone(), age.clone(), version.size());
                self.history_by_age.insert(new.clone(), age, version.size());
            }
        }
    }

    fn is_free(&self, version: &KeyVersion, place: Place, now: Revision) -> bool {
        let key = version.key();
        let revision = version.stamp().revision;
        let exists = match (version, place) {
            (KeyVersion::Put(_), Place::Latest { .. }) => self.entries.get(key).is_some(),
            (KeyVersion::Deleted(_), Place::Latest { .. }) => self.deletions.contains_key(key),
            (_, Place::Replaced { .. }) => self.history.contains(key, revision),
        };
        !exists && revision <= now
    }

    pub(super) fn insert_entry(&mut self, version: Arc<KeyEntry>, since: Revision, is_lock: bool) -> PackedEntry {
        let packed = PackedEntry::new(&version, since, is_lock);
        let key = version.key.clone();
        self.len += version.size() as u64;
        if version.holder.is_some() {
            self.held.insert(key.clone());
            self.lock_usage.add(self.group_of(&key), 1);
        }
        let latest = Latest {
            version,
            since,
            is_lock,
        };
        self.add(latest.object(KeyVersion::Put));
        self.entries.set(&key, Some(packed.clone()));
        packed
    }

    /// Subtracts an entry from the indexes, the sizes and the hash. The caller has to replace or remove it in `entries`.
    pub(super) fn uncount_entry(&mut self, key: &Key, packed: &PackedEntry) -> Latest<KeyEntry> {
        let latest = Latest::unpack(packed, key.clone());
        self.len -= latest.version.size() as u64;
        if latest.version.holder.is_some() {
            self.held.remove(key);
            self.lock_usage.subtract(self.group_of(key), 1);
        }
        self.subtract(latest.object(KeyVersion::Put));
        latest
    }

    pub(super) fn insert_deletion(&mut self, version: Arc<Deletion>, since: Revision, is_lock: bool) {
        let key = version.key.clone();
        let latest = Latest {
            version,
            since,
            is_lock,
        };
        self.deletions_by_age.insert(self.deletion_group(&key), latest.age(), 1);
        self.add(latest.object(KeyVersion::Deleted));
        if let Some(replaced) = self.deletions.insert(key, latest) {
            self.forget_deletion(&replaced);
        }
    }

    pub(super) fn remove_deletion(&mut self, key: &Key) -> Option<Latest<Deletion>> {
        let latest = self.deletions.remove(key)?;
        self.forget_deletion(&latest);
        Some(latest)
    }

    fn forget_deletion(&mut self, latest: &Latest<Deletion>) {
        let group = self.deletion_group(&latest.version.key);
        self.deletions_by_age.remove(group, latest.age(), 1);
        self.subtract(latest.object(KeyVersion::Deleted));
    }

    /// Adds an earlier version, and drops those of its key beyond the newest `depth`.
    pub(super) fn insert_version(&mut self, version: KeyVersion, at: Revision, depth: usize) {
        let key = version.key();
        let revision = version.stamp().revision;
        // Only a damaged snapshot can contain the version already.
        if self.history.contains(key, revision) {
            self.remove_version(key, revision);
        }
        let group = self.history_group(key);
        self.history_len += version.size() as u64;
        self.history_by_age
            .insert(group.clone(), age_of(&version, at), version.size());
        self.add(KeyObject::Version(version.clone(), Place::Replaced { at }));
        for (dropped, replaced_at) in self.history.insert((version, at), depth) {
            self.forget_version(group.clone(), dropped, replaced_at);
        }
    }

    pub(crate) fn remove_version(&mut self, key: &Key, revision: Revision) {
        if let Some((version, at)) = self.history.remove(key, revision) {
            self.forget_version(self.history_group(key), version, at);
        }
    }

    fn forget_version(&mut self, group: Group, version: KeyVersion, at: Revision) {
        self.history_len -= version.size() as u64;
        self.history_by_age.remove(group, age_of(&version, at), version.size());
        self.subtract(KeyObject::Version(version, Place::Replaced { at }));
    }

    pub(crate) fn set_delay(&mut self, key: &Key, delay: Option<Delay>) {
        if let Some(previous) = self.delays.remove(key) {
            self.delay_shares.remove(previous.token, 1);
            self.delays_by_end.remove(&(previous.until, key.clone()));
            self.lock_usage.subtract(self.group_of(key), 1);
            self.subtract(KeyObject::Delay(key.clone(), previous));
        }
        if let Some(delay) = delay {
            self.delays.insert(key.clone(), delay);
            self.delay_shares.add(delay.token, 1);
            self.delays_by_end.insert((delay.until, key.clone()));
            self.lock_usage.add(self.group_of(key), 1);
            self.add(KeyObject::Delay(key.clone(), delay));
        }
    }

    pub(super) fn set_mark(&mut self, key: &Key, at: Option<Revision>) {
        if let Some(previous) = self.marks.remove(key) {
            self.subtract(KeyObject::Mark(key.clone(), previous));
        }
        if let Some(at) = at {
            self.marks.insert(key.clone(), at);
            self.add(KeyObject::Mark(key.clone(), at));
        }
    }

    pub(crate) fn set_depth(&mut self, scope: &KeyScope, depth: Option<HistoryDepth>) {
        let path = prefix_path(&scope.namespace, scope.range.as_str());
        if let Some(previous) = self.depths.remove(scope) {
            self.depth_paths.remove(&path);
            self.subtract(KeyObject::Depth(scope.clone(), previous));
        }
        if let Some(depth) = depth {
            self.depths.insert(scope.clone(), depth);
            self.depth_paths.add(&path);
            self.add(KeyObject::Depth(scope.clone(), depth));
        }
    }

    pub(super) fn set_settings(&mut self, settings: Settings) {
        let previous = std::mem::replace(&mut self.settings, settings);
        if previous != Settings::default() {
            self.subtract(KeyObject::Settings(previous));
        }
        if settings != Settings::default() {
            self.add(KeyObject::Settings(settings));
        }
    }

    pub(super) fn add(&mut self, object: KeyObject) {
        for stored in key_objects(object) {
            self.hash = self.hash.wrapping_add(object_hash(&stored));
            self.object_count += 1;
        }
    }

    pub(super) fn subtract(&mut self, object: KeyObject) {
        for stored in key_objects(object) {
            self.hash = self.hash.wrapping_sub(object_hash(&stored));
            self.object_count -= 1;
        }
    }
}

impl<T> Latest<T> {
    fn object(&self, wrap: fn(Arc<T>) -> KeyVersion) -> KeyObject {
        let since = self.since;
        let is_lock = self.is_lock;
        KeyObject::Version(wrap(Arc::clone(&self.version)), Place::Latest { since, is_lock })
    }
}

impl Latest<KeyEntry> {
    fn unpack(packed: &PackedEntry, key: Key) -> Self {
        let (since, is_lock) = packed.history();
        Self {
            version: packed.unpack_as(key),
            since,
            is_lock,
        }
    }
}

impl Latest<Deletion> {
    fn age(&self) -> (bool, Revision, Key) {
        (!self.is_lock, self.version.stamp.revision, self.version.key.clone())
    }
}
