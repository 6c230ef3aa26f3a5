//! A request with everything that its handler needs.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::{Arc, PoisonError},
    time::Duration,
};

use axum::body::Body;
use http::{
    Extensions, HeaderMap, HeaderName, HeaderValue, Method,
    header::{ACCEPT_ENCODING, AUTHORIZATION},
    request::Parts,
};
use prost::Message;
use quorate_model::{Incarnation, Revision};
use quorate_proto::registry::{ListServicesRequest, ListServicesResponse, ResponseHeader};
use quorate_registry::CallerRegistry;
use rand::Rng as _;
use serde::Serialize;

use super::{
    Shared, json,
    mapping::{
        attributes::NODES,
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
use crate::{
    bodies::ReadBody,
    grpc::{ClientConnection, Protocol, TranslationLimits, identify, status},
    http::refuse_foreign_page,
    rpc::{Origin, TRACE_CONTEXT, selected},
};

/// The header with the token of the client.
const TOKEN: HeaderName = HeaderName::from_static("x-consul-token");

/// The addresses of clients on the host of the member.
const LOCALHOST: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// How long the response to a write waits until this member has applied it.
const APPLY_MAX: Duration = Duration::from_secs(3);

/// A request.
#[derive(Debug)]
pub(crate) struct Call {
    pub(super) shared: Arc<Shared>,
    pub(crate) parameters: Parameters,
    /// The rest of the path, such as the name of a service.
    pub(crate) argument: String,
    /// The node of the client: the address that it connects from.
    pub(crate) agent: String,
    pub(crate) accepts_gzip: bool,
    path: String,
    extensions: Extensions,
    headers: HeaderMap,
    body: ReadBody,
}

/// The permission to read, with the state of the member at that time.
#[derive(Debug)]
pub(crate) struct Read {
    /// The index contains this state.
    pub(crate) view: View,
    pub(crate) header: ResponseHeader,
    pub(crate) limits: TranslationLimits,
}

// === impl Call ===

impl Call {
    pub(super) async fn new(shared: Arc<Shared>, argument: String, head: Parts, body: Body) -> Result<Self, Refusal> {
        if head.method != Method::GET {
            refuse_foreign_page(&head, &shared.registry)?;
        }
        let parameters = Parameters::parse(head.uri.query())?;
        let headers = headers(&shared, &parameters, &head.headers);
        let address = head.extensions.get().and_then(ClientConnection::address);
        let agent = match address.map(|address| address.ip().to_canonical()) {
            Some(ip) if !LOCALHOST.contains(&ip) => ip.to_string(),
            // Each member has an agent for the programs beside it.
            _ => shared.host.clone(),
        };
        let caller = || identify(&shared.registry, &head.extensions, &headers, head.uri.path()).key();
        let body = match head.method {
            // A blocking query would retain its body for minutes.
            Method::GET => ReadBody::default(),
            _ => shared.bodies.read(body, caller).await?,
        };
        Ok(Self {
            parameters,
            argument,
            agent,
            accepts_gzip: head.headers.get_all(ACCEPT_ENCODING).iter().any(accepts_gzip),
            path: head.uri.path().to_owned(),
            extensions: head.extensions,
            headers,
            body,
            shared,
        })
    }

    /// The argument. An error that names it if it is missing.
    pub(crate) fn required(&self, missing: &str) -> Result<&str, Refusal> {
        let argument = Some(self.argument.as_str()).filter(|argument| !argument.is_empty());
        argument.ok_or_else(|| Refusal::bad_request(missing))
    }

    /// The fields of the body.
    pub(crate) fn fields(&self) -> Result<Fields, Refusal> {
        Fields::parse(&self.body.bytes)
    }

    /// The registry with the permissions of the client.
    pub(crate) fn registry(&self) -> CallerRegistry {
        let caller = identify(&self.shared.registry, &self.extensions, &self.headers, &self.path);
        self.shared.registry.on_behalf_of(caller)
    }

    /// Calls a method of the registry, such as `Registry/Register`.
    pub(crate) async fn ask<Q, R>(&self, method: &str, request: &Q) -> Result<R, Refusal>
    where
        Q: Message,
        R: Message + Default,
    {
        let response = Box::pin(self.shared.services.ask(method, &self.origin(), request)).await;
        Ok(response?.into_inner())
    }

    fn origin(&self) -> Origin {
        let connection = self.extensions.get().cloned();
        Origin::new(Protocol::Consul, self.headers.clone(), connection)
    }

    /// Begins a read. A call of the registry applies the limits and the token of the client, and waits for the barrier.
    pub(crate) async fn read(&self, mode: ReadMode) -> Result<Read, Refusal> {
        let request = ListServicesRequest {
            // It has one service, so that the cost does not depend on the catalog.
            namespace: NODES.to_string(),
            consistency: Some(mode.into()),
            page_size: 1,
            ..ListServicesRequest::default()
        };
        let (services, origin) = (&self.shared.services, self.origin());
        // Boxed, so that a waiting query does not retain the memory of this call.
        let response = Box::pin(services.ask("Registry/ListServices", &origin, &request)).await?;
        let limits = TranslationLimits::of(response.extensions());
        let ListServicesResponse { header, .. } = response.into_inner();
        let view = self.view()?;
        self.shared.index.catch_up(view.0.revision()).await;
        Ok(Read {
            view,
            header: header.unwrap_or_default(),
            limits,
        })
    }

    /// The current state of this member.
    pub(crate) fn view(&self) -> Result<View, Refusal> {
        let catalog = self.registry().catalog();
        Ok(View(catalog.map_err(|error| status(&error))?))
    }

    /// Begins a write, which has to see the earlier writes through all members.
    pub(crate) async fn view_for_write(&self) -> Result<View, Refusal> {
        self.parameters.check_scope()?;
        Ok(self.read(ReadMode::Consistent).await?.view)
    }

    pub(crate) fn members(&self) -> Vec<Member> {
        members::members(&self.registry())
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

    /// Waits until this member has applied a write, so that clients read what they have written.
    pub(crate) async fn wait_applied(&self, header: Option<ResponseHeader>) {
        if let Some(header) = header {
            let revision = Revision::new(header.revision);
            self.shared.registry.wait_applied(revision, APPLY_MAX).await;
        }
    }

    pub(crate) fn new_incarnation(&self) -> Incarnation {
        let mut random = self.shared.random.lock().unwrap_or_else(PoisonError::into_inner);
        ttl::incarnation(random.next_u64())
    }
}

/// Whether a value of `Accept-Encoding` contains gzip with a weight other than 0.
fn accepts_gzip(value: &HeaderValue) -> bool {
    String::from_utf8_lossy(value.as_bytes()).split(',').any(|encoding| {
        let (name, weight) = encoding.split_once(';').unwrap_or((encoding, "q=1"));
        name.trim().eq_ignore_ascii_case("gzip") && weight.contains(|digit| matches!(digit, '1'..='9'))
    })
}

/// The headers of calls to the registry.
fn headers(shared: &Shared, parameters: &Parameters, received: &HeaderMap) -> HeaderMap {
    let mut headers = selected(received, TRACE_CONTEXT);
    if let Some(mut value) = authorization(shared, parameters, received) {
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
    }
    headers
}

/// The token of the client; that of the member if it sends none.
fn authorization(shared: &Shared, parameters: &Parameters, received: &HeaderMap) -> Option<HeaderValue> {
    let in_header = received.get(TOKEN).map(HeaderValue::as_bytes);
    // Clients without a token may send an empty one.
    let given = [parameters.get("token").map(str::as_bytes), in_header]
        .into_iter()
        .flatten();
    let given = given.map(<[u8]>::trim_ascii).find(|token| !token.is_empty());
    // Some clients always send other credentials in this header.
    let is_bearer = |value: &&HeaderValue| value.as_bytes().to_ascii_lowercase().starts_with(b"bearer ");
    if given.is_none()
        && let Some(value) = received.get(AUTHORIZATION).filter(is_bearer)
    {
        return Some(value.clone());
    }
    let default = shared.token.borrow().clone();
    let token = given.or_else(|| default.as_deref().map(str::as_bytes))?;
    let value = HeaderValue::from_bytes(&[b"Bearer ", token].concat());
    // Characters that no token has.
    Some(value.unwrap_or_else(|_| HeaderValue::from_static("Bearer malformed")))
}
