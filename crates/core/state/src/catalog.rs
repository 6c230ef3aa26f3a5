//! The catalog: services and their instances, in persistent maps.
//!
//! A write copies the path to the changed entry and shares the rest. It costs O(log n), even in a service of 10,000
//! instances, and does not affect the views that readers hold.

use std::{ops::Bound, sync::Arc};

use imbl::{OrdMap, ordmap::DiffItem};
use quorate_model::{
    EffectiveState, Instance, InstanceId, InstanceKey, NamespaceName, ServiceKey, ServiceName, Version, limits,
    traffic::Traffic,
};

use crate::{Limit, Rejection, Usage, spelling};

/// A service and its instances at one revision. Immutable and never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    key: Arc<ServiceKey>,
    instances: OrdMap<InstanceId, Arc<Instance>>,
    /// The instances that are available if no override, guard or standby copy affects the service.
    available: usize,
    /// The local instances that are live and get traffic at a port if no override affects the service.
    serving: usize,
    /// The instances that have a port, apart from standby copies.
    local_with_port: usize,
    /// The standby copies.
    standby: usize,
    /// The standby copies that have a port.
    standby_with_port: usize,
    /// The demoted copies.
    demoted: usize,
    versions: VersionCounts,
    usage: Usage,
}

/// The number of instances of each version. Most services have at most one version, which needs no allocation.
#[derive(Debug, Clone, PartialEq, Eq)]
enum VersionCounts {
    AtMostOne(Option<(Version, usize)>),
    Several(OrdMap<Version, usize>),
}

/// All services that have instances.
///
/// The catalog is the part of the [`State`](crate::State) that reads search. It owns the instances as they were
/// registered, in the order of their keys, and knows the limits for their number. A service exists exactly while it has
/// an instance. Overrides and guards are stored apart, and applied when a response is built. Handlers change the catalog
/// only through the state, which also updates the hash and the indexes. Unchanged services are shared between views.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Catalog {
    services: OrdMap<ServiceKey, Arc<Service>>,
    instance_count: usize,
    limits: CatalogLimits,
}

/// Maximum numbers of instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CatalogLimits {
    pub(crate) per_service: usize,
    pub(crate) per_cluster: usize,
}

// === impl Service ===

impl Service {
    fn new(key: ServiceKey) -> Self {
        Self {
            key: Arc::new(key),
            instances: OrdMap::new(),
            available: 0,
            serving: 0,
            local_with_port: 0,
            standby: 0,
            standby_with_port: 0,
            demoted: 0,
            versions: VersionCounts::AtMostOne(None),
            usage: Usage::default(),
        }
    }

    /// The namespace and name of the service.
    pub fn key(&self) -> &ServiceKey {
        &self.key
    }

    pub(crate) fn shared_key(&self) -> &Arc<ServiceKey> {
        &self.key
    }

    /// The instance with this id, if there is one.
    pub fn get(&self, id: &InstanceId) -> Option<&Arc<Instance>> {
        self.instances.get(id)
    }

    /// Iterates over the instances in the order of their ids.
    pub fn instances(&self) -> impl ExactSizeIterator<Item = &Arc<Instance>> {
        self.instances.values()
    }

