//! Overrides, indexed by target.

use std::{ops::Bound, sync::Arc};

use imbl::{OrdMap, OrdSet};
use quorate_model::{
    AnyOverrideTarget::{self, InstanceOrZone},
    EffectiveState, Instance, InstanceId, LogTime, NamespaceName, Override, OverrideKind, OverrideTarget,
    ReadableServices, ServiceKey, ServiceName, Version, VersionEffect, WatchScope, ZoneName,
};

/// All overrides.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Overrides {
    scopes: OrdMap<Scope, Arc<ScopeOverrides>>,
    /// The overrides that expire.
    expiries: OrdSet<(LogTime, AnyOverrideTarget)>,
    len: usize,
}

/// Scope by which overrides are looked up: a service, or a whole namespace, which sorts first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Scope {
    namespace: NamespaceName,
    service: Option<ServiceName>,
}

/// The overrides of one scope. Never empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ScopeOverrides {
    disabled: OrdMap<InstanceId, Arc<Override>>,
    weights: OrdMap<InstanceId, Arc<Override>>,
    zones_out: OrdMap<ZoneName, Arc<Override>>,
    versions: OrdMap<(Version, VersionEffect), Arc<Override>>,
}

/// The overrides that affect the instances of one service. Immutable and cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ServiceOverrides {
    of_namespace: Option<Arc<ScopeOverrides>>,
    of_service: Option<Arc<ScopeOverrides>>,
}

// === impl Overrides ===

