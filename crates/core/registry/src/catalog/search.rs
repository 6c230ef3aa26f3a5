//! Reads across services: the namespaces, and searches for instances.

use std::{cell::LazyCell, rc::Rc, sync::Arc, time::Duration};

use quorate_model::{
    Consistency, Instance, InstanceKey, InstanceSearch, NamespaceName, PageRequest, Permission, ReadableServices,
    ResolvedInstance, ServiceKey, ServiceName,
};
use quorate_state::{Service, State};

use super::service_metrics::listed_from;
use crate::CatalogReads;
use crate::{Error, NamespaceCounts, WithHeader};

/// The instances that a search examines for one page: about a millisecond of work.
const EXAMINED_MAX: usize = 10_000;

/// A page of namespaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamespacePage {
    /// The namespaces, ordered by name.
    pub namespaces: Vec<(NamespaceName, NamespaceCounts)>,
    /// The last name of the page, if more follow.
    pub next: Option<NamespaceName>,
}

/// A page of a search for instances.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FoundInstances {
    /// The instances, ordered by key.
    pub instances: Vec<ResolvedInstance>,
    /// The last examined instance, if the search is not complete.
    pub next: Option<InstanceKey>,
}

// === impl CatalogReads ===

impl CatalogReads<'_> {
    /// Lists the namespaces with a service that the caller may read, also one that has only settings. The counts include
    /// only such services.
    pub async fn list_namespaces(
        self,
        page: &PageRequest<NamespaceName>,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<NamespacePage>, Error> {
        let size_max = self.registry.shared.limits.page_size_max;
        self.registry
            .read(Permission::Token, consistency, time_left, |state, grants| {
                let readable = grants.readable();
                let first = ServiceKey {
                    namespace: page.after.clone().unwrap_or_else(NamespaceName::lowest),
                    service: ServiceName::lowest(),
                };
                let overridden = state.namespaces_with_overrides(&readable);
                let mut overridden = overridden
                    .range::<&NamespaceName, _>(&first.namespace..)
                    .copied()
                    .peekable();
                let mut services = listed_from(state, first.clone())
                    .filter(|key| readable.contains(key))
                    .peekable();
                let namespaces = std::iter::from_fn(|| {
                    let of_service = services.peek().map(|key| &key.namespace);
                    let name = of_service.into_iter().chain(overridden.peek().copied()).min()?.clone();
                    overridden.next_if(|next| **next == name);
                    let mut counts = NamespaceCounts::default();
                    while let Some(key) = services.next_if(|key| key.namespace == name) {
                        counts.services += 1;
                        counts.instances += state.service(key).map_or(0, |service| service.len());
                    }
                    Some((name, counts))
                });
                let (namespaces, next) = page.paginate(size_max, namespaces, |(name, _)| name);
                NamespacePage { namespaces, next }
            })
            .await
    }

    /// Returns a page of the instances that match `search`, among the services that the caller may read.
    pub async fn find_instances(
        self,
        search: &InstanceSearch,
        page: &PageRequest<InstanceKey>,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<FoundInstances>, Error> {
        let size = page.size.min(self.registry.shared.limits.page_size_max);
        self.registry
            .read(Permission::Token, consistency, time_left, |state, grants| {
                let mut found = find(state, &grants.readable(), search, page.after.as_ref(), size);
                self.registry.shared.fill_loads(&mut found.instances);
                found
            })
            .await
    }
}

/// The readable instances that are selected, with their effective states. Lets other tasks run during a long search.
pub(super) async fn select(
    state: &State,
    readable: &ReadableServices,
    is_selected: impl Fn(&Instance) -> bool,
) -> Vec<ResolvedInstance> {
    let mut found = Vec::new();
    let mut examined = 0;
    let mut next = Some(ServiceKey {
        namespace: NamespaceName::lowest(),
        service: ServiceName::lowest(),
    });
    while let Some(first) = next.take() {
        for service in state
            .services_from(first)
            .filter(|service| readable.contains(service.key()))
        {
            if examined >= EXAMINED_MAX {
                next = Some(service.key().clone());
                break;
            }
            examined += service.len();
            let states = LazyCell::new(|| state.effective_states(service.key()));
            found.extend(
                service
                    .instances()
                    .filter(|it| is_selected(it))
                    .map(|instance| ResolvedInstance {
                        standing: states.effective_state(instance),
                        instance: Arc::clone(instance),
                    }),
            );
        }
        examined = 0;
        tokio::task::yield_now().await;
    }
    found
}

/// The readable services in the order of their keys, from the given namespace and service on.
fn readable_from<'a>(
    state: &'a State,
    readable: &'a ReadableServices,
    namespace: Option<&NamespaceName>,
    service: Option<&ServiceName>,
) -> impl Iterator<Item = &'a Arc<Service>> + use<'a> {
    let services = state.services_from(ServiceKey {
        namespace: namespace.cloned().unwrap_or_else(NamespaceName::lowest),
        service: service.cloned().unwrap_or_else(ServiceName::lowest),
    });
    services.filter(|service| readable.contains(service.key()))
}

fn find(
    state: &State,
    readable: &ReadableServices,
    search: &InstanceSearch,
    after: Option<&InstanceKey>,
    size: usize,
) -> FoundInstances {
    let namespace = search.namespace.as_ref();
    let after = after.filter(|after| namespace.is_none_or(|namespace| after.namespace >= *namespace));
    let services = match after {
        Some(after) => readable_from(state, readable, Some(&after.namespace), Some(&after.service)),
        None => readable_from(state, readable, namespace, None),
    };
    let services = services
        .take_while(|service| namespace.is_none_or(|namespace| service.key().namespace == *namespace))
        .filter(|service| {
            search
                .service
                .as_ref()
                .is_none_or(|name| service.key().service == *name)
        });
    let examined = services.flat_map(|service| {
        let after = after.filter(|after| after.service == service.key().service);
        let after = after.filter(|after| after.namespace == service.key().namespace);
        let states = Rc::new(LazyCell::new(move || state.effective_states(service.key())));
        let instances = service.instances_after(after.map(|after| &after.id));
        instances.map(move |instance| (instance, Rc::clone(&states)))
    });
    let mut found = FoundInstances::default();
    let mut examined = examined.enumerate().peekable();
    while let Some((before, (instance, states))) = examined.next() {
        let mut addresses = instance.spec().endpoints().iter().map(|endpoint| &endpoint.address);
        if search
            .address
            .as_ref()
            .is_none_or(|wanted| addresses.any(|address| address == wanted))
        {
            found.instances.push(ResolvedInstance {
                standing: states.effective_state(instance),
                instance: Arc::clone(instance),
            });
        }
        if found.instances.len() >= size || before + 1 >= EXAMINED_MAX {
            found.next = examined.peek().map(|_| instance.key().clone());
            break;
        }
    }
    found
}
