//! The catalog as a caller sees it, for front ends that show it in other shapes than the contract.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use parking_lot::Mutex;
use quorate_model::{
    CheckName, Consistency, FeatureLevel, Filter, Incarnation, Include, InstanceKey, InstanceSpec, LeaseId,
    NamespaceName, Owner, Permission, ReadableServices, ResolvedInstance, Revision, ServiceAction, ServiceKey,
    ServiceName,
    keys::{KeyAction, KeyPermission},
};
use quorate_state::{EffectiveStates, LeaseRecord, State, Teams};

use crate::{
    CallerRegistry, CatalogFollower, Error, Registry, WithHeader, access::Grants, catalog::selection::select_instances,
};

/// The services that a caller may read, at one revision. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ReadableCatalog {
    pub(crate) state: Arc<State>,
    pub(super) grants: Grants,
    readable: ReadableServices,
    /// Only writes need it.
    registrable: OnceLock<ReadableServices>,
    /// The effective states of the services with standby copies that were read, which may need a scan.
    failovers: Arc<Mutex<BTreeMap<ServiceKey, EffectiveStates>>>,
}

// === impl Registry ===

impl Registry {
    /// Follows the changes of some namespaces.
    pub fn follow(&self, namespaces: impl IntoIterator<Item = NamespaceName>) -> CatalogFollower {
        CatalogFollower::new(self.shared.consensus.clone(), namespaces)
    }
}

// === impl CallerRegistry ===

