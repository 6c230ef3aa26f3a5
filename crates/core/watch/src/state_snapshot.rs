//! The whole state of a topic, for subscriptions that start or need a reset. Shared while it is being sent to any of
//! them.

use std::sync::{Arc, OnceLock, atomic::Ordering};

use bytes::Bytes;
use quorate_model::{Epoch, ResolvedInstance, Revision};

use crate::counters::Counters;

/// The encoded parts of a snapshot that are cached for all watchers that receive it at the same time: some MiB, which
/// is enough for the largest service. Parts beyond are encoded for each watcher.
const CACHED_PARTS_MAX: usize = 16;

/// The approximate memory for all snapshots that are being sent, without the instances, which the catalog shares: twice
/// the size of the largest catalog.
pub(crate) const WAITING_LEN_MAX: usize = 128 << 20;

/// Snapshots up to this size are always sent: even one for each stream only doubles the memory.
const SMALL_LEN: usize = 16 << 10;

/// The whole state of a topic at a revision.
#[derive(Debug)]
pub struct StateSnapshot {
    /// The epoch.
    pub epoch: Epoch,
    /// The revision.
    pub revision: Revision,
    /// The instances in the order of their keys.
    pub instances: Vec<ResolvedInstance>,
    parts: [OnceLock<SnapshotPart>; CACHED_PARTS_MAX],
    counters: Option<Arc<Counters>>,
    has_capacity: bool,
}

/// Encoded instances of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotPart {
    /// The encoded instances.
    pub bytes: Bytes,
    /// The number of instances.
    pub instances: usize,
}

// === impl StateSnapshot ===

impl StateSnapshot {
    /// Creates the state at a revision.
    pub fn new(epoch: Epoch, revision: Revision, instances: Vec<ResolvedInstance>) -> Self {
        Self {
            epoch,
            revision,
            instances,
            parts: Default::default(),
            counters: None,
            has_capacity: true,
        }
    }

    /// Returns whether the snapshot can be sent without a reserve.
    pub(crate) const fn has_capacity(&self) -> bool {
        self.has_capacity
    }

    /// Returns an encoded part. The first call for an index creates it with `encode`. Parts beyond the cache are
    /// encoded by every call.
    pub fn part(&self, index: usize, encode: impl FnOnce() -> SnapshotPart) -> SnapshotPart {
        let Some(cached) = self.parts.get(index) else {
            return encode();
        };
        let part = cached.get_or_init(|| {
            let part = encode();
            if let Some(counters) = &self.counters {
                counters.waiting_bytes.fetch_add(part.bytes.len(), Ordering::Relaxed);
            }
            part
        });
        part.clone()
    }

    /// Counts the snapshot among those that are being sent.
    pub(crate) fn counted(mut self, counters: &Arc<Counters>) -> Self {
        let len = self.list_len();
        let others = counters.waiting_bytes.fetch_add(len, Ordering::Relaxed);
        self.has_capacity = has_capacity_beside(len, others);
        self.counters = Some(Arc::clone(counters));
        self
    }

    /// The bytes of the list and of the cached parts.
    pub(crate) fn size(&self) -> usize {
        let cached = self.parts.iter().filter_map(OnceLock::get);
        self.list_len() + cached.map(|part| part.bytes.len()).sum::<usize>()
    }

    fn list_len(&self) -> usize {
        size_of_val(&*self.instances)
    }
}

/// Returns whether a snapshot of `len` bytes can be sent while others occupy `others` bytes. A single snapshot may have
/// any size.
const fn has_capacity_beside(len: usize, others: usize) -> bool {
    len <= SMALL_LEN || others <= WAITING_LEN_MAX
}

impl Drop for StateSnapshot {
    fn drop(&mut self) {
        if let Some(counters) = &self.counters {
            counters.waiting_bytes.fetch_sub(self.size(), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(byte: u8) -> SnapshotPart {
        SnapshotPart {
            bytes: vec![byte; 100].into(),
            instances: 1,
        }
    }

    #[test]
    fn first_parts_are_cached_and_later_ones_are_encoded_by_every_call() {
        let counters = Arc::default();
        let snapshot = StateSnapshot::new(Epoch::new(7), Revision::new(3), Vec::new()).counted(&counters);
        for index in 0..CACHED_PARTS_MAX {
            assert_eq!(snapshot.part(index, || part(1)), part(1));
            assert_eq!(snapshot.part(index, || part(2)), part(1));
        }
        let waiting = || counters.waiting_bytes.load(Ordering::Relaxed);
        assert_eq!(waiting(), CACHED_PARTS_MAX * 100);
        assert_eq!(snapshot.part(CACHED_PARTS_MAX, || part(1)), part(1));
        assert_eq!(snapshot.part(CACHED_PARTS_MAX, || part(2)), part(2));
        assert_eq!(waiting(), CACHED_PARTS_MAX * 100);
        drop(snapshot);
        assert_eq!(waiting(), 0);
    }

    #[test]
    fn only_large_snapshots_are_refused_when_memory_is_used_up() {
        assert!(
            has_capacity_beside(usize::MAX, 0),
            "a single snapshot may have any size"
        );
        assert!(has_capacity_beside(SMALL_LEN + 1, WAITING_LEN_MAX));
        assert!(!has_capacity_beside(SMALL_LEN + 1, WAITING_LEN_MAX + 1));
        assert!(has_capacity_beside(SMALL_LEN, usize::MAX));
    }

    #[test]
    fn unread_snapshots_leave_memory_to_watchers_with_other_permissions() {
        let hub = crate::Hub::new(crate::Limits::default(), Arc::new(crate::tests::ManualClock::default()));
        let deliver = |pattern: &str, has_capacity: bool| {
            let mut snapshot = StateSnapshot::new(Epoch::new(7), Revision::new(3), Vec::new());
            snapshot.has_capacity = has_capacity;
            snapshot.part(0, || SnapshotPart {
                bytes: vec![0; WAITING_LEN_MAX / 2].into(),
                instances: 1,
            });
            let readable = quorate_model::ReadableServices::matching([pattern.parse().unwrap()]);
            hub.deliver(Arc::new(snapshot), readable)
        };
        let _unread = deliver("a/*", true).unwrap();
        let later = ["a/*", "b/*", "b/*", "c/*", "d/*"].map(|pattern| deliver(pattern, false));
        assert_eq!(later.map(|it| it.is_some()), [false, true, false, true, false]);
    }
}
