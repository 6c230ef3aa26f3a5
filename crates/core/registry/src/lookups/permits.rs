//! The limits of concurrent lists of callers.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::FairQueue;

/// Lists that are merged at a time. Each holds a page of every member, of less than 1 MiB.
pub(super) const MERGES_MAX: usize = 16;

/// Those of one caller while others list callers as well, so that few of its scans are ahead of theirs.
const CALLER_MERGES_BUSY_MAX: usize = 4;

/// Scans of the records at a time. Together they take one processor at most, and rarely hold the lock of the lookups.
const SCANS_MAX: usize = 1;

/// Limits the work for lists of callers.
#[derive(Debug)]
pub(crate) struct CallerListPermits {
    pub(super) merges: Arc<FairQueue>,
    pub(super) scans: Arc<Semaphore>,
}

impl Default for CallerListPermits {
    fn default() -> Self {
        Self {
            merges: Arc::new(FairQueue::new(MERGES_MAX, CALLER_MERGES_BUSY_MAX)),
            scans: Arc::new(Semaphore::new(SCANS_MAX)),
        }
    }
}
