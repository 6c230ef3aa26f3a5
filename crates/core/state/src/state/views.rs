//! Read access to the state.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use quorate_model::{
    AnyOverrideTarget, CheckName, FeatureLevel, Filter, GuardScope, Incarnation, Instance, InstanceKey, InstanceSpec,
    JoinNonce, LeaseId, LogIndex, LogTime, MemberId, NamespaceName, OriginName, Override, OverrideKind, Owner,
    ReadableServices, Revision, ServiceKey, ServiceName, ServiceSettings, StateHash, ZoneName, client_bounds,
};

use super::{Cluster, State};
use crate::{
    Access, Command, EffectiveStates, LeaseRecord, OriginCopies, Probers, RaisedGuard, Rejection, Service,
    format::object_hash,
    guards::{scopes_of, scopes_of_service},
    leases::OutcomeKey,
    traffic::NODES,
};

impl State {
    /// The index of the last applied log entry.
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// The time of the cluster: the highest timestamp of all applied entries.
    pub fn log_time(&self) -> LogTime {
        self.log_time
    }

    /// The roles and tokens, and whether members enforce them.
    pub fn access(&self) -> &Access {
        &self.access
    }

    /// The feature level in use.
    pub fn feature_level(&self) -> FeatureLevel {
        self.feature_level
    }

    /// The revision of the last applied log entry.
    pub fn revision(&self) -> Revision {
        let base = self.cluster().map_or(Revision::ZERO, |cluster| cluster.base);
        Revision::at(base, self.applied)
    }

    /// Sum of the hashes of all replicated objects. Members compare it at equal revisions. It does not include the log
    /// index.
    pub fn hash(&self) -> StateHash {
        self.hash.plus(self.keys.hash())
    }

    /// The same sum, computed from all objects. Differs from [`State::hash`] only if memory is damaged.
    pub fn recomputed_hash(&self) -> StateHash {
        self.objects()
            .fold(StateHash::default(), |sum, object| sum.plus(object_hash(&object)))
    }

    /// The longest [bound](quorate_model::client_bounds) of the kinds of client that the cluster has had.
    pub fn client_bound(&self) -> Duration {
        let recorded = Duration::from_secs(self.client_bound_s.into());
        // Feature level 4 has records of these two kinds.
        let xds = self.uses_xds.then_some(client_bounds::GRPC_XDS);
        let mirrors = (!self.mirrors.is_empty()).then_some(client_bounds::MIRROR);
        recorded.max(xds.or(mirrors).unwrap_or(client_bounds::WATCHER))
    }

    /// The identity of the cluster, once it is bootstrapped.
    pub fn cluster(&self) -> Option<Cluster> {
        self.bootstrapped.as_ref().map(|cluster| cluster.cluster)
    }

    /// The highest member id assigned so far, once the cluster is bootstrapped.
    pub fn last_member(&self) -> Option<MemberId> {
        self.bootstrapped.as_ref().map(|cluster| cluster.member_ids.last())
    }

    /// The member id that was assigned to `nonce`. Only recent nonces are stored.
    pub fn member_of(&self, nonce: JoinNonce) -> Option<MemberId> {
        self.bootstrapped.as_ref()?.member_ids.find(nonce)
    }

    /// The nonce to which a member id was assigned. Only recent nonces are stored.
    pub fn nonce_of(&self, id: MemberId) -> Option<JoinNonce> {
        self.bootstrapped.as_ref()?.member_ids.nonces().get(&id).copied()
    }

    /// A service, if it has any instances.
    pub fn service(&self, key: &ServiceKey) -> Option<Arc<Service>> {
        self.catalog.service(key).cloned()
    }

    /// The services of `namespace`, in the order of their names.
    pub fn services<'a>(&'a self, namespace: &'a NamespaceName) -> impl Iterator<Item = &'a Arc<Service>> {
        self.catalog.services_in(namespace, None)
    }

