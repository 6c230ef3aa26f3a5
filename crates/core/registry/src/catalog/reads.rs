//! Reads: they wait for the barrier of their consistency level, and use an immutable view.

use std::{collections::BTreeMap, slice, time::Duration};

use quorate_consensus::Status;
use quorate_model::{
    Candidate, ClusterAction, Consistency, Filter, Include, InstanceId, InstanceKey, NamespaceName, PageRequest,
    Permission, Policy, ResolvedInstance, Revision, ServiceAction, ServiceKey, ServiceName, limits, pick,
};
use quorate_state::{Rejection, State};
use tokio::time::timeout;

use crate::{
    CallerRegistry, Error, GuardList, InstancePage, MemberMetrics, NamespaceCounts, NodeStatus, Picked, Registry,
    SecurityStatus, ServicePage, ServiceSummary, WithHeader,
    access::Grants,
    catalog::selection::{select_after, select_instances},
    registry::Shared,
};

/// The services of a namespace that have instances or a minimum, in the order of their names. Those up to `after` may
/// be left out.
fn listed_services<'a>(
    state: &'a State,
    namespace: &'a NamespaceName,
    after: Option<&ServiceName>,
) -> impl Iterator<Item = &'a ServiceKey> + use<'a> {
    let mut existing = state
        .services_after(namespace, after)
        .map(|service| service.key())
        .peekable();
    let mut with_minimum = state.minimums_in(namespace).map(|(key, _)| key).peekable();
    std::iter::from_fn(move || {
        let next = *existing.peek().into_iter().chain(with_minimum.peek()).min()?;
        existing.next_if_eq(&next);
        with_minimum.next_if_eq(&next);
        Some(next)
    })
}

// === impl Registry ===

impl Registry {
    /// Waits until the reads of this member contain `revision`, but at most for `time_max`.
    pub async fn wait_applied(&self, revision: Revision, time_max: Duration) {
        let consensus = &self.shared.consensus;
        let Some(base) = consensus.view().cluster().map(|cluster| cluster.base) else {
            return;
        };
        // Without the revision in time, or at the end of the process, the caller continues all the same.
        let _ = timeout(time_max, consensus.wait_applied(revision.index(base))).await;
    }
}

/// Only callers that may register a service see the headers, queries and bodies of its checks.
fn shows_secrets(grants: &Grants, key: &ServiceKey) -> bool {
    grants.allows(&Permission::Service(ServiceAction::Register, key.clone()).into())
}

// === impl CatalogReads ===

/// The reads of instances and services.
#[derive(Debug, Clone, Copy)]
pub struct CatalogReads<'a> {
    pub(crate) registry: &'a CallerRegistry,
}

