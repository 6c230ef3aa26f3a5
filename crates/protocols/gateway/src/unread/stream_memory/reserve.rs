//! The part of the stream memory that slow readers cannot occupy.
//!
//! The speed of a client is unknown before it reads. So any host may use the reserve until one of its messages is
//! preempted. After that, the host can use only the main pool for a time, where slow readers keep their streams.

use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_registry::{CallerKey, CallerLimit, LimitReports, Shares};
use tokio::time::Instant;

use crate::unread::Recipient;

/// A caller with this many bytes gets no more of the reserve: about four of the longest values.
const LEN_PER_CALLER: usize = 2 << 20;

/// The first exclusion of a host ends while its next message waits, because the host may have been slow only briefly.
const EXCLUSION_MIN: Duration = Duration::from_secs(20);

/// Each further exclusion is longer by this factor.
const EXCLUSION_GROWTH: u32 = 4;

/// Enough for a state of 16 MB at 400 kbit/s, whose transfer another preemption would restart.
const EXCLUSION_MAX: Duration = Duration::from_secs(320);

/// Limits the exclusions to about 3 MiB. Further hosts may be preempted without a pause.
const EXCLUDED_HOSTS_MAX: usize = 16_384;

/// Has no port, because a preempted client may connect again.
type Host = (CallerKey, Option<IpAddr>);

#[derive(Debug)]
pub(super) struct Reserve {
    len_max: usize,
    pub(super) shares: Arc<Shares>,
    exclusions: Mutex<HashMap<Host, Exclusion>>,
}

#[derive(Debug, Clone, Copy)]
struct Exclusion {
    began: Instant,
    duration: Duration,
}

// === impl Reserve ===

impl Reserve {
    pub(super) fn new(len_max: usize, reports: Arc<LimitReports>) -> Self {
        Self {
            len_max,
            shares: Arc::new(Shares::new(CallerLimit::UnreadResponses, len_max, reports)),
            exclusions: Mutex::default(),
        }
    }

    /// Whether only the messages of other callers can keep `recipient` from getting `len` bytes.
    pub(super) fn admits(&self, recipient: Recipient, len: usize) -> bool {
        let used = self.shares.used_by(recipient.caller);
        let exclusion = self.exclusions.lock().get(&host_of(recipient)).copied();
        used < LEN_PER_CALLER && used + len <= self.len_max && exclusion.is_none_or(Exclusion::has_ended)
    }

    pub(super) fn exclude(&self, recipient: Recipient) {
        let (host, began) = (host_of(recipient), Instant::now());
        let mut exclusions = self.exclusions.lock();
        let duration = match exclusions.get(&host) {
            Some(last) if last.has_ended() => EXCLUSION_MAX.min(last.duration * EXCLUSION_GROWTH),
            None if exclusions.len() < EXCLUDED_HOSTS_MAX => EXCLUSION_MIN,
            Some(_) | None => return,
        };
        exclusions.insert(host, Exclusion { began, duration });
    }

    pub(super) fn forget_old_exclusions(&self) {
        self.exclusions
            .lock()
            .retain(|_, exclusion| exclusion.began.elapsed() < exclusion.duration + EXCLUSION_MAX);
    }
}

// === impl Exclusion ===

impl Exclusion {
    fn has_ended(self) -> bool {
        self.began.elapsed() >= self.duration
    }
}

fn host_of(recipient: Recipient) -> Host {
    (recipient.caller, recipient.address.map(|address| address.ip()))
}
