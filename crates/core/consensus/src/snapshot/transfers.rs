//! The progress of the snapshots that this member sends.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use quorate_model::MemberId;

/// The latest transfer to each member.
#[derive(Debug, Default)]
pub(crate) struct SnapshotTransfers(Mutex<BTreeMap<u64, Weak<Transfer>>>);

/// A transfer, which is listed until it is dropped.
#[derive(Debug)]
pub(crate) struct Transfer {
    chunks: u64,
    sent: AtomicU64,
}

// === impl SnapshotTransfers ===

impl SnapshotTransfers {
    pub(crate) fn begin(&self, target: u64, chunks: u64) -> Arc<Transfer> {
        let sent = AtomicU64::new(0);
        let transfer = Arc::new(Transfer { chunks, sent });
        let mut all = self.0.lock();
        all.retain(|_, other| other.strong_count() > 0);
        all.insert(target, Arc::downgrade(&transfer));
        transfer
    }

    pub(crate) fn percentages(&self) -> BTreeMap<MemberId, u32> {
        let all = self.0.lock();
        let running = all.iter().filter_map(|(id, transfer)| {
            let transfer = transfer.upgrade()?;
            let percent = (transfer.sent.load(Ordering::Relaxed) * 100).checked_div(transfer.chunks)?;
            Some((MemberId::try_from(*id).ok()?, u32::try_from(percent).ok()?))
        });
        running.collect()
    }
}

// === impl Transfer ===

impl Transfer {
    pub(crate) fn note_chunk(&self) {
        self.sent.fetch_add(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_transfer_is_listed_until_it_ends() {
        let transfers = SnapshotTransfers::default();
        let (aborted, repeated) = (transfers.begin(1, 2), transfers.begin(1, 4));
        repeated.note_chunk();
        drop(aborted);
        assert_eq!(transfers.percentages(), BTreeMap::from([(MemberId::FIRST, 25)]));
        drop(repeated);
        assert_eq!(transfers.percentages(), BTreeMap::new());
    }
}
