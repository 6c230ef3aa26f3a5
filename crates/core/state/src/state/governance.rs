//! The minimums of available instances in the state, and the expiry of overrides.

use std::iter;

use quorate_model::{AnyOverrideTarget, LogTime, MinAvailable, NamespaceName, ServiceKey, ServiceName, old_rules};

use super::{Created, State};
use crate::{Event, format::ObjectV1};

impl State {
    /// The minimum of available instances of a service.
    pub fn min_available(&self, service: &ServiceKey) -> MinAvailable {
        self.minimums.get(service).copied().unwrap_or_default()
    }

    /// The number of instances that count towards the minimum of a service: those that are available, not suspect, and
    /// have a weight.
    pub fn counted_available(&self, key: &ServiceKey) -> usize {
        self.counted_available_up_to(key, usize::MAX, true)
    }

    /// Whether only instances with a port count, because the other instances cannot take over their clients.
    pub(crate) fn minimum_needs_port(&self, key: &ServiceKey) -> bool {
        self.feature_level >= old_rules::TRAFFIC
            && self
                .catalog
                .service(key)
                .is_some_and(|service| service.has_local_with_port())
    }

    pub(crate) fn counted_available_up_to(&self, key: &ServiceKey, max: usize, with_copies: bool) -> usize {
        let overrides = self.overrides.of_service(key);
        let needs_port = self.minimum_needs_port(key);
        let instances = self
            .catalog
            .service(key)
            .into_iter()
            .flat_map(|service| service.instances());
        instances
            .filter(|instance| with_copies || instance.origin().is_none())
            .filter(|instance| overrides.counts_as_available(instance, needs_port))
            .take(max)
            .count()
    }

    /// The services of `namespace` that have a minimum, in the order of their names.
    pub fn minimums_in<'a>(
        &'a self,
        namespace: &'a NamespaceName,
    ) -> impl Iterator<Item = (&'a ServiceKey, MinAvailable)> {
        let first = ServiceKey {
            namespace: namespace.clone(),
            service: ServiceName::lowest(),
        };
        let minimums = self.minimums.range(first..).map(|(key, minimum)| (key, *minimum));
        minimums.take_while(move |(key, _)| key.namespace == *namespace)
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
        self.count_created(&Created::Minimum(service.clone()), previous.is_some());
        if let Some(previous) = previous {
            self.remove_from_hash(&ObjectV1::minimum(service, previous));
        }
    }

    /// Removes at most `max` overrides that have expired at `now`, the oldest first.
    pub(crate) fn remove_expired_overrides(&mut self, now: LogTime, max: usize) -> Vec<Event> {
        let targets: Vec<AnyOverrideTarget> = self.overrides.expired(now).take(max).cloned().collect();
        targets
            .iter()
            .filter_map(|target| self.remove_override(target))
            .collect()
    }

    /// Rejects a minimum that exists already, or needs a higher feature level.
    pub(super) fn restore_minimum(&mut self, service: &ServiceKey, minimum: MinAvailable) -> bool {
        let is_new = !self.minimums.contains_key(service);
        let is_valid = is_new && minimum.is_set() && self.feature_level >= old_rules::GOVERNANCE;
        if is_valid {
            self.put_minimum(service, minimum);
        }
        is_valid
    }
}
