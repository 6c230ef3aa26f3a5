//! The leases of a registrar.

mod renewal;

use std::{collections::BTreeMap, fmt, sync::Arc};

use parking_lot::{Mutex, MutexGuard};
use quorate_client::{Client, Error, LeaseOptions, LeaseSecret, Reason};
use quorate_model::{Incarnation, Lease, LeaseId, LeaseTtl, Owner};
use tokio::sync::{Notify, watch};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(super) use self::renewal::History;
use self::renewal::Renewals;
use super::EarlierOwner;

/// The most consecutive leases that are skipped: four times those of the largest agent.
pub(super) const SKIPPED_MAX: usize = 64;

/// The sources of the incarnations of leases, and of the proof for a denial.
pub(crate) struct Seeds {
    /// The machine id of an agent, which outlasts the process. Without it, each incarnation is the hash of a secret.
    pub(crate) machine: Option<String>,
    pub(crate) secret: String,
    pub(crate) earlier: Vec<EarlierOwner>,
}

/// Hides the secret.
impl fmt::Debug for Seeds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Seeds").finish_non_exhaustive()
    }
}

/// Numbered leases. The same options and machine id lead to the same leases, also in another process.
#[derive(Debug)]
pub(super) struct Leases {
    client: Client,
    options: LeaseOptions,
    seeds: Seeds,
    ids: Mutex<BTreeMap<usize, LeaseId>>,
    /// Set when a lease has lapsed or is denied, the host has moved, or the cluster was restored from a snapshot.
    is_lost: watch::Sender<bool>,
    renewals: Mutex<Renewals>,
    changed: Arc<Notify>,
}

pub(super) fn derive_secret(number: usize, owner: Option<&Owner>, seed: &str) -> LeaseSecret {
    LeaseSecret::new(owner.cloned(), format!("{number} {seed}").as_bytes())
}

/// Must stay the same in all versions, so that an upgraded agent gets its leases.
fn agent_incarnation(owner: Option<&Owner>, ttl: LeaseTtl, machine: &str, number: usize) -> Incarnation {
    let identity = format!("{} {ttl} {machine}", owner.map_or("", Owner::as_str));
    let hash = xxh3_64_with_seed(identity.as_bytes(), number as u64);
    Incarnation::try_from(hash.max(1)).expect("it is not zero")
}

/// Whether a grant has failed because of the lease that has the incarnation.
fn is_unusable(error: &Error) -> bool {
    matches!(error, Error::InvalidArgument { .. })
        || matches!(error.reason(), Some(Reason::PermissionDenied | Reason::InvalidArgument))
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
            is_lost: watch::Sender::new(true),
            renewals: Mutex::default(),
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
        self.ids.lock()
    }

    pub(super) fn is_lost(&self) -> bool {
        *self.is_lost.borrow()
    }

    pub(super) fn set_lost(&self, is_lost: bool) {
        self.is_lost.send_replace(is_lost);
    }

    /// The secret with this number. All leases of an agent have the first one.
    pub(super) fn secret(&self, number: usize) -> LeaseSecret {
        derive_secret(number, self.owner(), &self.seeds.secret)
    }

    pub(super) fn seed(&self) -> &str {
        &self.seeds.secret
    }

    /// The secret whose hash the cluster stores with each lease.
    pub(super) fn shared_secret(&self) -> Option<LeaseSecret> {
        self.seeds.machine.is_some().then(|| self.secret(0))
    }

    pub(super) fn incarnation(&self, number: usize) -> Incarnation {
        match &self.seeds.machine {
            Some(machine) => agent_incarnation(self.owner(), self.ttl(), machine, number),
            None => self.secret(number).incarnation(),
        }
    }

    /// Whether an agent with the id of this machine has created the lease.
    pub(super) fn is_of_this_machine(&self, lease: &Lease) -> bool {
        self.seeds.machine.as_ref().is_some_and(|machine| {
            (0..SKIPPED_MAX)
                .any(|it| agent_incarnation(lease.owner.as_ref(), lease.ttl, machine, it) == lease.incarnation)
        })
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
        // Readers see the incarnation, and may have created a lease with it.
        if granted.value.ttl != self.ttl() {
            let message = format!("the lease {} has another TTL", granted.value.lease);
            return Err(Error::InvalidArgument { message });
        }
        Ok(granted.value.lease)
    }

    /// Returns the first lease from this number on that the token may use. The others hold an instance whose results
    /// cannot be reported, and have to lapse, or another caller has taken their incarnation.
    pub(super) async fn grant_from(&self, first: usize) -> Result<(usize, LeaseId), Error> {
        let mut number = first;
        loop {
            match self.grant(number, self.shared_secret().as_ref()).await {
                Err(error) if is_unusable(&error) && number < first + SKIPPED_MAX => {}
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
                Err(error) if !is_unusable(&error) && !matches!(error, Error::AccessDenied { .. }) => {
                    return Err(error);
                }
                Ok(_) | Err(_) => {
                    self.set_lost(true);
                    are_usable = false;
                }
            }
        }
        Ok(are_usable)
    }
}
