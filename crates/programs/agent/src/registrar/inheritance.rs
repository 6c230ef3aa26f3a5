//! Finds the leases of a predecessor with another TTL, another secret or none, by the owner of their instances.
//!
//! They are renewed until each instance is deregistered, or registered on a numbered lease.

use std::{collections::BTreeSet, sync::Arc};

use quorate_client::{Error, Reason};
use quorate_model::{InstanceSearch, LeaseId, LeaseKind, ResolvedInstance};

use super::{Record, Registrar, Role, is_refusal, leases::SKIPPED_MAX};

/// The leases whose instances had the owner of this agent at its start.
#[derive(Debug, Default)]
pub(super) struct Candidates {
    is_complete: bool,
    all: BTreeSet<LeaseId>,
    untested: BTreeSet<LeaseId>,
}

// === impl Candidates ===

impl Candidates {
    pub(super) fn test_again(&mut self) {
        self.untested.clone_from(&self.all);
    }
}

// === impl Registrar ===

impl Registrar {
    /// Searches once. After a later adoption, only tests the same leases again.
    pub(super) async fn inherit(&mut self) -> Result<(), Error> {
        if self.role == Role::Agent && !self.candidates.is_complete {
            self.search().await?;
            self.candidates.is_complete = true;
        }
        self.test_candidates().await
    }

    async fn search(&mut self) -> Result<(), Error> {
        let mut search = InstanceSearch::default();
        search.address = Some(self.address.clone());
        let found = match self.client.find_instances(&search).await {
            Ok(response) => Some(response.value),
            // Members before 0.3.0 have no search.
            Err(error) if is_refusal(&error) => None,
            Err(error) => return Err(error),
        };
        let is_searched = found.is_some();
        for instance in found.unwrap_or_default() {
            self.add_candidate(&instance);
        }
        let defined = Arc::clone(&self.defined);
        for (key, service) in &defined.services {
            self.test_candidates().await?;
            let is_known = self.records.contains_key(key) || (is_searched && service.uses_host_address);
            if !is_known && let Some(instance) = self.instance(key).await? {
                self.add_candidate(&instance);
            }
        }
        Ok(())
    }

    fn add_candidate(&mut self, instance: &ResolvedInstance) {
        // Any registrant can use the owner of this agent.
        if self.candidates.all.len() < SKIPPED_MAX
            && instance.spec().holder().owner.as_ref() == self.leases.owner()
            && let Some(id) = instance.lease()
            && self.candidates.all.insert(id)
        {
            self.candidates.untested.insert(id);
        }
    }

    async fn test_candidates(&mut self) -> Result<(), Error> {
        while let Some(id) = self.candidates.untested.first().copied() {
            if !self.leases.ids().contains(&id) {
                match Box::pin(self.inherit_lease(id)).await {
                    // An invalid token says nothing about the lease.
                    Err(error) if error.reason() == Some(Reason::Unauthenticated) => return Err(error),
                    Err(error) if is_refusal(&error) || error.reason() == Some(Reason::LeaseNotFound) => {}
                    result => result?,
                }
            }
            self.candidates.untested.remove(&id);
        }
        Ok(())
    }

    async fn inherit_lease(&mut self, id: LeaseId) -> Result<(), Error> {
        let state = self.lease_state(id).await?;
        let (incarnation, ttl) = (state.lease.incarnation, state.lease.ttl);
        // Only a grant tells whether the token may use the lease.
        if state.lease.kind != LeaseKind::Granted
            || state.lease.owner.as_ref() != self.leases.owner()
            || self.leases.grant(incarnation).await?.lease != id
        {
            return Ok(());
        }
        if state.lapsed {
            self.replace_outdated_results(&state.instances).await?;
        }
        self.client.renew(vec![id]).await?;
        self.leases.inherit(id, incarnation, ttl);
        for key in state.instances {
            self.records.insert(key, Record::adopted(id, true));
        }
        Ok(())
    }
}
