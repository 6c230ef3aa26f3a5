//! The services that the catalog has to compare with the state, and the requests that have to wait for them.
//!
//! One small entry of a team can change 10,000 instances. A request waits only for the services in its response, and
//! small services overtake large services.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use quorate_model::{InstanceChange, ReadableServices, ServiceKey};

use crate::{history::CHANGES_MAX, names};

/// The changes that each outdated service can defer although other services have reached the common limit.
const DEFERRED_RESERVE: usize = 16;

/// The services that a response can contain.
#[derive(Debug, Clone)]
pub(crate) struct Shown {
    pub(crate) readable: ReadableServices,
    /// In upper case. `None` for all applications.
    pub(crate) app: Option<String>,
}

/// The progress of a request through the services that were outdated at its arrival.
#[derive(Debug)]
pub(crate) struct Wait {
    shown: Shown,
    /// Services with a higher number became outdated later.
    number_max: u64,
    /// The request waits for no service before this bound.
    from: Bound<ServiceKey>,
}

/// A fair queue that has each service at most once.
#[derive(Debug, Default)]
pub(crate) struct Outdated {
    services: BTreeMap<ServiceKey, Service>,
    /// By the value of `compared` at which the service would be finished if all services advanced at the same rate.
    order: BTreeSet<(u64, ServiceKey)>,
    /// The instances of all services that have left the queue.
    compared: u64,
    last_number: u64,
    /// The deferred changes of all services.
    deferred_count: usize,
}

/// An outdated service.
#[derive(Debug)]
pub(crate) struct Service {
    app: String,
    number: u64,
    len: u64,
    /// Whether the service belongs to the first state of the catalog.
    pub(crate) is_first_state: bool,
    /// The single changes that have arrived meanwhile. Applied alone, they could show a failover without its copies.
    pub(crate) deferred: Vec<InstanceChange>,
}

impl Outdated {
    pub(crate) fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    /// Adds services with their numbers of instances. A service that is outdated already keeps its place.
    pub(crate) fn add(&mut self, mut services: BTreeMap<ServiceKey, usize>, is_first_state: bool) {
        services.retain(|key, _| !self.services.contains_key(key));
        let sharing = (self.services.len() + services.len()) as u64;
        self.last_number += 1;
        for (key, len) in services {
            let service = Service {
                app: names::app_of(&key.service),
                number: self.last_number,
                len: len.max(1) as u64,
                is_first_state,
                deferred: Vec::new(),
            };
            self.order.insert((self.compared + service.len * sharing, key.clone()));
            self.services.insert(key, service);
        }
    }

    pub(crate) fn contains(&self, key: &ServiceKey) -> bool {
        self.services.contains_key(key)
    }

    /// Retains a change of an outdated service. Returns false if there are more changes than a delta can have.
    pub(crate) fn defer(&mut self, key: &ServiceKey, change: &InstanceChange) -> bool {
        let has_room = |it: &&mut Service| self.deferred_count < CHANGES_MAX || it.deferred.len() < DEFERRED_RESERVE;
        let Some(service) = self.services.get_mut(key).filter(has_room) else {
            return false;
        };
        service.deferred.push(change.clone());
        self.deferred_count += 1;
        true
    }

    /// Removes the next service.
    pub(crate) fn pop(&mut self) -> Option<(ServiceKey, Service)> {
        let (_, key) = self.order.pop_first()?;
        let service = self.services.remove(&key)?;
        self.compared += service.len;
        self.deferred_count -= service.deferred.len();
        Some((key, service))
    }

    /// Begins the wait of a request. Services that become outdated from now on do not delay the request.
    pub(crate) fn begin_wait(&self, shown: Shown) -> Wait {
        Wait {
            shown,
            number_max: self.last_number,
            from: Bound::Unbounded,
        }
    }

    /// Whether a request still has to wait. All calls for a request together pass each service once.
    pub(crate) fn delays(&self, wait: &mut Wait) -> bool {
        let Shown { readable, app } = &wait.shown;
        let mut services = self.services.range((wait.from.as_ref(), Bound::Unbounded));
        let awaited = services.find(|(key, service)| {
            service.number <= wait.number_max
                && app.as_ref().is_none_or(|app| *app == service.app)
                && readable.contains(key)
        });
        awaited
            .inspect(|(key, _)| wait.from = Bound::Included((*key).clone()))
            .is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(outdated: &mut Outdated, services: &[(&str, usize)]) {
        let services = services.iter().map(|(name, len)| (names::service(name).unwrap(), *len));
        outdated.add(services.collect(), false);
    }

    fn pop(outdated: &mut Outdated) -> String {
        outdated.pop().unwrap().0.service.to_string()
    }

    fn wait_for(outdated: &Outdated, readable: &str, app: Option<&str>) -> Wait {
        outdated.begin_wait(Shown {
            readable: ReadableServices::matching([readable.parse().unwrap()]),
            app: app.map(str::to_owned),
        })
    }

    #[test]
    fn small_service_overtakes_large_services_without_starving_them() {
        let mut outdated = Outdated::default();
        add(&mut outdated, &[("a", 10_000), ("b", 10_000)]);
        let order = (0..100).map(|_| {
            add(&mut outdated, &[("small", 1_000)]);
            pop(&mut outdated)
        });
        let order: Vec<_> = order.collect();
        assert_eq!(order[0], "small");
        assert!(order.iter().any(|it| it == "a") && order.iter().any(|it| it == "b"));
    }

    #[test]
    fn request_waits_only_for_its_own_services_that_were_outdated_at_its_arrival() {
        let mut outdated = Outdated::default();
        add(&mut outdated, &[("a", 20), ("b", 10)]);
        let mut waits = [
            wait_for(&outdated, "default/*", None),
            wait_for(&outdated, "default/*", Some("B")),
            wait_for(&outdated, "default/b*", None),
            wait_for(&outdated, "default/c*", None),
        ];
        let mut delayed = |outdated: &Outdated| waits.each_mut().map(|wait| outdated.delays(wait));
        assert_eq!(delayed(&outdated), [true, true, true, false]);
        assert_eq!(pop(&mut outdated), "b");
        add(&mut outdated, &[("a", 20), ("b", 100), ("c", 100)]);
        assert_eq!(delayed(&outdated), [true, false, false, false]);
        assert_eq!(pop(&mut outdated), "a");
        assert_eq!(delayed(&outdated), [false; 4]);
    }
}