    /// The services of `namespace` with a name after `name`, or all of them, in the order of their names.
    pub fn services_after<'a>(
        &'a self,
        namespace: &'a NamespaceName,
        name: Option<&ServiceName>,
    ) -> impl Iterator<Item = &'a Arc<Service>> + use<'a> {
        self.catalog.services_in(namespace, name)
    }

    /// The services of all namespaces from `first` on, in the order of their keys.
    pub fn services_from(&self, first: ServiceKey) -> impl Iterator<Item = &Arc<Service>> {
        self.catalog.services_from(first)
    }

    /// The services with this namespace and name in any letter case, in the order of their keys.
    pub fn services_in_any_case<'a>(
        &'a self,
        namespace: &'a NamespaceName,
        name: &'a ServiceName,
    ) -> impl Iterator<Item = &'a Arc<Service>> {
        self.catalog.services_in_any_case(namespace, name)
    }

    /// The number of instances of a service that a query without a filter returns.
    pub fn available_count(&self, service: &Service) -> usize {
        let states = self.effective_states(service.key());
        if states.is_unaffected() {
            return service.available();
        }
        let filter = Filter::default();
        let is_available = |instance: &&Arc<Instance>| filter.matches(instance, &states.effective_state(instance));
        service.instances().filter(is_available).count()
    }

    /// The services of all namespaces, in the order of their keys.
    pub fn all_services(&self) -> impl ExactSizeIterator<Item = &Arc<Service>> {
        self.catalog.services()
    }

    /// An instance, if it exists.
    pub fn instance(&self, key: &InstanceKey) -> Option<Arc<Instance>> {
        self.catalog.instance(key).cloned()
    }

    /// Whether an instance can be registered at `key`. Registrations follow the same rule, so that a caller can reject
    /// one without writing to the log.
    pub fn check_capacity(&self, key: &InstanceKey) -> Result<(), Rejection> {
        match self.catalog.check_capacity(key) {
            Err(_) if self.catalog.instance(key).is_some() => Ok(()),
            checked => checked,
        }
    }

    /// Number of instances in the cluster.
    pub fn instance_count(&self) -> usize {
        self.catalog.instance_count()
    }

    /// A lease, if it exists.
    pub fn lease(&self, id: LeaseId) -> Option<&LeaseRecord> {
        self.leases.get(id)
    }

    /// The same as a shared pointer. While a weak reference to it exists, every change of the lease changes the pointer.
    pub fn shared_lease(&self, id: LeaseId) -> Option<&Arc<LeaseRecord>> {
        self.leases.get_shared(id)
    }

    /// The lease that was granted to an incarnation of an owner.
    pub fn lease_of_holder(&self, owner: Option<&Owner>, incarnation: Incarnation) -> Option<&LeaseRecord> {
        self.leases.find_by_holder(owner, incarnation)
    }

    /// The leases with ids after `after`, in order.
    pub fn leases_after(&self, after: Option<LeaseId>) -> impl Iterator<Item = &LeaseRecord> {
        self.leases.iter_after(after)
    }

    /// The lapsed leases with ids after `after`, in order. The cost does not depend on the number of other leases.
    pub fn lapsed_leases_after(&self, after: Option<LeaseId>) -> impl Iterator<Item = &LeaseRecord> {
        self.leases.iter_lapsed_after(after)
    }

    /// The instances of a lease, in order.
    pub fn lease_instances(&self, id: LeaseId) -> impl Iterator<Item = InstanceKey> {
        self.leases.instances_of(id)
    }

    /// The leases that differ from `before`, each with its old and new value. The cost depends on the number of changes
    /// only.
    pub fn lease_changes<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (Option<&'a LeaseRecord>, Option<&'a LeaseRecord>)> {
        self.leases.changes_since(&before.leases)
    }

    /// The lease that measures the TTL of a check. Renewing it repeats the last result, and fails once that has changed.
    pub fn check_timer(&self, key: &InstanceKey, check: &CheckName) -> Option<LeaseId> {
        self.check_deadlines.get(&(key.clone(), check.clone())).timer
    }

    /// Number of lapsed leases.
    pub fn lapsed_lease_count(&self) -> usize {
        self.leases.lapsed_len()
    }

    /// Number of raised guards.
    pub fn raised_guard_count(&self) -> usize {
        self.guards.raised_count()
    }

    /// The raised guards in the order of their scopes.
    pub fn raised_guards(&self) -> impl Iterator<Item = RaisedGuard> {
        self.guards.iter_raised()
    }

    /// The raised guards that can apply to a readable service, in order.
    pub fn visible_guards<'a>(&'a self, readable: &'a ReadableServices) -> impl Iterator<Item = RaisedGuard> {
        self.guards
            .visible_scopes(readable)
            .filter_map(move |scope| self.guards.find_raised(&scope))
    }

    /// Their number. The cost does not depend on the guards of other services.
    pub fn visible_guard_count(&self, readable: &ReadableServices) -> usize {
        self.guards.visible_scopes(readable).count()
    }

    /// Whether a guard is raised for a service, its namespace, the cluster or any zone.
    pub fn may_be_guarded(&self, key: &ServiceKey) -> bool {
        !self.guards.of_service(key).is_empty()
    }

    /// The raised guards that affect a service: its own, and those of its namespace, the cluster and the zones of its
    /// instances. The cost does not depend on the number of other guards.
    pub fn guards_of(&self, key: &ServiceKey) -> Vec<RaisedGuard> {
        if self.guards.raised_count() == 0 {
            return Vec::new();
        }
        let service = self.service(key);
        let zones: BTreeSet<&ZoneName> = service
            .iter()
            .flat_map(|service| service.instances())
            .filter_map(|instance| instance.spec().locality().zone.as_ref())
            .collect();
        let zones = zones.into_iter().cloned().map(GuardScope::Zone);
        let scopes: BTreeSet<GuardScope> = scopes_of_service(key).into_iter().chain(zones).collect();
        scopes
            .iter()
            .filter_map(|scope| self.guards.find_raised(scope))
            .collect()
    }

    /// Whether an instance is in the scope of a raised guard.
    pub fn is_guarded(&self, instance: &Instance) -> bool {
        scopes_of(instance).any(|scope| self.guards.find_raised(&scope).is_some())
    }

    /// The log time at which the next change is due, see [`Command::PassTime`].
    pub fn next_due(&self) -> Option<LogTime> {
        let drained = self.drains.get_min().map(|(at, _)| *at);
        [
            self.overrides.next_expiry(),
            drained,
            self.guards.next_deadline(),
            self.leases.next_recent().map(|(at, _)| at.until),
            self.leases.next_expiry(),
            self.claims.next_due(),
            self.check_deadlines.removals().next().map(|(at, _)| *at),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Whether `command` is a retry of an applied one. It would return the retained outcome, and would not make the
    /// state grow.
    pub fn is_retry(&self, command: &Command) -> bool {
        if let Command::GrantLease { owner, incarnation, .. }
        | Command::GrantWithSecret(crate::LeaseGrant { owner, incarnation, .. }, _) = command
        {
            return self.leases.find_by_holder(owner.as_ref(), *incarnation).is_some();
        }
        if let Command::WriteKeys(write) = command {
            let key = write.key.map(|key| OutcomeKey::new(&key, write.step.unwrap_or(0)));
            return key.is_some_and(|key| self.leases.outcome(&key).is_some());
        }
        if let Command::Atomic(batch) = command {
            return batch
                .key
                .is_some_and(|key| self.leases.outcome(&OutcomeKey::new(&key, 0)).is_some());
        }
        let Command::Batch { key: Some(key), items } = command else {
            return false;
        };
        let mut growing = items.iter().filter(|(_, mutation)| mutation.grows());
        growing.all(|(part, _)| self.leases.outcome(&OutcomeKey::new(key, *part)).is_some())
    }

    /// The services that differ from `before`, each with its current value, or `None` if it was removed. The cost
    /// depends on the number of changes only.
    pub fn service_changes<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (&'a ServiceKey, Option<&'a Arc<Service>>)> {
        self.catalog.changes_since(&before.catalog)
    }

    /// Number of instances with a check that members run.
    pub fn probed_instance_count(&self) -> usize {
        self.probed_count
    }

    /// The members that run checks, once they are set.
    pub fn probers(&self) -> Option<&Probers> {
        self.probers.as_ref()
    }

    /// Number of leases.
    pub fn lease_count(&self) -> usize {
        self.leases.len()
    }

    /// Number of retained outcomes of all leases.
    pub fn retained_outcome_count(&self) -> usize {
        self.leases.outcome_count()
    }

    /// The overrides of `namespace` in the order of their targets: all, or those that affect `service`. Overrides of
    /// the whole namespace affect every service. Most overrides before `after` are skipped.
    pub fn overrides_in<'a>(
        &'a self,
        namespace: &NamespaceName,
        service: Option<&'a ServiceName>,
        after: Option<&AnyOverrideTarget>,
    ) -> impl Iterator<Item = &'a Arc<Override>> + use<'a> {
        static ALL: ReadableServices = ReadableServices::All;
        self.readable_overrides_in(namespace, service, after, &ALL)
    }

    /// Those of them that affect a readable service. The cost does not depend on the overrides of other services.
    pub fn readable_overrides_in<'a>(
        &'a self,
        namespace: &NamespaceName,
        service: Option<&'a ServiceName>,
        after: Option<&AnyOverrideTarget>,
        readable: &'a ReadableServices,
    ) -> impl Iterator<Item = &'a Arc<Override>> + use<'a> {
        self.overrides.iter_in(namespace, service, after, readable)
    }

    /// The namespaces that have readable overrides.
    pub fn namespaces_with_overrides(&self, readable: &ReadableServices) -> BTreeSet<&NamespaceName> {
        self.overrides.namespaces(readable).collect()
    }

    /// The effective states of the instances of a service. This may scan a service with standby copies, so call it once
    /// for all its instances.
    pub fn effective_states(&self, service: &ServiceKey) -> EffectiveStates {
        let states = self.effective_states_without_failover(service);
        // The records of nodes do not replace each other.
        let is_last_resort = self.feature_level >= FeatureLevel::LAST_RESORT && *service != *NODES;
        match self.has_failovers().then(|| self.catalog.service(service)).flatten() {
            Some(found) => states.with_failover(found, self.live_minimum(service), is_last_resort),
            None => states,
        }
    }

    /// The live instances with which a service needs no suspect ones.
    fn live_minimum(&self, service: &ServiceKey) -> usize {
        let available = usize::from(self.min_available(service).get());
        if self.feature_level < FeatureLevel::LAST_RESORT {
            return available;
        }
        available.max(self.settings(service).protect_minimum.get().into())
    }

    /// The effective states if all standby copies and suspect instances were needed. Scans nothing.
    pub fn effective_states_without_failover(&self, service: &ServiceKey) -> EffectiveStates {
        let overrides = self.overrides.of_service(service);
        EffectiveStates::new(
            overrides,
            self.guards.of_service(service),
            self.traffic.scale_of(service),
            self.log_time,
        )
    }

    /// Whether an override would apply to `instance` with `spec`, but no override with that effect would in `service`.
    pub fn escapes_override(&self, instance: &Instance, spec: InstanceSpec, service: &ServiceKey) -> bool {
        let mut parts = instance.clone().into_parts();
        parts.spec = spec;
        let changed = Instance::new(parts);
        let traffic = self.traffic.derive(&changed, self.feature_level);
        let changed = changed.with_traffic(traffic);
        let [before, after] = [&instance.key().service_key(), service].map(|key| self.overrides.of_service(key));
        let [weighted_before, weighted_after] =
            [&before, &after].map(|it| it.effective_state(&changed).overrides.contains(OverrideKind::Weight));
        (weighted_before && !weighted_after)
            || (before.disabling(&changed).is_some() && after.disabling(&changed).is_none())
    }

    /// Whether any service has standby or demoted copies.
    pub(crate) fn has_fallbacks(&self) -> bool {
        self.origins.has_fallbacks()
    }

    /// Whether the effective state of any instance can depend on the other instances of its service.
    pub(crate) fn has_failovers(&self) -> bool {
        self.has_fallbacks() || (self.guards.raised_count() > 0 && self.feature_level >= FeatureLevel::LAST_RESORT)
    }

    /// The origins that have copies, in the order of their namespaces and names.
    pub fn origins(&self) -> impl ExactSizeIterator<Item = (&NamespaceName, &OriginName, &OriginCopies)> {
        self.origins.iter()
    }

    /// The copies of an origin in a namespace, if there are any.
    pub fn origin(&self, namespace: &NamespaceName, name: &OriginName) -> Option<&OriginCopies> {
        self.origins.get(namespace, name)
    }

    /// Whether an origin has copies in a namespace.
    pub fn has_origin(&self, namespace: &NamespaceName, name: &OriginName) -> bool {
        self.origin(namespace, name).is_some()
    }

    /// Whether there are any copies.
    pub fn has_copies(&self) -> bool {
        !self.origins.is_empty()
    }

    /// Number of overrides.
    pub fn override_count(&self) -> usize {
        self.overrides.len()
    }

    /// The settings of a service. The defaults, if none are set.
    pub fn settings(&self, service: &ServiceKey) -> ServiceSettings {
        self.settings.get(service).copied().unwrap_or_default()
    }

    /// Number of services with settings other than the defaults.
    pub fn settings_count(&self) -> usize {
        self.settings.len()
    }
}
