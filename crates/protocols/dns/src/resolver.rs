//! Answers questions with the services of the registry.

mod lookups;

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use hickory_proto::{
    op::ResponseCode,
    rr::{DNSClass, RecordType},
};
use parking_lot::{Mutex, MutexGuard};
use quorate_consul_mapping::{attributes, queries};
use quorate_gateway::{Call, Class, Effect, Error, Operation, Protocol, Reason, Requirement, ResponseCache};
use quorate_model::{Address, Consistency, NamespaceName, Permission, Revision, ServiceAction, ServiceKey};
use quorate_registry::{CallerRegistry, ReadableCatalog, domain_name::Selection};
use rand::{
    Rng as _, SeedableRng as _,
    rngs::{SmallRng, StdRng},
};
use tokio::time::Instant;

use self::lookups::{count_lookups, record_cached, services_of};
use super::{
    Settings,
    directory::{Directory, NodeName},
    hosts::Hosts,
    message::{Answer, Request},
    name::{self, Domain, Subject, reverse_address},
    reader::{self, Endpoint, LONG_BUDGET, Reader, ResolvedQuery, SHORT_BUDGET, Sources},
    records::{self, Records},
    templates::Templates,
};

/// A query for a name. The names of the members need no token, and the registry judges those of services.
pub const QUERY: Operation = Operation {
    protocol: Protocol::Dns,
    name: "Dns.Query",
    class: Class::Unary,
    requirement: Requirement::Nothing,
    effect: Effect::Reads,
    is_for_operators: false,
};

/// A query for the services at an address.
pub const REVERSE_QUERY: Operation = Operation {
    name: "Dns.ReverseQuery",
    requirement: Requirement::Token,
    ..QUERY
};

/// The time for a query. Most clients ask the next server after one to five seconds.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);

/// The memory of cached records: enough for the SRV records of more than 100,000 instances.
const CACHE_LEN_MAX: usize = 16 << 20;

/// How long records are cached whose versions are incomplete: of host names, and of nodes.
const UNVERSIONED_AGE_MAX: Duration = Duration::from_secs(1);

/// Answers questions.
#[derive(Debug)]
pub(crate) struct Resolver {
    pub(crate) settings: Settings,
    random: Mutex<SmallRng>,
    /// The records of existing names, by [`Request::key`].
    cache: ResponseCache<Vec<u8>, Version, (Domain, Arc<Records>)>,
    hosts: Hosts,
    directory: Directory,
    templates: Templates,
}

/// The conditions under which cached records are the answer.
#[derive(Debug)]
struct Version {
    /// The services whose callers include the client.
    services: Vec<ServiceKey>,
    ttl: u32,
    permission: Permission,
    sources: Sources,
    expires: Option<Instant>,
}

/// A question about a name in a domain of this member.
#[derive(Debug)]
struct Question {
    key: Vec<u8>,
    domain: Domain,
    subject: Subject,
    kind: RecordType,
    /// The services that the name stands for, once they are known.
    services: Vec<ServiceKey>,
    /// The prepared query that the name stands for, once it is known.
    resolved: Option<Arc<ResolvedQuery>>,
}

/// The records of an existing name; none if it does not exist.
type Found = Option<Arc<Records>>;

// === impl Resolver ===

impl Resolver {
    pub(crate) fn new(settings: Settings, hosts: Hosts, random: &mut StdRng) -> Self {
        Self {
            settings,
            random: Mutex::new(SmallRng::from_rng(random)),
            cache: ResponseCache::new(CACHE_LEN_MAX),
            hosts,
            directory: Directory::default(),
            templates: Templates::new(),
        }
    }

    /// The response to an admitted query.
    pub(crate) async fn respond(self: &Arc<Self>, call: &Call, request: &Request<'_>) -> Result<Vec<u8>, Error> {
        let answer = self.answer(call, request).await?;
        let draw = self.random().next_u32() as usize;
        Ok(request.respond(&answer, draw))
    }

