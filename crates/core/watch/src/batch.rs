//! Changes that all watchers share, encoded at most once.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use quorate_model::keys::KeyVersion;
use quorate_model::{Epoch, GuardChange, GuardNotice, InstanceChange, InstanceKey, ResolvedInstance, Revision};

use crate::counters::Counters;

/// The approximate size of a batch without its items, including the head of its message and allocator overhead.
const BATCH_OVERHEAD_LEN: usize = 300;

/// The approximate size of an instance without its specification, including its encoded form.
pub(crate) const INSTANCE_OVERHEAD_LEN: usize = 400;

/// An encoding of changes. Each kind of stream has its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Events of the `quorate.registry.v1` contract.
    Grpc,
}

/// The changes of one revision that match a topic.
#[derive(Debug)]
pub struct Batch {
    /// The epoch.
    pub epoch: Epoch,
    /// The revision.
    pub revision: Revision,
    /// Instance changes in the order of their keys, followed by guard changes.
    pub items: Box<[Item]>,
    /// The encoded messages without the parts that differ between subscriptions, created on first use.
    messages: [OnceLock<Box<[MessageChunks]>>; Format::COUNT],
}

/// The bytes of one message, in shared chunks.
pub type MessageChunks = Arc<[Bytes]>;

/// A change, as the filter of a topic sees it.
#[derive(Debug, Clone)]
pub enum Item {
    /// An instance was added, has changed, or matches the filter now.
    Put(Arc<SharedChange>),
    /// An instance was removed, or no longer matches the filter.
    Deleted(Arc<SharedChange>),
    /// A guard was raised or dropped.
    Guard(Arc<SharedGuardChange>),
}

/// An instance change with its cached encodings.
#[derive(Debug)]
pub struct SharedChange {
    change: InstanceChange,
    put: EncodingCache,
    deleted: EncodingCache,
    len: usize,
}

/// A guard change with its cached encodings.
#[derive(Debug)]
pub struct SharedGuardChange {
    change: GuardChange,
    encoded: EncodingCache,
    without_counts: OnceLock<Arc<Self>>,
}

/// The encodings of a change in each format, created on first use. They are boxed because most changes are never
/// encoded.
#[derive(Debug, Default)]
struct EncodingCache([OnceLock<Box<Bytes>>; Format::COUNT]);

/// The approximate size of a change in bytes.
pub(crate) fn change_len(change: &InstanceChange) -> usize {
    let len = |instance: &ResolvedInstance| instance.spec().encoded_len() + INSTANCE_OVERHEAD_LEN;
    match (&change.before, &change.after) {
        // Only the effective state has changed, because of an override or a guard.
        (Some(before), Some(after)) if Arc::ptr_eq(&before.instance, &after.instance) => len(after),
        // This change may hold the last reference to either instance.
        (before, after) => before.iter().chain(after).map(len).sum(),
    }
}

// === impl Format ===

impl Format {
    const COUNT: usize = 1;

    const fn index(self) -> usize {
        match self {
            Self::Grpc => 0,
        }
    }
}

// === impl Batch ===

impl Batch {
    pub(crate) fn new(epoch: Epoch, revision: Revision, items: Vec<Item>) -> Self {
        Self {
            epoch,
            revision,
            items: items.into(),
            messages: Default::default(),
        }
    }

    /// Returns the messages that all subscriptions share. The first call creates them with `encode`.
    ///
    /// They are cached as long as the batch exists, so `encode` should reuse the bytes of the changes and not copy
    /// them.
    pub fn messages(&self, format: Format, encode: impl FnOnce(&Self) -> Vec<MessageChunks>) -> &[MessageChunks] {
        self.messages[format.index()].get_or_init(|| encode(self).into())
    }

    /// The approximate size in bytes, without the changes: those are shared by all topics.
    pub(crate) fn len(&self) -> usize {
        BATCH_OVERHEAD_LEN + self.items.len() * (size_of::<Item>() + size_of::<Bytes>())
    }
}

// === impl EncodingCache ===

impl EncodingCache {
    fn get(&self, format: Format, counters: &Counters, encode: impl FnOnce() -> Bytes) -> &Bytes {
        self.0[format.index()].get_or_init(|| {
            counters.encodes.add(1);
            Box::new(encode())
        })
    }
}

// === impl SharedChange ===

impl SharedChange {
    pub(crate) fn new(change: InstanceChange) -> Self {
        Self {
            len: change_len(&change),
            change,
            put: EncodingCache::default(),
            deleted: EncodingCache::default(),
        }
    }

    pub(crate) fn change(&self) -> &InstanceChange {
        &self.change
    }

    /// The approximate size in bytes.
    pub(crate) fn len(&self) -> usize {
        self.len
    }
}

// === impl SharedGuardChange ===

impl SharedGuardChange {
    pub(crate) fn new(change: GuardChange) -> Self {
        Self {
            change,
            encoded: EncodingCache::default(),
            without_counts: OnceLock::new(),
        }
    }

    pub(crate) fn change(&self) -> &GuardChange {
        &self.change
    }

    /// The change for watchers that may not read all services of its scope. It is created once for all their topics.
    pub(crate) fn without_counts(&self) -> Arc<Self> {
        let create = || {
            let raised = self.change.raised.map(|notice| GuardNotice {
                suspect: 0,
                leased: 0,
                ..notice
            });
            Arc::new(Self::new(GuardChange {
                scope: self.change.scope.clone(),
                services: Vec::new(),
                raised,
            }))
        };
        Arc::clone(self.without_counts.get_or_init(create))
    }
}

// === impl Item ===

impl Item {
    /// A change without a filter.
    pub(crate) fn of(shared: &Arc<SharedChange>) -> Self {
        match shared.change.after {
            Some(_) => Self::Put(Arc::clone(shared)),
            None => Self::Deleted(Arc::clone(shared)),
        }
    }

    /// The added or changed instance, if this is one.
    pub fn put(&self) -> Option<&ResolvedInstance> {
        match self {
            Self::Put(shared) => shared.change.after.as_ref(),
            Self::Deleted(_) | Self::Guard(_) => None,
        }
    }

    /// The key of the removed instance, if this is one.
    pub fn deleted(&self) -> Option<&InstanceKey> {
        match self {
            Self::Deleted(shared) => Some(shared.change.key()),
            Self::Put(_) | Self::Guard(_) => None,
        }
    }

    /// The old and the new value of the instance, if this is the change of one.
    pub fn instance(&self) -> Option<&InstanceChange> {
        match self {
            Self::Put(shared) | Self::Deleted(shared) => Some(&shared.change),
            Self::Guard(_) => None,
        }
    }

    /// The guard change, if this is one.
    pub fn guard(&self) -> Option<&GuardChange> {
        match self {
            Self::Guard(shared) => Some(&shared.change),
            Self::Put(_) | Self::Deleted(_) => None,
        }
    }

    /// Returns the encoded change. The first call creates it with `encode`.
    pub(crate) fn bytes(&self, format: Format, counters: &Counters, encode: impl FnOnce(&Self) -> Bytes) -> &Bytes {
        let encoded = match self {
            Self::Put(shared) => &shared.put,
            Self::Deleted(shared) => &shared.deleted,
            Self::Guard(shared) => &shared.encoded,
        };
        encoded.get(format, counters, || encode(self))
    }
}
/// The approximate memory of changes in bytes.
pub(crate) fn key_changes_len(changes: &[KeyVersion]) -> usize {
    changes.iter().map(KeyVersion::size).sum()
}
