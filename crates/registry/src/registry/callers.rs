//! The callers of services: counts their lookups, and lists them with their names.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use async_recursion::async_recursion as boxed;
use quorate_model::{
    Consistency, Filter, NamespaceName, Owner, PageRequest, Permission, ReadableServices, ServiceAction, ServiceKey,
    ServiceName, Version, VersionRequirement, WatchScope,
};
use quorate_state::State;

use super::CallerRegistry;
use crate::{
    CallerKey, Error, Observation, Versions, Watching, WithHeader,
    lookups::{Counted, Lookup},
    selection::select_instances,
};

/// Selects callers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallerQuery {
    /// The namespace of the services.
    pub namespace: NamespaceName,
    /// The service; all that the caller may operate, if absent. With a version, only callers that accept no other one.
    pub service: Option<(ServiceName, Option<Version>)>,
}

/// A page of the callers that this member has seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallerPage {
    /// The callers, those first that were seen first.
    pub callers: Vec<ServiceCaller>,
    /// The time for which the records are complete.
    pub observation: Observation,
    /// The position of the next page.
    pub next: Option<u64>,
}

/// The lookups of one caller, from one address, over one API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceCaller {
    /// The services that it looks up.
    pub scope: WatchScope,
    /// Its name.
    pub name: String,
    /// Where the name comes from.
    pub name_source: NameSource,
    /// The name of the API.
    pub api: &'static str,
    /// The versions that it accepts.
    pub versions: Versions,
    /// Its address, if that is known.
    pub address: Option<IpAddr>,
    /// The number of its lookups.
    pub lookups: u64,
    /// The time since its last lookup; none while it is watching.
    pub idle: Option<Duration>,
    /// Whether it looks up one service, which has no instances.
    pub is_service_missing: bool,
}

/// Where the name of a caller comes from, in the order of preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameSource {
    /// The description of its token.
    Token,
    /// Its client id.
    Client,
    /// The only service at its address.
    Service,
    /// Its address.
    Address,
}

impl CallerRegistry {
    /// Counts a lookup of a service that the caller may read.
    pub fn count_lookup(&self, service: &ServiceKey, version: Option<&VersionRequirement>) {
        if !self.caller.is_reader()
            && let Some(lookup) = self.lookup(WatchScope::Service(service.clone()), version, None)
        {
            self.shared.lookups.count(lookup, |scope| self.has_service_in(scope));
        }
    }

    /// Counts a request that reads all services of a namespace. Its lookups of single services no longer count.
    pub fn count_reader(&self, namespace: &NamespaceName) {
        self.caller.set_reader();
        if self.grants(&self.shared.consensus.view()).readable().reaches(namespace) {
            drop(self.count_watch(WatchScope::Namespace(namespace.clone()), None, None));
        }
    }

    /// Counts a lookup of the services that have a name in any letter case, as far as the caller may read them. The
    /// caller is watching until the result is dropped. `client` is its id in the protocol.
    pub fn count_in_any_case(&self, service: &ServiceKey, client: Option<&Owner>) -> Vec<Watching> {
        let state = self.shared.consensus.view();
        let readable = self.grants(&state).readable();
        let spellings = state.services_in_any_case(&service.namespace, &service.service);
        let mut keys: Vec<_> = spellings.map(|found| found.key()).collect();
        if keys.is_empty() {
            keys.push(service);
        }
        let keys = keys.into_iter().filter(|key| readable.contains(key));
        keys.filter_map(|key| self.count_watch(WatchScope::Service(key.clone()), None, client))
            .collect()
    }

    /// Counts a watch that the caller may open. None for operators.
    pub(crate) fn count_watch(
        &self,
        scope: WatchScope,
        version: Option<&VersionRequirement>,
        client: Option<&Owner>,
    ) -> Option<Watching> {
        let lookup = self.lookup(scope, version, client)?;
        Some(self.shared.lookups.watch(lookup, |scope| self.has_service_in(scope)))
    }

    fn lookup(
        &self,
        scope: WatchScope,
        version: Option<&VersionRequirement>,
        client: Option<&Owner>,
    ) -> Option<Lookup> {
        let source = self.caller.source();
        let label = source.label.as_ref()?;
        let has_valid_token = label.has_own_token && matches!(self.caller_key(), CallerKey::Token(_));
        Some(Lookup {
            scope,
            api: label.api,
            address: source.address.map(|address| address.ip().to_canonical()),
            token: self.caller.token_id().filter(|_| has_valid_token),
            client: client.or(label.client.as_ref()).cloned(),
            versions: version.cloned().map_or(Versions::Any, Versions::Matching),
        })
    }

    fn has_service_in(&self, scope: &WatchScope) -> bool {
        let state = self.shared.consensus.view();
        match scope {
            // A service with settings is no invented name, even while it has no instances.
            WatchScope::Service(service) => {
                state.service(service).is_some()
                    || state.configured_services_from(service.clone()).next() == Some(service)
            }
            WatchScope::Prefix(namespace, _) | WatchScope::Namespace(namespace) => {
                state.services(namespace).next().is_some()
            }
        }
    }