    /// Answers from the state of this member.
    async fn answer(self: &Arc<Self>, call: &Call, request: &Request<'_>) -> Result<Answer, Error> {
        match self.cached(call.registry(), &request.key(), None) {
            Some((domain, records)) => Ok(self.authoritative_answer(call, request, domain, Some(records))),
            // Boxed, so that the usual query does not move the memory for it.
            None => Box::pin(self.answer_anew(call, request)).await,
        }
    }

    /// The cached records, if the caller may read them, and they are current or were so at the revision `since`.
    fn cached(
        &self,
        registry: &CallerRegistry,
        key: &Vec<u8>,
        since: Option<Revision>,
    ) -> Option<(Domain, Arc<Records>)> {
        self.cache.get(key, |version| {
            let is_current = version.expires.is_none_or(|expires| Instant::now() < expires)
                && registry.catalog_with(version.permission.clone()).is_ok_and(|catalog| {
                    let since = since.unwrap_or(catalog.revision());
                    version.sources.are_current(registry, &catalog, since)
                });
            // A query that has waited for a worker is counted already.
            if is_current && since.is_none() {
                count_lookups(registry, &version.services, version.ttl);
            }
            is_current
        })
    }

    async fn answer_anew(self: &Arc<Self>, call: &Call, request: &Request<'_>) -> Result<Answer, Error> {
        let query = &request.query;
        let kind = request.query.query_type();
        let is_supported = [DNSClass::IN, DNSClass::ANY].contains(&query.query_class());
        if !is_supported || [RecordType::AXFR, RecordType::IXFR].contains(&kind) {
            let message = "the class or the type is not supported";
            return Err(Error::new(Reason::Unimplemented, message));
        }
        if let Some(address) = reverse_address(query.name()) {
            return self.reverse_answer(call, kind, address).await;
        }
        let parsed = name::parse_labels(query.name(), &self.settings.datacenter);
        let (domain, subject) = parsed.ok_or_else(|| Error::new(Reason::RouteNotFound, "the name is in no domain"))?;
        let question = Question {
            key: request.key(),
            domain,
            subject,
            kind,
            services: Vec::new(),
            resolved: None,
        };
        let found = self.find(call, question).await?;
        Ok(self.authoritative_answer(call, request, domain, found))
    }

    async fn find(self: &Arc<Self>, call: &Call, question: Question) -> Result<Found, Error> {
        // As in Consul, an unknown datacenter has no names.
        if let Subject::Origin(origin)
        | Subject::Query {
            origin: Some(origin), ..
        }
        | Subject::Service {
            origin: Some(origin), ..
        } = &question.subject
            && question.domain == Domain::Consul
            && !readable_catalog(call).await?.has_origin(&attributes::SERVICES, origin)
        {
            return Ok(None);
        }
        let records = match &question.subject {
            Subject::Unknown => return Ok(None),
            Subject::Above | Subject::Origin(_) => Records::default(),
            Subject::Domain => self.domain_records(call, &question).await,
            Subject::NameServer => self.address_records(question.kind, self.name_server_addresses(call).await),
            Subject::Address(address) => self.address_records(question.kind, vec![*address]),
            Subject::Query { origin: Some(_), .. } => {
                let message = "the prepared queries of an origin are not copied: ask that registry";
                return Err(Error::new(Reason::Unimplemented, message));
            }
            Subject::Query { name, .. } => return self.find_query(call, name.clone(), question).await,
            Subject::Node(name) => return self.find_node(call, name.clone(), question).await,
            Subject::Service {
                selections, is_above, ..
            } => {
                let catalog = readable_catalog(call).await?;
                let selected =
                    (selections.iter()).find_map(|selection| permission(&catalog, question.domain, selection));
                if let Some(permission) = selected {
                    return self.read(call, question, permission).await;
                }
                let Some(first) = selections.first() else {
                    return Ok(None);
                };
                if !is_above && !self.directory.is_above_service(&catalog, first).await {
                    // An unknown service needs a permission as well, so that a refusal does not reveal which ones exist.
                    let readable = selections.iter().find(|one| catalog.readable().contains(&one.key()));
                    let key = readable.unwrap_or(first).key();
                    return self
                        .read(call, question, Permission::Service(ServiceAction::Read, key))
                        .await;
                }
                Records::default()
            }
        };
        Ok(Some(records.into()))
    }

