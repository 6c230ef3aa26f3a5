//! Finds the instances that the leases of a registrar hold, after a restart, an expiry or a restore.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{Error, LeaseState, Write};
use quorate_model::{CheckOutput, InstanceKey, LeaseId, Verdict};

use super::{Record, Registrar, Role};

// === impl Registrar ===

impl Registrar {
    /// Gets the leases, and replaces all records, so that each service is registered again.
    pub(super) async fn adopt(&mut self) -> Result<(), Error> {
        let (mut ids, mut records) = (Vec::new(), BTreeMap::new());
        loop {
            let id = self.leases.grant(ids.len()).await?;
            let state = self.lease_state(id).await?;
            if state.instances.is_empty() && !ids.is_empty() {
                self.client.revoke_lease(id).await?;
                break;
            }
            if state.lapsed {
                self.replace_outdated_results(&state.instances).await?;
            }
            self.client.renew(vec![id]).await?;
            ids.push(id);
            let is_last = state.instances.is_empty() || self.role == Role::Wrapper;
            records.extend(state.instances.into_iter().map(|key| (key, Record::on(id))));
            if is_last {
                break;
            }
        }
        *self.leases.ids() = ids;
        self.leases.set_lost(false);
        self.records = records;
        self.refusals.clear();
        Ok(())
    }

    /// Compares the records with the leases: an operator may have deregistered an instance.
    pub(super) async fn verify(&mut self) -> Result<(), Error> {
        let (ids, mut held) = (self.leases.ids().clone(), BTreeSet::new());
        for id in ids {
            match self.lease_state(id).await {
                Ok(state) => held.extend(state.instances),
                // The token has lost the permission for one of the instances. The others stay registered.
                Err(Error::AccessDenied { .. }) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        self.records.retain(|key, _| held.contains(key));
        Ok(())
    }

    async fn lease_state(&self, id: LeaseId) -> Result<LeaseState, Error> {
        Ok(self.client.get_lease(id).await?.value)
    }

    /// A renewal returns the instances of a lapsed lease with their last results. After a reboot these are wrong, so
    /// they are replaced first.
    async fn replace_outdated_results(&self, keys: &[InstanceKey]) -> Result<(), Error> {
        let mut writes = Vec::new();
        for key in keys {
            let (name, id) = (&key.service, &key.id);
            let Some(service) = self.catalog.services.get(key) else {
                writes.push((key.clone(), Write::deregister(name.clone(), id.clone(), None)));
                continue;
            };
            for check in service.active_checks() {
                let waiting = || {
                    (
                        Verdict::Critical,
                        CheckOutput::from_lossy("not run since the agent has started"),
                    )
                };
                let result = self.monitors.result(check).unwrap_or_else(waiting);
                let write = Write::report_check(name.clone(), id.clone(), None, check.name.clone(), result);
                writes.push((key.clone(), write));
            }
        }
        // A refused report is of a check that the earlier definition did not have.
        let errors = self.write(writes).await.into_iter().filter_map(|(_, it)| it.err());
        errors.into_iter().find(|it| !super::is_refusal(it)).map_or(Ok(()), Err)
    }
}
