//! Reads the endpoints that a name stands for, and records what they depend on.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use quorate_consul_mapping::{
    attributes::{self, Attributes, ServiceId, WEIGHT_UNIT},
    copies,
    discovery::{self, MEMBERS_SERVICE},
    queries::{self, Query},
};
use quorate_model::{
    Address, Health, NamespaceName, OriginName, ReadableServices, ResolvedInstance, Revision, ServiceKey, ServiceName,
    WatchScope,
    prepared_query::StoredQuery,
    traffic::{Impairment, NodeHealth},
    worst_of,
};
use quorate_registry::{CallerRegistry, InstancesVersion, ReadableCatalog, domain_name::Selection};

use super::{
    hosts::{ADDRESSES_MAX, Hosts, NAMES_OF_SERVICE_MAX},
    name::{self, Domain, Subject},
};

/// The work that a query does itself, in instances: about a millisecond.
pub(crate) const SHORT_BUDGET: usize = 1_000;

/// The work of a worker: enough for ten of the largest services. Further host names in our domains stay unresolved.
pub(crate) const LONG_BUDGET: usize = 100_000;

/// The work that the search for a service counts as. It is repeated after each change of the catalog.
const SEARCH_COST: usize = 50;

/// The work that a prepared query counts as: it is parsed and filled in.
const QUERY_COST: usize = 500;

/// The further work of a regular expression. Only the budget of a worker suffices for it.
const REGEXP_COST: usize = SHORT_BUDGET;

/// How many host names in our domains may lead to each other.
const DEPTH_MAX: usize = 4;

/// An endpoint of an available instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) host: Address,
    pub(crate) port: u16,
    pub(crate) weight: u32,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    /// The host at which clients reach it.
    pub(crate) host: Address,
    pub(crate) peer_port: u16,
    pub(crate) is_alive: bool,
}

/// A prepared query for one name.
#[derive(Debug)]
pub(crate) struct ResolvedQuery {
    query: Query,
    modify_revision: Revision,
    /// Its service without filters.
    pub(crate) selection: Selection,
}

/// Reads the catalog at one revision.
#[derive(Debug)]
pub(crate) struct Reader<'a> {
    registry: &'a CallerRegistry,
    pub(crate) catalog: &'a ReadableCatalog,
    datacenter: &'a str,
    /// The remaining work; none if it did not suffice.
    budget: Option<usize>,
    /// The host names in our domains, each with the addresses and the other host names that it leads to.
    aliases: BTreeMap<String, Vec<Address>>,
    /// Whether the answer depends on the instances of a service, and not only on its existence.
    pub(crate) needs_instances: bool,
    /// The TTL in seconds that the requested prepared query sets.
    pub(crate) ttl: Option<u32>,
    /// The requested prepared query, if it is resolved already. It is used unless its definition has changed.
    pub(crate) resolved: Option<Arc<ResolvedQuery>>,
    pub(crate) sources: Sources,
}

/// The versions of everything that a reader has used.
#[derive(Debug)]
pub(crate) struct Sources {
    /// The latest revision that is known to have these versions.
    revision: AtomicU64,
    readable: ReadableServices,
    /// Each name that was searched, with the services that have it in any case.
    services: Vec<(NamespaceName, ServiceName, Vec<InstancesVersion>)>,
    /// Each name of a prepared query that was searched, with the last change of the query that it has found.
    queries: Vec<(String, Option<Revision>)>,
    /// The records of the nodes of Consul.
    nodes: Option<InstancesVersion>,
    /// Members fail and recover without a change of the catalog.
    members: Option<Vec<Member>>,
}

/// The members of the cluster.
pub(crate) fn members(registry: &CallerRegistry) -> Vec<Member> {
    let status = registry.status().value;
    let members = status.members.iter().map(|member| Member {
        host: member.info.client_address.host().clone(),
        peer_port: member.info.peer_address.port().get(),
        is_alive: !status
            .silent_members
            .iter()
            .any(|silent| silent.label.id() == member.id.get()),
    });
    members.collect()
}