    async fn find_query(self: &Arc<Self>, call: &Call, name: String, mut question: Question) -> Result<Found, Error> {
        let catalog = readable_catalog(call).await?;
        let stored = catalog.all_queries().find(&name);
        let query = match (stored, stored.and_then(|stored| self.templates.get(stored))) {
            (_, Some(template)) => template.resolve(&name).ok(),
            (Some(stored), None) if queries::has_regexp(stored) => {
                let worker = call.worker().await?;
                let this = Arc::clone(self);
                let stored = stored.clone();
                let name = name.clone();
                worker.run(move || this.templates.resolve(&stored, &name)).await?
            }
            (_, None) => stored.and_then(|stored| queries::Query::resolve(stored, &name).ok()),
        };
        let resolved = query.and_then(|query| reader::resolved_query(stored?, query));
        question.resolved.clone_from(&resolved);
        let selection = resolved.as_ref().map(|it| &it.selection);
        let existing = selection.and_then(|it| permission(&catalog, Domain::Consul, it));
        if existing.is_none() && is_above_query(&catalog, &name) {
            return Ok(Some(Arc::default()));
        }
        // An unknown service needs a permission as well.
        match existing.or(selection.map(|it| Permission::Service(ServiceAction::Read, it.key()))) {
            Some(permission) => self.read(call, question, permission).await,
            None => Ok(None),
        }
    }

    async fn find_node(self: &Arc<Self>, call: &Call, name: String, mut question: Question) -> Result<Found, Error> {
        let has_record = |catalog: ReadableCatalog| {
            attributes::node_key(&name).is_ok_and(|key| catalog.referenced_instance(&key).is_some())
        };
        // Each address is a node. Its name reveals nothing, and so needs no token.
        let own_address = name.parse().ok();
        let own_records = || own_address.map(|address| self.address_records(question.kind, vec![address]).into());
        if own_address.is_some() && !call.registry().catalog().is_ok_and(has_record) {
            return Ok(own_records());
        }
        let catalog = readable_catalog(call).await?;
        let members = reader::members(call.registry()).into_iter();
        let members = members.map(|member| member.host.to_string()).collect();
        match self.directory.node(&catalog, members, &name).await {
            NodeName::Node(name) => {
                question.subject = Subject::Node(name);
                self.read(call, question, Permission::Token).await
            }
            NodeName::Above => Ok(Some(Arc::default())),
            NodeName::Unknown => Ok(own_records().or_else(|| name::is_end_of_address(&name).then(Arc::default))),
        }
    }

    /// Reads the records of a service or a node from the catalog, and caches them.
    async fn read(
        self: &Arc<Self>,
        call: &Call,
        mut question: Question,
        permission: Permission,
    ) -> Result<Found, Error> {
        let registry = call.registry();
        (registry.authorize(permission.clone(), Consistency::Stale, call.time_left())).await?;
        let catalog = registry.catalog_with(permission.clone())?;
        question.services = services_of(&catalog, &permission);
        count_lookups(registry, &question.services, self.settings.ttl.positive);
        let mut reader = Reader::new(registry, &catalog, &self.settings.datacenter, SHORT_BUDGET);
        reader.resolved.clone_from(&question.resolved);
        reader.needs_instances = question.kind == RecordType::SRV || asks_for_hosts(question.kind);
        let endpoints = reader.read(question.domain, &question.subject);
        // A prepared query has its own TTL.
        if let Some(ttl) = reader.ttl {
            record_cached(registry, &question.services, ttl);
        }
        if reader.is_complete() {
            let Some(endpoints) = endpoints else {
                return Ok(None);
            };
            let names = self.start_lookups(&question, &reader, &endpoints);
            self.hosts.wait(&names).await;
            return Ok(Some(self.store(question, permission, reader, &endpoints, &names)));
        }
        let worker = call.worker().await?;
        // All queries that have waited use the result of the first, even if the service keeps changing.
        if let Some((_, records)) = self.cached(registry, &question.key, Some(catalog.revision())) {
            return Ok(Some(records));
        }
        let this = Arc::clone(self);
        let catalog = registry.catalog_with(permission.clone())?;
        let registry = registry.clone();
        let work = move || {
            let mut reader = Reader::new(&registry, &catalog, &this.settings.datacenter, LONG_BUDGET);
            reader.resolved.clone_from(&question.resolved);
            let endpoints = reader.read(question.domain, &question.subject)?;
            // A worker does not wait for the lookups.
            let names = this.start_lookups(&question, &reader, &endpoints);
            Some(this.store(question, permission, reader, &endpoints, &names))
        };
        worker.run(work).await
    }

