//! What a rollback does with a key, and which writes it can undo.
//!
//! A deleted key is remembered with the revision of its first version. So a rollback can tell a key that did not exist
//! from a version that is gone, and never deletes a key for lack of history. Each step plans all remaining changes, and
//! makes those first that free space, so that no later step exceeds a limit.

use std::sync::Arc;

use quorate_model::{
    NamespaceName, Revision,
    keys::{
        HistoryDepth, Key, KeyEntry, KeyName, KeyScope, Operation, PackedEntry,
        limits::{DELETIONS_MAX, KEYS_MAX},
    },
};

use super::{KeyRejection, KeyStore, PastVersion};

/// The flags with which Consul's clients mark the keys of their locks, and those of their semaphores.
const LOCK_FLAGS: [u64; 2] = [0x2ddc_cbc0_58a5_0c18, 0xe0f6_9a2b_aa41_4de0];

/// The keys in each list of a preview. With the longest names, it is below 4 MiB, the default limit of gRPC clients.
const LISTED_MAX: usize = 1_000;

/// The effect of a rollback on a key.
#[derive(Debug, Clone)]
pub(crate) enum Undo {
    Keep,
    Skip,
    Write(Arc<KeyEntry>),
    Delete,
}

/// The changes that a rollback would make. Each list has its first 1,000 keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RollbackPreview {
    /// The existing and the deleted keys in the scope.
    pub matched: u32,
    /// The keys that would be written or deleted.
    pub changed: u32,
    /// The keys that would be deleted.
    pub deleted: u32,
    /// The keys that would be skipped.
    pub skipped: u32,
    /// For a prefix such as `shop`, if it is a key or `shop/` has keys: the changed keys beside those, as in `shopping/`.
    pub neighbours: u32,
    /// The names of the keys that would be written.
    pub written_keys: Vec<KeyName>,
    /// The names of the keys that would be deleted.
    pub deleted_keys: Vec<KeyName>,
    /// The names of the skipped keys, as far as the store remembers them. Existing keys come first.
    pub skipped_keys: Vec<KeyName>,
}

pub(super) fn has_lock_flags(entry: &KeyEntry) -> bool {
    LOCK_FLAGS.contains(&entry.flags)
}

impl KeyStore {
    /// The keys whose values the deletions and rollbacks among `operations` remove; none if there are too many to keep.
    pub(crate) fn removed_by(&self, namespace: &NamespaceName, operations: &[Operation]) -> Option<Vec<Key>> {
        let mut keys = Vec::new();
        let mut examined = 0;
        for operation in operations {
            let scope = KeyScope::new(namespace.clone(), operation.range());
            let to = if let Operation::Rollback { to, .. } = operation {
                Some(*to)
            } else if matches!(operation, Operation::Delete(_)) {
                None
            } else {
                continue;
            };
            for entry in self.list(&scope, None).map(PackedEntry::unpack) {
                let is_removed = to.map_or(entry.holder.is_none(), |to| {
                    let undo = self.undo((&scope, to), &entry.key, Some(&entry));
                    matches!(undo, Ok(Undo::Write(_) | Undo::Delete))
                });
                keys.extend(is_removed.then(|| entry.key.clone()));
                examined += 1;
                if keys.len() > DELETIONS_MAX || examined > KEYS_MAX {
                    return None;
                }
            }
        }
        Some(keys)
    }

    /// Decides what the rollback of a scope does with one of its keys, which has the entry `current`.
    pub(crate) fn undo(
        &self,
        (scope, to): (&KeyScope, Revision),
        key: &Key,
        current: Option<&KeyEntry>,
    ) -> Result<Undo, KeyRejection> {
        if current.is_some_and(|entry| entry.holder.is_some()) {
            return Ok(Undo::Skip);
        }
        // Saves a look-up for most keys. A planned entry always has a later revision.
        if current.is_some_and(|entry| entry.revision() <= to) {
            return Ok(Undo::Keep);
        }
        let (PastVersion::Known(wanted) | PastVersion::Held(wanted)) = self.get_at(key, to) else {
            if scope.range.is_prefix() && self.may_skip(key, to) {
                return Ok(Undo::Skip);
            }
            return Err(KeyRejection::VersionGone(KeyRejection::name(key.name.as_str())));
        };
        let wanted = wanted.filter(|entry| !entry.is_ephemeral());
        if current.map(|it| (it.flags, &it.value)) == wanted.as_ref().map(|it| (it.flags, &it.value)) {
            return Ok(Undo::Keep);
        }
        // A semaphore lists its holders in a key that is not held. An earlier list would admit too many.
        if self.isolates_prefixes && current.or(wanted.as_deref()).is_some_and(has_lock_flags) {
            return Ok(Undo::Skip);
        }
        // Without a history, no later rollback could bring the current value back.
        let is_irreversible = || current.is_some() && self.depth_of(key) == HistoryDepth::NONE;
        if self.isolates_prefixes && scope.range.is_prefix() && is_irreversible() {
            return Ok(Undo::Skip);
        }
        Ok(wanted.map_or(Undo::Delete, Undo::Write))
    }

