//! Admits requests.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axum::body::Body;
use ipnet::IpNet;
use quorate_model::Consistency;
use quorate_registry::{CallerKey, CallerLimit, CallerRegistry, Registry, RequestSource, Shares, TaskPolicy};
use tokio::sync::watch;
use tracing::Instrument as _;

use crate::{
    Call, Class, ClientConnection, Credentials, Effect, Error, MethodCounts, Operation, Protocol, Reason, RequestBody,
    Requirement, UnreadResponses,
    bodies::{Bodies, Drain},
    browser::BrowserRequest,
    call::{Admitted, Record},
    credentials::Client,
    deadline::Deadline,
    request_metrics::RequestMetrics,
    requests::Requests,
    turns::Turns,
    workers::Workers,
};

/// Bytes of unread responses: enough for eight of the longest `Resolve` responses. Normal load needs a few MiB.
const UNREAD_LEN_MAX: usize = 128 << 20;

/// The operations that a cluster serves below [`quorate_model::FeatureLevel::SERVED`].
const UPGRADE_OPERATIONS: [&str; 5] = [
    "Cluster.Status",
    "Cluster.ListMembers",
    "Cluster.RemoveMember",
    "Cluster.GetUpgrade",
    "Cluster.FinishUpgrade",
];

/// The configuration of a gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The networks of proxies whose `X-Forwarded-` headers count.
    pub trusted_proxies: Vec<IpNet>,
    /// Host names under which browsers may use this member without TLS, beside the advertised ones.
    pub allowed_hosts: Vec<String>,
    /// Whether the ports for clients accept both TLS and plain text.
    pub is_tls_optional: bool,
    /// Whether a client with TLS needs a certificate or a token, even while access is open.
    pub expects_certificates: bool,
    /// The limit of requests that wait for a change.
    pub blocking_requests_max: usize,
}

/// The state of a file with the token of clients that send none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TokenFileStatus {
    /// Whether the file has no token that the cluster accepts.
    pub is_invalid: bool,
    /// The time until the token in use expires, if it is valid and does.
    pub expires_in: Option<Duration>,
}

/// The entrance for the requests of all clients of a member. Cheap to clone.
///
/// A member has one gateway, which all front ends share, so that a caller has one share of each limit whichever
/// protocols it uses. [`Gateway::admit`] identifies the caller, refuses what it can never do, and returns the [`Call`]
/// through which the front end reaches the registry.
#[derive(Debug, Clone)]
pub struct Gateway {
    shared: Arc<Shared>,
    /// The token of clients that send none.
    default_token: watch::Receiver<Option<Arc<str>>>,
}

/// The limits and counters of a member.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) registry: Registry,
    pub(crate) settings: Settings,
    removed: watch::Receiver<bool>,
    requests: Requests,
    pub(crate) blocking: Arc<Shares>,
    pub(crate) bodies: Bodies,
    drain: Drain,
    pub(crate) turns: Arc<Turns>,
    pub(crate) workers: Workers,
    /// Separate workers, so that a write never waits behind reads.
    pub(crate) parsers: Workers,
    /// Separate workers, so that the read of one service never waits behind lists of the catalog.
    pub(crate) encoders: Workers,
    pub(crate) unread: Arc<UnreadResponses>,
    pub(crate) metrics: RequestMetrics,
    /// By the names of their settings.
    token_files: watch::Sender<BTreeMap<&'static str, TokenFileStatus>>,
}

// === impl Gateway ===

impl Gateway {
    /// Creates the gateway of a member with `threads` threads for clients, and starts its tasks.
    pub fn start(registry: Registry, settings: Settings, threads: usize) -> Self {
        let reports = registry.limit_reports();
        let tasks = registry.tasks();
        let turns = Arc::new(Turns::new(Arc::clone(registry.clock()), tasks.long_polls()));
        tasks.spawn("turns", TaskPolicy::Essential, Arc::clone(&turns).run_rounds());
        let unread = Arc::new(UnreadResponses::new(UNREAD_LEN_MAX, reports));
        let sweeping = Arc::clone(&unread).sweep_forever();
        tasks.spawn("unread-responses", TaskPolicy::Essential, sweeping);
        let (drain, draining) = Drain::new();
        tasks.spawn("refused-bodies", TaskPolicy::Essential, draining);
        let blocking_max = settings.blocking_requests_max;
        let blocking = Shares::new(CallerLimit::BlockingRequests, blocking_max, Arc::clone(reports));
        let shared = Shared {
            removed: registry.removed(),
            requests: Requests::new(reports),
            blocking: Arc::new(blocking),
            bodies: Bodies::new(reports),
            workers: Workers::new(threads, "lists and filters"),
            parsers: Workers::new(threads, "long requests in JSON"),
            encoders: Workers::new(threads, "long responses in JSON"),
            metrics: RequestMetrics::default(),
            token_files: watch::Sender::default(),
            drain,
            turns,
            unread,
            settings,
            registry,
        };
        Self {
            shared: Arc::new(shared),
            default_token: watch::channel(None).1,
        }
    }

