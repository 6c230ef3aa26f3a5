//! A request with everything that its handler needs.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use http::request::Parts;
use quorate_consul_mapping::attributes::SERVICES;
use quorate_gateway::{ReadBody, accepts_gzip};
use quorate_model::{Consistency, Incarnation, InstanceKey, Permission, ServiceAction};
use quorate_registry::{CallerRegistry, Header, ReadableCatalog, WithHeader};
use rand::{Rng as _, RngExt as _};
use serde::Serialize;

use crate::{
    Shared, json,
    mapping::{
        members::{self, Member},
        ttl,
        view::{Scope, View},
    },
    refusal::Refusal,
    request::{
        fields::Fields,
        parameters::{Parameters, ReadMode},
    },
};

/// The addresses of clients on the host of the member.
const LOCALHOST: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// The error of Consul for a datacenter that it does not know.
const UNKNOWN_DATACENTER: &str = "No path to datacenter";

/// Whether a request uses the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    Nothing,
    Index,
}

/// A request that the gateway has admitted.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) shared: Arc<Shared>,
    pub(crate) admitted: quorate_gateway::Call,
    pub(crate) parameters: Parameters,
    /// The rest of the path, such as the name of a service.
    pub(crate) argument: String,
    /// The node of the client: the address that it connects from.
    pub(crate) agent: String,
    pub(crate) accepts_gzip: bool,
    /// The origin whose copies a read of the catalog or of health requests. It need not exist.
    pub(crate) origin: Option<Arc<str>>,
    path: String,
    body: ReadBody,
}

/// The state of the member for a read.
#[derive(Debug)]
pub(crate) struct Read {
    /// The index contains the needed services of this state.
    pub(crate) view: View,
    pub(crate) header: Header,
}

pub(crate) fn is_origin(catalog: &ReadableCatalog, name: &str) -> bool {
    (name.to_ascii_lowercase().parse()).is_ok_and(|origin| catalog.has_origin(&SERVICES, &origin))
}

// === impl Call ===

impl Call {
    pub(crate) fn new(
        shared: Arc<Shared>,
        admitted: quorate_gateway::Call,
        head: &Parts,
        (argument, parameters): (String, Parameters),
        accepts_origin: bool,
        body: ReadBody,
    ) -> Self {
        let agent = match admitted.address().map(|address| address.ip().to_canonical()) {
            Some(ip) if !LOCALHOST.contains(&ip) => ip.to_string(),
            // Each member has an agent for the programs beside it.
            _ => shared.host.clone(),
        };
        let named = parameters.peer().or(parameters.other_datacenter(&shared.datacenter));
        Self {
            origin: named
                .filter(|_| accepts_origin)
                .map(|name| name.to_ascii_lowercase().into()),
            accepts_gzip: accepts_gzip(&head.headers),
            path: head.uri.path().to_owned(),
            shared,
            admitted,
            parameters,
            argument,
            agent,
            body,
        }
    }

    /// The argument. An error that names it if it is missing.
    pub(crate) fn required(&self, missing: &str) -> Result<&str, Refusal> {
        let argument = Some(self.argument.as_str()).filter(|argument| !argument.is_empty());
        argument.ok_or_else(|| Refusal::bad_request(missing))
    }

    pub(crate) fn body(&self) -> &[u8] {
        self.body.bytes()
    }

    /// The fields of the body. Their memory counts until the request ends.
    pub(crate) async fn fields(&self) -> Result<Fields, Refusal> {
        self.admitted.decode(Fields::memory(self.body.bytes())?).await?;
        let body = self.body.bytes().to_vec();
        self.admitted.parse(move || Fields::parse(&body)).await?
    }

    /// The registry with the permissions of the client.
    pub(crate) fn registry(&self) -> &CallerRegistry {
        self.admitted.registry()
    }

    /// Refuses a client that may not change the registration, before any step of its request has an effect.
    pub(crate) async fn authorize(&self, key: &InstanceKey) -> Result<(), Refusal> {
        let permission = Permission::Service(ServiceAction::Register, key.service_key());
        let time = self.admitted.next_step();
        Ok(self.registry().authorize(permission, Consistency::Stale, time).await?)
    }

    /// Begins a read: waits for its barrier, and for the index.
    pub(crate) async fn read(&self, mode: ReadMode, needs: Needs) -> Result<Read, Refusal> {
        let reading = self.registry().read_catalog(mode.into(), self.admitted.next_step());
        let WithHeader { header, value } = reading.await?;
        let view = self.view_of(value);
        if needs == Needs::Index {
            self.wait_for_index(&view).await;
        }
        let header = self.confirmed(header, mode);
        Ok(Read { view, header })
    }

