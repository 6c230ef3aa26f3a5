//! Takes an instance out of traffic while the cluster refuses its new endpoint, or a new check that fails.

use std::{collections::BTreeSet, sync::Arc};

use quorate_client::{Error, Lifetime, RegisterOptions};
use quorate_model::{
    CheckName, CheckOutput, Checks, Health, Holder, InstanceKey, InstanceSpec, InvalidValue, ResolvedInstance,
    Takeover, Verdict, limits,
};

use super::{Origin, Registrar, is_refusal, unread::is_added};
use crate::service::{CheckKind, Service};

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
    /// Examines the instances whose writes were refused in this pass. Those of a denied token lapse.
    pub(super) async fn withdraw_outdated(&mut self, delayed: &BTreeSet<InstanceKey>) -> Result<(), Error> {
        let refused: Vec<(InstanceKey, String)> = (self.refusals.iter())
            .filter(|(key, _)| !delayed.contains(*key))
            .filter(|(_, it)| !it.is_denial())
            .map(|(key, it)| (key.clone(), format!("the definition is refused: {}", it.message)))
            .collect();
        for (key, reason) in refused {
            let Some((record, wanted)) = self.records.get(&key).zip(self.catalog.services.get(&key)) else {
                continue;
            };
            let registered = record.registered.as_ref().map(|(service, _)| service);
            if registered == Some(wanted) {
                continue;
            }
            let (wanted, is_withdrawn) = (Arc::clone(wanted), registered.is_some_and(|it| it.is_incomplete()));
            let written = match self.own_instance(&key).await? {
                Some(it) if !self.is_outdated(&it, &wanted) => Box::pin(self.substitute(&it, &wanted, &reason)).await,
                Some(it) if !is_withdrawn => self.withdraw(&it, &reason).await,
                Some(_) | None => Ok(()),
            };
            if let Err(error) = written {
                self.note_error(&key, error)?;
            }
        }
        Ok(())
    }

    /// Reports the worst result of the unregistered checks under the names that are no longer defined.
    async fn substitute(&mut self, instance: &ResolvedInstance, wanted: &Service, reason: &str) -> Result<(), Error> {
        let (key, mut spare) = (instance.key(), reported_checks(instance));
        // As for an adopted instance, `report` now sends the results of the defined checks.
        if let Some(record) = self.records.get_mut(key) {
            record.origin = Origin::Inspected;
            record.registered = None;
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
            return self.withdraw(instance, reason).await;
        }
        spare.retain(|(_, health)| *health != Health::from(worst.0));
        let (client, generation) = (
            self.client.with_namespace(key.namespace.clone()),
            Some(instance.generation()),
        );
        for (name, _) in spare {
            Box::pin(client.report_check(&key.service, &key.id, generation, &name, worst.clone())).await?;
        }
        Ok(())
    }

    /// Whether the local checks cannot decide the health of the registered instance.
    pub(super) fn is_outdated(&self, instance: &ResolvedInstance, wanted: &Service) -> bool {
        let mut endpoints = wanted.parts.endpoints.as_slice().to_vec();
        if wanted.uses_host_address {
            endpoints[0].address = self.address.clone();
        }
        let checks = instance.spec().checks();
        let has_ttl = |name: &CheckName| {
            let index = checks.iter().position(|it| it.name == *name);
            index.is_some_and(|index| checks.options(index).ttl.is_some())
        };
        instance.spec().endpoints().as_slice() != endpoints.as_slice()
            || (wanted.checks.iter()).any(|check| matches!(check.kind, CheckKind::Ttl(..)) && !has_ttl(&check.name))
    }

    /// Adds a critical check, which no quota refuses. Deregisters the instance if even that is impossible.
    async fn withdraw(&mut self, instance: &ResolvedInstance, reason: &str) -> Result<(), Error> {
        let key = instance.key();
        let client = self.client.with_namespace(key.namespace.clone());
        let mut service = Service::without_checks(instance);
        service.set_incomplete(reason);
        if let (Ok(spec), Some(lease)) = (self.critical_spec(instance, &service), instance.lease()) {
            let options = RegisterOptions {
                spec,
                takeover: Takeover::Forbidden,
                lifetime: Lifetime::Lease(lease),
            };
            match Box::pin(client.register(&key.service, &key.id, options)).await {
                Ok(response) => {
                    if let Some(record) = self.records.get_mut(key) {
                        record.registered = Some((Arc::new(service), response.value.generation));
                        record.origin = Origin::Sent;
                        record.reported.clear();
                    }
                    return Ok(());
                }
                Err(error) if is_refusal(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Box::pin(client.deregister(&key.service, &key.id, Some(instance.generation()))).await?;
        self.records.remove(key);
        (self.log)(&format!("deregistered {key}: {reason}"));
        Ok(())
    }

    /// Keeps the registered checks, so that a return to the earlier definition adds nothing to a quota.
    fn critical_spec(&self, instance: &ResolvedInstance, service: &Service) -> Result<InstanceSpec, InvalidValue> {
        let initial = self.sends_initial_results.then_some(Verdict::Critical);
        let mut parts = service.spec(&self.address, |_| initial)?.into_parts();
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
        (parts.holder, parts.checks) = (Holder::default(), Checks::default());
        Self {
            parts,
            uses_host_address: false,
            checks: Vec::new(),
        }
    }
}
