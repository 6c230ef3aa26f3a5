//! Takes an instance out of traffic while its new endpoint waits for results, or while the cluster refuses that endpoint
//! or a new check that fails.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use quorate_client::{Error, Lifetime, Reason, RegisterOptions, Write};
use quorate_model::{
    Availability, Check, CheckName, CheckOutput, CheckState, Checks, Health, Holder, InstanceKey, InstanceSpec,
    InvalidValue, LeaseId, ResolvedInstance, Takeover, Verdict, limits, traffic::Impairment,
};
use tokio::time::Instant;

use super::{Origin, Record, Registrar, is_refusal};
use crate::service::{CheckKind, Service};

/// The time for which a former endpoint stays while the checks of its successor run. Most checks need far less, and their
/// instance then changes in one revision.
const FIRST_RESULTS_WAIT: Duration = Duration::from_secs(1);

/// Whether the cluster has added a check to its response, to show an impairment.
pub(super) fn is_added(check: &Check, state: &CheckState) -> bool {
    Impairment::shown_by(state).is_some_and(|it| check.name.as_str().starts_with(it.check_name()))
}

/// The registered checks whose results come from this process.
pub(super) fn reported_checks(instance: &ResolvedInstance) -> Vec<(CheckName, Health)> {
    let checks = instance
        .instance
        .checks()
        .enumerate()
        .filter(|(index, (check, state))| {
            !check.probe.is_active()
                && !is_added(check, state)
                && instance.spec().checks().options(*index).ttl.is_none()
        });
    checks
        .map(|(_, (check, state))| (check.name.clone(), state.health))
        .collect()
}

// === impl Registrar ===

impl Registrar {
    /// Must be called when definitions or records have changed.
    pub(super) fn await_first_results(&mut self) {
        self.results_due_at.get_or_insert(Instant::now() + FIRST_RESULTS_WAIT);
    }

    /// Examines the instances whose registrations still wait for results. No check observes a former endpoint.
    pub(super) async fn withdraw_undecided(&mut self) -> Result<(), Error> {
        if self.results_due_at.is_none_or(|at| Instant::now() < at) {
            return Ok(());
        }
        let waiting: Vec<_> = (self.catalog.services.iter())
            .filter(|(key, service)| self.records.contains_key(*key) && self.lacks_results(service))
            .map(|(key, _)| key.clone())
            .collect();
        let mut outdated = Vec::new();
        for (key, instance) in self.instances(&waiting).await? {
            if let Some((record, service)) = self.records.get(&key).zip(self.catalog.services.get(&key))
                && self.is_own(&instance)
                && self.has_other_endpoints(&instance, service)
            {
                let reason = "the checks of the changed definition have no results yet".to_owned();
                outdated.push((instance, record.lease, reason));
            }
        }
        Box::pin(self.withdraw(outdated)).await?;
        self.results_due_at = None;
        Ok(())
    }

    /// Examines the instances whose writes were refused in this pass. Those of a denied token lapse.
    pub(super) async fn withdraw_outdated(&mut self, delayed: &BTreeSet<InstanceKey>) -> Result<(), Error> {
        let refused: Vec<InstanceKey> = (self.refusals.iter())
            .filter(|(key, it)| !delayed.contains(*key) && !it.is_denial() && it.reason != Some(Reason::AlreadyExists))
            .map(|(key, _)| key.clone())
            .collect();
        let mut reports = Vec::new();
        let mut withdrawn = Vec::new();
        for (key, instance) in self.instances(&refused).await? {
            let (Some(record), Some(wanted), Some(refusal)) = (
                self.records.get(&key),
                self.catalog.services.get(&key).cloned(),
                self.refusals.get(&key),
            ) else {
                continue;
            };
            let registered = record.registered.as_ref().map(|(service, _)| service);
            if registered == Some(&wanted) {
                continue;
            }
            let lease = record.lease;
            let reason = format!("the definition is refused: {}", refusal.message);
            let must_leave = if !self.is_own(&instance) {
                self.owners.is_former(instance.spec().holder().owner.as_ref())
            } else if self.is_outdated(&instance, &wanted) {
                !registered.is_some_and(|it| it.is_incomplete())
            } else {
                !self.substitute(&instance, &wanted, &reason, &mut reports)
            };
            if must_leave {
                withdrawn.push((instance, lease, reason));
            }
        }
        let failure = Box::pin(self.withdraw(withdrawn)).await;
        self.write_reports(reports).await.and(failure)
    }

    /// Reports the worst result of the unregistered checks under the names that are no longer defined. Returns false if
    /// a failure has no such name.
    fn substitute(
        &mut self,
        instance: &ResolvedInstance,
        wanted: &Service,
        reason: &str,
        reports: &mut Vec<(InstanceKey, Write)>,
    ) -> bool {
        let key = instance.key();
        let mut spare = reported_checks(instance);
        // As for an adopted instance, `report` now sends the results of the defined checks.
        if let Some(record) = self.records.get_mut(key) {
            record.origin = Origin::Adopted;
            record.registered = None;
            record.is_outdated = false;
            record.reported.retain(|name, _| wanted.has_check(name));
        }
        let undecided = || (Verdict::Critical, CheckOutput::from_lossy(reason));
        let worst = (wanted.active_checks())
            .filter(|check| spare.iter().all(|(name, _)| *name != check.name))
            .map(|check| self.monitors.result(check).unwrap_or_else(undecided))
            .max_by_key(|(verdict, _)| *verdict)
            .unwrap_or_else(|| (Verdict::Passing, CheckOutput::default()));
        spare.retain(|(name, _)| !wanted.has_check(name));
        if spare.is_empty() && worst.0 == Verdict::Critical {
            return false;
        }
        spare.retain(|(_, health)| *health != Health::from(worst.0));
        for (name, _) in spare {
            let service = key.service.clone();
            let id = key.id.clone();
            let generation = Some(instance.generation());
            reports.push((
                key.clone(),
                Write::report_check(service, id, generation, name, worst.clone()),
            ));
        }
        true
    }

