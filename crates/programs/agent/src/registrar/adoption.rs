//! Finds the instances that the leases of a registrar hold, after a restart, an expiry or a restore.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use quorate_client::{Error, LeaseState, Lifetime, Reason, RegisterOptions, Write};
use quorate_model::{InstanceKey, InstanceSpec, LeaseId, Liveness, ResolvedInstance, SpecParts, Takeover};

use super::{Catalogs, Record, Registrar, Role, earlier_owners::has_missed_renewal, is_limit, requests::Instances};
use crate::service::Service;

/// The reason for an adoption.
#[derive(Debug, Clone, Copy)]
pub(super) enum Purpose<'a> {
    /// The definitions may change while a request waits for the end of an outage.
    Renew(&'a Catalogs),
    Revoke,
}

// === impl Registrar ===

impl Registrar {
    /// Gets the leases, and replaces all records, so that each service is registered again.
    pub(super) async fn adopt(&mut self, purpose: Purpose<'_>) -> Result<(), Error> {
        let mut ids = BTreeMap::<usize, LeaseId>::new();
        let mut records = BTreeMap::new();
        let highest = self.homes.values().copied().max().unwrap_or_default();
        loop {
            let next = ids.last_key_value().map_or(0, |(number, _)| number + 1);
            let (number, id) = match Box::pin(self.leases.grant_from(next)).await {
                // A full cluster grants only the existing leases, whose instances still need results.
                Err(error) if is_limit(error.reason()) && !ids.is_empty() => break,
                found => found?,
            };
            let state = self.lease_state(id).await?;
            if state.instances.is_empty() && !ids.is_empty() && number > highest {
                self.client.revoke_lease(id).await?;
                break;
            }
            ids.insert(number, id);
            (self.homes).extend(state.instances.iter().map(|key| (key.clone(), number)));
            records.extend(state.instances.iter().map(|key| (key.clone(), Record::adopted(id))));
            if let Purpose::Renew(catalogs) = purpose {
                if state.lapsed {
                    self.host.wait_for(&self.address).await;
                    self.follow(catalogs);
                    self.correct_lapsed(&state.instances, &mut records).await?;
                }
                // All of them, because the adoption of many leases can take longer than a TTL.
                self.leases.revive(ids.values().copied().collect()).await?;
            }
            if self.role == Role::Wrapper {
                break;
            }
        }
        *self.leases.by_number() = ids;
        self.leases.set_lost(matches!(purpose, Purpose::Revoke));
        self.records = records;
        self.refusals.clear();
        self.await_first_results();
        Ok(())
    }

