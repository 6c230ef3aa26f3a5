//! Abandons the leases that an agent had at other addresses, so that no guard keeps their remaining instances.
//!
//! An exact clone of a host has the same evidence as a host that has moved. So a lease that is still renewed is left
//! alone, and each stored secret is used only once.

use std::collections::BTreeMap;
use std::{fmt, fs, mem, path::PathBuf, sync::Arc, time::Duration};

use quorate_client::{Error, LeaseOptions, LeaseState};
use quorate_model::LeaseId;
use quorate_model::{InstanceKey, Lease, Owner};
use tokio::time::Instant;

use super::leases::History;
use super::{
    Registrar, Seeds,
    adoption::is_ended_or_hidden,
    former_leases::LEASES_MAX,
    is_refusal,
    leases::{Leases, derive_secret},
    start_renewals,
};

/// The most earlier owners that wait for their report. The next start finds the files of further ones.
const OWNERS_MAX: usize = 8;

/// Enough reads to find a missed renewal before the lapse.
const READS_PER_TTL: u32 = 6;

/// A lease that is renewed in this many reads belongs to a running agent. Unlike a time, a count excludes outages.
const READS_MAX: u32 = 2 * READS_PER_TTL;

/// The owner that an agent had at another address or under another host name, with the seed of its secret.
pub(crate) struct EarlierOwner {
    pub(crate) owner: Owner,
    pub(crate) seed: String,
    pub(crate) file: Option<PathBuf>,
}

/// The owners and the leases that a registrar had before its current ones.
#[derive(Debug, Default)]
pub(super) struct Owners {
    /// Those whose leases are not abandoned yet.
    earlier: Vec<EarlierOwner>,
    observed: BTreeMap<LeaseId, ObservedLease>,
    /// The owners of the leases that this process has replaced, the latest first.
    former: Vec<Owner>,
    /// The history in which the leases of predecessors were abandoned.
    pub(super) cleared_in: Option<History>,
}

/// A lease of another owner with the name and the machine id of this host, which holds a defined id.
#[derive(Debug)]
struct ObservedLease {
    lease: Lease,
    reads: u32,
    /// Absent once the lease is abandoned.
    read_at: Option<Instant>,
}

pub(super) fn has_missed_renewal(state: &LeaseState) -> bool {
    state.lapsed || state.renewed_ago > Some(Duration::from(state.lease.ttl) / 2)
}

// === impl EarlierOwner ===

/// Hides the seed.
impl fmt::Debug for EarlierOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.owner.fmt(f)
    }
}

// === impl Owners ===

impl Owners {
    pub(super) fn new(earlier: Vec<EarlierOwner>) -> Self {
        Self {
            earlier,
            ..Self::default()
        }
    }

    /// Adds the owner of `leases`, which `next` replaces, and the `stored` ones.
    fn replace(&mut self, leases: &Leases, next: Option<&Owner>, stored: Vec<EarlierOwner>) {
        self.former.retain(|it| Some(it) != next);
        self.former.splice(..0, leases.owner().cloned());
        self.former.truncate(OWNERS_MAX);
        self.cleared_in = None;
        let former = leases.owner().cloned().map(|owner| EarlierOwner {
            owner,
            seed: leases.seed().to_owned(),
            file: None,
        });
        let unstored = mem::replace(&mut self.earlier, stored);
        for earlier in unstored.into_iter().chain(former) {
            let is_known = self.earlier.iter().any(|it| it.owner == earlier.owner);
            if !is_known && Some(&earlier.owner) != next {
                self.earlier.push(earlier);
            }
        }
        self.earlier.truncate(OWNERS_MAX);
        self.observed
            .retain(|_, it| it.lease.owner.as_ref() != next && it.read_at.is_some());
    }

    /// Whether this process has replaced its leases.
    pub(super) fn has_moved(&self) -> bool {
        !self.former.is_empty()
    }

    /// Whether this process has had the owner.
    pub(super) fn is_former(&self, owner: Option<&Owner>) -> bool {
        owner.is_some_and(|it| self.former.contains(it))
    }

    /// The owners that may be predecessors, or may still be running.
    pub(super) fn undecided(&self) -> impl Iterator<Item = &Owner> {
        self.observed
            .values()
            .filter_map(|it| it.read_at.and(it.lease.owner.as_ref()))
    }