impl Overrides {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, target: &AnyOverrideTarget) -> Option<&Arc<Override>> {
        self.scopes.get(&Scope::of(target))?.get(target)
    }

    /// Inserts an override. Returns the one that it replaced.
    pub(crate) fn put(&mut self, current: &Arc<Override>) -> Option<Arc<Override>> {
        let target = current.spec.target();
        if let Some(expires_at) = current.expires_at {
            self.expiries.insert((expires_at, target.clone()));
        }
        let scope = self.scopes.entry(Scope::of(target)).or_default();
        let previous = Arc::make_mut(scope).put(Arc::clone(current));
        match &previous {
            None => self.len += 1,
            Some(previous) if previous.expires_at != current.expires_at => self.remove_expiry(previous),
            Some(_) => {}
        }
        previous
    }

    /// Removes an override.
    pub(crate) fn remove(&mut self, target: &AnyOverrideTarget) -> Option<Arc<Override>> {
        self.get(target)?;
        let scope = Scope::of(target);
        let overrides = Arc::make_mut(self.scopes.get_mut(&scope)?);
        let removed = overrides.remove(target)?;
        if overrides.is_empty() {
            self.scopes.remove(&scope);
        }
        self.remove_expiry(&removed);
        self.len -= 1;
        Some(removed)
    }

    fn remove_expiry(&mut self, removed: &Override) {
        if let Some(expires_at) = removed.expires_at {
            let target = removed.spec.target().clone();
            self.expiries.remove(&(expires_at, target));
        }
    }

    /// The namespace of each scope with readable overrides, in order.
    pub(crate) fn namespaces<'a>(&'a self, readable: &ReadableServices) -> impl Iterator<Item = &'a NamespaceName> {
        let is_readable = |scope: &&Scope| {
            let namespace = scope.namespace.clone();
            match scope.service.clone() {
                Some(service) => readable.contains(&ServiceKey { namespace, service }),
                None => readable.touches(&WatchScope::Namespace(namespace)),
            }
        };
        self.scopes.keys().filter(is_readable).map(|scope| &scope.namespace)
    }

    /// When the next override expires.
    pub(crate) fn next_expiry(&self) -> Option<LogTime> {
        self.expiries.get_min().map(|(expires_at, _)| *expires_at)
    }

    /// The overrides that have expired at `now`, the oldest first.
    pub(crate) fn expired(&self, now: LogTime) -> impl Iterator<Item = &AnyOverrideTarget> {
        self.expiries
            .iter()
            .take_while(move |(expires_at, _)| *expires_at <= now)
            .map(|(_, target)| target)
    }

    /// The overrides that affect the instances of a service.
    pub(crate) fn of_service(&self, key: &ServiceKey) -> ServiceOverrides {
        if self.scopes.is_empty() {
            return ServiceOverrides::default();
        }
        let namespace = Scope {
            namespace: key.namespace.clone(),
            service: None,
        };
        let service = Scope {
            service: Some(key.service.clone()),
            ..namespace.clone()
        };
        ServiceOverrides {
            of_namespace: self.scopes.get(&namespace).cloned(),
            of_service: self.scopes.get(&service).cloned(),
        }
    }

    /// The overrides of a namespace in the order of their targets: all, or those that affect one service. Skips most
    /// overrides before `after`, and those of services that are not readable.
    pub(crate) fn iter_in<'a>(
        &'a self,
        namespace: &NamespaceName,
        service: Option<&'a ServiceName>,
        after: Option<&AnyOverrideTarget>,
        readable: &'a ReadableServices,
    ) -> impl Iterator<Item = &'a Arc<Override>> + use<'a> {
        let versions = self.scopes_in(namespace, service, after.filter(|after| after.is_version()), readable);
        let versions = versions.flat_map(|overrides| overrides.versions.values());
        let scopes = self.scopes_in(namespace, service, after, readable);
        scopes.flat_map(|overrides| overrides.iter()).chain(versions)
    }

    fn scopes_in<'a>(
        &'a self,
        namespace: &NamespaceName,
        service: Option<&'a ServiceName>,
        after: Option<&AnyOverrideTarget>,
        readable: &'a ReadableServices,
    ) -> impl Iterator<Item = &'a Arc<ScopeOverrides>> + use<'a> {
        let scope = |service| Scope {
            namespace: namespace.clone(),
            service,
        };
        let whole = scope(None);
        let after = after.map(Scope::of);
        // An override of a whole namespace affects each of its services.
        let has_whole = readable.reaches(namespace) && after.as_ref().is_none_or(|after| *after <= whole);
        let of_namespace = self.scopes.get(&whole).filter(|_| has_whole);
        let first = scope(Some(service.cloned().unwrap_or_else(ServiceName::lowest)));
        let first = after.into_iter().fold(first, Ord::max);
        let next = move |from: Bound<ServiceKey>| {
            let from = from.map(Scope::of_service);
            let is_later = matches!(&from, Bound::Included(it) | Bound::Excluded(it) if *it >= first);
            let from = if is_later { from } else { Bound::Included(first.clone()) };
            let (found, _) = self.scopes.range::<_, Scope>((from, Bound::Unbounded)).next()?;
            let key = ServiceKey {
                namespace: found.namespace.clone(),
                service: found.service.clone()?,
            };
            (key.namespace == whole.namespace && service.is_none_or(|only| *only == key.service)).then_some(key)
        };
        let of_services = readable
            .select(next)
            .filter_map(move |key| self.scopes.get(&Scope::of_service(key)));
        of_namespace.into_iter().chain(of_services)
    }

    /// All overrides by their scopes, without borrowing.
    pub(crate) fn into_iter(self) -> impl Iterator<Item = Arc<Override>> + Send {
        self.scopes.into_iter().flat_map(|(_, overrides)| {
            let all = overrides.iter().chain(overrides.versions.values());
            all.cloned().collect::<Vec<_>>()
        })
    }
}

// === impl Scope ===

impl Scope {
    fn of(target: &AnyOverrideTarget) -> Self {
        Self {
            namespace: target.namespace().clone(),
            service: target.service().cloned(),
        }
    }

    fn of_service(key: ServiceKey) -> Self {
        Self {
            namespace: key.namespace,
            service: Some(key.service),
        }
    }
}

// === impl ScopeOverrides ===

impl ScopeOverrides {
    fn get(&self, target: &AnyOverrideTarget) -> Option<&Arc<Override>> {
        match target {
            InstanceOrZone(OverrideTarget::Disable { key }) => self.disabled.get(&key.id),
            InstanceOrZone(OverrideTarget::Weight { key }) => self.weights.get(&key.id),
            InstanceOrZone(OverrideTarget::ZoneOut { zone, .. }) => self.zones_out.get(zone),
            AnyOverrideTarget::Version(target) => self.of_version(&target.version, target.effect),
        }
    }

    fn put(&mut self, current: Arc<Override>) -> Option<Arc<Override>> {
        match current.spec.target().clone() {
            InstanceOrZone(OverrideTarget::Disable { key }) => self.disabled.insert(key.id, current),
            InstanceOrZone(OverrideTarget::Weight { key }) => self.weights.insert(key.id, current),
            InstanceOrZone(OverrideTarget::ZoneOut { zone, .. }) => self.zones_out.insert(zone, current),
            AnyOverrideTarget::Version(target) => self.versions.insert((target.version, target.effect), current),
        }
    }