    /// Compares the records with the leases: an operator may have deregistered an instance, and a lease that was
    /// added may hold instances of an earlier process.
    pub(super) async fn verify(&mut self) -> Result<(), Error> {
        let ids = self.leases.ids();
        let mut held = BTreeMap::new();
        for id in ids {
            match self.lease_state(id).await {
                Ok(state) => held.extend(state.instances.into_iter().map(|key| (key, id))),
                Err(error) if is_ended_or_hidden(&error) => {
                    self.leases.set_lost(true);
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
        self.records.retain(|key, _| held.contains_key(key));
        for (key, id) in held {
            self.records.entry(key).or_insert_with(|| Record::adopted(id));
        }
        Ok(())
    }

    /// The instances with these ids on other leases, if a registration depends on them: after a refusal or a move, or
    /// for the results of TTL checks.
    pub(super) async fn predecessors(&self, due: &[(&InstanceKey, &Arc<Service>)]) -> Result<Instances, Error> {
        let mut keys = Vec::new();
        for &(key, service) in due {
            let is_taken = (self.refusals.get(key)).is_some_and(|it| it.reason == Some(Reason::AlreadyExists));
            let may_have_moved = self.owners.has_moved() || service.active_checks().count() < service.checks.len();
            if is_taken || (may_have_moved && !self.records.get(key).is_some_and(Record::is_held)) {
                keys.push(key.clone());
            }
        }
        let mut instances = self.instances(&keys).await?;
        instances.retain(|_, it| !self.is_own(it));
        Ok(instances)
    }

    /// If the last lease of a wrapper is out of use, registers the instance with that incarnation and a TTL of its own.
    /// Only that incarnation gets a retained drain back, which then stays on the next lease. An agent has its secret for that.
    ///
    /// No report of a denial covers the lease of that TTL, so the same revision moves the instance to its next lease.
    /// Returns whether it has registered the instance.
    pub(super) async fn resume(
        &mut self,
        key: &InstanceKey,
        spec: &InstanceSpec,
        takeover: Takeover,
    ) -> Result<bool, Error> {
        let home = self.homes.get(key).copied().filter(|_| self.role == Role::Wrapper);
        let Some(home) = home.filter(|it| !self.leases.by_number().contains_key(it)) else {
            return Ok(false);
        };
        let mut parts = spec.clone().into_parts();
        if spec.is_large() {
            // A batch has no room for two large instances.
            parts = SpecParts::new(parts.endpoints);
        }
        parts.holder.owner = self.leases.owner().cloned();
        parts.holder.incarnation = Some(self.leases.incarnation(home));
        // The cluster reports an instance that is too long.
        let Ok(former) = InstanceSpec::new(parts) else {
            return Ok(false);
        };
        let lease = self.lease_for(key).await?;
        // A retry needs the former incarnation again.
        self.homes.insert(key.clone(), home);
        let options = |spec: &InstanceSpec, lifetime: Lifetime| RegisterOptions {
            spec: spec.clone(),
            takeover,
            lifetime,
        };
        let first = options(&former, Lifetime::Ttl(self.leases.ttl()));
        let write = |it: RegisterOptions| Write::register(key.service.clone(), key.id.clone(), it);
        let writes = vec![write(first), write(options(spec, Lifetime::Lease(lease)))];
        let client = self.client.with_namespace(key.namespace.clone());
        client.write_atomic(writes).await?;
        let ids = self.leases.by_number().clone();
        if let Some((number, _)) = ids.into_iter().find(|(_, id)| *id == lease) {
            self.homes.insert(key.clone(), number);
        }
        Ok(true)
    }

    /// Whether an instance has the owner of this process, apart from the address and the directory.
    pub(super) fn is_related(&self, instance: &ResolvedInstance) -> bool {
        let owners = instance.spec().holder().owner.as_ref().zip(self.leases.owner());
        owners.is_some_and(|(it, own)| it.as_str().split(':').take(2).eq(own.as_str().split(':').take(2)))
    }

    /// An owner ends with an address, so a restart at another address leads to another owner. A wrapper recognizes its
    /// predecessor by the endpoint. An agent waits for a missed renewal, because a running host may have the same name.
    /// `silent` keeps the result for each lease during a pass.
    pub(super) async fn takeover(
        &self,
        predecessor: Option<&ResolvedInstance>,
        silent: &mut BTreeMap<LeaseId, bool>,
    ) -> Takeover {
        let Some(instance) = predecessor.filter(|it| it.liveness() == Liveness::Live && self.is_related(it)) else {
            return Takeover::Forbidden;
        };
        let is_replaced = match (self.role, instance.lease()) {
            _ if self.owners.is_former(instance.spec().holder().owner.as_ref()) => true,
            (_, None) => false,
            (Role::Wrapper, Some(_)) => {
                !self.has_enabled && instance.spec().endpoints().as_slice()[0].address == self.address
            }
            (Role::Agent, Some(lease)) => match silent.entry(lease) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(unknown) => {
                    let state = self.lease_state(lease).await;
                    *unknown.insert(
                        state.is_ok_and(|it| has_missed_renewal(&it) && self.leases.is_of_this_machine(&it.lease)),
                    )
                }
            },
        };
        if is_replaced {
            Takeover::Allowed
        } else {
            Takeover::Forbidden
        }
    }

    pub(super) async fn lease_state(&self, id: LeaseId) -> Result<LeaseState, Error> {
        Ok(self.client.get_lease(id).await?.value)
    }
}

/// A lease is hidden from a token that has lost the rule for one of its instances.
pub(super) fn is_ended_or_hidden(error: &Error) -> bool {
    matches!(error, Error::AccessDenied { .. }) || error.reason() == Some(Reason::LeaseNotFound)
}