/// Whether a selection includes the members, as the servers of Consul.
pub(crate) fn has_members(domain: Domain, selection: &Selection) -> bool {
    domain == Domain::Consul && selection.service.as_str() == MEMBERS_SERVICE
}

/// Finds the service of a prepared query that is filled in.
pub(crate) fn resolved_query(stored: &StoredQuery, query: Query) -> Option<Arc<ResolvedQuery>> {
    let selection = Selection::new(query.service_key()?.service.as_str())?;
    Some(Arc::new(ResolvedQuery {
        query,
        modify_revision: stored.modify_revision,
        selection,
    }))
}

fn query_version(catalog: &ReadableCatalog, name: &str) -> Option<Revision> {
    catalog.all_queries().find(name).map(|query| query.modify_revision)
}

/// The hosts to which requests may go. Clients do not see the weights of addresses, and would otherwise send requests
/// to instances that should get none.
pub(crate) fn used_hosts(endpoints: &[Endpoint]) -> BTreeSet<&Address> {
    let has_weights = endpoints.iter().any(|endpoint| endpoint.weight > 0);
    let used = endpoints.iter().filter(|endpoint| endpoint.weight > 0 || !has_weights);
    used.map(|endpoint| &endpoint.host).collect()
}

// === impl Endpoint ===

impl Endpoint {
    pub(crate) fn new(host: &Address, port: u16, weight: u32) -> Self {
        let host = host.ip().map_or_else(|| host.clone(), |ip| ip.to_canonical().into());
        Self { host, port, weight }
    }
}

// === impl Reader ===

impl<'a> Reader<'a> {
    pub(crate) fn new(
        registry: &'a CallerRegistry,
        catalog: &'a ReadableCatalog,
        datacenter: &'a str,
        budget: usize,
    ) -> Self {
        let sources = Sources {
            revision: catalog.revision().get().into(),
            readable: catalog.readable().clone(),
            services: Vec::new(),
            queries: Vec::new(),
            nodes: None,
            members: None,
        };
        Self {
            registry,
            catalog,
            datacenter,
            budget: Some(budget),
            aliases: BTreeMap::new(),
            needs_instances: true,
            ttl: None,
            resolved: None,
            sources,
        }
    }

    /// Whether the budget has sufficed.
    pub(crate) fn is_complete(&self) -> bool {
        self.budget.is_some()
    }

    /// The endpoints of a name; none if it does not exist. Follows their host names in our domains.
    pub(crate) fn read(&mut self, domain: Domain, subject: &Subject) -> Option<Vec<Endpoint>> {
        self.read_at(0, domain, subject)
    }

    /// The host names of these endpoints that have to be looked up.
    pub(crate) fn foreign_names(&self, endpoints: &[Endpoint]) -> Vec<String> {
        let hosts = endpoints.iter().map(|endpoint| &endpoint.host);
        let names = hosts.chain(self.aliases.values().flatten()).filter_map(Address::host);
        let names: BTreeSet<&str> = names.filter(|name| !self.aliases.contains_key(*name)).collect();
        names
            .into_iter()
            .take(NAMES_OF_SERVICE_MAX)
            .map(str::to_owned)
            .collect()
    }

    /// The known addresses of a host, each once.
    pub(crate) fn addresses(&self, host: &Address, hosts: &Hosts) -> Vec<IpAddr> {
        let addresses = self.targets(host).iter().flat_map(|target| match target.host() {
            Some(name) => hosts.addresses(name),
            None => target.ip().into_iter().collect(),
        });
        let mut addresses: Vec<IpAddr> = addresses.take(ADDRESSES_MAX).collect();
        addresses.sort_unstable();
        addresses.dedup();
        addresses
    }

