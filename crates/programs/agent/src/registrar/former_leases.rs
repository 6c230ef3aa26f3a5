//! The leases of its predecessors that an agent does not continue, such as those with another TTL.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::{join_all, try_join_all};
use quorate_client::{Error, LeaseOptions, LeaseSecret};
use quorate_model::{InstanceKey, InstanceSearch, Lease, LeaseId, ResolvedInstance};
use tokio::time::timeout;

use super::{Registrar, Role, leases::derive_secret};

/// The leases of the largest agent. Any token can create further leases with this owner.
pub(super) const LEASES_MAX: usize = 16;

/// The instances that are read at a start, so that each lease has several of them.
const SAMPLES_MAX: usize = 4 * LEASES_MAX;

impl Registrar {
    /// Whether this agent has started or moved, or the cluster was restored, since the last search for these leases.
    pub(super) fn may_have_former_leases(&self) -> bool {
        self.role == Role::Agent
            && (self.owners.cleared_in.is_none() || self.owners.cleared_in != self.leases.history())
    }

    /// A guard would keep their deleted services.
    pub(super) async fn abandon_former_leases(&mut self) -> Result<(), Error> {
        let history = self.leases.history();
        self.clear_former_leases().await;
        // The current leases have another secret during the report, so that an interruption leaves them guarded.
        self.store_secret(1).await?;
        self.abandon().await;
        self.store_secret(0).await?;
        self.owners.cleared_in = history;
        Ok(())
    }

    async fn store_secret(&self, number: usize) -> Result<(), Error> {
        let secret = self.leases.secret(number);
        let grants: Vec<_> = self
            .leases
            .by_number()
            .keys()
            .map(|it| self.leases.grant(*it, Some(&secret)))
            .collect();
        try_join_all(grants)
            .await
            .map(drop)
            .inspect_err(|_| self.leases.set_lost(true))
    }

    /// Deregisters their deleted services, and stores the hash of the secret with them: an agent of 0.3.0 has stored
    /// none, and the secret of a later predecessor may be lost.
    pub(super) async fn clear_former_leases(&mut self) {
        // The registrations and the results wait for this.
        let limit = Duration::from(self.leases.ttl()) / 3;
        let clear = async {
            for id in self.find_former_leases().await.into_iter().take(LEASES_MAX) {
                // A lease that the token may not use must not keep the services from being registered.
                _ = self.clear_former_lease(id).await;
            }
        };
        _ = timeout(limit, Box::pin(clear)).await;
    }

    /// An owner differs by the address or by the directory.
    fn is_of_other_directory(&self, instance: &ResolvedInstance) -> bool {
        instance.spec().holder().owner.as_ref() != self.leases.owner()
            && instance.spec().endpoints().as_slice()[0].address == self.address
            && self
                .catalog
                .services
                .get(instance.key())
                .is_some_and(|it| it.uses_host_address)
    }

    async fn find_former_leases(&self) -> BTreeSet<LeaseId> {
        let adopted = &self.records;
        let lease_of = |it: ResolvedInstance| {
            it.lease()
                .filter(|_| self.is_related(&it) && !self.is_of_other_directory(&it))
        };
        let missing: Vec<_> = self
            .catalog
            .services
            .keys()
            .filter(|key| !adopted.contains_key(*key))
            .collect();
        let samples = missing.iter().step_by(missing.len().div_ceil(SAMPLES_MAX).max(1));
        let reads: Vec<_> = samples.map(|key| self.instance(key)).collect();
        let found = join_all(reads).await.into_iter().flatten().flatten();
        let mut ids: BTreeSet<_> = found.filter_map(lease_of).collect();
        // A search examines the whole catalog, so an ordinary restart does without it.
        if ids.is_empty() && adopted.is_empty() {
            let mut search = InstanceSearch::default();
            search.address = Some(self.address.clone());
            let found = self.client.find_instances(&search).await;
            // The agents of other directories have this address too.
            let is_own = |it: &ResolvedInstance| it.spec().holder().owner.as_ref() == self.leases.owner();
            ids.extend(
                found
                    .into_iter()
                    .flat_map(|it| it.value)
                    .filter(is_own)
                    .filter_map(lease_of),
            );
        }
        ids
    }

    async fn clear_former_lease(&mut self, id: LeaseId) -> Result<(), Error> {
        let state = self.lease_state(id).await?;
        if state.lease.owner.as_ref() != self.leases.owner() {
            self.observe(state.lease);
            return Ok(());
        }
        self.share_secret(&state.lease).await?;
        self.deregister_undefined(state.instances).await
    }

    pub(super) async fn deregister_undefined(&self, mut keys: Vec<InstanceKey>) -> Result<(), Error> {
        keys.retain(|key| !self.catalog.services.contains_key(key));
        self.correct_lapsed(&keys, &mut BTreeMap::new()).await
    }

    /// Stores the hash of the secret with a lease. Returns the proof for a report.
    pub(super) async fn share_secret(&self, lease: &Lease) -> Result<LeaseSecret, Error> {
        // A token that may not use the lease gets a new one, which a later process with that TTL would adopt.
        let options = LeaseOptions {
            owner: lease.owner.clone(),
            ttl: lease.ttl,
            remove_after: Some(lease.remove_after),
        };
        let secret = derive_secret(0, lease.owner.as_ref(), self.leases.seed());
        self.client
            .grant_lease_with_secret(options, lease.incarnation, Some(&secret))
            .await?;
        Ok(secret)
    }
}