    /// Iterates over the instances with an id after `id`, or over all of them.
    pub fn instances_after<'a>(&'a self, id: Option<&InstanceId>) -> impl Iterator<Item = &'a Arc<Instance>> + use<'a> {
        let start = id.cloned().map_or(Bound::Unbounded, Bound::Excluded);
        self.instances
            .range((start, Bound::Unbounded))
            .map(|(_, instance)| instance)
    }

    /// Like [`Service::instances`], without borrowing the service.
    pub(crate) fn into_instances(self: Arc<Self>) -> impl Iterator<Item = Arc<Instance>> + Send {
        let instances = self.instances.clone();
        instances.into_iter().map(|(_, instance)| instance)
    }

    /// Number of instances, at least 1.
    #[expect(clippy::len_without_is_empty, reason = "a service without instances does not exist")]
    pub fn len(&self) -> usize {
        self.instances.len()
    }

    pub(crate) fn usage(&self) -> Usage {
        self.usage
    }

    pub(crate) fn available(&self) -> usize {
        self.available
    }

    pub(crate) fn serving(&self) -> usize {
        self.serving
    }

    /// How many of any `count` instances are certain to serve.
    pub(crate) fn serving_among(&self, count: usize) -> usize {
        (self.serving + count).saturating_sub(self.len())
    }

    /// The instances that a failover changes: standby copies, and active copies that rank as such.
    pub(crate) fn reserves(&self) -> usize {
        self.standby + self.demoted
    }

    /// Whether the service has standby copies.
    pub fn has_standby(&self) -> bool {
        self.standby > 0
    }

    /// Whether the service has active copies that have been suspect for so long that live instances replace them.
    pub fn has_demoted(&self) -> bool {
        self.demoted > 0
    }

    pub(crate) fn has_local_with_port(&self) -> bool {
        self.local_with_port > 0
    }

    pub(crate) fn has_standby_with_port(&self) -> bool {
        self.standby_with_port > 0
    }

    /// The number of instances with this version.
    pub(crate) fn version_count(&self, version: &Version) -> usize {
        self.versions.get(version)
    }

    /// Adds an instance to the counts, or subtracts it.
    fn count(&mut self, instance: &Instance, sign: isize) {
        let usage = Usage::of_instance(instance);
        self.usage = if sign > 0 {
            self.usage + usage
        } else {
            self.usage - usage
        };
        self.count_traffic(instance, sign);
        if let Some(version) = instance.version() {
            self.versions.add(version, sign);
        }
    }

    /// The part of [`Self::count`] that depends on the health of the instance.
    fn count_traffic(&mut self, instance: &Instance, sign: isize) {
        let add = |count: &mut usize, applies: bool| *count = count.saturating_add_signed(sign * isize::from(applies));
        let state = EffectiveState::of(instance);
        let has_port = instance.main_endpoint().is_some();
        let is_local_and_live = !instance.is_standby() && instance.lapse().is_none();
        add(&mut self.available, state.is_available(instance));
        add(
            &mut self.serving,
            is_local_and_live && has_port && state.gets_traffic(instance),
        );
        add(&mut self.local_with_port, !instance.is_standby() && has_port);
        add(&mut self.demoted, instance.traffic().is_demoted);
        add(&mut self.standby, instance.is_standby());
        add(&mut self.standby_with_port, instance.is_standby() && has_port);
    }
}

// === impl VersionCounts ===

impl VersionCounts {
    fn get(&self, version: &Version) -> usize {
        match self {
            Self::AtMostOne(Some((only, count))) if only == version => *count,
            Self::AtMostOne(_) => 0,
            Self::Several(counts) => counts.get(version).copied().unwrap_or(0),
        }
    }

    fn add(&mut self, version: &Version, sign: isize) {
        let count = self.get(version).saturating_add_signed(sign);
        match self {
            Self::AtMostOne(Some((other, other_count))) if *other != *version => {
                *self = Self::Several(OrdMap::unit(other.clone(), *other_count).update(version.clone(), count));
            }
            Self::AtMostOne(only) => *only = (count > 0).then(|| (version.clone(), count)),
            Self::Several(counts) if count > 0 => {
                counts.insert(version.clone(), count);
            }
            Self::Several(counts) => {
                counts.remove(version);
                if counts.len() == 1 {
                    *self = Self::AtMostOne(counts.get_min().cloned());
                }
            }
        }
    }
}

// === impl Catalog ===

impl Catalog {
    #[cfg(test)]
    pub(crate) fn with_limits(limits: CatalogLimits) -> Self {
        Self {
            limits,
            ..Self::default()
        }
    }

    pub(crate) fn service(&self, key: &ServiceKey) -> Option<&Arc<Service>> {
        self.services.get(key)
    }

    pub(crate) fn instance(&self, key: &InstanceKey) -> Option<&Arc<Instance>> {
        self.service(&key.service_key())?.get(&key.id)
    }

    pub(crate) fn services(&self) -> impl ExactSizeIterator<Item = &Arc<Service>> {
        self.services.values()
    }

    /// Like [`Catalog::services`], without borrowing the catalog.
    pub(crate) fn into_services(self) -> impl Iterator<Item = Arc<Service>> + Send {
        self.services.into_iter().map(|(_, service)| service)
    }

