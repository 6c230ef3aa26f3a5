//! The leases of a registrar, and their renewal.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_client::{Client, Error, LeaseOptions};
use quorate_model::{ClusterId, Epoch, Incarnation, LeaseId, Renewal};
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until, timeout},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The interval between attempts after a failed renewal.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Numbered leases. The same options and seed lead to the same leases, also in another process.
#[derive(Debug)]
pub(super) struct Leases {
    client: Client,
    options: LeaseOptions,
    seed: String,
    ids: Mutex<Vec<LeaseId>>,
    /// Set when a lease has ended, or the cluster was restored from a snapshot.
    is_lost: AtomicBool,
    changed: Arc<Notify>,
}

// === impl Leases ===

impl Leases {
    /// Notifies `changed` when the leases are lost.
    pub(super) fn new(client: Client, options: LeaseOptions, seed: String, changed: Arc<Notify>) -> Self {
        Self {
            client,
            options,
            seed,
            ids: Mutex::default(),
            is_lost: AtomicBool::new(true),
            changed,
        }
    }

    pub(super) fn ids(&self) -> MutexGuard<'_, Vec<LeaseId>> {
        self.ids.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }

    pub(super) fn set_lost(&self, is_lost: bool) {
        self.is_lost.store(is_lost, Ordering::Relaxed);
    }

    /// Returns the lease with this number, and creates it if necessary. It is renewed once it is among the `ids`.
    pub(super) async fn grant(&self, number: usize) -> Result<LeaseId, Error> {
        let hash = xxh3_64_with_seed(self.seed.as_bytes(), number as u64);
        let incarnation = Incarnation::try_from(hash.max(1)).expect("it is not zero");
        let granted = self.client.grant_lease_as(self.options.clone(), incarnation).await?;
        Ok(granted.value.lease)
    }

    /// Renews the leases after each third of their TTL, independently of writes that may be slow.
    pub(super) async fn renew_without_end(self: Arc<Self>) {
        let interval = Duration::from(self.options.ttl) / 3;
        let mut history: Option<(ClusterId, Epoch)> = None;
        loop {
            let (started, ids) = (Instant::now(), self.ids().clone());
            let mut pause = RETRY_INTERVAL;
            // Lost leases get no results, so their instances must lapse unless they are adopted again.
            if !ids.is_empty()
                && !self.is_lost()
                && let Ok(Ok(response)) = timeout(interval.max(RETRY_INTERVAL * 4), self.client.renew(ids)).await
            {
                let current = (response.header.cluster_id, response.header.epoch);
                let is_restored = history.replace(current).is_some_and(|earlier| earlier != current);
                if is_restored || response.value.iter().any(|it| it.renewal == Renewal::Unknown) {
                    self.set_lost(true);
                    self.changed.notify_one();
                }
                pause = interval;
            }
            sleep_until(started + pause).await;
        }
    }
}