    /// Lists the changes of a rollback whose plan has skipped so many keys.
    pub(crate) fn preview(
        &self,
        scope: &KeyScope,
        to: Revision,
        skipped: u32,
    ) -> Result<RollbackPreview, KeyRejection> {
        let mut preview = RollbackPreview {
            skipped,
            ..RollbackPreview::default()
        };
        let prefix = scope.range.as_str();
        let mut has_folder = false;
        let mut beside = 0;
        let mut absent = Vec::new();
        for key in self.names(scope, None) {
            let next = key.name.as_str().as_bytes().get(prefix.len()).copied();
            has_folder |= next.is_none_or(|next| next == b'/');
            preview.matched += 1;
            let (list, changed) = match self.undo((scope, to), &key, self.entry(&key).as_deref())? {
                Undo::Keep => continue,
                Undo::Skip if self.get(&key).is_none() => (&mut absent, 0),
                Undo::Skip => (&mut preview.skipped_keys, 0),
                Undo::Write(_) => (&mut preview.written_keys, 1),
                Undo::Delete => {
                    preview.deleted += 1;
                    (&mut preview.deleted_keys, 1)
                }
            };
            if list.len() < LISTED_MAX {
                list.push(key.name.clone());
            }
            preview.changed += changed;
            if next.is_some_and(|next| next != b'/') {
                beside += changed;
            }
        }
        preview.skipped_keys.append(&mut absent);
        preview.skipped_keys.truncate(LISTED_MAX);
        if has_folder && !prefix.is_empty() && !prefix.ends_with('/') {
            preview.neighbours = beside;
        }
        Ok(preview)
    }

    /// Whether a key serves only as a lock, so that the loss of its versions loses no data.
    pub(super) fn is_lock(&self, key: &Key) -> bool {
        self.was_locked(key) && !self.was_overwritten(key)
    }

    /// Whether the history shows that a write without a lock has replaced a value of the key.
    fn was_overwritten(&self, key: &Key) -> bool {
        let current = self.entry(key);
        let mut next = current.as_ref().filter(|entry| entry.holder.is_none());
        for (version, replaced_at) in self.history.of(key).iter().rev() {
            let is_data = version.entry().is_some_and(|entry| !has_lock_flags(entry));
            if is_data && next.is_some_and(|entry| entry.revision() == *replaced_at) {
                return true;
            }
            next = version.entry();
        }
        false
    }

    /// Whether a key is held, was last changed by a release, has the flags of a lock, or was deleted in such a state.
    ///
    /// Versions from before feature level 4 have no marker, but a holder has left a hole in their history.
    fn was_locked(&self, key: &Key) -> bool {
        let mut earlier = self.history.of(key).iter().rev();
        let last = if let Some(entry) = self.entries.get(key) {
            let (_, is_lock) = entry.history();
            if is_lock || entry.holder().is_some() {
                return true;
            }
            Some(entry.unpack_as(key.clone()))
        } else if let Some(deletion) = self.deletions.get(key) {
            let deleted = earlier.next();
            if deletion.is_lock || deleted.is_some_and(|(_, at)| *at != deletion.version.stamp.revision) {
                return true;
            }
            deleted.and_then(|(version, _)| version.entry().cloned())
        } else {
            None
        };
        last.is_some_and(|last| has_lock_flags(&last) || earlier.next().is_some_and(|(_, at)| *at != last.revision()))
    }

    /// Whether the rollback of a prefix that has lost no keys continues although the version of this key is gone.
    fn may_skip(&self, key: &Key, to: Revision) -> bool {
        // Before its first version, only a gap makes a key unknown.
        let is_in_gap = self.since(key).is_none_or(|since| since > to);
        self.depth_of(key) == HistoryDepth::NONE || self.isolates_prefixes && (is_in_gap || self.is_lock(key))
    }
}
