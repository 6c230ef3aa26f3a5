//! Assigns member ids to joining processes.

use imbl::OrdMap;
use quorate_model::{JoinNonce, MemberId, limits};

/// The last member id, and the nonces of the most recent joins.
///
/// Only [`limits::JOIN_NONCES_MAX`] nonces are stored; the one with the lowest id is evicted first. A join that is
/// retried after that many others gets a second id, and the first one stays unused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MemberIds {
    /// The highest id assigned so far.
    last: MemberId,
    /// Ids ascend with time, so that the first entry is the oldest.
    nonces: OrdMap<MemberId, JoinNonce>,
}

impl MemberIds {
    /// Creates a table without nonces. The highest id assigned so far is `last`.
    pub(crate) fn new(last: MemberId) -> Self {
        Self {
            last,
            nonces: OrdMap::new(),
        }
    }

    pub(crate) fn last(&self) -> MemberId {
        self.last
    }

    pub(crate) fn nonces(&self) -> &OrdMap<MemberId, JoinNonce> {
        &self.nonces
    }

    /// Returns the id of `nonce`. A linear search is enough: joins are rare, and the nonces are few.
    pub(crate) fn find(&self, nonce: JoinNonce) -> Option<MemberId> {
        self.nonces
            .iter()
            .find(|(_, stored)| **stored == nonce)
            .map(|(id, _)| *id)
    }

    /// Assigns `id`, the highest so far, to `nonce`. Returns the evicted entry, if any.
    pub(crate) fn add(&mut self, id: MemberId, nonce: JoinNonce) -> Option<(MemberId, JoinNonce)> {
        self.last = id;
        self.nonces.insert(id, nonce);
        if self.nonces.len() <= limits::JOIN_NONCES_MAX {
            return None;
        }
        let (oldest, _) = *self.nonces.get_min()?;
        self.nonces.remove_with_key(&oldest)
    }

    /// Moves `id` from the nonce `reserved` to `nonce`. Returns false if it belongs to another nonce, or if `nonce`
    /// already has an id.
    pub(crate) fn reassign(&mut self, id: MemberId, reserved: JoinNonce, nonce: JoinNonce) -> bool {
        let is_valid = self.nonces.get(&id) == Some(&reserved) && self.find(nonce).is_none();
        if is_valid {
            self.nonces.insert(id, nonce);
        }
        is_valid
    }

    /// Restores an entry from a snapshot. Returns false if the id or the nonce exists already, if the id was never
    /// assigned, or if there are too many entries.
    pub(crate) fn restore(&mut self, id: MemberId, nonce: JoinNonce) -> bool {
        let is_valid = id <= self.last && self.find(nonce).is_none() && self.nonces.len() < limits::JOIN_NONCES_MAX;
        is_valid && self.nonces.insert(id, nonce).is_none()
    }
}
