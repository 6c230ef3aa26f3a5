//! The limits of the hub, each with its reason.

/// The limits of the hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Changes in the history, from which watchers can resume: some seconds at the highest write rate of a cluster,
    /// about an hour at a common one.
    pub ring_changes_max: usize,
    /// The approximate size of the history in bytes.
    pub ring_bytes_max: usize,
    /// The approximate size of the history of keys in bytes: some dozens of the largest values.
    pub key_bytes_max: usize,
    /// Open streams. Each also costs its transport some KiB.
    pub sessions_max: usize,
    /// Subscriptions of one stream. A client that needs more can watch prefixes or the namespace.
    pub subscriptions_max: usize,
    /// Distinct combinations of scope and filter. Each stores its filter, which is at most 8 KiB, and evaluates every
    /// change of its services. One caller gets three quarters of them: 50,000.
    pub topics_max: usize,
}

// === impl Limits ===

impl Limits {
    /// The size of all topic logs in bytes: enough for three copies of each change. Watchers that use more distinct
    /// filters shorten the history for all; without a limit, one stream could cause a thousand logs.
    pub(crate) const fn topics_len_max(self) -> usize {
        self.ring_changes_max.saturating_mul(512)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            ring_changes_max: 100_000,
            ring_bytes_max: 16 << 20,
            key_bytes_max: 32 << 20,
            sessions_max: 10_000,
            subscriptions_max: quorate_model::limits::SUBSCRIPTIONS_PER_STREAM_MAX,
            topics_max: 66_666,
        }
    }
}