    /// The same gateway for a port on which clients without a token have the roles of `token`. Limits still apply to
    /// each of their addresses.
    #[must_use]
    pub fn with_default_token(&self, token: watch::Receiver<Option<Arc<str>>>) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            default_token: token,
        }
    }

    /// Records the state of the file with a default token, for the metrics.
    pub fn report_token_file(&self, setting: &'static str, status: TokenFileStatus) {
        self.shared.token_files.send_modify(|files| {
            files.insert(setting, status);
        });
    }

    /// The files with default tokens, by the names of their settings.
    pub fn token_files(&self) -> BTreeMap<&'static str, TokenFileStatus> {
        self.shared.token_files.borrow().clone()
    }

    /// Takes the body of an HTTP request. Call this before [`Self::admit`], so that a client that is refused while it
    /// sends its body still receives the error.
    pub fn body(&self, body: Body) -> RequestBody {
        RequestBody::new(body, self.shared.drain.clone())
    }

    /// Creates a limit of a front end, which callers share.
    pub fn new_limit(&self, limit: CallerLimit, max: usize) -> Arc<Shares> {
        Arc::new(Shares::new(
            limit,
            max,
            Arc::clone(self.shared.registry.limit_reports()),
        ))
    }

    /// The requests of all protocols since the start.
    pub fn request_counts(&self) -> Vec<MethodCounts> {
        self.shared.metrics.counts()
    }

    /// Admits a request, or counts its refusal. `time_limit` is that of the client, if it has one.
    pub async fn admit(
        &self,
        operation: Operation,
        credentials: Credentials<'_>,
        time_limit: Option<Duration>,
    ) -> Result<Call, Error> {
        let record = Record::begin(operation, credentials.headers);
        let deadline = Deadline::new(time_limit);
        let admitting = self.check(operation, &credentials, deadline.time_left());
        match admitting.instrument(record.span()).await {
            Ok(admitted) => Ok(Call::new(Arc::clone(&self.shared), record, deadline, admitted)),
            Err(error) => {
                record.finish(&self.shared.metrics, Duration::ZERO, Some(error.word()));
                Err(error)
            }
        }
    }

    async fn check(
        &self,
        operation: Operation,
        credentials: &Credentials<'_>,
        time_left: Duration,
    ) -> Result<Admitted, Error> {
        self.check_available(operation, credentials)?;
        let client = credentials.client(&self.shared.settings.trusted_proxies);
        let mut registry = self.identify(operation, credentials, &client);
        let caller = match credentials.token {
            Some(_) => registry.caller_key(),
            None => client.address.map(|address| address.ip()).into(),
        };
        let share = self.shared.requests.enter(operation.class, caller).await?;
        if !is_public(operation) {
            registry.access().check_access_policy(time_left).await?;
            let is_plain_text = credentials.connection.is_some_and(|it| !it.is_encrypted());
            if is_plain_text && self.shared.settings.is_tls_optional && operation.protocol != Protocol::Dns {
                registry.access().note_plain_text();
            }
        }
        let is_enforced = self.shared.registry.is_access_enforced();
        if !is_enforced && self.lacks_certificate(operation, credentials) && !has_valid_token(&registry) {
            let problem = "this member has tls_client_ca_file: present a certificate, or a valid token".to_owned();
            let error = quorate_registry::Error::Unauthenticated { problem };
            return Err(registry
                .refuse("a certificate or a token", error, time_left)
                .await
                .into());
        }
        if is_enforced
            && !has_valid_token(&registry)
            && let Some(permission) = operation.requirement.permission()
        {
            // This succeeds only if the token is so new that this member had to catch up.
            registry.authorize(permission, Consistency::Stale, time_left).await?;
            registry = self.identify(operation, credentials, &client);
        }
        let has_own_token = credentials.token.is_some() && has_valid_token(&registry);
        if let Err(problem) = self.check_browser(operation, credentials, &client, has_own_token) {
            let error = quorate_registry::Error::ForeignOrigin { problem };
            let refused = registry.refuse("a page and a host name of this member", error, time_left);
            return Err(refused.await.into());
        }
        Ok(Admitted {
            registry,
            caller,
            address: client.address,
            is_enforced,
            share,
        })
    }

    /// Whether requests without a token get that of a file, valid or not.
    pub fn has_default_token(&self) -> bool {
        self.default_token.borrow().is_some()
    }

    /// Refuses a request that another member has to serve.
    fn check_available(&self, operation: Operation, credentials: &Credentials<'_>) -> Result<(), Error> {
        if operation.class == Class::Exempt {
            return Ok(());
        }
        if *self.shared.removed.borrow() {
            let message = "this member was removed from the cluster and is shutting down: use another member";
            return Err(Error::new(Reason::Removed, message));
        }
        if let Some(obstacle) = self.shared.registry.upgrade_obstacle()
            && !UPGRADE_OPERATIONS.contains(&operation.name)
        {
            return Err(Error::new(Reason::NotReady, obstacle));
        }
        if credentials.connection.is_some_and(ClientConnection::is_surplus) && !operation.is_for_operators {
            let message = "this member has reached its limit of connections: use another member";
            return Err(Error::new(Reason::Overloaded, message));
        }
        Ok(())
    }

    fn lacks_certificate(&self, operation: Operation, credentials: &Credentials<'_>) -> bool {
        let has_none = |connection: &ClientConnection| connection.is_encrypted() && connection.certificate().is_none();
        self.shared.settings.expects_certificates
            && !is_public(operation)
            && credentials.connection.is_some_and(has_none)
    }

    fn identify(&self, operation: Operation, credentials: &Credentials<'_>, client: &Client<'_>) -> CallerRegistry {
        let certificate = credentials.connection.and_then(|connection| connection.certificate());
        let source = RequestSource {
            method: operation.name,
            address: client.address,
            certificate: certificate.map(str::to_owned),
            is_by_cluster_name: credentials.connection.is_some_and(ClientConnection::is_by_cluster_name),
            label: credentials.label(operation.protocol),
        };
        let default = self.default_token.borrow();
        let registry = &self.shared.registry;
        registry.on_behalf_of(match (credentials.sender, credentials.token, default.as_deref()) {
            (Some(sender), _, _) => registry.authenticate_for_peer(sender, source),
            (None, None, Some(default)) => registry.authenticate_by_default(default, source),
            (None, token, _) => registry.authenticate(token, source),
        })
    }

    /// Refuses a request that a page of another site may have caused. The error contains the problem.
    fn check_browser(
        &self,
        operation: Operation,
        credentials: &Credentials<'_>,
        client: &Client<'_>,
        has_own_token: bool,
    ) -> Result<(), String> {
        // The web interface has to load before its user can enter a token.
        let browser = credentials.headers.filter(|_| !is_public(operation));
        let Some(browser) = browser.and_then(|headers| BrowserRequest::of(headers, client.host)) else {
            return Ok(());
        };
        // A page of another site cannot send a token.
        if operation.effect == Effect::Changes && (!has_own_token || browser.names_page()) {
            browser.check_page()?;
        }
        if client.is_encrypted || has_own_token {
            return Ok(());
        }
        let Shared { settings, registry, .. } = &*self.shared;
        browser.check_host(|name| {
            let is_same = |allowed: &String| allowed.eq_ignore_ascii_case(name);
            settings.allowed_hosts.iter().any(is_same) || registry.has_client_host(name)
        })
    }
}

/// Whether an operation reveals nothing about the cluster, such as a health check or a file of the web interface.
fn is_public(operation: Operation) -> bool {
    operation.class == Class::Exempt && operation.requirement == Requirement::Nothing
}

pub(crate) fn has_valid_token(registry: &CallerRegistry) -> bool {
    matches!(registry.caller_key(), CallerKey::Token(_) | CallerKey::Administrator)
}
