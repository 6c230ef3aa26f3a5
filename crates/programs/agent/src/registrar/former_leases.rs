//! The leases of this owner that an agent does not continue, such as those with another TTL.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use quorate_client::{Error, LeaseOptions};
use quorate_model::{InstanceKey, InstanceSearch, LeaseId, ResolvedInstance};

use super::{Record, Registrar};

/// The leases of the largest agent. Any token can create further leases with this owner.
const LEASES_MAX: usize = 16;

/// The instances that are read at a start, so that each lease has several of them.
const SAMPLES_MAX: usize = 4 * LEASES_MAX;

impl Registrar {
    /// Deregisters their deleted services, and stores the hash of the secret with them: an agent of 0.3.0 has stored
    /// none, and the secret of a later predecessor may be lost.
    pub(super) async fn clear_former_leases(&self, adopted: &BTreeMap<InstanceKey, Record>) {
        for id in self.find_former_leases(adopted).await.into_iter().take(LEASES_MAX) {
            // A lease that the token may not use must not keep the services from being registered.
            _ = self.clear_former_lease(id).await;
        }
    }

    async fn find_former_leases(&self, adopted: &BTreeMap<InstanceKey, Record>) -> BTreeSet<LeaseId> {
        let lease_of = |it: ResolvedInstance| {
            it.lease()
                .filter(|_| it.spec().holder().owner.as_ref() == self.leases.owner())
        };
        let missing: Vec<_> = self
            .catalog
            .services
            .keys()
            .filter(|key| !adopted.contains_key(*key))
            .collect();
        let samples = missing.iter().step_by(missing.len().div_ceil(SAMPLES_MAX).max(1));
        let reads: Vec<_> = samples.map(|key| self.instance(key)).collect();
        let mut ids: BTreeSet<_> = join_all(reads)
            .await
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(lease_of)
            .collect();
        // A search examines the whole catalog, so an ordinary restart does without it.
        if ids.is_empty() && adopted.is_empty() {
            let mut search = InstanceSearch::default();
            search.address = Some(self.address.clone());
            let found = self.client.find_instances(&search).await;
            ids.extend(found.into_iter().flat_map(|it| it.value).filter_map(lease_of));
        }
        ids
    }

    async fn clear_former_lease(&self, id: LeaseId) -> Result<(), Error> {
        let mut state = self.lease_state(id).await?;
        // A token that may not use the lease gets a new one, which a later process with that TTL would adopt.
        let options = LeaseOptions {
            owner: state.lease.owner,
            ttl: state.lease.ttl,
            remove_after: Some(state.lease.remove_after),
        };
        let secret = self.leases.secret(0);
        self.client
            .grant_lease_with_secret(options, state.lease.incarnation, Some(&secret))
            .await?;
        state.instances.retain(|key| !self.catalog.services.contains_key(key));
        self.replace_outdated_results(&state.instances).await
    }
}
