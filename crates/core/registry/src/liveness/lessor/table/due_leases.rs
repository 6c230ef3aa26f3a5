//! The leases that seem to have lapsed. Tokens take turns, so that the mass lapse of one keeps no lock of another held.

use std::collections::{BTreeMap, VecDeque};

use quorate_model::{LeaseId, TokenId};

/// Stands for the token of a lease, and fits into the padding of its entry in the table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TokenTag([u8; 2]);

/// Yields the newest lease of each token in turn. So a burst does not delay the later lapses of its own token either.
#[derive(Debug, Default)]
pub(super) struct DueLeases {
    /// No queue is empty.
    queues: BTreeMap<TokenTag, Vec<LeaseId>>,
    turns: VecDeque<TokenTag>,
}

// === impl TokenTag ===

impl TokenTag {
    pub(super) fn of(token: Option<TokenId>) -> Self {
        let [low, high, ..] = token.map_or(0, TokenId::get).to_le_bytes();
        Self([low, high])
    }
}

// === impl DueLeases ===

impl DueLeases {
    pub(super) fn push(&mut self, token: TokenTag, id: LeaseId) {
        let queue = self.queues.entry(token).or_default();
        if queue.is_empty() {
            self.turns.push_back(token);
        }
        queue.push(id);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }
}

impl Iterator for DueLeases {
    type Item = LeaseId;

    fn next(&mut self) -> Option<LeaseId> {
        let token = self.turns.pop_front()?;
        let queue = self.queues.get_mut(&token)?;
        let id = queue.pop();
        if queue.is_empty() {
            self.queues.remove(&token);
        } else {
            self.turns.push_back(token);
        }
        id
    }
}
