//! A renewal returns the instances of a lapsed lease with their last endpoints and results. After a reboot or a move
//! these are wrong, so they are replaced first.

use futures::future::try_join_all;
use quorate_client::{Error, Lifetime, RegisterOptions, Write};
use quorate_model::{Availability, CheckOutput, InstanceKey, InstanceSpec, ResolvedInstance, Takeover, Verdict};

use super::{Registrar, is_refusal, outdated::reported_checks, unread::is_added};
use crate::service::{CheckResult, HostCheck, Service};

/// The instances that are read at once: far below the streams of a connection.
const READS_MAX: usize = 32;

fn not_run() -> CheckResult {
    (
        Verdict::Critical,
        CheckOutput::from_lossy("not run since the agent has started or moved"),
    )
}

impl Registrar {
    /// Also deregisters the instances without a definition.
    pub(super) async fn replace_outdated_results(&self, keys: &[InstanceKey]) -> Result<(), Error> {
        let mut writes = Vec::new();
        for chunk in keys.chunks(READS_MAX) {
            let corrections: Vec<_> = chunk.iter().map(|key| Box::pin(self.corrections(key))).collect();
            for (key, own) in chunk.iter().zip(try_join_all(corrections).await?) {
                writes.extend(own.into_iter().map(|write| (key.clone(), write)));
            }
        }
        let errors = self.write(writes).await.into_iter().filter_map(|(_, it)| it.err());
        errors.into_iter().find(|it| !is_refusal(it)).map_or(Ok(()), Err)
    }

    async fn corrections(&self, key: &InstanceKey) -> Result<Vec<Write>, Error> {
        let Some(instance) = self.instance(key).await? else {
            return Ok(Vec::new());
        };
        let (name, id, generation) = (&key.service, &key.id, Some(instance.generation()));
        let is_enabled = instance.availability() == Availability::Enabled;
        let deregister_if =
            |is_due: bool| Vec::from_iter(is_due.then(|| Write::deregister(name.clone(), id.clone(), generation)));
        let Some(service) = self.catalog.services.get(key) else {
            // Its file may be invalid, and a deregistration would end its drain.
            return Ok(deregister_if(is_enabled || self.defined.unread_files.is_empty()));
        };
        let is_outdated = service.is_incomplete() || self.is_outdated(&instance, service);
        let mut checks: Vec<_> = reported_checks(&instance).into_iter().map(|(check, _)| check).collect();
        if checks.is_empty() && is_outdated {
            let with_ttl = instance
                .instance
                .checks()
                .filter(|(check, state)| !is_added(check, state));
            checks.extend(with_ttl.map(|(check, _)| check.name.clone()));
            if checks.is_empty() && !self.register_apart(&instance, service).await? {
                return Ok(deregister_if(is_enabled));
            }
        }
        let reports = checks.into_iter().map(|check| {
            let defined = service.active_checks().find(|it| it.name == check && !is_outdated);
            let result = defined.and_then(|it| self.monitors.result(it)).unwrap_or_else(not_run);
            Write::report_check(name.clone(), id.clone(), generation, check, result)
        });
        Ok(reports.collect())
    }

    /// No result keeps an instance without checks out of responses, and a lapsed lease accepts no registration. So the
    /// instance has a TTL of its own until the next pass. Returns false if the definition is refused.
    async fn register_apart(&self, instance: &ResolvedInstance, service: &Service) -> Result<bool, Error> {
        let initial = |check: &HostCheck| Some(self.monitors.result(check).filter(|_| self.sends_initial_results)?.0);
        let spec = service.spec(&self.address, initial).and_then(|spec| {
            let mut parts = spec.into_parts();
            parts.holder = instance.spec().holder().clone();
            InstanceSpec::new(parts)
        });
        let Ok(spec) = spec else { return Ok(false) };
        let options = RegisterOptions {
            spec,
            takeover: Takeover::Forbidden,
            lifetime: Lifetime::Ttl(self.leases.ttl()),
        };
        let key = instance.key();
        let client = self.client.with_namespace(key.namespace.clone());
        match Box::pin(client.register(&key.service, &key.id, options)).await {
            Err(error) if !is_refusal(&error) => Err(error),
            written => Ok(written.is_ok()),
        }
    }
}