impl CallerRegistry {
    /// Refuses a caller without `permission` in a state of this consistency. For requests that take several writes.
    #[boxed]
    pub async fn authorize(
        &self,
        permission: Permission,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<(), Error> {
        self.authorize_read(permission, consistency, &self.deadline(time_left))
            .await
            .map(drop)
    }

    /// Refuses a caller that may not perform `action` on any key.
    #[boxed]
    pub async fn authorize_keys(&self, action: KeyAction, time_left: Duration) -> Result<(), Error> {
        let permission = KeyPermission::Any(action);
        self.authorize_read(permission, Consistency::Stale, &self.deadline(time_left))
            .await
            .map(drop)
    }

    /// Records in the audit that the request is refused with `error`, and returns it. `target` is what it needed.
    #[boxed]
    pub async fn refuse(&self, target: &str, error: Error, time_left: Duration) -> Error {
        let now_ms = self.shared.clock.wall_ms();
        let deadline = self.deadline(time_left);
        let target = || vec![target.to_owned()];
        match self.shared.audit.begin(&self.caller, now_ms, target, &deadline).await {
            Ok(audit) => {
                audit.finish(&Err(error.clone()));
                error
            }
            Err(unavailable) => unavailable,
        }
    }

    /// The state of this member with the requested consistency.
    #[boxed]
    pub async fn read_catalog(
        &self,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<ReadableCatalog>, Error> {
        let deadline = self.deadline(time_left);
        let (view, grants) = self.authorize_read(Permission::Token, consistency, &deadline).await?;
        Ok(WithHeader {
            header: self.header(&view),
            value: ReadableCatalog::new(view.state, grants),
        })
    }

    /// The current state of this member.
    pub fn catalog(&self) -> Result<ReadableCatalog, Error> {
        let grants = self.judge_current(Permission::Token)?;
        Ok(ReadableCatalog::new(self.shared.consensus.view(), grants))
    }
}

// === impl ReadableCatalog ===

impl ReadableCatalog {
    /// All services of a state, for the tests of indexes.
    #[doc(hidden)]
    pub fn of_state(state: State) -> Self {
        Self::new(Arc::new(state), Grants::Everything)
    }

    pub(crate) fn new(state: Arc<State>, grants: Grants) -> Self {
        let readable = grants.readable();
        Self {
            state,
            grants,
            readable,
            registrable: OnceLock::new(),
            failovers: Arc::default(),
        }
    }

    /// Whether the caller may register instances of a service.
    pub fn may_register(&self, key: &ServiceKey) -> bool {
        self.registrable().contains(key)
    }

    /// The services in which the caller may register instances.
    pub fn registrable(&self) -> &ReadableServices {
        self.registrable.get_or_init(|| self.grants.registrable())
    }

    /// Tells the team of each service.
    pub fn teams(&self) -> &Teams {
        self.state.access().teams()
    }

    /// Whether the caller may register instances of some service.
    pub fn may_register_any(&self) -> bool {
        self.grants
            .allows(&Permission::AnyService(ServiceAction::Register).into())
    }

    /// The revision of the state.
    pub fn revision(&self) -> Revision {
        self.state.revision()
    }

    /// The feature level in use.
    pub fn feature_level(&self) -> FeatureLevel {
        self.state.feature_level()
    }

    /// The lease that measures the TTL of a check, regardless of permissions: not for responses.
    pub fn check_timer(&self, key: &InstanceKey, check: &CheckName) -> Option<LeaseId> {
        self.state.check_timer(key, check)
    }

    /// The services of a namespace, in the order of their names.
    pub fn services<'a>(&'a self, namespace: &'a NamespaceName) -> impl Iterator<Item = &'a ServiceKey> {
        let keys = self.state.services(namespace).map(|service| service.key());
        keys.filter(|key| self.readable.contains(key))
    }

    /// All instances of a service, in the order of their ids.
    pub fn instances(&self, key: &ServiceKey) -> Vec<ResolvedInstance> {
        let all = Filter {
            include: Include::All,
            ..Filter::default()
        };
        let service = self.state.service(key).filter(|_| self.readable.contains(key));
        service.map_or_else(Vec::new, |service| {
            select_instances(&self.state, &service, &all).collect()
        })
    }

    /// An instance, if it exists.
    pub fn instance(&self, key: &InstanceKey) -> Option<ResolvedInstance> {
        let readable = Some(key).filter(|key| self.readable.contains(&key.service_key()));
        self.referenced_instance(readable?)
    }

    /// The same regardless of permissions, for an instance that contains attributes of readable ones.
    pub fn referenced_instance(&self, key: &InstanceKey) -> Option<ResolvedInstance> {
        let service = self.state.service(&key.service_key())?;
        let instance = Arc::clone(service.get(&key.id)?);
        let compute = || self.state.effective_states(service.key());
        let standing = if service.has_standby() || service.has_demoted() || self.state.raised_guard_count() > 0 {
            let mut failovers = self.failovers.lock();
            let states = failovers.entry(service.key().clone()).or_insert_with(compute);
            states.effective_state(&instance)
        } else {
            compute().effective_state(&instance)
        };
        Some(ResolvedInstance { instance, standing })
    }

    /// See [`State::escapes_override`].
    pub fn escapes_override(&self, instance: &ResolvedInstance, spec: InstanceSpec, service: &ServiceKey) -> bool {
        self.state.escapes_override(&instance.instance, spec, service)
    }

    /// The services with this name in any letter case.
    pub fn services_in_any_case<'a>(
        &'a self,
        namespace: &'a NamespaceName,
        name: &'a ServiceName,
    ) -> impl Iterator<Item = &'a ServiceKey> {
        let keys = self
            .state
            .services_in_any_case(namespace, name)
            .map(|service| service.key());
        keys.filter(|key| self.readable.contains(key))
    }

    /// The services that the caller may read.
    pub fn readable(&self) -> &ReadableServices {
        &self.readable
    }

    /// Whether a raised guard applies to an instance.
    pub fn is_guarded(&self, key: &InstanceKey) -> bool {
        self.state
            .instance(key)
            .is_some_and(|instance| self.state.is_guarded(&instance))
    }

    /// A lease, regardless of permissions: not for responses.
    pub fn lease(&self, id: LeaseId) -> Option<&LeaseRecord> {
        self.state.lease(id)
    }

    /// The same by its holder.
    pub fn lease_of_holder(&self, owner: Option<&Owner>, incarnation: Incarnation) -> Option<&LeaseRecord> {
        self.state.lease_of_holder(owner, incarnation)
    }
}
