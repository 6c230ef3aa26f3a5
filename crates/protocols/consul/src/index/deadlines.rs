//! The checks that need an action after some time: see [`crate::expiry`].

use std::{collections::BTreeMap, time::Duration};

use quorate_consul_mapping::attributes::Attributes;
use quorate_model::{CheckName, Generation, Health, InstanceKey, Liveness, ResolvedInstance};
use quorate_registry::ReadableCatalog;

use crate::mapping::ttl::Timer;

/// The instances with such checks.
#[derive(Debug, Default)]
pub(crate) struct Deadlines(BTreeMap<InstanceKey, Pending>);

#[derive(Debug)]
struct Pending {
    generation: Generation,
    critical: Vec<CriticalCheck>,
    /// The timers of checks that are not critical yet.
    timers: Vec<Timer>,
}

/// A critical check with `DeregisterCriticalServiceAfter`.
#[derive(Debug)]
struct CriticalCheck {
    name: CheckName,
    /// By the clock of this member.
    since: Duration,
    deregister_after: Duration,
}

/// An action on an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Deregister,
    /// Mark the check with this name as critical.
    Expire(String),
}

// === impl Deadlines ===

impl Deadlines {
    /// Records the new state of an instance.
    pub(super) fn update(&mut self, instance: &ResolvedInstance, now: Duration) {
        let key = instance.key();
        let generation = instance.instance.generation();
        let before = self.0.remove(key).filter(|before| before.generation == generation);
        let before = before.map_or_default(|before| before.critical);
        let Some(attributes) = Attributes::of(instance) else {
            return;
        };
        let critical = attributes
            .removal_times(instance)
            .filter(|_| !instance.spec().checks().has_options())
            .map(|(name, deregister_after)| CriticalCheck {
                name: name.clone(),
                since: before
                    .iter()
                    .find(|check| check.name == *name)
                    .map_or(now, |check| check.since),
                deregister_after,
            });
        let critical: Vec<_> = critical.collect();
        let mut timers = Timer::needed_by(key, &attributes, instance.spec().checks());
        timers.retain(|timer| {
            let mut checks = instance.instance.checks();
            instance.liveness() != Liveness::Suspect
                && checks.any(|(check, state)| {
                    check.name.as_str() == timer.check && !check.probe.is_active() && state.health != Health::Critical
                })
        });
        if !critical.is_empty() || !timers.is_empty() {
            self.0.insert(
                key.clone(),
                Pending {
                    generation,
                    critical,
                    timers,
                },
            );
        }
    }

    /// Ends the times of the checks that are not critical in an intermediate state of an instance.
    pub(super) fn note_recoveries(&mut self, instance: &ResolvedInstance) {
        let is_critical = |name: &CheckName| {
            let mut checks = instance.instance.checks();
            checks
                .any(|(check, state)| check.name == *name && matches!(state.health, Health::Critical | Health::Unknown))
        };
        if let Some(pending) = self.0.get_mut(instance.key()) {
            pending.critical.retain(|check| is_critical(&check.name));
        }
    }

    pub(super) fn remove(&mut self, key: &InstanceKey) {
        self.0.remove(key);
    }

    /// Starts the times until deregistration again.
    pub(crate) fn restart(&mut self, now: Duration) {
        for check in self.0.values_mut().flat_map(|pending| &mut pending.critical) {
            check.since = now;
        }
    }

    /// The instances for which an action is due.
    pub(crate) fn due(&self, catalog: &ReadableCatalog, now: Duration) -> impl Iterator<Item = &InstanceKey> {
        self.0
            .keys()
            .filter(move |key| self.action(key, catalog, now).is_some())
    }

    /// The action that is due, with the generation to which it applies.
    pub(crate) fn action(
        &self,
        key: &InstanceKey,
        catalog: &ReadableCatalog,
        now: Duration,
    ) -> Option<(Action, Generation)> {
        let Pending {
            generation,
            critical,
            timers,
        } = self.0.get(key)?;
        let is_overdue = |check: &CriticalCheck| now.saturating_sub(check.since) >= check.deregister_after;
        if critical.iter().any(is_overdue) && !catalog.is_guarded(key) {
            return Some((Action::Deregister, *generation));
        }
        let expired = timers.iter().find(|timer| timer.has_expired(catalog))?;
        Some((Action::Expire(expired.check.clone()), *generation))
    }
}

#[cfg(test)]
mod tests {
    use quorate_consul_mapping::attributes::{self, CheckAttributes};
    use quorate_model::{
        Availability, Check, CheckOutput, CheckState, Endpoint, EndpointIndex, Instance, InstanceParts, InstanceSpec,
        Metadata, Pace, Probe, Revision, SpecParts, Vantage,
    };

    use super::*;

    /// A service whose check has `DeregisterCriticalServiceAfter`.
    fn service(health: Health) -> ResolvedInstance {
        let endpoint = Endpoint {
            address: "10.0.0.1".parse().unwrap(),
            port: "80".parse().unwrap(),
            protocol: None,
        };
        let check = Check {
            name: "up".parse().unwrap(),
            endpoint: EndpointIndex::default(),
            probe: Probe::Reported,
            pace: Pace::default(),
            vantage: Vantage::default(),
        };
        let removal = CheckAttributes {
            deregister_after_ms: Some(60_000),
            ..CheckAttributes::default()
        };
        let attributes = Attributes {
            checks: [(check.name.to_string(), removal)].into(),
            ..Attributes::default()
        };
        let mut spec = SpecParts::new(vec![endpoint].try_into().unwrap());
        spec.metadata = Metadata::parse([(attributes::KEY, attributes.to_text())]).unwrap();
        spec.checks = vec![check].try_into().unwrap();
        ResolvedInstance::without_overrides(Instance::new(InstanceParts {
            key: InstanceKey {
                namespace: "default".parse().unwrap(),
                service: "web".parse().unwrap(),
                id: "a".parse().unwrap(),
            },
            spec: InstanceSpec::new(spec).unwrap(),
            availability: Availability::Enabled,
            create_revision: Revision::new(1),
            modify_revision: Revision::new(1),
            generation: Generation::new(1),
            registered_at_ms: 0,
            lease: None,
            lapse: None,
            drains_until: None,
            checks: Box::new([CheckState {
                health,
                votes: Vec::new(),
                output: CheckOutput::default(),
            }]),
        }))
    }

    #[test]
    fn recovery_within_a_skipped_backlog_restarts_the_time_until_deregistration() {
        let (critical, later) = (service(Health::Critical), Duration::from_secs(50));
        for (between, since) in [
            (Health::Passing, later),
            (Health::Warning, later),
            (Health::Critical, Duration::ZERO),
        ] {
            let mut deadlines = Deadlines::default();
            deadlines.update(&critical, Duration::ZERO);
            deadlines.note_recoveries(&service(between));
            deadlines.update(&critical, later);
            assert_eq!(deadlines.0[critical.key()].critical[0].since, since, "{between:?}");
        }
    }
}
