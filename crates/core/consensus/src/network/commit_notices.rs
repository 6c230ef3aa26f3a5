//! Commit notices: requests on a replication stream that only announce the commit index, and get no response unless
//! they fail. The response would repeat the previous one, and wake the leader for each follower and write.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use parking_lot::{Mutex, MutexGuard};

/// The response metadata with which a follower accepts notices. A leader of 0.4.0 waits for it.
pub(super) const ACCEPTED: &str = "quorate-commit-notices";

/// The number of requests on a stream of the leader whose responses are outstanding.
#[derive(Debug, Clone, Default)]
pub(super) struct SentRequests(Arc<AtomicUsize>);

impl SentRequests {
    pub(super) fn push(&self, is_notice: bool) {
        self.0.fetch_add(usize::from(!is_notice), Ordering::Relaxed);
    }

    /// Records a response. That to a failed notice was not counted.
    pub(super) fn finish(&self) {
        self.0
            .update(Ordering::Relaxed, Ordering::Relaxed, |count| count.saturating_sub(1));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }
}

/// For each request that raft is processing on a follower, whether it is a notice. Raft limits their number.
#[derive(Debug, Clone, Default)]
pub(super) struct ReceivedRequests(Arc<Mutex<VecDeque<bool>>>);

impl ReceivedRequests {
    pub(super) fn push(&self, is_notice: bool) {
        self.lock().push_back(is_notice);
    }

    /// Removes the oldest request, and returns whether the leader needs its result.
    pub(super) fn finish(&self, has_succeeded: bool) -> bool {
        let is_notice = self.lock().pop_front().unwrap_or_default();
        !(is_notice && has_succeeded)
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<bool>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_successful_notices_get_no_response() {
        let received = ReceivedRequests::default();
        for is_notice in [false, true, false, true] {
            received.push(is_notice);
        }
        let responds = [true, true, true, false].map(|has_succeeded| received.finish(has_succeeded));
        assert_eq!(responds, [true, false, true, true]);
    }
}
