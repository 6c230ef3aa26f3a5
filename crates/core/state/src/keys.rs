//! The configuration store: keys, their history, and the delays of locks.
//!
//! See docs/adr/0034-keys.md.

mod boundaries;
mod entries;
mod eviction;
mod extension;
mod gaps;
mod group;
mod history;
mod last_change;
mod objects;
mod rollback;
mod versions;
mod weights;
mod write;

use std::{ops::Bound, sync::Arc};

use imbl::{OrdMap, OrdSet};
use quorate_model::{
    LeaseId, LeaseTtl, LogTime, Revision, TokenId,
    keys::{Deletion, HistoryDepth, Key, KeyEntry, KeyName, KeyScope, LockDelay, PackedEntry, StoreSize},
};

use crate::token_shares::TokenShares;
use boundaries::{Boundaries, PathSet};
use entries::Entries;
pub(crate) use extension::Extension;
use gaps::Gaps;
pub(crate) use gaps::{Gap, GapKind};
pub(crate) use group::Group;
use group::{EvictionQueue, Usage};
pub use history::PastVersion;
pub(crate) use objects::{KeyObject, Place};
pub use rollback::RollbackPreview;
pub(crate) use rollback::Undo;
use versions::Versions;
pub use write::{KeyRejection, KeyWrite, TransactionOutcome};

/// All keys. A clone costs O(1).
///
/// The *latest* version of a key is its entry, or its deletion. The versions that it has replaced are in the history.
/// Ephemeral entries, which exist only while they are held, are neither: they leave at most a mark.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyStore {
    entries: Entries,
    held: OrdSet<Key>,
    deletions: OrdMap<Key, Latest<Deletion>>,
    /// In each group, those of locks (`false`) come first.
    deletions_by_age: EvictionQueue<(bool, Revision, Key)>,
    /// The gaps of each [`GapKind`].
    lost: Gaps,
    skipped: Gaps,
    /// Whether the rules of feature level 4 apply.
    isolates_prefixes: bool,
    teams: eviction::CachedTeams,
    boundaries: Boundaries,
    /// When ephemeral keys of the default namespace were last deleted.
    marks: OrdMap<Key, Revision>,
    history: Versions,
    /// For each group, by the revision that replaced them: an old value is needed most just after it was overwritten.
    history_by_age: EvictionQueue<(Revision, Key, Revision)>,
    extension: Option<Extension>,
    /// The held and the delayed keys.
    lock_usage: Usage,
    delays: OrdMap<Key, Delay>,
    delays_by_end: OrdSet<(LogTime, Key)>,
    delay_shares: TokenShares,
    depths: OrdMap<KeyScope, HistoryDepth>,
    /// The paths of their prefixes.
    depth_paths: PathSet,
    settings: Settings,
    len: u64,
    history_len: u64,
    /// The number of objects in a snapshot, and the sum of their hashes.
    object_count: usize,
    hash: u128,
}

/// The latest version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Latest<T> {
    version: Arc<T>,
    /// The revision of the first version without a holder, whether or not the history still has it. While there was
    /// none, the revision of this version.
    since: Revision,
    /// Whether this version has replaced a held one, or is the deletion of a lock.
    is_lock: bool,
}

/// Why a free key cannot be acquired yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Delay {
    pub(crate) until: LogTime,
    /// The lease of a holder that did not release the key. The delay also lasts until that lease has lapsed.
    pub(crate) lease: Option<LeaseId>,
    /// The token of the last holder, towards which the delay counts.
    pub(crate) token: Option<TokenId>,
}

/// The values that exist once. The default is not stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) size_max: StoreSize,
    /// The last deletion that was forgotten below feature level 4. Which keys existed before it is unknown.
    pub(crate) floor: Revision,
    /// The longest time for which a break could have delayed a key, if a lease ever exceeded that of the default TTL.
    pub(crate) longest_delay_ms: u64,
    /// No lock is acquired before this time, because a holder of the cluster before a restore may rely on it.
    pub(crate) locks_from: LogTime,
    /// No deletion or mark that was forgotten without a gap is later than this revision.
    pub(crate) change_floor: Revision,
    pub(crate) sessions_changed_at: Revision,
    /// The size of the store when its limit was lowered below that; otherwise 0.
    pub(crate) len_when_limited: u64,
}

/// The size of the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyCounts {
    /// Keys.
    pub keys: usize,
    /// Keys that are held.
    pub locks: usize,
    /// Bytes of the keys, their values and their comments.
    pub bytes: u64,
    /// The limit for those bytes.
    pub bytes_max: u64,
    /// Earlier versions.
    pub versions: usize,
    /// The approximate memory of the earlier versions, in bytes.
    pub history_bytes: u64,
}

impl KeyStore {
    /// A key, if it exists.
    pub fn get(&self, key: &Key) -> Option<&PackedEntry> {
        self.entries.get(key)
    }

    /// The same, unpacked.
    pub fn entry(&self, key: &Key) -> Option<Arc<KeyEntry>> {
        self.get(key).map(|packed| packed.unpack_as(key.clone()))
    }

