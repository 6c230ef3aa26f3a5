//! The services that the catalog has to compare with the state, with the changes that wait for these comparisons.

use quorate_model::{InstanceChange, NamespaceName, ReadableServices, ServiceKey};
use quorate_registry::{NeededServices, OutdatedServices, ReadableCatalog, Turn};
use tokio::sync::oneshot;

use crate::{catalog::Catalog, history::CHANGES_MAX, names};

/// The changes that each outdated service can defer although other services have reached the common limit.
const DEFERRED_RESERVE: usize = 16;

/// The services that a response can contain.
#[derive(Debug, Clone)]
pub(crate) struct Shown {
    pub(crate) readable: ReadableServices,
    /// In upper case. `None` for all applications.
    pub(crate) app: Option<String>,
}

/// A request for the catalog.
pub(crate) type Waiting = oneshot::Sender<Catalog>;

/// The outdated services, and the requests that wait for them.
#[derive(Debug, Default)]
pub(crate) struct Outdated {
    services: OutdatedServices<Service, Catalog>,
    /// The deferred changes of all services.
    deferred_count: usize,
}

/// An outdated service.
#[derive(Debug, Default)]
pub(crate) struct Service {
    /// Whether the service belongs to the first state of the catalog.
    pub(crate) is_first_state: bool,
    /// Whether an instance may have come and gone without a deferred change.
    pub(crate) has_loss: bool,
    /// The single changes that have arrived meanwhile. Applied alone, they could show a failover without its copies.
    pub(crate) deferred: Vec<InstanceChange>,
}

// === impl Shown ===

impl Shown {
    fn needed(self) -> NeededServices {
        // A service whose name only looks escaped is shown as it is.
        let services_of = |app: String| {
            let namespace = NamespaceName::default();
            let verbatim = app.parse().ok().map(|service| ServiceKey { namespace, service });
            names::service(&app).into_iter().chain(verbatim).collect()
        };
        NeededServices {
            among: self.readable,
            named: self.app.map(services_of),
        }
    }
}

// === impl Outdated ===

impl Outdated {
    pub(crate) fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    /// Whether there are neither services nor requests.
    pub(crate) fn is_idle(&self) -> bool {
        self.services.is_idle()
    }

    /// Adds services whose changes were listed, or have neither added nor removed an instance.
    pub(crate) fn add(&mut self, keys: Vec<ServiceKey>, is_first_state: bool) {
        let new = || Service {
            is_first_state,
            ..Service::default()
        };
        self.services.add(keys, new, |_| {});
    }

    /// Adds the services of an entry that does not list their changes.
    pub(crate) fn add_unlisted(&mut self, keys: Vec<ServiceKey>) {
        self.services.add(keys, Service::default, |it| it.has_loss = true);
    }

    /// Retains a change until the comparison, as far as a delta has room. Returns false if the service is current.
    pub(crate) fn defer(&mut self, key: &ServiceKey, change: &InstanceChange) -> bool {
        let Some(service) = self.services.get_mut(key) else {
            return false;
        };
        if self.deferred_count < CHANGES_MAX || service.deferred.len() < DEFERRED_RESERVE {
            service.deferred.push(change.clone());
            self.deferred_count += 1;
        } else {
            service.has_loss = true;
        }
        true
    }

    /// Queues a request, or returns it if its response has no outdated service.
    pub(crate) fn wait(&mut self, shown: Shown, request: Waiting, state: &ReadableCatalog) -> Option<Waiting> {
        if self.is_empty() {
            return Some(request);
        }
        self.services.wait(shown.needed(), request, state)
    }

    pub(crate) fn next_turn(&mut self, state: &ReadableCatalog) -> Option<Turn<Service, Catalog>> {
        let turn = self.services.next_turn(state)?;
        if let Turn::Compare(_, service) = &turn {
            self.deferred_count -= service.deferred.len();
        }
        Some(turn)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_model::ServiceName;

    use super::*;

    proptest! {
        #[test]
        fn request_for_an_application_needs_each_of_its_services(
            name in "([xX]--)?([a-bA-B.]|_2[cCfF0]|_5[fF]|_C3_[9A][f9F]|_C5_BF|_C4_B0|_E2_84_AA|_0A){1,4}",
        ) {
            let service: ServiceName = name.parse().unwrap();
            let shown = Shown { readable: ReadableServices::All, app: Some(names::app_of(&service)) };
            let named = shown.needed().named.unwrap();
            prop_assert!(named.iter().any(|it| it.service.as_str().eq_ignore_ascii_case(&name)), "{named:?}");
        }
    }
}
