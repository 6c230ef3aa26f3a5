//! A request with everything that its handler needs.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::{Arc, PoisonError},
    time::Duration,
};

use axum::{body::Body, response::Response};
use http::{
    Extensions, HeaderMap, HeaderName, HeaderValue, Method,
    header::{ACCEPT_ENCODING, AUTHORIZATION},
    request::Parts,
};
use prost::Message;
use quorate_model::Revision;
use quorate_proto::registry::{ListServicesRequest, ListServicesResponse, ResponseHeader};
use quorate_registry::CallerRegistry;
use rand::Rng as _;
use serde_json::Value as Json;
use tokio::time::sleep;

use super::{
    Shared,
    attributes::SERVICES,
    fields::Fields,
    index::Topic,
    parameters::{Parameters, ReadOptions},
    refusal::Refusal,
    reply::Reply,
    view::{self, View},
};
use crate::{
    bodies::ReadBody,
    grpc::{ClientConnection, Protocol, TranslationLimits, identify, status},
    http::refuse_foreign_page,
    rpc::{Origin, TRACE_CONTEXT, selected},
};

/// The header with the token of the client.
const TOKEN: HeaderName = HeaderName::from_static("x-consul-token");

/// The name of the compression.
const GZIP: &[u8] = b"gzip";

/// The addresses of clients on the host of the member.
const LOCALHOST: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// How long the response to a write waits until this member has applied it.
const APPLY_MAX: Duration = Duration::from_secs(3);

/// A request.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) shared: Arc<Shared>,
    pub(super) parameters: Parameters,
    /// The rest of the path, such as the name of a service.
    pub(super) argument: String,
    /// The node of the client: the address that it connects from.
    pub(super) agent: String,
    pub(super) accepts_gzip: bool,
    path: String,
    extensions: Extensions,
    headers: HeaderMap,
    body: ReadBody,
}

/// The permission to read, with the state of the member at that time.
#[derive(Debug)]
pub(super) struct Opened {
    pub(super) header: ResponseHeader,
    pub(super) limits: TranslationLimits,
}

// === impl Call ===

impl Call {
    pub(super) async fn new(shared: Arc<Shared>, argument: String, head: Parts, body: Body) -> Result<Self, Refusal> {
        if head.method != Method::GET {
            refuse_foreign_page(&head, &shared.registry)?;
        }
        let parameters = Parameters::parse(head.uri.query());
        let headers = headers(&shared, &parameters, &head.headers);
        let address = head.extensions.get().and_then(ClientConnection::address);
        let agent = match address.map(|address| address.ip().to_canonical()) {
            Some(ip) if !LOCALHOST.contains(&ip) => ip.to_string(),
            // Each member has an agent for the programs beside it.
            _ => shared.host.clone(),
        };
        let encodings = head.headers.get(ACCEPT_ENCODING).map_or(&[][..], HeaderValue::as_bytes);
        let caller = || identify(&shared.registry, &head.extensions, &headers, head.uri.path()).key();
        let body = shared.bodies.read(body, caller).await?;
        Ok(Self {
            parameters,
            argument,
            agent,
            accepts_gzip: encodings.windows(GZIP.len()).any(|name| name == GZIP),
            path: head.uri.path().to_owned(),
            extensions: head.extensions,
            headers,
            body,
            shared,
        })
    }

    /// The argument. An error that names it if it is missing.
    pub(super) fn required(&self, missing: &str) -> Result<&str, Refusal> {
        let argument = Some(self.argument.as_str()).filter(|argument| !argument.is_empty());
        argument.ok_or_else(|| Refusal::bad_request(missing))
    }

    /// The fields of the body.
    pub(super) fn fields(&self) -> Result<Fields, Refusal> {
        Fields::parse(&self.body.bytes)
    }

    /// The registry with the permissions of the client.
    pub(super) fn registry(&self) -> CallerRegistry {
        let caller = identify(&self.shared.registry, &self.extensions, &self.headers, &self.path);
        self.shared.registry.on_behalf_of(caller)
    }

    /// Calls a method of the registry, such as `Registry/Register`.
    pub(super) async fn ask<Q, R>(&self, method: &str, request: &Q) -> Result<R, Refusal>
    where
        Q: Message,
        R: Message + Default,
    {
        let response = self.shared.services.ask(method, &self.origin(), request).await;
        Ok(response?.into_inner())
    }

