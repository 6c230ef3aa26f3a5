//! Finds the instances that the leases of a registrar hold, after a restart, an expiry or a restore.

use std::collections::BTreeMap;

use quorate_client::{Error, LeaseState, Reason, Write};
use quorate_model::{Check, CheckName, CheckOutput, CheckState, InstanceKey, LeaseId, Verdict, traffic::Impairment};

use super::{Origin, Record, Registrar, Role};
use crate::service::Service;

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
            records.extend(state.instances.into_iter().map(|key| (key, Record::adopted(id))));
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

    /// Compares the records with the leases: an operator may have deregistered an instance, and a lease that was
    /// added may hold instances of an earlier process.
    pub(super) async fn verify(&mut self) -> Result<(), Error> {
        let (ids, mut held) = (self.leases.ids().clone(), BTreeMap::new());
        for id in ids {
            match self.lease_state(id).await {
                Ok(state) => held.extend(state.instances.into_iter().map(|key| (key, id))),
                // The token has lost the permission for one of the instances, which hides the lease. The others stay
                // registered. A renewal finds out if the lease has ended.
                Err(error)
                    if matches!(error, Error::AccessDenied { .. }) || error.reason() == Some(Reason::LeaseNotFound) =>
                {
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

    /// Whether an adopted instance has a check that a file may define which cannot be read. A registration without
    /// that check could make the instance pass.
    pub(super) async fn lacks_unread_check(&mut self, key: &InstanceKey, service: &Service) -> Result<bool, Error> {
        let origin = self.records.get(key).map(|record| record.origin);
        if self.catalog.unread_files.is_empty() || origin != Some(Origin::Adopted) {
            return Ok(origin == Some(Origin::AdoptedWithUnreadCheck) && !self.catalog.unread_files.is_empty());
        }
        let is_defined = |name: &CheckName| service.checks.iter().any(|check| check.name == *name);
        let is_added = |check: &Check, state: &CheckState| {
            Impairment::shown_by(state).is_some_and(|it| check.name.as_str().starts_with(it.check_name()))
        };
        let instance = self.own_instance(key).await?;
        let lacks_check = instance.is_some_and(|it| {
            it.instance
                .checks()
                .any(|(check, state)| !is_defined(&check.name) && !is_added(check, state))
        });
        if let Some(record) = self.records.get_mut(key).filter(|_| lacks_check) {
            record.origin = Origin::AdoptedWithUnreadCheck;
            (self.log)(&format!("{key} keeps its earlier checks until all files are valid"));
        }
        Ok(lacks_check)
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
