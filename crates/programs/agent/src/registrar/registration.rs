//! Registers new and changed services, and chooses their leases.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_client::{Error, Lifetime, RegisterOptions, Write, Written};
use quorate_model::{CheckName, Health, InstanceKey, LeaseId, Liveness, ResolvedInstance, Verdict, limits};
use tokio::time::Instant;

use super::{Origin, Record, Registrar, Role};
use crate::service::{CheckKind, HostCheck, Service};

/// The last result of a check of an instance. After a lapse, only a failure still counts.
fn last_verdict(instance: &ResolvedInstance, name: &CheckName) -> Option<Verdict> {
    let (_, state) = instance.instance.checks().find(|(check, _)| check.name == *name)?;
    let verdicts = [Verdict::Passing, Verdict::Warning, Verdict::Critical];
    let verdict = verdicts.into_iter().find(|it| Health::from(*it) == state.health)?;
    (instance.liveness() == Liveness::Live || verdict == Verdict::Critical).then_some(verdict)
}

impl Registrar {
    /// Registers each service as soon as all its checks have a result.
    pub(super) async fn register(&mut self) -> Result<(), Error> {
        let catalog = Arc::clone(&self.catalog);
        let mut writes = Vec::new();
        let mut resumed = BTreeSet::<InstanceKey>::new();
        let mut due = Vec::new();
        for (key, service) in &catalog.services {
            let registered = self.records.get(key).and_then(|record| record.registered.as_ref());
            if registered.is_some_and(|(registered, _)| Arc::ptr_eq(registered, service) || registered == service)
                || self.refusals.is_delayed(key)
                || (self.lacks_results(service) && !self.hides_failure(key, service))
                || self.has_successor(key).await?
            {
                continue;
            }
            if self.role == Role::Wrapper && self.had_predecessor.is_none() {
                self.had_predecessor = Some(self.instance(key).await?.is_some());
            }
            due.push((key, service));
        }
        let predecessors = self.predecessors(&due).await?;
        let mut silent = BTreeMap::new();
        for (key, service) in due {
            let predecessor = predecessors.get(key);
            let takeover = self.takeover(predecessor, &mut silent).await;
            let spec = service.spec(&self.address, |check: &HostCheck| {
                if matches!(check.kind, CheckKind::Ttl(..)) {
                    return last_verdict(predecessor?, &check.name);
                }
                Some(self.monitors.result(check)?.0)
            });
            match spec {
                Ok(spec) => {
                    match Box::pin(self.resume(key, &spec, takeover)).await {
                        Ok(is_resumed) => resumed.extend(is_resumed.then(|| key.clone())),
                        Err(error) => {
                            self.note_error(key, error)?;
                            continue;
                        }
                    }
                    let options = RegisterOptions {
                        spec,
                        takeover,
                        lifetime: Lifetime::Lease(self.lease_for(key).await?),
                    };
                    writes.push((
                        key.clone(),
                        Write::register(key.service.clone(), key.id.clone(), options),
                    ));
                }
                Err(problem) => self.refuse(key, None, &problem.to_string()),
            }
        }
        let mut failure = Ok(());
        for (key, result) in self.write(writes).await {
            match result {
                Ok(written) => self.note_registered(&key, &catalog.services[&key], written, resumed.contains(&key)),
                Err(error) => failure = self.note_error(&key, error).and(failure),
            }
        }
        failure
    }

    pub(super) fn lacks_results(&self, service: &Service) -> bool {
        !service.is_incomplete() && service.active_checks().any(|it| self.monitors.result(it).is_none())
    }

    /// Whether a check has failed while the instance is in traffic with its former definition, which may lack that
    /// check. An instance with a former endpoint is withdrawn instead: the new endpoint would inherit its results.
    fn hides_failure(&self, key: &InstanceKey, service: &Service) -> bool {
        let is_in_traffic = |record: &Record| {
            let is_withdrawn = record.registered.as_ref().is_some_and(|(it, _)| it.is_incomplete());
            record.is_held() && !record.is_outdated && !is_withdrawn
        };
        let mut results = service.active_checks().filter_map(|it| self.monitors.result(it));
        self.results_due_at.is_none()
            && self.records.get(key).is_some_and(is_in_traffic)
            && results.any(|(verdict, _)| verdict == Verdict::Critical)
    }

    fn note_registered(&mut self, key: &InstanceKey, service: &Arc<Service>, written: Written, is_resumed: bool) {
        let (Some(record), Some(generation)) = (self.records.get_mut(key), written.generation) else {
            return;
        };
        record.registered = Some((Arc::clone(service), generation));
        record.origin = Origin::Sent;
        record.reported.clear();
        self.refusals.remove(key);
        if written.changed || is_resumed {
            let mut endpoint = service.parts.endpoints.as_slice()[0].clone();
            if service.uses_host_address {
                endpoint.address = self.address.clone();
            }
            (self.host.log)(&format!("registered {key} at {endpoint}"));
        }
    }

    /// Whether a later wrapper has taken the id. It has the same owner, so the cluster would let the two take turns.
    async fn has_successor(&mut self, key: &InstanceKey) -> Result<bool, Error> {
        if !self.has_enabled || self.records.contains_key(key) {
            return Ok(false);
        }
        let instance = self.instance(key).await?;
        let last = self.homes.get(key).map(|number| self.leases.incarnation(*number));
        let is_taken = instance.is_some_and(|it| {
            it.liveness() == Liveness::Live
                && !self.is_own(&it)
                && (last.is_none() || it.spec().holder().incarnation != last)
        });
        if is_taken {
            self.refuse(key, None, "another process has registered this id");
        }
        Ok(is_taken)
    }

    /// The lease of an instance. Creates its record, because a registration without a response may take effect.
    pub(super) async fn lease_for(&mut self, key: &InstanceKey) -> Result<LeaseId, Error> {
        if let Some(record) = self.records.get(key) {
            return Ok(record.lease);
        }
        let ids = self.leases.by_number().clone();
        let count = |id: LeaseId| self.records.values().filter(|record| record.lease == id).count();
        let home = self.homes.get(key).and_then(|number| ids.get_key_value(number));
        let free = (home.into_iter().chain(&ids))
            .map(|(number, id)| (*number, *id))
            .find(|(_, id)| count(*id) < limits::INSTANCES_PER_LEASE_MAX);
        let (number, lease) = if let Some(free) = free {
            free
        } else {
            let next = ids.last_key_value().map_or(0, |(number, _)| number + 1);
            let (number, id) = Box::pin(self.leases.grant_from(next)).await?;
            self.leases.by_number().insert(number, id);
            // It may hold instances of an earlier process.
            self.verify_at = Instant::now();
            (number, id)
        };
        self.homes.insert(key.clone(), number);
        self.records.insert(key.clone(), Record::on(lease));
        Ok(lease)
    }
}