    fn forget(&mut self, owner: Option<&Owner>) {
        let forgotten = self.earlier.extract_if(.., |it| Some(&it.owner) == owner);
        for file in forgotten.filter_map(|it| it.file) {
            _ = fs::remove_file(file);
        }
    }
}

// === impl Registrar ===

impl Registrar {
    /// Continues with the leases of another address. The current leases are never renewed again, because that would
    /// return their lapsed instances with the lost address.
    pub(crate) fn replace_leases(&mut self, (options, mut seeds): (LeaseOptions, Seeds)) {
        self.owners
            .replace(&self.leases, options.owner.as_ref(), mem::take(&mut seeds.earlier));
        self.leases = Arc::new(Leases::new(
            self.client.clone(),
            options,
            seeds,
            Arc::clone(&self.changed),
        ));
        self.renewals = start_renewals(&self.client, &self.leases);
    }

    pub(super) fn observe(&mut self, lease: Lease) {
        if self.leases.is_of_this_machine(&lease) && self.owners.observed.len() < LEASES_MAX {
            self.owners.observed.insert(
                lease.id,
                ObservedLease {
                    lease,
                    reads: 0,
                    read_at: Some(Instant::now()),
                },
            );
        }
    }

    /// The next call continues after an error.
    pub(super) async fn abandon_earlier_owners(&mut self) -> Result<(), Error> {
        let is_due = |it: &&ObservedLease| it.read_at.is_some_and(|at| at <= Instant::now());
        let due: Vec<_> = self
            .owners
            .observed
            .values()
            .filter(is_due)
            .map(|it| it.lease.clone())
            .collect();
        for lease in due {
            match self.abandon_if_silent(&lease).await {
                Err(error) if is_refusal(&error) || is_ended_or_hidden(&error) => {
                    self.owners.observed.remove(&lease.id);
                }
                result => result?,
            }
        }
        while let Some(earlier) =
            (self.owners.earlier.iter()).find(|it| self.owners.undecided().all(|owner| *owner != it.owner))
        {
            let owner = earlier.owner.clone();
            match self
                .client
                .abandon_leases(derive_secret(0, Some(&owner), &earlier.seed))
                .await
            {
                Err(error) if error.is_retryable() || !is_refusal(&error) => return Err(error),
                // An older cluster refuses the report, and has not stored the hash either.
                Ok(()) | Err(_) => self.owners.forget(Some(&owner)),
            }
        }
        Ok(())
    }

    async fn abandon_if_silent(&mut self, lease: &Lease) -> Result<(), Error> {
        let state = self.lease_state(lease.id).await?;
        let is_silent = self.owners.is_former(lease.owner.as_ref()) || has_missed_renewal(&state);
        if is_silent {
            match self.client.abandon_leases(self.share_secret(lease).await?).await {
                // An older cluster has no abandoned leases.
                Err(error) if is_refusal(&error) && !error.is_retryable() => {
                    self.deregister_undefined(state.instances).await?;
                }
                reported => reported?,
            }
        }
        if let Some(observed) = self.owners.observed.get_mut(&lease.id) {
            observed.reads += 1;
            observed.read_at = (!is_silent).then(|| Instant::now() + Duration::from(lease.ttl) / READS_PER_TTL);
            if !is_silent && observed.reads >= READS_MAX {
                self.owners.observed.remove(&lease.id);
                self.owners.forget(lease.owner.as_ref());
            }
        }
        Ok(())
    }

    /// Revokes the leases that this process has had before a move. Returns an instance that stays in responses until
    /// the lease of an earlier process lapses.
    pub(super) async fn close_earlier_owners(&self) -> Result<Option<InstanceKey>, Error> {
        let mut staying = None;
        for id in self.owners.observed.keys() {
            match self.lease_state(*id).await {
                Ok(state) if self.owners.is_former(state.lease.owner.as_ref()) => {
                    self.client.revoke_lease(*id).await?;
                }
                Ok(mut state) if !state.lapsed => staying = staying.or(state.instances.pop()),
                Err(error) if !is_ended_or_hidden(&error) => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(staying)
    }
}