    /// Waits until the index has all services of a view.
    pub(crate) async fn wait_for_index(&self, View(catalog, _): &View) {
        self.shared.index.catch_up(catalog).await;
    }

    /// The current state of this member.
    pub(crate) fn view(&self) -> Result<View, Refusal> {
        Ok(self.view_of(self.registry().catalog()?))
    }

    fn view_of(&self, catalog: ReadableCatalog) -> View {
        let scope = match &self.origin {
            Some(origin) => Scope::Origin(Arc::clone(origin)),
            None => Scope::Own(Arc::clone(&self.shared.datacenter)),
        };
        View(catalog, scope)
    }

    /// Begins a write, which has to see the earlier writes through all members.
    pub(crate) async fn view_for_write(&self) -> Result<View, Refusal> {
        Ok(self.read(ReadMode::Consistent, Needs::Index).await?.view)
    }

    /// Refuses requests for other datacenters, namespaces and partitions. A read with an origin continues with
    /// [`Self::check_origin`].
    pub(crate) fn check_scope(&self) -> Result<(), Refusal> {
        self.parameters.check_namespace()?;
        if self.origin.is_some() {
            return Ok(());
        }
        (self.parameters.peer()).map_or(Ok(()), |peer| self.refuse_origin(peer))?;
        self.check_datacenter(self.parameters.get("dc").unwrap_or_default())
    }

    pub(crate) fn check_datacenter(&self, name: &str) -> Result<(), Refusal> {
        if name.is_empty() || name.eq_ignore_ascii_case(&self.shared.datacenter) {
            return Ok(());
        }
        self.refuse_origin(name)?;
        Err(Refusal::internal(UNKNOWN_DATACENTER))
    }

    /// Refuses a read of another datacenter that is no origin. As in Consul, an unknown peer is only empty.
    pub(crate) fn check_origin(&self, view: &View) -> Result<(), Refusal> {
        match self.parameters.other_datacenter(&self.shared.datacenter) {
            Some(name) if !is_origin(&view.0, name) => Err(Refusal::internal(UNKNOWN_DATACENTER)),
            _ => Ok(()),
        }
    }

    fn refuse_origin(&self, name: &str) -> Result<(), Refusal> {
        if !self.registry().catalog().is_ok_and(|catalog| is_origin(&catalog, name)) {
            return Ok(());
        }
        Err(Refusal::bad_request(format!(
            "{name:?} is the origin of copies, which only reads of /v1/catalog and /v1/health can name: send this \
             request to that registry"
        )))
    }

    /// The members. An origin has none.
    pub(crate) fn members(&self) -> Vec<Member> {
        if self.origin.is_some() {
            return Vec::new();
        }
        let mut members = members::members(self.registry());
        for member in &mut members {
            member.is_leader &= self.has_leader();
        }
        members
    }

    /// Whether a quorum has recently confirmed a leader. Without a quorum, a member remembers its last leader.
    pub(crate) fn has_leader(&self) -> bool {
        *self.shared.readiness.borrow()
    }

    /// The header of a read, with a leader only if that still leads.
    pub(crate) fn confirmed(&self, mut header: Header, mode: ReadMode) -> Header {
        let has_quorum = matches!(mode, ReadMode::Default | ReadMode::Consistent) || self.has_leader();
        header.leader.take_if(|_| !has_quorum);
        header
    }

    /// The node that comes first in lists.
    pub(crate) fn near(&self) -> Option<&str> {
        Some(self.node_of(self.parameters.get("near")?))
    }

    /// The node that a value of `near` names.
    pub(crate) fn node_of<'a>(&'a self, near: &'a str) -> &'a str {
        if near == "_agent" { &self.agent } else { near }
    }

    /// The JSON of a response.
    pub(crate) fn encode(&self, value: &impl Serialize) -> Result<Vec<u8>, Refusal> {
        json::encode(value, self.parameters.has("pretty"))
    }

    /// The parts of a query that determine the body of its response.
    pub(crate) fn cache_key(&self) -> String {
        format!(
            "{:?}",
            (&self.path, self.parameters.selection(), self.near(), self.accepts_gzip)
        )
    }

    /// A random number from 0 up to 1.
    pub(crate) fn random_fraction(&self) -> f64 {
        self.shared.random.lock().random()
    }

    pub(crate) fn new_incarnation(&self) -> Incarnation {
        let mut random = self.shared.random.lock();
        ttl::incarnation(random.next_u64())
    }
}
