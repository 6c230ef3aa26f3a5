//! A renewal returns the instances of a lapsed lease with their last endpoints and results. After a reboot or a move
//! these are wrong, so they are replaced first.

use std::collections::BTreeMap;

use quorate_client::{Error, Write};
use quorate_model::{Availability, CheckName, CheckOutput, Health, InstanceKey, ResolvedInstance, Verdict};

use super::{
    Record, Registrar, is_refusal,
    outdated::{is_added, reported_checks},
};
use crate::service::{CheckKind, CheckResult, MISSING_CHECK, Service};

fn not_run() -> CheckResult {
    (
        Verdict::Critical,
        CheckOutput::from_lossy("not run since the agent has started or moved"),
    )
}

impl Registrar {
    /// Deregisters the instances that no result keeps out of responses, and updates their records.
    pub(super) async fn correct_lapsed(
        &self,
        keys: &[InstanceKey],
        records: &mut BTreeMap<InstanceKey, Record>,
    ) -> Result<(), Error> {
        let mut writes = Vec::new();
        for (key, instance) in self.instances(keys).await? {
            let name = &key.service;
            let id = &key.id;
            let generation = Some(instance.generation());
            // A deregistration would end a drain.
            let is_enabled = instance.availability() == Availability::Enabled;
            let deregisters = if let Some(service) = self.catalog.services.get(&key) {
                let is_outdated = self.needs_registration(&instance, service);
                let results = self.current_results(&instance, service, is_outdated);
                records.entry(key.clone()).and_modify(|it| it.is_outdated = is_outdated);
                for (check, result) in results.iter().cloned() {
                    writes.push((
                        key.clone(),
                        Write::report_check(name.clone(), id.clone(), generation, check, result),
                    ));
                }
                is_outdated && results.is_empty() && is_enabled
            } else {
                true
            };
            if deregisters {
                records.remove(&key);
                (self.host.log)(&format!("deregistering {key}, whose definition is changed or deleted"));
                writes.push((key.clone(), Write::deregister(name.clone(), id.clone(), generation)));
            }
        }
        let errors = self.write(writes).await.into_iter().filter_map(|(_, it)| it.err());
        errors.into_iter().find(|it| !is_refusal(it)).map_or(Ok(()), Err)
    }

    /// Whether the instance has a former endpoint, or lacks a check that may fail.
    fn needs_registration(&self, instance: &ResolvedInstance, service: &Service) -> bool {
        let registered = reported_checks(instance);
        let mut added = service
            .active_checks()
            .filter(|it| registered.iter().all(|(name, _)| *name != it.name));
        service.is_incomplete()
            || self.is_outdated(instance, service)
            || added.any(|it| {
                self.monitors
                    .result(it)
                    .is_none_or(|(verdict, _)| verdict == Verdict::Critical)
            })
    }

    fn current_results(
        &self,
        instance: &ResolvedInstance,
        service: &Service,
        is_outdated: bool,
    ) -> Vec<(CheckName, CheckResult)> {
        let mut results = Vec::new();
        for (name, _) in reported_checks(instance) {
            let defined = service.active_checks().find(|it| it.name == name && !is_outdated);
            // The output of a stand-in names the file that may still be invalid.
            let stand_in = (instance.instance.checks())
                .find(|(check, _)| check.name == name && name.as_str() == MISSING_CHECK)
                .map(|(_, state)| (Verdict::Critical, state.output.clone()));
            let result = defined.and_then(|it| self.monitors.result(it)).or(stand_in);
            results.push((name, result.unwrap_or_else(not_run)));
        }
        if results.is_empty() && is_outdated {
            let with_ttl = instance
                .instance
                .checks()
                .filter(|(check, state)| !is_added(check, state));
            return with_ttl.map(|(check, _)| (check.name.clone(), not_run())).collect();
        }
        // After a reboot, the program that has reported a TTL check may not run.
        if self.leases.ids().is_empty() {
            let starts_critical = |name: &CheckName| {
                (service.checks.iter())
                    .any(|it| it.name == *name && matches!(it.kind, CheckKind::Ttl(_, Verdict::Critical)))
            };
            let stale = (instance.instance.checks())
                .filter(|(check, state)| state.health != Health::Critical && starts_critical(&check.name));
            results.extend(stale.map(|(check, _)| (check.name.clone(), not_run())));
        }
        results
    }
}
