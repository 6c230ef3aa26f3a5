//! The leases of a registrar, and their renewal.

use std::{
    collections::BTreeMap,
    fmt,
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

/// The sources of the incarnations of leases, and of the proof for a denial.
pub(crate) struct Seeds {
    /// Outlasts the process. Without it, each incarnation is the hash of a secret.
    pub(crate) identity: Option<String>,
    pub(crate) secret: String,
    /// The owners that an agent had at other addresses, each with the seed of its secret.
    pub(crate) earlier: Vec<(Owner, String)>,
}

/// Hides the secret.
impl fmt::Debug for Seeds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Seeds").finish_non_exhaustive()
    }
}

/// Numbered leases. The same options and identity lead to the same leases, also in another process.
#[derive(Debug)]
pub(super) struct Leases {
    client: Client,
    options: LeaseOptions,
    seeds: Seeds,
    ids: Mutex<BTreeMap<usize, LeaseId>>,
    /// Set when a lease has ended or is denied, the host has moved, or the cluster was restored from a snapshot.
    is_lost: AtomicBool,
    changed: Arc<Notify>,
}

fn derive_secret(number: usize, owner: Option<&Owner>, seed: &str) -> LeaseSecret {
    let seed = format!("{number} {} {seed}", owner.map_or("", Owner::as_str));
    LeaseSecret::new(owner.cloned(), seed.as_bytes())
}

// === impl Leases ===

impl Leases {
    /// Notifies `changed` when the leases are lost.
    pub(super) fn new(client: Client, options: LeaseOptions, seeds: Seeds, changed: Arc<Notify>) -> Self {
        Self {
            client,
            options,
            seeds,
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

    /// The secret with this number. All leases with an identity have the first one.
    pub(super) fn secret(&self, number: usize) -> LeaseSecret {
        derive_secret(number, self.owner(), &self.seeds.secret)
    }

    /// The secrets of the leases at the earlier addresses of this host.
    pub(super) fn earlier_secrets(&self) -> impl Iterator<Item = LeaseSecret> {
        (self.seeds.earlier.iter()).map(|(owner, seed)| derive_secret(0, Some(owner), seed))
    }

    /// The secret whose hash the cluster stores with each lease.
    pub(super) fn shared_secret(&self) -> Option<LeaseSecret> {
        self.seeds.identity.is_some().then(|| self.secret(0))
    }

    /// Must stay the same in all versions for an identity, so that an upgraded agent gets its leases.
    pub(super) fn incarnation(&self, number: usize) -> Incarnation {
        let Some(identity) = &self.seeds.identity else {
            return self.secret(number).incarnation();
        };
        let hash = xxh3_64_with_seed(identity.as_bytes(), number as u64);
        Incarnation::try_from(hash.max(1)).expect("it is not zero")
    }

    pub(super) fn ttl(&self) -> LeaseTtl {
        self.options.ttl
    }

    /// Returns the lease with this number, and creates it if necessary. It is renewed once it is among the `ids`.
    pub(super) async fn grant(&self, number: usize, secret: Option<&LeaseSecret>) -> Result<LeaseId, Error> {
        let granted = self
            .client
            .grant_lease_with_secret(self.options.clone(), self.incarnation(number), secret)
            .await?;
        Ok(granted.value.lease)
    }

    /// Returns the first lease from this number on that the token may use. The others hold an instance whose results
    /// cannot be reported, and have to lapse, or another caller has taken their incarnation.
    pub(super) async fn grant_from(&self, first: usize) -> Result<(usize, LeaseId), Error> {
        let mut number = first;
        loop {
            match self.grant(number, self.shared_secret().as_ref()).await {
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
    /// Returns whether it may use all. The hash of `secret` replaces the stored one.
    pub(super) async fn confirm(&self, secret: Option<LeaseSecret>) -> Result<bool, Error> {
        let ids = self.by_number().clone();
        let mut are_usable = true;
        for (number, id) in ids {
            match self.grant(number, secret.as_ref()).await {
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
