//! The metrics of services.

use std::{collections::BTreeMap, iter, time::Duration};

use quorate_model::{
    Availability, Consistency, Filter, Include, Liveness, Mismatch, NamespaceName, PageRequest, Permission, ServiceKey,
    ServiceName, WatchScope,
};
use quorate_state::State;

use super::reads::read_service;
use crate::CatalogReads;
use crate::{Error, WithHeader, catalog::selection::select_instances};

/// A page ends after this many instances: some milliseconds of work.
const EXAMINED_MAX: usize = 10_000;

/// The metrics of a service. Each instance is counted in one state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceMetrics {
    /// The instances in default responses, without suspect ones and standby copies.
    pub available: u32,
    /// The instances that only a guard keeps in them.
    pub suspect: u32,
    /// The standby copies that they contain in place of local instances.
    pub failover: u32,
    /// The instances with a check that is critical, or has no result.
    pub unhealthy: u32,
    /// The other instances with a lapsed lease.
    pub lapsed: u32,
    /// The other instances that are draining.
    pub draining: u32,
    /// The other instances that are disabled, or have the weight 0.
    pub disabled: u32,
    /// The minimum of available instances; 0 without one.
    pub min_available: u32,
    /// The sum of the loads of its live leases, if one has reported any.
    pub load: Option<u64>,
    /// The lookups that this member has counted.
    pub lookups: u64,
}

/// A page of metrics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceMetricsPage {
    /// The services, in the order of their keys.
    pub services: Vec<(ServiceKey, ServiceMetrics)>,
    /// The last examined service, if more follow.
    pub next: Option<ServiceKey>,
}

impl CatalogReads<'_> {
    /// Lists the metrics of the readable services in a scope, or in all namespaces. They come from the state of this
    /// member, so that monitoring works without a quorum.
    pub async fn service_metrics(
        self,
        scope: Option<&WatchScope>,
        page: &PageRequest<ServiceKey>,
        time_left: Duration,
    ) -> Result<WithHeader<ServiceMetricsPage>, Error> {
        let (permission, start) = if let Some(WatchScope::Service(key)) = scope {
            (read_service(key), key.clone())
        } else {
            let namespace = scope.map_or_else(NamespaceName::lowest, |scope| scope.namespace().clone());
            let service = ServiceName::lowest();
            (Permission::Token, ServiceKey { namespace, service })
        };
        let start = page.after.clone().map_or(start.clone(), |after| after.max(start));
        self.registry
            .read(permission, Consistency::Stale, time_left, |state, grants| {
                let readable = grants.readable();
                let mut found = ServiceMetricsPage::default();
                let mut examined = 0;
                let keys = listed_from(state, start).take_while(|key| scope.is_none_or(|scope| scope.covers(key)));
                let keys = keys.filter(|key| Some(*key) > page.after.as_ref() && readable.contains(key));
                let mut keys = keys.peekable();
                while let Some(key) = keys.next() {
                    examined += state.service(key).map_or(1, |service| service.len());
                    found.services.push((key.clone(), self.measure(state, key)));
                    if found.services.len() >= page.size || examined >= EXAMINED_MAX {
                        found.next = keys.peek().map(|_| key.clone());
                        break;
                    }
                }
                found
            })
            .await
    }

    fn measure(self, state: &State, key: &ServiceKey) -> ServiceMetrics {
        let all = Filter {
            include: Include::All,
            ..Filter::default()
        };
        let service = state.service(key);
        let instances = service
            .iter()
            .flat_map(|service| select_instances(state, service, &all));
        let mut instances: Vec<_> = instances.collect();
        self.registry.shared.fill_loads(&mut instances);
        // Instances that share a lease share its load.
        let live = instances.iter().filter(|it| it.liveness() == Liveness::Live);
        let loads: BTreeMap<_, _> = live.filter_map(|it| it.lease().zip(it.standing.load)).collect();
        let mut metrics = ServiceMetrics {
            min_available: state.min_available(key).get().into(),
            load: loads
                .values()
                .map(|load| u64::from(load.get()))
                .reduce(u64::saturating_add),
            lookups: self.registry.shared.lookups.total(key),
            ..ServiceMetrics::default()
        };
        let default = Filter::default();
        for instance in instances.iter().filter(|instance| !instance.is_idle()) {
            *match default.mismatch(&instance.instance, &instance.standing) {
                Some(Mismatch::Health) => &mut metrics.unhealthy,
                Some(Mismatch::Liveness) => &mut metrics.lapsed,
                Some(_) if instance.availability() == Availability::Draining => &mut metrics.draining,
                Some(_) => &mut metrics.disabled,
                None if instance.weight().get() == 0 => &mut metrics.disabled,
                None if instance.instance.is_standby() => &mut metrics.failover,
                None if instance.liveness() == Liveness::Suspect => &mut metrics.suspect,
                None => &mut metrics.available,
            } += 1;
        }
        metrics
    }
}

/// The services with instances or settings from `first` on, in order.
pub(super) fn listed_from(state: &State, first: ServiceKey) -> impl Iterator<Item = &ServiceKey> {
    let mut registered = state.services_from(first.clone()).map(|it| it.key()).peekable();
    let mut configured = state.configured_services_from(first).peekable();
    iter::from_fn(move || {
        let next = *registered.peek().into_iter().chain(configured.peek()).min()?;
        registered.next_if_eq(&next);
        configured.next_if_eq(&next);
        Some(next)
    })
}