    /// The keys of a scope that follow `after`, in order.
    pub fn list<'a>(
        &'a self,
        scope: &'a KeyScope,
        after: Option<&KeyName>,
    ) -> impl Iterator<Item = &'a PackedEntry> + use<'a> {
        let rest = self.entries.range(start(scope, after).as_ref());
        rest.take_while(move |entry| entry.is_in(scope))
    }

    /// The same for the keys that are held. The cost does not depend on the number of other keys.
    pub fn list_held<'a>(
        &'a self,
        scope: &'a KeyScope,
        after: Option<&KeyName>,
    ) -> impl Iterator<Item = &'a PackedEntry> + use<'a> {
        let held = self.held.range::<_, Key>((start(scope, after), Bound::Unbounded));
        held.take_while(|key| scope.contains(key))
            .filter_map(|key| self.get(key))
    }

    /// The keys of all namespaces from `first` on, in order.
    pub(crate) fn entries_from<'a>(&'a self, first: &Key) -> impl Iterator<Item = &'a PackedEntry> + use<'a> {
        self.entries.range(Bound::Included(first))
    }

    /// The prefixes with a depth of their own, in order.
    pub fn depths(&self) -> impl Iterator<Item = (&KeyScope, HistoryDepth)> {
        self.depths.iter().map(|(scope, depth)| (scope, *depth))
    }

    /// The size of the store.
    pub fn counts(&self) -> KeyCounts {
        KeyCounts {
            keys: self.entries.len(),
            locks: self.held.len(),
            bytes: self.len,
            bytes_max: self.settings.size_max.get(),
            versions: self.history.len(),
            history_bytes: self.history_len,
        }
    }

    /// Whether the store contains no key, and no trace of one.
    pub fn is_empty(&self) -> bool {
        let has_no_gaps = self.lost.is_empty() && self.skipped.is_empty();
        self.entries.is_empty() && self.deletions.is_empty() && self.history.is_empty() && has_no_gaps
    }

    /// Returns whether the limit has changed.
    pub(crate) fn set_size_max(&mut self, size_max: StoreSize) -> bool {
        if self.settings.size_max == size_max {
            return false;
        }
        self.set_settings(Settings {
            size_max,
            len_when_limited: if self.len > size_max.get() { self.len } else { 0 },
            ..self.settings
        });
        true
    }

    pub(crate) fn len_when_limited(&self) -> u64 {
        self.settings.len_when_limited
    }

    /// Records the delay that a break would cause for a lease that holds a key.
    pub(crate) fn record_break_delay(&mut self, delay_ms: u64) {
        if delay_ms > self.longest_delay_ms() {
            self.set_settings(Settings {
                longest_delay_ms: delay_ms,
                ..self.settings
            });
        }
    }

    /// Delays all keys, as if each had been taken from the longest lease that has held one.
    pub(crate) fn delay_all(&mut self, now: LogTime) {
        let locks_from = now.plus_ms(self.longest_delay_ms());
        self.set_settings(Settings {
            locks_from,
            ..self.settings
        });
    }

    /// The end of [`KeyStore::delay_all`].
    pub(crate) fn locks_from(&self) -> LogTime {
        self.settings.locks_from
    }

    fn longest_delay_ms(&self) -> u64 {
        let default_ms = break_delay_ms(LeaseTtl::default().as_ms(), LockDelay::default());
        self.settings.longest_delay_ms.max(default_ms)
    }

    /// The number of held and of delayed keys in the group of a key.
    pub(crate) fn locks_beside(&self, key: &Key) -> usize {
        self.lock_usage.get(&self.group_of(key))
    }

    pub(crate) fn depth_rule(&self, scope: &KeyScope) -> Option<HistoryDepth> {
        self.depths.get(scope).copied()
    }

    pub(crate) fn delay(&self, key: &Key) -> Option<Delay> {
        self.delays.get(key).copied()
    }

    pub(crate) fn delay_shares(&self) -> &TokenShares {
        &self.delay_shares
    }

    /// The delays whose time is over at `now`, the oldest first.
    pub(crate) fn delays_over(&self, now: LogTime) -> impl Iterator<Item = &Key> {
        let over = self.delays_by_end.iter().take_while(move |(until, _)| *until <= now);
        over.map(|(_, key)| key)
    }
}

/// How long a key is delayed that was taken from a lease: its TTL on a clock that is 5 % slower, or its lock delay.
pub(crate) fn break_delay_ms(ttl_ms: u64, lock_delay: LockDelay) -> u64 {
    (ttl_ms * 21).div_ceil(20).max(lock_delay.as_ms())
}

/// The part of a map that is in a scope, and follows `after`.
fn within<'a, T: Clone>(
    map: &'a OrdMap<Key, T>,
    scope: &'a KeyScope,
    after: Option<&KeyName>,
) -> impl Iterator<Item = (&'a Key, &'a T)> + use<'a, T> {
    let rest = map.range::<_, Key>((start(scope, after), Bound::Unbounded));
    rest.take_while(|(key, _)| scope.contains(key))
}

fn start(scope: &KeyScope, after: Option<&KeyName>) -> Bound<Key> {
    let first = scope.first();
    match after {
        Some(after) if *after >= first.name => Bound::Excluded(Key::new(first.namespace, after.clone())),
        Some(_) | None => Bound::Included(first),
    }
}