impl CallerRegistry {
    /// The reads of instances and services.
    pub fn reads(&self) -> CatalogReads<'_> {
        CatalogReads { registry: self }
    }

    /// The status of this member and its knowledge of the cluster. It works without a quorum, because it involves no
    /// other member. It requires no token, because clients need the members and their readiness. Without the permission
    /// to read the cluster, everything else is missing.
    pub fn status(&self) -> WithHeader<NodeStatus> {
        let Shared {
            consensus,
            reader,
            readiness,
            clock,
            lessor,
            usage,
            security,
            audit,
            limit_reports,
            ..
        } = &*self.shared;
        let view = reader.current_view();
        let state = &view.state;
        // Created before the members are read: they are at least as new as the header's `members_index`.
        let header = self.header(&view);
        let Status {
            role,
            last_log,
            members,
            ..
        } = consensus.status();
        let own = consensus.identity().member_id;
        let plain_text_peers = members.iter().filter(|member| {
            member.id != own && security.uses_plain_text(&consensus.membership().address_in_use(member))
        });
        let security = SecurityStatus {
            access_enforced: state.access().is_enforced(),
            client: security.client_listener(),
            peer: security.peer_listener(),
            plain_text_peers: plain_text_peers.map(|member| member.id).collect(),
        };
        let monitoring = consensus.monitoring();
        let value = NodeStatus {
            role,
            ready: readiness.is_ready(),
            last_log,
            applied: state.applied(),
            state_hash: state.hash(),
            services: state.all_services().len(),
            instances: state.instance_count(),
            members,
            read_only: monitoring.read_only_reason(),
            free_disk_bytes: monitoring.disk_space(own).and_then(|space| space.free_bytes),
            backup_age_ms: state
                .last_backup_ms()
                .map(|at_ms| clock.wall_ms().saturating_sub(at_ms)),
            leases: lessor.status(),
            watches: consensus.hub().status(),
            process: usage(),
            silent_members: consensus.silent_members(),
            security,
            audit: audit.status(),
            limited: limit_reports.counts().collect(),
            problems: Vec::new(),
            zones: Vec::new(),
            has_details: true,
        };
        let value = self.with_details(value);
        WithHeader { header, value }
    }

    /// Adds the problems and the zones if the caller may read the cluster, and removes all details otherwise.
    fn with_details(&self, status: NodeStatus) -> NodeStatus {
        if !self.members().may_read_cluster() {
            return status.without_details();
        }
        let mut problems = self.shared.problems(&status);
        problems.extend(self.access().token_problems());
        problems.extend(self.reads().service_problems());
        let zones = self.shared.zone_survival(&status, &problems);
        NodeStatus {
            problems,
            zones,
            ..status
        }
    }

    /// What this member measures. Requires the permission to read the cluster.
    pub async fn metrics(&self, time_left: Duration) -> Result<MemberMetrics, Error> {
        let permission = Permission::Cluster(ClusterAction::Read);
        let read = self.read(permission, Consistency::Stale, time_left, |state, _| {
            let guards = GuardList {
                guards: state.raised_guards().collect(),
                now: state.log_time(),
            };
            (guards, namespace_counts(state), self.shared.origins(state))
        });
        let (guards, namespaces, origins) = read.await?.value;
        let expiring = self.shared.expiring_tokens().into_iter();
        Ok(MemberMetrics {
            status: self.status(),
            guards,
            namespaces,
            origins,
            expiring_tokens: expiring.map(|(token, left)| (token.id, left)).collect(),
            consensus: self.shared.consensus.measurements(),
            keys: self.shared.consensus.view().keys().counts(),
            sessions: self.shared.consensus.view().session_counts(),
            timeline: self
                .shared
                .timeline
                .as_ref()
                .map_or_default(quorate_timeline::Store::stats),
        })
    }

    /// Reads a view by which the caller has `permission`. `query` also gets all its permissions, to filter lists.
    pub(crate) async fn read<T>(
        &self,
        permission: Permission,
        consistency: Consistency,
        time_left: Duration,
        query: impl FnOnce(&State, &Grants) -> T,
    ) -> Result<WithHeader<T>, Error> {
        let deadline = self.shared.deadline(time_left);
        let (view, grants) = self.authorize_read(permission, consistency, &deadline).await?;
        let value = query(&view.state, &grants);
        let header = self.header(&view);
        Ok(WithHeader { header, value })
    }
}

