//! Packs the writes of a batch into log entries.

use std::collections::HashSet;

use quorate_model::{InstanceKey, RequestKey, Revision, TokenId, envelope::EncodeError, limits};
use quorate_state::{Authorization, Command, Mutation, Sender};

/// The mutations of one log entry, with their positions in the request.
pub(crate) type Entry = Vec<(u32, Mutation)>;

/// The limits of one log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Packer {
    /// Total bytes of the items, as [`Mutation::encoded_len`] counts them.
    items_len_max: usize,
    /// Number of items.
    items_max: usize,
}

/// The log entries of a batch.
#[derive(Debug, Default)]
pub(crate) struct PackedBatch {
    /// Groups of entries that are proposed together. A wave has at most one mutation of each instance, so its entries
    /// may reach the log in any order. Waves are proposed one after the other, so that mutations of one instance keep
    /// their order.
    pub(crate) waves: Vec<Vec<Entry>>,
    /// The positions of items that do not fit in a log entry, and their lengths in bytes.
    pub(crate) too_large: Vec<(u32, usize)>,
}

/// The wave that is being filled.
#[derive(Default)]
struct Wave {
    entries: Vec<Entry>,
    /// Bytes of the last entry.
    len: usize,
}

// === impl Packer ===

impl Packer {
    /// The limits for a command of `command_len_max` bytes with this key.
    pub(crate) fn new(key: Option<RequestKey>, command_len_max: usize) -> Result<Self, EncodeError> {
        // The count of a long list takes two more bytes, and the length of the authorization is at its maximum.
        let longest = Authorization {
            rules: Some(Revision::new(u64::MAX)),
            sender: Some(Sender::Token(TokenId::from_random(u64::MAX))),
            ..Authorization::default()
        };
        let empty = Command::Batch { key, items: Vec::new() };
        let frame_len = empty.encode_authorized(longest)?.len() + 2;
        Ok(Self {
            items_len_max: command_len_max.saturating_sub(frame_len),
            items_max: limits::BATCH_ITEMS_MAX,
        })
    }

    /// Packs items greedily and in order.
    pub(crate) fn pack(self, items: impl IntoIterator<Item = (u32, Mutation)>) -> PackedBatch {
        let mut packed = PackedBatch::default();
        let mut wave = Wave::default();
        let items = items.into_iter();
        let mut in_wave = HashSet::<InstanceKey>::with_capacity(items.size_hint().0);
        for (position, mutation) in items {
            let len = mutation.encoded_len();
            if len > self.items_len_max {
                packed.too_large.push((position, len));
                continue;
            }
            if let Some(repeated) = in_wave.replace(mutation.key().clone()) {
                in_wave = HashSet::from([repeated]);
                packed.waves.push(std::mem::take(&mut wave).entries);
            }
            wave.push(self, position, mutation, len);
        }
        if !wave.entries.is_empty() {
            packed.waves.push(wave.entries);
        }
        packed
    }
}

// === impl Wave ===

impl Wave {
    fn push(&mut self, packer: Packer, position: u32, mutation: Mutation, len: usize) {
        match self.entries.last_mut() {
            Some(entry) if self.len + len <= packer.items_len_max && entry.len() < packer.items_max => {
                self.len += len;
                entry.push((position, mutation));
            }
            Some(_) | None => {
                self.len = len;
                self.entries.push(vec![(position, mutation)]);
            }
        }
    }
}