    /// The hosts that a name in our domains leads to, or else the host itself.
    fn targets<'b>(&'b self, host: &'b Address) -> &'b [Address] {
        let targets = host.host().and_then(|name| self.aliases.get(name));
        targets.map_or(std::slice::from_ref(host), Vec::as_slice)
    }

    fn read_at(&mut self, depth: usize, domain: Domain, subject: &Subject) -> Option<Vec<Endpoint>> {
        let endpoints = match subject {
            Subject::Service { selections, origin, .. } => {
                (selections.iter()).find_map(|selection| self.service(domain, selection, origin.as_ref()))?
            }
            Subject::Query { name, origin: None } => self.query(depth, name)?,
            Subject::Address(address) => vec![Endpoint::new(&(*address).into(), 0, 0)],
            // Any client can give its service the name of a node as its address.
            Subject::Node(name) if depth > 0 => {
                let address = self.node(name).0.filter(|_| self.may_read_nodes());
                let host = address.or_else(|| name.parse::<IpAddr>().ok().map(Address::from));
                host.iter().map(|host| Endpoint::new(host, 0, 0)).collect()
            }
            Subject::Node(name) => {
                let host = self.node(name).0.or_else(|| name.parse().ok());
                host.iter().map(|host| Endpoint::new(host, 0, 0)).collect()
            }
            Subject::Query { origin: Some(_), .. }
            | Subject::Domain
            | Subject::NameServer
            | Subject::Above
            | Subject::Origin(_)
            | Subject::Unknown => {
                return None;
            }
        };
        for host in endpoints.iter().filter_map(|endpoint| endpoint.host.host()) {
            self.follow(depth, host);
        }
        Some(endpoints)
    }

    /// Resolves a host name in our domains. The resolver of the member may not know them.
    fn follow(&mut self, depth: usize, host: &str) {
        let Some((domain, subject)) = name::parse(host, self.datacenter).filter(|_| !self.aliases.contains_key(host))
        else {
            return;
        };
        // A cycle ends at this entry.
        self.aliases.insert(host.to_owned(), Vec::new());
        if depth < DEPTH_MAX
            && let Some(endpoints) = self.read_at(depth + 1, domain, &subject)
        {
            let targets = used_hosts(&endpoints).into_iter().flat_map(|host| self.targets(host));
            let targets: Vec<Address> = targets.take(ADDRESSES_MAX).cloned().collect();
            if self.spend(targets.len()).is_some() {
                self.aliases.insert(host.to_owned(), targets);
            }
        }
    }

    fn may_read_nodes(&self) -> bool {
        let readable = self.catalog.readable();
        let services = WatchScope::Namespace(attributes::SERVICES.clone());
        readable.contains(&attributes::records()) || readable.covers(&services)
    }

    fn spend(&mut self, work: usize) -> Option<()> {
        self.budget = self.budget?.checked_sub(work);
        self.budget.map(drop)
    }

