//! The part of the stream memory that slow readers cannot occupy.
//!
//! The speed of a client is unknown before it reads. So any host may use the reserve until one of its messages is
//! preempted. After that, the host waits for the main pool, where slow readers keep their streams.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_registry::{CallerKey, CallerLimit, LimitReports, Share, Shares};
use tokio::time::Instant;

use crate::unread::{Recipient, lock};

/// A caller with this many bytes gets no more of the reserve: about four of the longest values.
const LEN_PER_CALLER: usize = 2 << 20;

/// Enough for a state of 15 MB at 400 kbit/s, whose transfer another preemption would restart.
pub(super) const EXCLUSION_TIME: Duration = Duration::from_secs(300);

/// Limits the exclusions to about 2 MiB. Further hosts may be preempted repeatedly.
const EXCLUDED_HOSTS_MAX: usize = 16_384;

/// Has no port, because a preempted client may connect again.
type Host = (CallerKey, Option<IpAddr>);

#[derive(Debug)]
pub(super) struct Reserve {
    len_max: usize,
    shares: Arc<Shares>,
    excluded_at: Mutex<HashMap<Host, Instant>>,
}

// === impl Reserve ===

impl Reserve {
    pub(super) fn new(len_max: usize, reports: Arc<LimitReports>) -> Self {
        Self {
            len_max,
            shares: Arc::new(Shares::new(CallerLimit::UnreadResponses, len_max, reports)),
            excluded_at: Mutex::default(),
        }
    }

    /// Whether only the messages of other callers can keep `recipient` from getting `len` bytes.
    pub(super) fn admits(&self, recipient: Recipient, len: usize) -> bool {
        let used = self.shares.used_by(recipient.caller);
        let excluded_at = lock(&self.excluded_at).get(&host_of(recipient)).copied();
        used < LEN_PER_CALLER && used + len <= self.len_max && excluded_at.is_none_or(has_expired)
    }

    pub(super) fn acquire(&self, caller: CallerKey, len: usize) -> Option<Share> {
        self.shares.acquire_unreported(caller, len).ok()
    }

    pub(super) fn exclude(&self, recipient: Recipient) {
        let mut excluded_at = lock(&self.excluded_at);
        if excluded_at.len() < EXCLUDED_HOSTS_MAX {
            excluded_at.insert(host_of(recipient), Instant::now());
        }
    }

    pub(super) fn remove_expired_exclusions(&self) {
        lock(&self.excluded_at).retain(|_, at| !has_expired(*at));
    }
}

fn host_of(recipient: Recipient) -> Host {
    (recipient.caller, recipient.address.map(|address| address.ip()))
}

fn has_expired(excluded_at: Instant) -> bool {
    excluded_at.elapsed() >= EXCLUSION_TIME
}
