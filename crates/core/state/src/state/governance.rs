//! The minimums of available instances and the overrides of versions in the state.

use std::{iter, sync::Arc};

use quorate_model::{
    AnyOverrideTarget, FeatureLevel, LogTime, MinAvailable, NamespaceName, ServiceKey, ServiceName, VersionOverride,
    VersionTarget, limits,
};

use super::State;
use crate::{
    Event,
    format::{GovernanceObject, ObjectV1},
};

impl State {
    /// The minimum of available instances of a service.
    pub fn min_available(&self, service: &ServiceKey) -> MinAvailable {
        self.minimums.get(service).copied().unwrap_or_default()
    }

    /// The number of instances that count towards the minimum of a service: those that are available, not suspect, and
    /// have a weight.
    pub fn counted_available(&self, key: &ServiceKey) -> usize {
        self.counted_available_up_to(key, usize::MAX)
    }

    /// Whether only instances with a port count, because the other instances cannot take over their clients.
    pub(crate) fn minimum_needs_port(&self, key: &ServiceKey) -> bool {
        self.feature_level >= FeatureLevel::TRAFFIC
            && self
                .catalog
                .service(key)
                .is_some_and(|service| service.has_local_with_port())
    }

    pub(crate) fn counted_available_up_to(&self, key: &ServiceKey, max: usize) -> usize {
        let (overrides, needs_port) = (self.overrides.of_service(key), self.minimum_needs_port(key));
        let instances = self
            .catalog
            .service(key)
            .into_iter()
            .flat_map(|service| service.instances());
        instances
            .filter(|instance| overrides.counts_as_available(instance, needs_port))
            .take(max)
            .count()
    }

    /// The services of `namespace` that have a minimum, in the order of their names.
    pub fn minimums_in<'a>(
        &'a self,
        namespace: &'a NamespaceName,
    ) -> impl Iterator<Item = (&'a ServiceKey, MinAvailable)> {
        let minimums = self.minimums.iter().map(|(key, minimum)| (key, *minimum));
        minimums
            .skip_while(move |(key, _)| key.namespace < *namespace)
            .take_while(move |(key, _)| key.namespace == *namespace)
    }

    /// The services from `first` on that have settings or a minimum, in the order of their keys.
    pub fn configured_services_from(&self, first: ServiceKey) -> impl Iterator<Item = &ServiceKey> {
        let mut settings = self.settings.range(first.clone()..).map(|(key, _)| key).peekable();
        let mut minimums = self.minimums.range(first..).map(|(key, _)| key).peekable();
        iter::from_fn(move || {
            let next = *settings.peek().into_iter().chain(minimums.peek()).min()?;
            settings.next_if_eq(&next);
            minimums.next_if_eq(&next);
            Some(next)
        })
    }

    /// Number of services that have settings or a minimum.
    pub fn configured_service_count(&self) -> usize {
        let without_settings = self.minimums.keys().filter(|key| !self.settings.contains_key(*key));
        self.settings.len() + without_settings.count()
    }

    /// The overrides of versions in `namespace`, in the order of their targets: all, or those of `service`.
    pub fn version_overrides_in<'a>(
        &'a self,
        namespace: &'a NamespaceName,
        service: Option<&'a ServiceName>,
    ) -> impl Iterator<Item = &'a Arc<VersionOverride>> {
        self.overrides.versions_in(namespace, service)
    }

    pub(crate) fn minimum_count(&self) -> usize {
        self.minimums.len()
    }

    /// Sets the minimum of a service. A minimum of 0 is not stored.
    pub(crate) fn put_minimum(&mut self, service: &ServiceKey, minimum: MinAvailable) {
        let previous = if minimum.is_set() {
            self.add_to_hash(&ObjectV1::minimum(service, minimum));
            self.minimums.insert(service.clone(), minimum)
        } else {
            self.minimums.remove(service)
        };
        if let Some(previous) = previous {
            self.remove_from_hash(&ObjectV1::minimum(service, previous));
        }
    }

    pub(crate) fn put_version_override(&mut self, current: VersionOverride) -> Event {
        let event = Event::VersionOverride(current.spec.target().clone());
        self.add_to_hash(&ObjectV1::from(&current));
        if let Some(previous) = self.overrides.put_version(current) {
            self.remove_from_hash(&ObjectV1::from(&*previous));
        }
        event
    }

    pub(crate) fn remove_version_override(&mut self, target: &VersionTarget) -> Option<Event> {
        let previous = self.overrides.remove_version(target)?;
        self.remove_from_hash(&ObjectV1::from(&*previous));
        Some(Event::VersionOverride(target.clone()))
    }

    /// Removes at most `max` overrides of any kind that have expired at `now`, the oldest first.
    pub(crate) fn remove_expired_overrides(&mut self, now: LogTime, max: usize) -> Vec<Event> {
        let targets: Vec<AnyOverrideTarget> = self.overrides.expired(now).take(max).cloned().collect();
        targets
            .iter()
            .filter_map(|target| self.remove_any_override(target))
            .collect()
    }

    pub(crate) fn remove_any_override(&mut self, target: &AnyOverrideTarget) -> Option<Event> {
        match target {
            AnyOverrideTarget::InstanceOrZone(target) => self.remove_override(target),
            AnyOverrideTarget::Version(target) => self.remove_version_override(target),
        }
    }

    pub(super) fn governance_objects(&self) -> impl Iterator<Item = ObjectV1> + Send + use<> {
        let minimums = self.minimums.clone().into_iter();
        let versions = self.overrides.clone().into_versions();
        minimums
            .map(|(service, minimum)| ObjectV1::minimum(&service, minimum))
            .chain(versions.map(|current| ObjectV1::from(&*current)))
    }

    /// Rejects an object that exists already, exceeds a limit, or needs a higher feature level.
    pub(super) fn restore_governance(&mut self, object: GovernanceObject) -> bool {
        if self.feature_level < FeatureLevel::GOVERNANCE {
            return false;
        }
        match object {
            GovernanceObject::Minimum(service, minimum) => {
                let absent = !self.minimums.contains_key(&service);
                let is_valid = absent && minimum.is_set() && self.minimums.len() < limits::SERVICE_SETTINGS_MAX;
                if is_valid {
                    self.put_minimum(&service, minimum);
                }
                is_valid
            }
            GovernanceObject::VersionOverride(current) => {
                let absent = self.overrides.get_version(current.spec.target()).is_none();
                let is_valid = absent && self.overrides.check_capacity().is_ok();
                if is_valid {
                    self.put_version_override(current);
                }
                is_valid
            }
        }
    }
}