    /// Lists the callers that this member has seen. Their names and addresses require the permission to operate.
    #[boxed]
    pub async fn list_callers(
        &self,
        query: CallerQuery,
        page: &PageRequest<u64>,
        time_left: Duration,
    ) -> Result<WithHeader<CallerPage>, Error> {
        let CallerQuery { namespace, service } = query;
        let (service, version) = service.map_or((None, None), |(service, version)| {
            let namespace = namespace.clone();
            (Some(ServiceKey { namespace, service }), version)
        });
        let operate = |key: &ServiceKey| Permission::Service(ServiceAction::Operate, key.clone());
        let permission = (service.as_ref()).map_or(Permission::AnyService(ServiceAction::Operate), operate);
        let deadline = self.deadline(time_left);
        let (view, grants) = self.authorize_read(permission, Consistency::Stale, &deadline).await?;
        let (state, operable) = (&view.state, grants.operable());
        let withdrawn = (service.as_ref().zip(version)).map(|(key, version)| Withdrawal::new(state, key, version));
        let (records, next) = self.shared.lookups.list(page, |lookup| {
            let is_in_scope = match (&service, lookup.service()) {
                (Some(service), _) => lookup.scope.covers(service),
                (None, Some(key)) => key.namespace == namespace && operable.contains(key),
                (None, None) => {
                    *lookup.scope.namespace() == namespace && operable.within(&lookup.scope).reaches(&namespace)
                }
            };
            is_in_scope && withdrawn.as_ref().is_none_or(|it| it.affects(&lookup.versions))
        });
        let (mut callers, readable) = (Vec::new(), grants.readable());
        for Counted { lookup, count, idle } in records {
            let (name_source, name) = self.name_of(&lookup, state, &readable).await;
            callers.push(ServiceCaller {
                is_service_missing: lookup.service().is_some_and(|key| state.service(key).is_none()),
                scope: lookup.scope,
                name,
                name_source,
                api: lookup.api,
                versions: lookup.versions,
                address: lookup.address,
                lookups: count,
                idle,
            });
        }
        let value = CallerPage {
            callers,
            observation: self.observation(state, service.as_ref()),
            next,
        };
        let header = self.header(&view);
        Ok(WithHeader { header, value })
    }

    /// Dropped records of missing services count, unless the service has existed since before their last lookup.
    fn observation(&self, state: &State, key: Option<&ServiceKey>) -> Observation {
        let with_missing = self.shared.lookups.observation(true);
        let service = key.and_then(|key| state.service(key));
        let instances = service.iter().flat_map(|service| service.instances());
        let first_ms = instances.map(|instance| instance.registered_at_ms()).min();
        let age = first_ms.map(|first_ms| Duration::from_millis(self.shared.clock.wall_ms().saturating_sub(first_ms)));
        if age > Some(with_missing.duration) {
            return self.shared.lookups.observation(false);
        }
        with_missing
    }

    async fn name_of(&self, lookup: &Lookup, state: &State, readable: &ReadableServices) -> (NameSource, String) {
        let token = lookup.token.and_then(|id| state.access().token(id));
        if let Some(token) = token.filter(|token| !token.description.as_str().is_empty()) {
            return (NameSource::Token, token.description.to_string());
        }
        if let Some(client) = &lookup.client {
            return (NameSource::Client, client.to_string());
        }
        let Some(address) = lookup.address else {
            return (NameSource::Address, "unknown".to_owned());
        };
        let (addresses, clock) = (&self.shared.addresses, &*self.shared.clock);
        // With several services on a host, the address does not show which of them has called.
        match addresses.services_at(address, state.clone(), clock).await.as_slice() {
            [only] if readable.contains(only) && only.namespace == *lookup.scope.namespace() => {
                (NameSource::Service, only.service.to_string())
            }
            [only] if readable.contains(only) => (NameSource::Service, only.to_string()),
            _ => (NameSource::Address, address.to_string()),
        }
    }
}

/// A version, and the other versions of the available instances of its service.
struct Withdrawal {
    version: Version,
    others: BTreeSet<Option<Version>>,
}

impl Withdrawal {
    fn new(state: &State, key: &ServiceKey, version: Version) -> Self {
        let mut others = BTreeSet::new();
        if let Some(service) = state.service(key) {
            let available = Filter::default();
            others.extend(select_instances(state, &service, &available).map(|it| it.spec().version().cloned()));
        }
        others.remove(&Some(version.clone()));
        Self { version, others }
    }

    /// Whether a caller would find no instance without the version.
    fn affects(&self, accepted: &Versions) -> bool {
        match accepted {
            Versions::Any => self.others.is_empty(),
            Versions::Matching(required) => {
                required.matches(&self.version) && !self.others.iter().flatten().any(|other| required.matches(other))
            }
            Versions::Unknown => true,
        }
    }
}
