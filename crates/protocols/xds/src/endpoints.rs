//! The endpoints of a name, as a `ClusterLoadAssignment`.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_gateway::ResponseCache;
use quorate_model::{Address, Locality, ReadableServices, ResolvedInstance, Revision, ServiceKey};
use quorate_registry::{CallerRegistry, InstancesVersion, ReadableCatalog, domain_name::Selection};
use tokio::time::Instant;

use crate::{
    hosts::{HostResolver, ResolvedHosts},
    localities::{Layout, Localities, Weighted},
    name::{NAME_LEN_MAX, Name},
};

/// The memory of the cached lists: enough for a million endpoints.
const CACHE_LEN_MAX: usize = 32 << 20;

/// The most memory of a key in the cache, which may have many short tags.
const KEY_LEN_MAX: usize = 6 * NAME_LEN_MAX;

/// The work for a host name, in instances. One in our domains needs a search of the catalog.
const HOST_NAME_COST: usize = 10;

/// A service, a selection of its instances, their layout, and the permissions if host names depend on them.
type CacheKey = (ServiceKey, Selection, Layout, Option<ReadableServices>);

/// The lists of all streams. Each is encoded once after a change.
#[derive(Debug)]
pub(crate) struct EndpointLists {
    cache: ResponseCache<CacheKey, (InstancesVersion, Revision), Arc<EndpointList>>,
    /// A change wakes many streams at once. One of them encodes the list.
    encoding: Mutex<()>,
    resolver: Box<dyn HostResolver>,
}

/// The endpoints of a name.
#[derive(Debug)]
pub(crate) struct EndpointList {
    pub(crate) localities: Localities,
    pub(crate) hash: u64,
    /// The revision at which it was built.
    pub(crate) revision: Revision,
    pub(crate) has_instances: bool,
    built_at: Instant,
    /// How long it is used, if it has host names: their addresses change without a change of the service.
    pub(crate) lifetime: Option<Duration>,
    /// The start of the latest lookup whose addresses it lacks.
    pub(crate) pending_since: Option<Instant>,
}

/// An instance that gets traffic.
#[derive(Debug)]
pub(crate) struct Target<'a> {
    pub(crate) host: &'a Address,
    pub(crate) port: u16,
    pub(crate) weight: u32,
    pub(crate) version: String,
    pub(crate) locality: &'a Locality,
}

// === impl EndpointLists ===

impl EndpointLists {
    pub(crate) fn new(resolver: Box<dyn HostResolver>) -> Self {
        Self {
            cache: ResponseCache::new(CACHE_LEN_MAX),
            encoding: Mutex::default(),
            resolver,
        }
    }

    /// The endpoints of a name in `catalog`, or in a newer state. If they had to be encoded, also returns the work, in
    /// instances.
    pub(crate) fn get(
        &self,
        registry: &CallerRegistry,
        catalog: &ReadableCatalog,
        name: &Name,
        layout: &Layout,
    ) -> (Arc<EndpointList>, Option<usize>) {
        let Some((service, selection)) = name.resolve(catalog) else {
            let empty = EndpointList::new(layout.localities(Weighted::new()), Revision::ZERO);
            return (Arc::new(empty), None);
        };
        let version = catalog.version(&service);
        let revision = catalog.revision();
        let key: CacheKey = (service, selection, layout.clone(), None);
        let private_key = || {
            (
                key.0.clone(),
                key.1.clone(),
                layout.clone(),
                Some(catalog.readable().clone()),
            )
        };
        let find = |key: &CacheKey| {
            let list = (self.cache).get(key, |(cached, at)| *at >= revision || *cached == version);
            list.filter(|list| list.lifetime.is_none_or(|lifetime| list.built_at.elapsed() < lifetime))
        };
        let cached = || find(&key).or_else(|| find(&private_key()));
        if let Some(list) = cached() {
            return (list, None);
        }
        let _encoding = self.encoding.lock();
        if let Some(list) = cached() {
            return (list, None);
        }
        let instances = catalog.instances(&key.0);
        let targets: Vec<_> = instances
            .iter()
            .filter_map(|instance| target(instance, &key.1))
            .collect();
        let names: BTreeSet<_> = targets
            .iter()
            .map(|it| it.host)
            .filter(|host| host.ip().is_none())
            .collect();
        let hosts = if names.is_empty() {
            ResolvedHosts::default()
        } else {
            self.resolver.resolve(registry, catalog, &key.1, &names)
        };
        let list = Arc::new(EndpointList {
            lifetime: (!names.is_empty()).then(|| hosts.lifetime()),
            has_instances: !targets.is_empty(),
            pending_since: hosts.pending_since,
            ..EndpointList::new(layout.localities(hosts.endpoints(&targets)), revision)
        });
        let key = if hosts.uses_catalog { private_key() } else { key };
        let len = list.localities.memory() + KEY_LEN_MAX;
        self.cache.insert(key, (version, revision), Arc::clone(&list), len);
        (list, Some(instances.len() + names.len() * HOST_NAME_COST))
    }
}

// === impl EndpointList ===

impl EndpointList {
    pub(crate) fn new(localities: Localities, revision: Revision) -> Self {
        Self {
            hash: localities.hash(),
            localities,
            revision,
            built_at: Instant::now(),
            has_instances: false,
            lifetime: None,
            pending_since: None,
        }
    }
}

/// The reason why xDS clients do not get the main endpoint of an available instance, if there is one.
pub fn omission(instance: &ResolvedInstance) -> Option<&'static str> {
    if instance.weight().get() == 0 {
        return Some("its weight is 0");
    }
    instance.main_endpoint().is_none().then_some("it has no port")
}

/// The endpoint, the weight and the version of an instance; none if it gets no traffic for this selection.
fn target<'a>(instance: &'a ResolvedInstance, selection: &Selection) -> Option<Target<'a>> {
    let endpoint = instance
        .instance
        .traffic_endpoints()
        .find(|it| selection.matches_endpoint(it))?;
    (instance.gets_traffic() && selection.matches(&instance.instance)).then(|| Target {
        host: &endpoint.address,
        port: endpoint.port.get(),
        weight: instance.weight().get().into(),
        version: instance.instance.version().map_or_default(ToString::to_string),
        locality: instance.spec().locality(),
    })
}