    /// Looks up the host names whose addresses the answer needs, and returns them.
    fn start_lookups(&self, question: &Question, reader: &Reader<'_>, endpoints: &[Endpoint]) -> Vec<String> {
        if question.kind != RecordType::SRV && !asks_for_hosts(question.kind) {
            return Vec::new();
        }
        let names = reader.foreign_names(endpoints);
        self.hosts
            .refresh_for(|| reader.catalog.team_of(question.services.first()?), &names);
        names
    }

    /// Encodes and caches the records of endpoints. `names` are the host names that are looked up for them.
    fn store(
        &self,
        question: Question,
        permission: Permission,
        reader: Reader<'_>,
        endpoints: &[Endpoint],
        names: &[String],
    ) -> Arc<Records> {
        let Question {
            key,
            domain,
            kind,
            services,
            ..
        } = question;
        let ttl = reader.ttl.unwrap_or(self.settings.ttl.positive);
        let mut records = Records::new(ttl);
        let mut random = SmallRng::from_rng(&mut *self.random());
        let addresses_of = |host: &Address| reader.addresses(host, &self.hosts);
        let is_service = matches!(question.subject, Subject::Service { .. } | Subject::Query { .. });
        if kind == RecordType::SRV && is_service {
            records.add_services(domain, endpoints, addresses_of, &mut random);
        } else if asks_for_hosts(kind) && !records.add_addresses(kind, endpoints, addresses_of, &mut random) {
            records.add_aliases(endpoints);
        }
        let is_versioned = is_service && names.is_empty();
        let records = Arc::new(records);
        let sources = reader.sources;
        let memory = records.memory() + sources.memory() + 2 * key.len();
        let version = Version {
            services,
            ttl,
            permission,
            sources,
            expires: (!is_versioned).then(|| Instant::now() + UNVERSIONED_AGE_MAX),
        };
        self.cache.insert(key, version, (domain, Arc::clone(&records)), memory);
        records
    }

    async fn domain_records(&self, call: &Call, question: &Question) -> Records {
        let mut records = Records::new(self.settings.ttl.positive);
        if [RecordType::SOA, RecordType::ANY].contains(&question.kind) {
            records.add(RecordType::SOA, &self.start_of_authority(call, question.domain));
        }
        if [RecordType::NS, RecordType::ANY].contains(&question.kind) {
            records.add_name_server(question.domain, self.name_server_addresses(call).await);
        }
        records
    }

    /// The addresses of the members. Each answers queries if it has the same configuration.
    async fn name_server_addresses(&self, call: &Call) -> Vec<IpAddr> {
        let members = reader::members(call.registry());
        let names = members.iter().filter_map(|member| member.host.host());
        let names: Vec<String> = names.map(str::to_owned).collect();
        self.hosts.refresh(&names);
        self.hosts.wait(&names).await;
        let resolved = names.iter().flat_map(|name| self.hosts.addresses(name));
        let addresses: BTreeSet<IpAddr> = resolved.chain(members.iter().filter_map(|one| one.host.ip())).collect();
        addresses.into_iter().collect()
    }

    fn address_records(&self, kind: RecordType, addresses: Vec<IpAddr>) -> Records {
        let mut records = Records::new(self.settings.ttl.positive);
        let requested = addresses.into_iter();
        for address in requested.filter(|address| records::asks_for(kind, *address)) {
            records.add_address(address);
        }
        records
    }