    /// The services of `namespace` with a name after `name`, or all of them, in the order of their names.
    pub(crate) fn services_in<'a>(
        &'a self,
        namespace: &'a NamespaceName,
        name: Option<&ServiceName>,
    ) -> impl Iterator<Item = &'a Arc<Service>> + use<'a> {
        let key = |service| ServiceKey {
            namespace: namespace.clone(),
            service,
        };
        let start = match name {
            Some(name) => Bound::Excluded(key(name.clone())),
            None => Bound::Included(key(ServiceName::lowest())),
        };
        self.services
            .range((start, Bound::Unbounded))
            .map(|(_, service)| service)
            .take_while(move |service| service.key.namespace == *namespace)
    }

    /// The services of all namespaces from `first` on, in the order of their keys.
    pub(crate) fn services_from(&self, first: ServiceKey) -> impl Iterator<Item = &Arc<Service>> {
        self.services.range(first..).map(|(_, service)| service)
    }

    /// The services with this namespace and name in any letter case, in the order of their keys.
    pub(crate) fn services_in_any_case<'a>(
        &'a self,
        namespace: &'a NamespaceName,
        name: &'a ServiceName,
    ) -> impl Iterator<Item = &'a Arc<Service>> {
        let first_from = |key: ServiceKey| self.services.range(key..).next().map(|(_, service)| service);
        let namespaces = spelling::matching(namespace.as_str(), move |from| {
            let namespace = from.parse().ok()?;
            let service = ServiceName::lowest();
            let found = &first_from(ServiceKey { namespace, service })?.key.namespace;
            Some((found.as_str(), found))
        });
        namespaces.flat_map(move |namespace| {
            spelling::matching(name.as_str(), move |from| {
                let key = ServiceKey {
                    namespace: namespace.clone(),
                    service: from.parse().ok()?,
                };
                let found = first_from(key).filter(|service| service.key.namespace == *namespace)?;
                Some((found.key.service.as_str(), found))
            })
        })
    }

    /// The services that differ from `before`, each with its current value, or `None` if it was removed.
    pub(crate) fn changes_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (&'a ServiceKey, Option<&'a Arc<Service>>)> {
        before.services.diff(&self.services).map(|change| match change {
            DiffItem::Add(key, new) | DiffItem::Update { new: (key, new), .. } => (key, Some(new)),
            DiffItem::Remove(key, _) => (key, None),
        })
    }

    pub(crate) fn instance_count(&self) -> usize {
        self.instance_count
    }

    /// Rejects a new instance at `key` if a limit is reached.
    pub(crate) fn check_capacity(&self, key: &InstanceKey) -> Result<(), Rejection> {
        self.check_capacity_of(self.service(&key.service_key()).map_or(0, |service| service.len()))
    }

    /// The same for a service that has `service_len` instances.
    pub(crate) fn check_capacity_of(&self, service_len: usize) -> Result<(), Rejection> {
        let limit = if service_len >= self.limits.per_service {
            Limit::InstancesPerService
        } else if self.instance_count >= self.limits.per_cluster {
            Limit::InstancesPerCluster
        } else {
            return Ok(());
        };
        Err(Rejection::LimitExceeded { limit })
    }

    /// Inserts an instance. Returns it as stored, and the one that it replaced.
    pub(crate) fn put(&mut self, instance: Instance) -> (Arc<Instance>, Option<Arc<Instance>>) {
        let key = instance.key().service_key();
        let id = instance.key().id.clone();
        let service = if let Some(service) = self.services.get_mut(&key) {
            service
        } else {
            let service = Arc::new(Service::new(key.clone()));
            self.services.entry(key).or_insert(service)
        };
        let service = Arc::make_mut(service);
        // Instances of a service are similar: share equal parts with the first one.
        let instance = match service.instances.get_min() {
            Some((_, like)) => instance.sharing_with(like),
            None => instance,
        };
        let instance = Arc::new(instance);
        let previous = service.instances.insert(id, Arc::clone(&instance));
        service.count(&instance, 1);
        match &previous {
            Some(previous) => service.count(previous, -1),
            None => self.instance_count += 1,
        }
        (instance, previous)
    }

    /// Gives instances of one service another traffic with the same version. Calls `replaced` with the old and the new
    /// value of each instance that changes.
    pub(crate) fn replace_traffic(
        &mut self,
        keys: &[&InstanceKey],
        traffic_of: impl Fn(&Instance) -> Traffic,
        mut replaced: impl FnMut(Arc<Instance>, Arc<Instance>),
    ) {
        let Some(service) = keys.first().and_then(|key| self.services.get_mut(&key.service_key())) else {
            return;
        };
        let changed = |instance: &Instance| Some(traffic_of(instance)).filter(|it| it != instance.traffic());
        // Readers recognize an unchanged service by its address.
        let Some(first) = (keys.iter()).position(|key| service.get(&key.id).is_some_and(|it| changed(it).is_some()))
        else {
            return;
        };
        let service = Arc::make_mut(service);
        for key in &keys[first..] {
            if let Some(stored) = service.instances.get_mut(&key.id)
                && let Some(traffic) = changed(stored)
            {
                let instance = Arc::new(Instance::clone(stored).with_traffic(traffic));
                let previous = std::mem::replace(stored, Arc::clone(&instance));
                service.count_traffic(&previous, -1);
                service.count_traffic(&instance, 1);
                replaced(previous, instance);
            }
        }
    }

    /// Removes an instance, and its service if that was the last instance.
    pub(crate) fn remove(&mut self, key: &InstanceKey) -> Option<Arc<Instance>> {
        let service_key = key.service_key();
        // Look it up first: a mutable lookup copies the path even if there is nothing to remove.
        self.service(&service_key)?.get(&key.id)?;
        let service = Arc::make_mut(self.services.get_mut(&service_key)?);
        let removed = service.instances.remove(&key.id)?;
        service.count(&removed, -1);
        if service.instances.is_empty() {
            self.services.remove(&service_key);
        }
        self.instance_count -= 1;
        Some(removed)
    }
}

