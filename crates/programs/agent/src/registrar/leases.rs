//! The leases of a registrar, and their renewal.

use std::{
    collections::BTreeMap,
    fs,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_client::{Client, Error, LeaseOptions, LeaseSecret, Reason};
use quorate_model::{ClusterId, Epoch, Incarnation, LeaseId, LeaseTtl, Owner, Renewal};
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until, timeout},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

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
    host_secret: String,
    /// Whether these are the leases of an agent of version 0.3.0, whose incarnations have no secret.
    is_legacy: AtomicBool,
    ids: Mutex<BTreeMap<usize, LeaseId>>,
    /// Set when a lease has ended or is denied, the host has moved, or the cluster was restored from a snapshot.
    is_lost: AtomicBool,
    changed: Arc<Notify>,
}

/// A text that outlasts the process, and that other hosts do not know. Most containers have no machine id.
fn host_secret() -> String {
    let read = |path: &str| fs::read_to_string(path).ok().filter(|id| id.len() >= 32);
    let id = read("/etc/machine-id").or_else(|| read("/proc/sys/kernel/random/boot_id"));
    id.unwrap_or_default()
}

// === impl Leases ===

impl Leases {
    /// Notifies `changed` when the leases are lost.
    pub(super) fn new(client: Client, options: LeaseOptions, seed: String, changed: Arc<Notify>) -> Self {
        Self {
            client,
            options,
            seed,
            host_secret: host_secret(),
            is_legacy: AtomicBool::new(false),
            ids: Mutex::default(),
            is_lost: AtomicBool::new(true),
            changed,
        }
    }

    pub(super) fn owner(&self) -> Option<&Owner> {
        self.options.owner.as_ref()
    }

    pub(super) fn ids(&self) -> Vec<LeaseId> {
        self.by_number().values().copied().collect()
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

    pub(super) fn is_legacy(&self) -> bool {
        self.is_legacy.load(Ordering::Relaxed)
    }

    /// Selects the leases of version 0.3.0 if the first one has instances.
    pub(super) async fn detect_legacy(&self) -> Result<(), Error> {
        let granting = self
            .client
            .grant_lease_as(self.options.clone(), self.legacy_incarnation(0));
        let id = match granting.await {
            Ok(granted) => granted.value.lease,
            Err(error) if super::is_refusal(&error) => return Ok(()),
            Err(error) => return Err(error),
        };
        let is_legacy = match self.client.get_lease(id).await {
            Ok(state) => !state.value.instances.is_empty(),
            // The lease is hidden from this token.
            Err(error) if error.reason() == Some(Reason::LeaseNotFound) => return Ok(()),
            Err(error) => return Err(error),
        };
        self.is_legacy.store(is_legacy, Ordering::Relaxed);
        if !is_legacy {
            self.client.revoke_lease(id).await?;
        }
        Ok(())
    }

    pub(super) fn leave_legacy(&self) {
        self.is_legacy.store(false, Ordering::Relaxed);
        self.set_lost(true);
        self.changed.notify_one();
    }

    pub(super) fn secret(&self, number: usize) -> LeaseSecret {
        let seed = format!("{number} {} {}", self.seed, self.host_secret);
        LeaseSecret::new(self.owner().cloned(), seed.as_bytes())
    }

    pub(super) fn incarnation(&self, number: usize) -> Incarnation {
        if self.is_legacy() {
            self.legacy_incarnation(number)
        } else {
            self.secret(number).incarnation()
        }
    }

    fn legacy_incarnation(&self, number: usize) -> Incarnation {
        let hash = xxh3_64_with_seed(self.seed.as_bytes(), number as u64);
        Incarnation::try_from(hash.max(1)).expect("it is not zero")
    }

    pub(super) fn ttl(&self) -> LeaseTtl {
        self.options.ttl
    }

    /// Returns the lease with this number, and creates it if necessary. It is renewed once it is among the `ids`.
    async fn grant(&self, number: usize) -> Result<LeaseId, Error> {
        let granted = self
            .client
            .grant_lease_as(self.options.clone(), self.incarnation(number))
            .await?;
        Ok(granted.value.lease)
    }

    /// Returns the first lease from this number on that the token may use. The others hold an instance whose results
    /// cannot be reported, and have to lapse, or another caller has taken their incarnation.
    pub(super) async fn grant_from(&self, first: usize) -> Result<(usize, LeaseId), Error> {
        let mut number = first;
        loop {
            match self.grant(number).await {
                Err(error)
                    if matches!(error.reason(), Some(Reason::PermissionDenied | Reason::InvalidArgument))
                        && number < first + SKIPPED_MAX => {}
                granted => return granted.map(|id| (number, id)),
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
        let ids = self.by_number().clone();
        let mut are_usable = true;
        for (number, id) in ids {
            match self.grant(number).await {
                Ok(granted) if granted == id => {}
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
        let interval = Duration::from(self.options.ttl) / 3;
        let mut history: Option<(ClusterId, Epoch)> = None;
        loop {
            let (started, ids) = (Instant::now(), self.ids());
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
