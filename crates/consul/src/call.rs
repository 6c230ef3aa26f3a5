//! A request with everything that its handler needs.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::{Arc, PoisonError},
};

use http::request::Parts;
use quorate_gateway::{ReadBody, accepts_gzip};
use quorate_model::{Consistency, Incarnation, InstanceKey, Permission, ServiceAction};
use quorate_registry::{CallerRegistry, Header, WithHeader};
use rand::{Rng as _, RngExt as _};
use serde::Serialize;

use crate::{
    Shared, json,
    mapping::{
        members::{self, Member},
        ttl,
        view::View,
    },
    refusal::Refusal,
    request::{
        fields::Fields,
        parameters::{Parameters, ReadMode},
    },
};

/// The addresses of clients on the host of the member.
const LOCALHOST: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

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
    path: String,
    body: ReadBody,
}

/// The state of the member for a read.
#[derive(Debug)]
pub(crate) struct Read {
    /// The index contains this state.
    pub(crate) view: View,
    pub(crate) header: Header,
}

// === impl Call ===

impl Call {
    pub(crate) fn new(
        shared: Arc<Shared>,
        admitted: quorate_gateway::Call,
        head: &Parts,
        (argument, parameters): (String, Parameters),
        body: ReadBody,
    ) -> Self {
        let agent = match admitted.address().map(|address| address.ip().to_canonical()) {
            Some(ip) if !LOCALHOST.contains(&ip) => ip.to_string(),
            // Each member has an agent for the programs beside it.
            _ => shared.host.clone(),
        };
        Self {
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
        Fields::parse(self.body.bytes())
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
    pub(crate) async fn read(&self, mode: ReadMode) -> Result<Read, Refusal> {
        let reading = self.registry().read_catalog(mode.into(), self.admitted.next_step());
        let WithHeader { header, value } = reading.await?;
        self.shared.index.catch_up(value.revision()).await;
        let view = View(value, Arc::clone(&self.shared.datacenter));
        Ok(Read { view, header })
    }

    /// The current state of this member.
    pub(crate) fn view(&self) -> Result<View, Refusal> {
        Ok(View(self.registry().catalog()?, Arc::clone(&self.shared.datacenter)))
    }

    /// Begins a write, which has to see the earlier writes through all members.
    pub(crate) async fn view_for_write(&self) -> Result<View, Refusal> {
        Ok(self.read(ReadMode::Consistent).await?.view)
    }

    /// Refuses requests for other datacenters, namespaces and partitions.
    pub(crate) fn check_scope(&self) -> Result<(), Refusal> {
        self.parameters.check_namespace()?;
        self.check_datacenter(self.parameters.get("dc").unwrap_or_default())
    }

    pub(crate) fn check_datacenter(&self, name: &str) -> Result<(), Refusal> {
        if name.is_empty() || name.eq_ignore_ascii_case(&self.shared.datacenter) {
            return Ok(());
        }
        Err(Refusal::internal("No path to datacenter"))
    }

    pub(crate) fn members(&self) -> Vec<Member> {
        members::members(self.registry())
    }

    /// The node that comes first in lists.
    pub(crate) fn near(&self) -> Option<&str> {
        let near = self.parameters.get("near")?;
        Some(if near == "_agent" { &self.agent } else { near })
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
        self.shared
            .random
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .random()
    }

    pub(crate) fn new_incarnation(&self) -> Incarnation {
        let mut random = self.shared.random.lock().unwrap_or_else(PoisonError::into_inner);
        ttl::incarnation(random.next_u64())
    }
}
