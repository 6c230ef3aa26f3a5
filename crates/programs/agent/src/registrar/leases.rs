//! The leases of a registrar, and their renewal.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_client::{Client, Error, LeaseGranted, LeaseOptions, LeaseSecret, Reason};
use quorate_model::{ClusterId, Epoch, Incarnation, LeaseId, LeaseTtl, Owner, Renewal};
use tokio::{
    sync::Notify,
    time::{Instant, timeout, timeout_at},
};

/// The interval between attempts after a failed renewal.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The most consecutive leases that are skipped: four times those of the largest agent.
pub(super) const SKIPPED_MAX: usize = 64;

/// Numbered leases. The same options and seed lead to the same leases, also in another process.
#[derive(Debug)]
pub(super) struct Leases {
    client: Client,
    options: LeaseOptions,
    seed: String,
    /// The leases of a predecessor that still hold instances.
    inherited: Mutex<BTreeMap<LeaseId, (Incarnation, LeaseTtl)>>,
    /// Ends the pause between renewals: an inherited lease may have a shorter TTL.
    renew_now: Notify,
    ids: Mutex<BTreeMap<usize, LeaseId>>,
    /// Set when a lease has ended or is denied, the host has moved, or the cluster was restored from a snapshot.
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
            inherited: Mutex::default(),
            renew_now: Notify::new(),
            ids: Mutex::default(),
            is_lost: AtomicBool::new(true),
            changed,
        }
    }

    pub(super) fn owner(&self) -> Option<&Owner> {
        self.options.owner.as_ref()
    }

    pub(super) fn ids(&self) -> Vec<LeaseId> {
        let mut ids: BTreeSet<LeaseId> = self.by_number().values().copied().collect();
        ids.extend(self.inherited().keys().copied());
        ids.into_iter().collect()
    }

    pub(super) fn by_number(&self) -> MutexGuard<'_, BTreeMap<usize, LeaseId>> {
        self.ids.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }

    pub(super) fn set_lost(&self, is_lost: bool) {
        self.is_lost.store(is_lost, Ordering::Relaxed);
    }

    pub(super) fn inherited(&self) -> MutexGuard<'_, BTreeMap<LeaseId, (Incarnation, LeaseTtl)>> {
        self.inherited.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_inherited(&self, id: LeaseId) -> bool {
        self.inherited().contains_key(&id)
    }

    pub(super) fn inherit(&self, id: LeaseId, incarnation: Incarnation, ttl: LeaseTtl) {
        self.inherited().insert(id, (incarnation, ttl));
        self.renew_now.notify_one();
    }

    /// Independent of the TTL, so that a denied process can report the leases of a predecessor with another one.
    pub(super) fn secret(&self, number: usize) -> LeaseSecret {
        LeaseSecret::new(self.owner().cloned(), format!("{number} {}", self.seed).as_bytes())
    }

    pub(super) fn incarnation(&self, number: usize) -> Incarnation {
        self.secret(number).incarnation()
    }

    fn renewal_interval(&self) -> Duration {
        let inherited = self.inherited();
        let ttls = inherited.values().map(|(_, ttl)| Duration::from(*ttl));
        ttls.fold(Duration::from(self.ttl()), Duration::min) / 3
    }

    pub(super) fn ttl(&self) -> LeaseTtl {
        self.options.ttl
    }

    /// Returns the lease with this incarnation, and creates it if necessary. It is renewed once it is among the `ids`.
    pub(super) async fn grant(&self, incarnation: Incarnation) -> Result<LeaseGranted, Error> {
        let granted = self.client.grant_lease_as(self.options.clone(), incarnation).await?;
        Ok(granted.value)
    }

    /// Returns the first lease from this number on that the token may use. The others hold an instance whose results
    /// cannot be reported, and have to lapse, or another caller has taken their incarnation.
    pub(super) async fn grant_from(&self, first: usize) -> Result<(usize, LeaseId), Error> {
        let mut number = first;
        loop {
            match self.grant(self.incarnation(number)).await {
                // The lease of a predecessor keeps its TTL.
                Ok(granted) if granted.ttl != self.ttl() => {}
                Err(error)
                    if matches!(error.reason(), Some(Reason::PermissionDenied | Reason::InvalidArgument))
                        && number < first + SKIPPED_MAX => {}
                granted => return granted.map(|it| (number, it.lease)),
            }
            if number == first {
                // Fails if the token may not have any lease.
                let trial = self.client.grant_lease(self.options.clone()).await?;
                self.client.revoke_lease(trial.value.lease).await?;
            }
            number += 1;
        }
    }

    /// Sets the leases lost if the token may not use one of them any more. Renewals succeed even then.
    /// Returns whether it may use all.
    pub(super) async fn confirm(&self) -> Result<bool, Error> {
        let numbered = self.by_number().clone().into_iter();
        let mut leases: Vec<_> = numbered.map(|(number, id)| (id, self.incarnation(number))).collect();
        leases.extend(
            self.inherited()
                .iter()
                .map(|(id, (incarnation, _))| (*id, *incarnation)),
        );
        let mut are_usable = true;
        for (id, incarnation) in leases {
            match self.grant(incarnation).await {
                Ok(granted) if granted.lease == id => {}
                Ok(_) | Err(Error::AccessDenied { .. }) => {
                    self.set_lost(true);
                    are_usable = false;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(are_usable)
    }

    /// Renews the leases after each third of their TTL, independently of writes that may be slow.
    pub(super) async fn renew_without_end(self: Arc<Self>) {
        let mut history: Option<(ClusterId, Epoch)> = None;
        loop {
            let (started, ids, interval) = (Instant::now(), self.ids(), self.renewal_interval());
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
            _ = timeout_at(started + pause, self.renew_now.notified()).await;
        }
    }
}