// === impl CatalogLimits ===

impl Default for CatalogLimits {
    fn default() -> Self {
        Self {
            per_service: limits::INSTANCES_PER_SERVICE_MAX,
            per_cluster: limits::INSTANCES_PER_CLUSTER_MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{
        Availability, Endpoint, Endpoints, Generation, InstanceParts, InstanceSpec, Revision, SpecParts,
    };

    use super::*;

    fn instance(service: &str, id: &str) -> Instance {
        let endpoint = Endpoint {
            address: "10.0.0.1".parse().unwrap(),
            port: "80".parse().unwrap(),
            protocol: None,
        };
        Instance::new(InstanceParts {
            key: InstanceKey {
                namespace: NamespaceName::default(),
                service: service.parse().unwrap(),
                id: id.parse().unwrap(),
            },
            spec: InstanceSpec::new(SpecParts::new(Endpoints::from(endpoint))).unwrap(),
            availability: Availability::Enabled,
            create_revision: Revision::new(1),
            modify_revision: Revision::new(1),
            generation: Generation::new(1),
            registered_at_ms: 0,
            lease: None,
            lapse: None,
            drains_until: None,
            checks: Box::default(),
        })
    }

    #[test]
    fn default_limit_is_a_million_instances() {
        assert_eq!(Catalog::default().limits.per_cluster, 1_000_000);
    }

    #[test]
    fn check_capacity_rejects_instances_over_either_limit() {
        let mut catalog = Catalog::with_limits(CatalogLimits {
            per_service: 2,
            per_cluster: 3,
        });
        let over = |limit| Err(Rejection::LimitExceeded { limit });
        let mut put = |service, id| {
            let instance = instance(service, id);
            let checked = catalog.check_capacity(instance.key());
            if checked.is_ok() {
                assert_eq!(catalog.put(instance).1, None);
            }
            checked
        };
        assert_eq!(put("web", "a"), Ok(()));
        assert_eq!(put("web", "b"), Ok(()));
        assert_eq!(put("web", "c"), over(Limit::InstancesPerService));
        assert_eq!(put("api", "a"), Ok(()));
        assert_eq!(put("api", "b"), over(Limit::InstancesPerCluster));
        assert_eq!(put("new", "a"), over(Limit::InstancesPerCluster));

        assert!(catalog.remove(instance("web", "a").key()).is_some());
        assert_eq!(catalog.check_capacity(instance("new", "a").key()), Ok(()));
    }

    #[test]
    fn only_the_first_change_after_a_view_copies_a_service() {
        let mut catalog = Catalog::default();
        catalog.put(instance("web", "a"));
        let view = catalog.clone();
        let service = instance("web", "a").key().service_key();
        let address = |catalog: &Catalog| Arc::as_ptr(catalog.service(&service).unwrap());
        catalog.put(instance("web", "b"));
        let copied = address(&catalog);
        assert_ne!(copied, address(&view));
        catalog.put(instance("web", "c"));
        assert_eq!(address(&catalog), copied);
    }

    #[test]
    fn removing_a_missing_instance_copies_nothing() {
        let mut catalog = Catalog::default();
        catalog.put(instance("web", "a"));
        let view = catalog.clone();
        assert_eq!(catalog.remove(instance("web", "b").key()), None);
        assert_eq!(catalog.remove(instance("api", "a").key()), None);
        let service = instance("web", "a").key().service_key();
        let (one, other) = (catalog.service(&service).unwrap(), view.service(&service).unwrap());
        assert!(Arc::ptr_eq(one, other));
        assert_eq!(catalog.instance_count(), 1);
    }
}