    /// Whether the local checks cannot decide the health of the registered instance.
    pub(super) fn is_outdated(&self, instance: &ResolvedInstance, wanted: &Service) -> bool {
        let checks = instance.spec().checks();
        let has_ttl = |name: &CheckName| {
            let index = checks.iter().position(|it| it.name == *name);
            index.is_some_and(|index| checks.options(index).ttl.is_some())
        };
        self.has_other_endpoints(instance, wanted)
            || (wanted.checks.iter()).any(|check| matches!(check.kind, CheckKind::Ttl(..)) && !has_ttl(&check.name))
    }

    fn has_other_endpoints(&self, instance: &ResolvedInstance, wanted: &Service) -> bool {
        let mut endpoints = wanted.parts.endpoints.as_slice().to_vec();
        if wanted.uses_host_address {
            endpoints[0].address = self.address.clone();
        }
        instance.spec().endpoints().as_slice() != endpoints.as_slice()
    }

    /// Adds a critical check with the reason, which no quota refuses.
    async fn withdraw(&mut self, instances: Vec<(ResolvedInstance, LeaseId, String)>) -> Result<(), Error> {
        let mut writes = Vec::new();
        let mut sent = Vec::new();
        let mut refused = Vec::new();
        for (instance, lease, reason) in instances {
            let key = instance.key().clone();
            let mut service = Service::without_checks(&instance);
            service.set_incomplete(&reason);
            let Ok(spec) = self.critical_spec(&instance, &service) else {
                refused.push((instance, reason));
                continue;
            };
            let takeover = if self.is_own(&instance) {
                Takeover::Forbidden
            } else {
                Takeover::Allowed
            };
            let options = RegisterOptions {
                spec,
                takeover,
                lifetime: Lifetime::Lease(lease),
            };
            writes.push((key.clone(), Write::register(key.service, key.id, options)));
            sent.push((service, instance, reason));
        }
        let mut failure = Ok(());
        for ((key, written), (service, instance, reason)) in self.write(writes).await.into_iter().zip(sent) {
            match (written, self.records.get_mut(&key)) {
                (Ok(written), Some(record)) => {
                    record.registered = written.generation.map(|it| (Arc::new(service), it));
                    record.origin = Origin::Sent;
                    record.reported.clear();
                }
                (Ok(_), None) => {}
                (Err(error), _) if is_refusal(&error) => refused.push((instance, reason)),
                (Err(error), _) => failure = Err(error),
            }
        }
        Box::pin(self.fail_or_remove(refused)).await.and(failure)
    }

    /// Makes the registered checks critical, which even a read-only cluster accepts. Deregisters an instance without
    /// such checks, unless that would end its drain.
    async fn fail_or_remove(&mut self, instances: Vec<(ResolvedInstance, String)>) -> Result<(), Error> {
        let mut reports = Vec::new();
        let mut removals = Vec::new();
        for (instance, reason) in instances {
            let key = instance.key();
            let generation = instance.generation();
            let checks = reported_checks(&instance);
            if checks.is_empty() && instance.availability() == Availability::Enabled {
                removals.push((key.clone(), generation, format!(": {reason}")));
                continue;
            }
            if let Some(record) = self.records.get_mut(key) {
                *record = Record {
                    origin: Origin::Adopted,
                    is_outdated: true,
                    ..Record::on(record.lease)
                };
            }
            for (name, _) in checks.into_iter().filter(|(_, health)| *health != Health::Critical) {
                let result = (Verdict::Critical, CheckOutput::from_lossy(&reason));
                let write = Write::report_check(key.service.clone(), key.id.clone(), Some(generation), name, result);
                reports.push((key.clone(), write));
            }
        }
        let reported = self.write_reports(reports).await;
        self.remove(removals).await.and(reported)
    }

    async fn write_reports(&mut self, reports: Vec<(InstanceKey, Write)>) -> Result<(), Error> {
        let mut failure = Ok(());
        for (key, written) in self.write(reports).await {
            if let Err(error) = written {
                failure = self.note_error(&key, error).and(failure);
            }
        }
        failure
    }

    /// Keeps the registered checks, so that a return to the earlier definition adds nothing to a quota.
    fn critical_spec(&self, instance: &ResolvedInstance, service: &Service) -> Result<InstanceSpec, InvalidValue> {
        let mut parts = service.spec(&self.address, |_| Some(Verdict::Critical))?.into_parts();
        let at = |checks: &Checks, index: usize| (checks.as_slice()[index].clone(), checks.options(index).clone());
        let kept = (instance.instance.checks().enumerate())
            .filter(|(_, (check, state))| !service.has_check(&check.name) && !is_added(check, state))
            .map(|(index, _)| at(instance.spec().checks(), index));
        let all = kept.take(limits::CHECKS_MAX - 1).chain([at(&parts.checks, 0)]);
        parts.checks = Checks::with_options(all.collect())?;
        InstanceSpec::new(parts)
    }
}

// === impl Service ===

impl Service {
    /// The registered properties of an instance.
    pub(super) fn without_checks(instance: &ResolvedInstance) -> Self {
        let mut parts = instance.spec().clone().into_parts();
        parts.holder = Holder::default();
        parts.checks = Checks::default();
        Self {
            parts,
            uses_host_address: false,
            checks: Vec::new(),
        }
    }
}
