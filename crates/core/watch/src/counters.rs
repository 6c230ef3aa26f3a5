//! Counters of the hub, for operators. Tests also check with them that no change is encoded or evaluated twice.

use std::sync::atomic::AtomicUsize;

use quorate_model::{Counter, Revision};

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

/// The numbers of all xDS streams of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProxyCounts {
    /// Open streams.
    pub streams: usize,
    /// Those whose client lacks a resource because it has rejected the response.
    pub rejecting: usize,
}

/// The counters of a hub.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) declared: quorate_model::Counters,
    pub(crate) changes: Counter,
    pub(crate) encodes: Counter,
    pub(crate) evaluations: Counter,
    pub(crate) wakes: Counter,
    pub(crate) resets: Counter,
    pub(crate) sessions: AtomicUsize,
    pub(crate) subscriptions: AtomicUsize,
    pub(crate) waiting_bytes: AtomicUsize,
    /// The approximate size of the logs of all topics, in bytes.
    pub(crate) topics_len: AtomicUsize,
}

// === impl Counters ===

impl Counters {
    pub(crate) fn new() -> Self {
        let declared = quorate_model::Counters::default();
        Self {
            changes: declared.declare("quorate_watch_changes_total", "Changes of registered instances"),
            encodes: declared.declare(
                "quorate_watch_encodes_total",
                "Times that a change was encoded for watches",
            ),
            wakes: declared.declare("quorate_watch_wakes_total", "Times that a change woke a watch stream"),
            resets: declared.declare(
                "quorate_watch_resets_total",
                "Times that a watch received a new state snapshot",
            ),
            declared,
            ..Self::default()
        }
    }
}
