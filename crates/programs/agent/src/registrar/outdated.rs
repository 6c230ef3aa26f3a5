//! Takes an instance out of traffic while the cluster refuses its new endpoint or a new check.

use std::{collections::BTreeSet, sync::Arc};

use quorate_client::{Error, Lifetime, Reason, RegisterOptions};
use quorate_model::{
    Checks, Holder, InstanceKey, InstanceSpec, InvalidValue, ResolvedInstance, Takeover, Verdict, limits,
};

use super::{Origin, Registrar, is_refusal, unread::is_added};
use crate::service::{Service, misses_check};

// === impl Registrar ===

impl Registrar {
    /// Examines the instances whose writes were refused in this pass. Those of a denied token lapse.
    pub(super) async fn withdraw_outdated(&mut self, delayed: &BTreeSet<InstanceKey>) -> Result<(), Error> {
        let refused: Vec<(InstanceKey, String)> = (self.refusals.iter())
            .filter(|(key, _)| !delayed.contains(*key))
            .filter(|(_, it)| !matches!(it.reason, Some(Reason::PermissionDenied | Reason::Unauthenticated)))
            .map(|(key, it)| (key.clone(), format!("the definition is refused: {}", it.message)))
            .collect();
        for (key, reason) in refused {
            let Some((record, wanted)) = self.records.get(&key).zip(self.catalog.services.get(&key)) else {
                continue;
            };
            if (record.registered.as_ref()).is_some_and(|(service, _)| service == wanted || service.is_incomplete()) {
                continue;
            }
            let found = self.own_instance(&key).await?;
            if let Some(instance) = found.filter(|it| self.is_outdated(it, wanted))
                && let Err(error) = self.withdraw(&instance, &reason).await
            {
                self.note_error(&key, error)?;
            }
        }
        Ok(())
    }

    fn is_outdated(&self, instance: &ResolvedInstance, wanted: &Service) -> bool {
        let mut endpoints = wanted.parts.endpoints.as_slice().to_vec();
        if wanted.uses_host_address {
            endpoints[0].address = self.address.clone();
        }
        let registered = instance.spec();
        misses_check(instance)
            || registered.endpoints().as_slice() != endpoints.as_slice()
            || (wanted.checks.iter()).any(|check| registered.checks().iter().all(|it| it.name != check.name))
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