    fn remove(&mut self, target: &AnyOverrideTarget) -> Option<Arc<Override>> {
        match target {
            InstanceOrZone(OverrideTarget::Disable { key }) => self.disabled.remove(&key.id),
            InstanceOrZone(OverrideTarget::Weight { key }) => self.weights.remove(&key.id),
            InstanceOrZone(OverrideTarget::ZoneOut { zone, .. }) => self.zones_out.remove(zone),
            AnyOverrideTarget::Version(target) => self.versions.remove(&(target.version.clone(), target.effect)),
        }
    }

    fn is_empty(&self) -> bool {
        self.disabled.is_empty() && self.weights.is_empty() && self.zones_out.is_empty() && self.versions.is_empty()
    }

    /// Iterates over the overrides of instances and zones in the order of their targets.
    fn iter(&self) -> impl Iterator<Item = &Arc<Override>> {
        let instances = self.disabled.values().chain(self.weights.values());
        instances.chain(self.zones_out.values())
    }

    fn zone_out(&self, zone: Option<&ZoneName>) -> Option<&Arc<Override>> {
        self.zones_out.get(zone?)
    }

    fn of_version(&self, version: &Version, effect: VersionEffect) -> Option<&Arc<Override>> {
        if self.versions.is_empty() {
            return None;
        }
        self.versions.get(&(version.clone(), effect))
    }
}

// === impl ServiceOverrides ===

impl ServiceOverrides {
    /// Whether there are none, so that no instance is affected.
    pub(crate) fn is_empty(&self) -> bool {
        self.of_namespace.is_none() && self.of_service.is_none()
    }

    /// Returns the effective state of an instance of the service under these overrides.
    pub(crate) fn effective_state(&self, instance: &Instance) -> EffectiveState {
        let mut state = EffectiveState::of(instance);
        if self.is_empty() {
            return state;
        }
        let id = &instance.key().id;
        let zone = instance.spec().locality().zone.as_ref();
        let of_service = self.of_service.as_deref();
        let weight = of_service.and_then(|overrides| overrides.weights.get(id)?.spec.weight());
        let weight = weight.or_else(|| self.of_version(instance, VersionEffect::Weight)?.spec.weight());
        if let Some(weight) = weight {
            state = state.with_weight(weight);
        }
        let is_disabled = of_service.is_some_and(|overrides| overrides.disabled.contains_key(id));
        if is_disabled || self.of_version(instance, VersionEffect::Disable).is_some() {
            state = state.disabled_by(OverrideKind::Disable);
        }
        if self.zone_out(zone).is_some() {
            state = state.disabled_by(OverrideKind::ZoneOut);
        }
        state
    }

    /// The override that disables an instance of the service, if there is one.
    pub(crate) fn disabling(&self, instance: &Instance) -> Option<&Arc<Override>> {
        let zone = instance.spec().locality().zone.as_ref();
        let of_service = self.of_service.as_deref();
        let disabled = of_service.and_then(|overrides| overrides.disabled.get(&instance.key().id));
        disabled
            .or_else(|| self.zone_out(zone))
            .or_else(|| self.of_version(instance, VersionEffect::Disable))
    }

    /// Whether an instance of the service counts towards its minimum. Suspect instances and standby copies do not
    /// count. Neither does an instance with the weight 0, which gets no calls, or without a port if it `needs_port`.
    pub(crate) fn counts_as_available(&self, instance: &Instance, needs_port: bool) -> bool {
        let is_local_and_live = !instance.is_standby() && instance.lapse().is_none();
        let is_reachable = !needs_port || instance.main_endpoint().is_some();
        is_local_and_live && is_reachable && self.effective_state(instance).gets_traffic(instance)
    }

    fn of_version(&self, instance: &Instance, effect: VersionEffect) -> Option<&Arc<Override>> {
        self.of_service.as_ref()?.of_version(instance.version()?, effect)
    }

    /// The override that disables a zone, for the service or for its whole namespace.
    fn zone_out(&self, zone: Option<&ZoneName>) -> Option<&Arc<Override>> {
        let scopes = [self.of_service.as_deref(), self.of_namespace.as_deref()];
        scopes
            .into_iter()
            .flatten()
            .find_map(|overrides| overrides.zone_out(zone))
    }
}