    /// The readable services with the name of a selection, in any case.
    fn search<'b>(&mut self, selection: &'b Selection) -> Option<Vec<&'b ServiceKey>>
    where
        'a: 'b,
    {
        let (catalog, Selection { namespace, service, .. }) = (self.catalog, selection);
        self.spend(SEARCH_COST)?;
        let keys: Vec<&ServiceKey> = catalog.services_in_any_case(namespace, service).collect();
        let versions = keys.iter().map(|key| catalog.version(key)).collect();
        (self.sources.services).push((namespace.clone(), service.clone(), versions));
        Some(keys)
    }

    /// The endpoints that a prepared query selects; none if it or its service does not exist.
    fn query(&mut self, depth: usize, name: &str) -> Option<Vec<Endpoint>> {
        let catalog = self.catalog;
        self.spend(QUERY_COST)?;
        self.sources
            .queries
            .push((name.to_owned(), query_version(catalog, name)));
        let stored = catalog.all_queries().find(name)?;
        let known = self.resolved.take();
        let known = known.filter(|it| it.modify_revision == stored.modify_revision);
        if known.is_none() && queries::has_regexp(stored) {
            self.spend(REGEXP_COST)?;
        }
        let resolved = known.or_else(|| resolved_query(stored, Query::resolve(stored, name).ok()?))?;
        let ResolvedQuery { query, selection, .. } = &*resolved;
        if depth == 0 {
            self.ttl = query.ttl_seconds();
        }
        let keys = self.search(selection)?;
        let with_members = query.selects_members();
        if keys.is_empty() && !with_members {
            return None;
        }
        if !self.needs_instances {
            return Some(Vec::new());
        }
        self.spend(keys.iter().map(|key| catalog.instance_count(key)).sum())?;
        // Also an empty result depends on the metadata of nodes.
        (self.sources.nodes).get_or_insert_with(|| catalog.version(&attributes::records()));
        let instances = keys.into_iter().flat_map(|key| catalog.instances(key));
        let selected = query.select(instances, self.datacenter, |key| catalog.referenced_instance(key));
        let mut endpoints = if with_members {
            self.member_endpoints()
        } else {
            Vec::new()
        };
        endpoints.extend(
            selected
                .instances
                .iter()
                .filter_map(|it| self.consul_endpoint(it, selection)),
        );
        Some(endpoints)
    }

    /// The endpoints that a selection stands for; none if the service does not exist.
    fn service(&mut self, domain: Domain, selection: &Selection, origin: Option<&OriginName>) -> Option<Vec<Endpoint>> {
        let catalog = self.catalog;
        let mut keys = self.search(selection)?;
        if keys.is_empty() && !has_members(domain, selection) {
            return None;
        }
        if !self.needs_instances {
            return Some(Vec::new());
        }
        // The Consul API lists all spellings as one service.
        if domain == Domain::Quorate {
            keys.truncate(1);
        }
        self.spend(keys.iter().map(|key| catalog.instance_count(key)).sum())?;
        let mut endpoints = Vec::new();
        let instances = keys.into_iter().flat_map(|key| catalog.instances(key));
        let instances = instances.filter_map(|instance| match origin {
            Some(origin) => copies::of_origin(instance, origin.as_str()),
            None => Some(instance),
        });
        for instance in instances {
            match domain {
                _ if !instance.is_available() => {}
                Domain::Quorate => {
                    // Several protocols at one port do not multiply the weight of their instance.
                    let first = endpoints.len();
                    for endpoint in quorate_endpoints(&instance, selection) {
                        if !endpoints[first..].contains(&endpoint) {
                            endpoints.push(endpoint);
                        }
                    }
                }
                Domain::Consul => endpoints.extend(self.consul_endpoint(&instance, selection)),
            }
        }
        if has_members(domain, selection) && selection.tags.is_empty() && origin.is_none() {
            endpoints.extend(self.member_endpoints());
        }
        Some(endpoints)
    }

    /// The main endpoint of an available instance, by the tags and the node that the Consul API shows.
    fn consul_endpoint(&mut self, instance: &ResolvedInstance, selection: &Selection) -> Option<Endpoint> {
        let attributes = Attributes::of(instance);
        let is_selected = selection.tags.is_empty() || {
            let tags = quorate_consul_mapping::tags::registered(instance.spec(), attributes.as_ref());
            selection.has_tags(|| tags.iter())
        };
        let (node_address, node) = match instance.origin() {
            // A local node with the same name may be another host.
            Some(_) => (None, NodeHealth::default()),
            None => self.node(&ServiceId::of(instance).node),
        };
        let node_health = node
            .effect_on(&instance.instance)
            .map_or(Health::Passing, Impairment::health);
        if !is_selected || node_health == Health::Critical {
            return None;
        }
        let weight = instance.exact_weights().at(worst_of([instance.health(), node_health]));
        let node_address = node_address.filter(|_| attributes.is_some_and(|it| it.uses_node_address));
        let (address, port) = discovery::address_and_port(&instance.instance);
        Some(Endpoint::new(node_address.as_ref().unwrap_or(address), port, weight))
    }

    fn member_endpoints(&mut self) -> Vec<Endpoint> {
        let members = self.sources.members.take().unwrap_or_else(|| members(self.registry));
        let endpoints = members.iter().filter_map(|member| {
            let (address, health) = self.node(&member.host.to_string());
            let host = address.as_ref().unwrap_or(&member.host);
            (member.is_alive && health.effect() != Some(Impairment::NodeFails))
                .then(|| Endpoint::new(host, member.peer_port, WEIGHT_UNIT.into()))
        });
        let endpoints = endpoints.collect();
        self.sources.members = Some(members);
        endpoints
    }

    /// The address with which a node was registered, and the health of its own checks.
    fn node(&mut self, name: &str) -> (Option<Address>, NodeHealth) {
        let catalog = self.catalog;
        (self.sources.nodes).get_or_insert_with(|| catalog.version(&attributes::records()));
        let key = attributes::node_key(name).ok();
        match key.and_then(|key| catalog.referenced_instance(&key)) {
            Some(record) => (
                discovery::node_address(&record).cloned(),
                NodeHealth::of(&record.instance, &record.standing),
            ),
            None => (None, NodeHealth::default()),
        }
    }
}