    fn authoritative_answer(&self, call: &Call, request: &Request<'_>, domain: Domain, found: Found) -> Answer {
        let code = match found {
            Some(_) => ResponseCode::NoError,
            None => ResponseCode::NXDomain,
        };
        // Resolvers that minimise queries ask for the type A before any other (RFC 9156). unbound follows an alias in
        // that response, and never asks for the SRV records.
        let may_be_probe = !request.wants_recursion && request.query.query_type() == RecordType::A;
        let found = found.filter(|records| !(may_be_probe && records.are_aliases()));
        let records = found.unwrap_or_default();
        let mut authority = Vec::new();
        if records.is_empty() {
            let owner = name::encode(domain.label()).unwrap_or_default();
            let data = self.start_of_authority(call, domain);
            records::write_record(
                &mut authority,
                &owner,
                RecordType::SOA,
                self.settings.ttl.negative,
                &[&data],
            );
        }
        Answer {
            code,
            records: Some(records),
            authority,
        }
    }

    fn start_of_authority(&self, call: &Call, domain: Domain) -> Vec<u8> {
        records::start_of_authority(domain, call.registry().revision().get(), self.settings.ttl.negative)
    }

    /// The names of the services at an address. Other servers may know an address without services.
    async fn reverse_answer(&self, call: &Call, kind: RecordType, address: IpAddr) -> Result<Answer, Error> {
        let services = call.registry().services_at(address, call.time_left()).await?.value;
        if services.is_empty() {
            return Ok(ResponseCode::Refused.into());
        }
        let mut records = Records::new(self.settings.ttl.positive);
        if [RecordType::PTR, RecordType::ANY].contains(&kind) {
            let mut names: Vec<Vec<u8>> = services.iter().filter_map(service_name).collect();
            // Names that differ only in case are equal.
            names.sort_by_cached_key(|name| name.to_ascii_lowercase());
            names.dedup_by(|one, other| one.eq_ignore_ascii_case(other));
            for name in names {
                records.add(RecordType::PTR, &name);
            }
        }
        Ok(Answer {
            records: Some(records.into()),
            ..Answer::default()
        })
    }

    fn random(&self) -> MutexGuard<'_, SmallRng> {
        self.random.lock()
    }
}

/// Whether the name of a prepared query ends with these labels (RFC 8020).
fn is_above_query(catalog: &ReadableCatalog, labels: &str) -> bool {
    let mut queries = catalog.all_queries().after(None);
    let end = format!(".{labels}");
    queries.any(|query| query.definition.name.as_str().ends_with(&end))
}

async fn readable_catalog(call: &Call) -> Result<ReadableCatalog, Error> {
    let read = call.registry().read_catalog(Consistency::Stale, call.time_left());
    Ok(read.await?.value)
}

/// The permission for a selection; none if there is no such service that the caller may read.
fn permission(catalog: &ReadableCatalog, domain: Domain, selection: &Selection) -> Option<Permission> {
    let key = (catalog.services_in_any_case(&selection.namespace, &selection.service)).next();
    key.map(|key| Permission::Service(ServiceAction::Read, key.clone()))
        .or_else(|| reader::has_members(domain, selection).then_some(Permission::Token))
}

/// Whether a question of this kind asks for addresses, or for the alias that replaces them.
fn asks_for_hosts(kind: RecordType) -> bool {
    [RecordType::A, RecordType::AAAA, RecordType::CNAME, RecordType::ANY].contains(&kind)
}

/// The encoded name of a service; none if it is not valid in DNS.
fn service_name(key: &ServiceKey) -> Option<Vec<u8>> {
    let (ServiceKey { namespace, service }, domain) = (key, Domain::Quorate.label());
    if *namespace == NamespaceName::default() {
        name::encode(&format!("{service}.service.{domain}"))
    } else {
        name::encode(&format!("{service}.service.{namespace}.ns.{domain}"))
    }
}

/// The answer to a failed call.
pub(crate) fn failure(error: &Error) -> Answer {
    let refusals = [
        Reason::Unauthenticated,
        Reason::PermissionDenied,
        Reason::Unimplemented,
        Reason::RouteNotFound,
    ];
    if refusals.contains(&error.reason()) {
        ResponseCode::Refused.into()
    } else {
        ResponseCode::ServFail.into()
    }
}