    fn origin(&self) -> Origin {
        let connection = self.extensions.get().cloned();
        Origin::new(Protocol::Consul, self.headers.clone(), connection)
    }

    /// Begins a read: applies the limits of the client, and waits for the barrier of the consistency.
    pub(super) async fn open(&self, options: ReadOptions) -> Result<Opened, Refusal> {
        let request = ListServicesRequest {
            namespace: SERVICES.to_string(),
            consistency: Some(options.consistency()),
            page_size: 1,
            ..ListServicesRequest::default()
        };
        let (services, origin) = (&self.shared.services, self.origin());
        let response = services.ask("Registry/ListServices", &origin, &request).await?;
        let limits = TranslationLimits::of(response.extensions());
        let response: ListServicesResponse = response.into_inner();
        let header = response.header.unwrap_or_default();
        Ok(Opened { header, limits })
    }

    /// The current state of this member.
    pub(super) fn view(&self) -> Result<View, Refusal> {
        let catalog = self.registry().catalog();
        Ok(View(catalog.map_err(|error| status(&error))?))
    }

    /// The same for a request that uses the index, which contains the state then.
    pub(super) async fn current_view(&self) -> Result<View, Refusal> {
        self.open(Parameters::default().read_options()?).await?;
        let view = self.view()?;
        self.shared.index.catch_up(view.0.revision()).await;
        Ok(view)
    }

    /// The current state for a write, which has to find everything that was registered before. The index contains it.
    pub(super) async fn view_for_write(&self) -> Result<View, Refusal> {
        let options = ReadOptions {
            is_consistent: true,
            ..Parameters::default().read_options()?
        };
        self.open(options).await?;
        let view = self.view()?;
        self.shared.index.catch_up(view.0.revision()).await;
        Ok(view)
    }

    /// Responds with what `render` returns for the current state. If the client knows an index already, waits until the
    /// topic has changed since.
    pub(super) async fn read(
        &self,
        topic: impl Fn(&View) -> Topic,
        render: impl FnOnce(&View) -> Result<Json, Refusal>,
    ) -> Result<Response, Refusal> {
        let options = self.parameters.read_options()?;
        let index = &self.shared.index;
        let mut opened = self.open(options).await?;
        let mut view = self.view()?;
        let mut topic_now = topic(&view);
        index.catch_up(view.0.revision()).await;
        if options.after > Revision::ZERO && index.last_change(&topic_now) <= options.after {
            drop((opened, view));
            tokio::select! {
                () = index.wait_for_change(&topic_now, options.after) => {}
                () = sleep(options.wait) => {}
                () = self.shared.stopping.cancelled() => {}
            }
            opened = self.open(options).await?;
            view = self.view()?;
            topic_now = topic(&view);
            index.catch_up(view.0.revision()).await;
        }
        let revision = view.0.revision();
        // The view may be older than the change that the index contains already.
        let last = index.last_change(&topic_now).min(revision);
        // Never backwards: another member may have returned a later index for the same state.
        let last = if options.after <= revision {
            last.max(options.after)
        } else {
            last
        };
        let body = opened.limits.run(|| render(&view))?;
        let reply = Reply::json(body).with_index(view::index(last), &opened.header, options);
        reply.send(self, &opened.limits)
    }

    /// Responds to a read that does not wait.
    pub(super) async fn respond(
        &self,
        render: impl FnOnce(&View) -> Result<Reply, Refusal>,
    ) -> Result<Response, Refusal> {
        self.parameters.check_datacenter()?;
        let opened = self.open(Parameters::default().read_options()?).await?;
        let view = self.view()?;
        self.shared.index.catch_up(view.0.revision()).await;
        let reply = opened.limits.run(|| render(&view))?;
        reply.send(self, &opened.limits)
    }

    /// Waits until this member has applied a write, so that clients read what they have written.
    pub(super) async fn apply(&self, header: Option<&ResponseHeader>) {
        if let Some(header) = header {
            let revision = Revision::new(header.revision);
            self.shared.registry.wait_applied(revision, APPLY_MAX).await;
        }
    }

    /// A random number other than 0.
    pub(super) fn random(&self) -> u64 {
        let mut random = self.shared.random.lock().unwrap_or_else(PoisonError::into_inner);
        random.next_u64().max(1)
    }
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
    let given = in_header.or_else(|| parameters.get("token").map(str::as_bytes));
    let given = given.map(<[u8]>::trim_ascii).filter(|token| !token.is_empty());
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
