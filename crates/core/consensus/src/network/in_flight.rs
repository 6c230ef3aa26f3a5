//! The requests on a replication stream that have no response yet.
//!
//! openraft applies a response to every later request that ends at the same log id, and concludes that the peer still
//! followed when the *last* of them was sent. That conclusion is wrong. Example: a leader hangs, resumes, and sends a
//! request without entries. It would match that request with a response from before the hang, when the peer still
//! followed. So a deposed leader could confirm reads that miss writes which the new leader has acknowledged. Therefore
//! such a response is withheld until the last of these requests has its own response; the peer responds to each of
//! them, in order.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicBool, Ordering},
};

use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use parking_lot::{Mutex, MutexGuard};

use crate::type_config::{LogId, TypeConfig};

/// The last log id of each request without a response, in order.
///
/// Their number is limited by raft and the flow control of the connection. Raft registers a request when it hands it
/// out, and its runtime has one thread: no response is processed between that and `note`.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    ends: Mutex<VecDeque<Option<LogId>>>,
    allows_notices: AtomicBool,
}

// === impl InFlight ===

impl InFlight {
    /// Records that the peer accepts [commit notices](super::commit_notices).
    pub(super) fn allow_notices(&self) {
        self.allows_notices.store(true, Ordering::Relaxed);
    }

    /// Records a request that is about to be sent. Returns whether to send it as a commit notice.
    pub(super) fn note(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let last = request.entries.last().map(|entry| entry.log_id);
        let mut ends = self.ends();
        // Raft would apply an outstanding response to the notice as well.
        let is_notice = last.is_none() && ends.is_empty() && self.allows_notices.load(Ordering::Relaxed);
        if !is_notice {
            ends.push_back(last.or(request.prev_log_id));
        }
        is_notice
    }

    /// Whether every request has a response.
    pub(super) fn is_empty(&self) -> bool {
        self.ends().is_empty()
    }

    /// Records the response to the oldest request. Returns whether it must be withheld from raft, which would also
    /// apply it to the next request.
    pub(super) fn is_ambiguous(&self, response: &StreamAppendResult<TypeConfig>) -> bool {
        let mut ends = self.ends();
        ends.pop_front();
        match (response, ends.front()) {
            (Ok(acknowledged), Some(next)) => next <= acknowledged,
            (Ok(_), None) | (Err(_), _) => false,
        }
    }

    fn ends(&self) -> MutexGuard<'_, VecDeque<Option<LogId>>> {
        self.ends.lock()
    }
}

#[cfg(test)]
mod tests {
    use openraft::{EntryPayload, raft::StreamAppendError};

    use super::*;
    use crate::type_config::{Entry, LeaderId, Vote};

    fn id(index: u64) -> LogId {
        LogId::new(leader(), index)
    }

    fn leader() -> LeaderId {
        LeaderId { term: 3, node_id: 1 }
    }

    /// A request with the entries after `prev` up to `last`.
    fn request(prev: u64, last: u64) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: Vote::new_committed(3, 1),
            prev_log_id: Some(id(prev)),
            entries: (prev + 1..=last).map(blank).collect(),
            leader_commit: None,
        }
    }

    fn blank(index: u64) -> Entry {
        Entry {
            log_id: id(index),
            payload: EntryPayload::Blank.into(),
        }
    }

    fn sent(requests: &[(u64, u64)]) -> InFlight {
        let in_flight = InFlight::default();
        for (prev, last) in requests {
            in_flight.note(&request(*prev, *last));
        }
        in_flight
    }

    #[test]
    fn response_is_withheld_while_a_later_request_ends_at_the_same_entry() {
        let in_flight = sent(&[(5, 8), (8, 8), (8, 8), (8, 9)]);
        assert!(
            in_flight.is_ambiguous(&Ok(Some(id(8)))),
            "raft would apply the response to the following empty request"
        );
        assert!(in_flight.is_ambiguous(&Ok(Some(id(8)))));
        assert!(
            !in_flight.is_ambiguous(&Ok(Some(id(8)))),
            "the response to the last of these requests was withheld"
        );
        assert!(!in_flight.is_ambiguous(&Ok(Some(id(9)))));
        assert!(in_flight.is_empty());
    }

    #[test]
    fn responses_to_requests_with_different_ends_are_not_withheld() {
        let in_flight = sent(&[(5, 8), (8, 10), (10, 11)]);
        for last in [8, 10, 11] {
            assert!(!in_flight.is_ambiguous(&Ok(Some(id(last)))));
        }
    }

    #[test]
    fn empty_request_is_a_notice_only_if_accepted_and_no_response_is_outstanding() {
        assert!(!InFlight::default().note(&request(8, 8)));
        let in_flight = InFlight::default();
        in_flight.allow_notices();
        assert!(in_flight.note(&request(8, 8)));
        assert!(in_flight.is_empty());
        assert!(!in_flight.note(&request(8, 9)));
        assert!(!in_flight.note(&request(9, 9)));
        assert!(in_flight.is_ambiguous(&Ok(Some(id(9)))));
    }

    #[test]
    fn errors_are_not_withheld() {
        let in_flight = sent(&[(5, 8), (8, 8)]);
        assert!(!in_flight.is_ambiguous(&Err(StreamAppendError::Conflict(id(5)))));
    }
}