impl CatalogReads<'_> {
    /// Returns one instance, and whether the caller may see the secrets of its checks.
    pub async fn get_instance(
        self,
        key: &InstanceKey,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<(ResolvedInstance, bool)>, Error> {
        let query = |state: &State, grants: &Grants| {
            let instance = state.instance(key)?;
            let standing = state.effective_states(&key.service_key()).effective_state(&instance);
            Some((
                ResolvedInstance { instance, standing },
                shows_secrets(grants, &key.service_key()),
            ))
        };
        let WithHeader { header, value } = self
            .registry
            .read(read_service(&key.service_key()), consistency, time_left, query)
            .await?;
        let mut value = value.ok_or(Rejection::NotFound)?;
        self.registry.shared.fill_loads(slice::from_mut(&mut value.0));
        Ok(WithHeader { header, value })
    }

    /// Returns a page of the instances of a service that match `filter`. The page may have any size.
    pub async fn resolve(
        self,
        key: &ServiceKey,
        filter: &Filter,
        page: &PageRequest<InstanceId>,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<InstancePage>, Error> {
        self.registry
            .read(read_service(key), consistency, time_left, |state, grants| {
                if page.after.is_none() {
                    self.registry.lookups().count_lookup(key, filter.version.as_ref());
                }
                self.instances(state, grants, key, filter, page, limits::INSTANCES_PER_SERVICE_MAX)
            })
            .await
    }

    /// Picks one of the instances of a service that match `filter`, by `policy`.
    pub async fn pick(
        self,
        key: &ServiceKey,
        filter: &Filter,
        policy: &Policy,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<Picked>, Error> {
        let draw = match policy {
            Policy::RoundRobin => self.registry.shared.pick_state.next_turn(&(key, filter)),
            Policy::Random
            | Policy::Weighted
            | Policy::ConsistentHash(_)
            | Policy::ZoneFirst { .. }
            | Policy::LeastLoad => self.registry.shared.pick_state.random(),
        };
        self.registry
            .read(read_service(key), consistency, time_left, |state, _| {
                self.registry.lookups().count_lookup(key, filter.version.as_ref());
                let service = state.service(key);
                let mut matching: Vec<ResolvedInstance> = service
                    .as_deref()
                    .map_or_default(|service| select_instances(state, service, filter).collect());
                if *policy == Policy::LeastLoad {
                    self.registry.shared.fill_loads(&mut matching);
                }
                let index = pick(policy, matching.iter().map(Candidate::from), draw);
                let mut instance = index.map(|index| matching.swap_remove(index));
                if *policy != Policy::LeastLoad {
                    self.registry.shared.fill_loads(instance.as_mut_slice());
                }
                Picked {
                    service_known: service.is_some(),
                    instance,
                }
            })
            .await
    }

    /// Lists the services of a namespace that the caller may read.
    pub async fn list_services(
        self,
        namespace: &NamespaceName,
        page: &PageRequest<ServiceName>,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<ServicePage>, Error> {
        let size_max = self.registry.shared.limits.page_size_max;
        self.registry
            .read(Permission::Token, consistency, time_left, |state, grants| {
                let readable = grants.readable();
                let all = listed_services(state, namespace, page.after.as_ref()).filter(|key| readable.contains(key));
                let (services, next) = page.paginate(size_max, all, |key| &key.service);
                let services = services.into_iter().map(|key| {
                    let service = state.service(key);
                    ServiceSummary {
                        name: key.service.clone(),
                        instances: service.as_ref().map_or(0, |service| service.len()),
                        available: service.map_or(0, |service| state.available_count(&service)),
                        min_available: state.min_available(key),
                    }
                });
                ServicePage {
                    services: services.collect(),
                    next,
                }
            })
            .await
    }

    /// Lists all instances of a service, including unavailable ones. Also returns whether the caller may see the
    /// secrets of their checks.
    pub async fn list_instances(
        self,
        key: &ServiceKey,
        page: &PageRequest<InstanceId>,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<(InstancePage, bool)>, Error> {
        let size_max = self.registry.shared.limits.page_size_max;
        let all_instances = Filter {
            include: Include::All,
            ..Filter::default()
        };
        self.registry
            .read(read_service(key), consistency, time_left, |state, grants| {
                if page.after.is_none() {
                    self.registry.lookups().count_lookup(key, None);
                }
                let page = self.instances(state, grants, key, &all_instances, page, size_max);
                (page, shows_secrets(grants, key))
            })
            .await
    }

    /// A page of the instances that match `filter`.
    pub(crate) fn instances(
        self,
        state: &State,
        grants: &Grants,
        key: &ServiceKey,
        filter: &Filter,
        page: &PageRequest<InstanceId>,
        size_max: usize,
    ) -> InstancePage {
        let Some(service) = state.service(key) else {
            return InstancePage::default();
        };
        let matching = select_after(page.after.as_ref(), state, &service, filter);
        let (mut instances, next) = page.paginate(size_max, matching, |instance| &instance.key().id);
        self.registry.shared.fill_loads(&mut instances);
        InstancePage {
            service_known: true,
            instances,
            next,
            guards: GuardList {
                guards: grants.visible_guards(state.guards_of(key)),
                now: state.log_time(),
            },
        }
    }
}

// === impl Shared ===

impl Shared {
    /// Adds the loads that this member has received to the instances.
    pub(crate) fn fill_loads(&self, instances: &mut [ResolvedInstance]) {
        self.lessor.fill_loads(instances);
    }
}

/// Services and instances of each namespace.
fn namespace_counts(state: &State) -> BTreeMap<NamespaceName, NamespaceCounts> {
    let mut namespaces: BTreeMap<NamespaceName, NamespaceCounts> = BTreeMap::new();
    for service in state.all_services() {
        let name = &service.key().namespace;
        // Without a new name for each service.
        if !namespaces.contains_key(name) {
            namespaces.insert(name.clone(), NamespaceCounts::default());
        }
        if let Some(counts) = namespaces.get_mut(name) {
            counts.services += 1;
            counts.instances += service.len();
        }
    }
    namespaces
}

/// The permission to read a service.
pub(crate) fn read_service(key: &ServiceKey) -> Permission {
    Permission::Service(ServiceAction::Read, key.clone())
}
