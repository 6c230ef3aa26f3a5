//! Counters of the hub, for operators. Tests also check with them that no change is encoded or evaluated twice.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use quorate_model::Revision;

use crate::ProxyCounts;

/// The state of the hub, for operators.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HubStatus {
    /// Open streams.
    pub sessions: usize,
    /// The subscriptions of all streams.
    pub subscriptions: usize,
    /// Distinct combinations of scope and filter that are watched.
    pub topics: usize,
    /// Changes in the history, from which watchers can resume.
    pub kept_changes: usize,
    /// Their approximate size in bytes.
    pub kept_bytes: usize,
    /// The revision after which the history is complete.
    pub kept_from: Revision,
    /// Changes since the start.
    pub changes: u64,
    /// How often a change was encoded.
    pub encodes: u64,
    /// How often a filter was evaluated for a change.
    pub evaluations: u64,
    /// How often a change woke a session.
    pub wakes: u64,
    /// How often a subscription received the whole state after its start.
    pub resets: u64,
    /// The bytes of state snapshots that are being sent to watchers.
    pub waiting_bytes: usize,
    /// The streams of xDS clients, which also count as sessions.
    pub proxies: ProxyCounts,
}

/// The counters of a hub.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) changes: AtomicU64,
    pub(crate) encodes: AtomicU64,
    pub(crate) evaluations: AtomicU64,
    pub(crate) wakes: AtomicU64,
    pub(crate) resets: AtomicU64,
    pub(crate) sessions: AtomicUsize,
    pub(crate) subscriptions: AtomicUsize,
    pub(crate) waiting_bytes: AtomicUsize,
    /// The approximate size of the logs of all topics, in bytes.
    pub(crate) topics_len: AtomicUsize,
}

// === impl Counters ===

impl Counters {
    pub(crate) fn add(counter: &AtomicU64, count: usize) {
        counter.fetch_add(count as u64, Ordering::Relaxed);
    }

    pub(crate) fn get(counter: &AtomicU64) -> u64 {
        counter.load(Ordering::Relaxed)
    }
}
