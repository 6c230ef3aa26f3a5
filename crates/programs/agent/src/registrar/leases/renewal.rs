//! Renews live leases. A lapsed lease is left to the next adoption, which corrects its instances before it revives them.

use std::{net::IpAddr, sync::Arc, time::Duration};

use futures::future::try_join_all;
use parking_lot::MutexGuard;
use quorate_client::{Error, Reason};
use quorate_model::{ClusterId, Epoch, LeaseId, Renewal};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Leases;
use crate::host;

/// The interval between attempts after a failed renewal.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The cluster and its epoch, which changes with each restore.
pub(crate) type History = (ClusterId, Epoch);

#[derive(Debug, Default)]
pub(super) struct Renewals {
    /// No lease is renewed while the host lacks this address.
    required: Option<IpAddr>,
    /// The earliest time of a lapse.
    live_until: Option<Instant>,
    history: Option<History>,
}

impl Leases {
    /// Ties the renewals to a detected address.
    pub(crate) fn require(&self, ip: Option<IpAddr>) {
        self.renewals().required = ip;
    }

    /// The history of the last renewal.
    pub(crate) fn history(&self) -> Option<History> {
        self.renewals().history
    }

    /// Renews the leases after each third of their TTL, independently of writes that may be slow.
    pub(crate) async fn renew_without_end(self: Arc<Self>) {
        let interval = Duration::from(self.options.ttl) / 3;
        let mut lost = self.is_lost.subscribe();
        loop {
            let started = Instant::now();
            let is_renewed = tokio::select! {
                biased;
                // Lost leases get no results, so their instances must lapse unless they are adopted again.
                _ = lost.wait_for(|is_lost| *is_lost) => false,
                renewed = Box::pin(self.renew()) => matches!(renewed, Ok(true)),
            };
            sleep_until(started + if is_renewed { interval } else { RETRY_INTERVAL }).await;
        }
    }

    /// Returns whether the leases are renewed.
    pub(crate) async fn renew(&self) -> Result<bool, Error> {
        let now = Instant::now();
        let ids = self.ids();
        if ids.is_empty() || !self.has_address() {
            return Ok(false);
        }
        let limit = (Duration::from(self.options.ttl) / 3).max(RETRY_INTERVAL * 4);
        let live_until = self.renewals().live_until.filter(|it| now < *it);
        let attempt = async {
            // No lease lapses during an outage of the cluster, so the agents need not all register again after it.
            let is_live = live_until.is_some() || self.are_live(&ids).await?;
            let is_renewed = is_live && self.revive(ids).await?;
            if !is_renewed {
                self.set_lost(true);
                self.changed.notify_one();
            }
            Ok(is_renewed)
        };
        let deadline = live_until.map_or(now + limit * 2, |it| it.min(now + limit));
        timeout_at(deadline, Box::pin(attempt)).await.unwrap_or(Ok(false))
    }

    /// Renews even lapsed leases. Returns false if one has ended, or the cluster was restored.
    pub(crate) async fn revive(&self, ids: Vec<LeaseId>) -> Result<bool, Error> {
        let sent_at = Instant::now();
        let response = self.client.renew(ids).await?;
        let current = (response.header.cluster_id, response.header.epoch);
        let mut renewals = self.renewals();
        renewals.live_until = Some(sent_at + Duration::from(self.options.ttl));
        let is_restored = renewals
            .history
            .replace(current)
            .is_some_and(|earlier| earlier != current);
        Ok(!is_restored && response.value.iter().all(|it| it.renewal != Renewal::Unknown))
    }

    async fn are_live(&self, ids: &[LeaseId]) -> Result<bool, Error> {
        let reads: Vec<_> = ids.iter().map(|id| self.client.get_lease(*id)).collect();
        match try_join_all(reads).await {
            Err(error) if matches!(error.reason(), Some(Reason::LeaseNotFound | Reason::PermissionDenied)) => Ok(false),
            states => Ok(states?.iter().all(|it| !it.value.lapsed)),
        }
    }

    fn has_address(&self) -> bool {
        self.renewals().required.is_none_or(host::has)
    }

    fn renewals(&self) -> MutexGuard<'_, Renewals> {
        self.renewals.lock()
    }
}