fn quorate_endpoints(instance: &ResolvedInstance, selection: &Selection) -> impl Iterator<Item = Endpoint> {
    let is_selected = selection.matches(&instance.instance);
    let endpoints = serving_endpoints(instance, selection).filter(move |_| is_selected);
    endpoints.map(|endpoint| {
        let has_port = endpoint.is_for_checks() || instance.instance.traffic_endpoints().any(|it| it == endpoint);
        let port = if has_port { endpoint.port.get() } else { 0 };
        Endpoint::new(&endpoint.address, port, instance.weight().get().into())
    })
}

/// The endpoints with a protocol, or else all that do not only serve health checks.
fn serving_endpoints<'a>(
    instance: &'a ResolvedInstance,
    selection: &Selection,
) -> impl Iterator<Item = &'a quorate_model::Endpoint> {
    let endpoints = instance.spec().endpoints().iter();
    endpoints.filter(move |endpoint| match selection.protocol {
        Some(_) => selection.matches_endpoint(endpoint),
        None => !endpoint.is_for_checks(),
    })
}

// === impl Sources ===

impl Sources {
    /// Whether a reader of the caller would find the same in `catalog`, or did in one with at least the revision `since`.
    pub(crate) fn are_current(&self, registry: &CallerRegistry, catalog: &ReadableCatalog, since: Revision) -> bool {
        if self.readable != *catalog.readable() || self.members.as_ref().is_some_and(|old| *old != members(registry)) {
            return false;
        }
        if self.revision.load(Ordering::Relaxed) >= since.get() {
            return true;
        }
        let are_current = self.services.iter().all(|(namespace, service, old)| {
            let keys = catalog.services_in_any_case(namespace, service);
            keys.map(|key| catalog.version(key)).collect::<Vec<_>>() == *old
        }) && (self.nodes.as_ref()).is_none_or(|old| *old == catalog.version(&attributes::records()))
            && self
                .queries
                .iter()
                .all(|(name, old)| *old == query_version(catalog, name));
        if are_current {
            self.revision.fetch_max(catalog.revision().get(), Ordering::Relaxed);
        }
        are_current
    }

    /// The approximate memory in bytes.
    pub(crate) fn memory(&self) -> usize {
        let queries: usize = self.queries.iter().map(|it| size_of_val(it) + it.0.len()).sum();
        size_of::<Self>() + queries + size_of_val(&*self.services) + self.services.len() * size_of::<InstancesVersion>()
    }
}
