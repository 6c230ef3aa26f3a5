//! The HTTP servers of a node: for clients, and for other members.

use std::{pin::pin, sync::Arc, time::Duration};

use axum::Router;
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _};
use hyper::{Request, Version, body, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto::Builder,
};
use quorate_frontend::{grpc, http::Dispatcher};
use quorate_registry::{TaskPolicy, Tasks};
use tokio::time::timeout;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{service::Routes, transport::server::Connected as _};

use crate::listener::{Connection, Connections, HalfClose, Incoming, LastRequest, Pauses, QueuedBody, SendQueues};

/// The limit of connections from peers: a few per member, and some for nodes that want to join.
pub(super) const PEER_CONNECTIONS_MAX: usize = 1_024;

/// The limit of concurrent requests per connection, so that one client cannot use the whole capacity of a node.
const STREAMS_PER_CONNECTION_MAX: u32 = 1_024;

/// The limit of requests on a connection that were cancelled before they were processed. If the server was busy for a
/// while, these may be all concurrent requests. Above the limit, HTTP/2 closes the connection with all its requests.
const RESETS_PENDING_MAX: usize = STREAMS_PER_CONNECTION_MAX as usize;

/// The interval of HTTP/2 keepalive, which closes connections of clients that disappeared, for example after a power
/// failure.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// How long a client may take to respond to a keepalive ping.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long an HTTP/1.1 connection stays open without a complete head. A write that meets the close fails, so clients
/// have to close first: nginx reuses a connection for 60 s, Go for 90 s, and Java's clients for up to 300 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(320);

/// The longest head of an HTTP/1.1 request, which a connection buffers before its caller is known. Proxies such as nginx
/// have the same limit. That of HTTP/2 is 16 KiB.
const HEAD_LEN_MAX: usize = 32 << 10;

/// A stream passes its next message to an HTTP/2 connection while fewer of its bytes wait there. No limit counts short
/// messages, and each takes about 1 KiB however short it is.
const QUEUED_LEN_MAX: usize = 256;

/// The flow-control window of a stream from a client: the data that waits here while its handler reads nothing.
const STREAM_WINDOW: u32 = 256 << 10;

/// The flow-control window of a connection from a client. The HTTP/2 library closes a connection on which more than one
/// short message waits for each 512 bytes of it, so this leaves 8 for each stream.
const CONNECTION_WINDOW: u32 = 4 << 20;

/// The longest age of a surplus connection: enough for one response.
const SURPLUS_AGE_MAX: Duration = Duration::from_secs(2);

/// The flow-control window of a stream from a peer: several append requests, so that replication does not wait for a
/// round trip.
const PEER_STREAM_WINDOW: u32 = 4 << 20;

/// The flow-control window of a connection from a peer: that of several streams.
const PEER_CONNECTION_WINDOW: u32 = 16 << 20;

/// Returns the routes for a new connection.
pub(super) type Routers = Arc<dyn Fn() -> Dispatcher + Send + Sync>;

/// The same routes for all connections.
pub(super) fn always(router: Router) -> Routers {
    let router = Dispatcher::new(router);
    Arc::new(move || router.clone())
}

/// Serves clients. When the tasks are stopped, the server accepts no new connections, and its task ends after the last
/// pending request.
pub(super) fn serve_clients(routers: Routers, incoming: Incoming, tasks: &Tasks) {
    if let Some(surplus) = incoming.surplus {
        Server::new(Arc::clone(&routers), SURPLUS_AGE_MAX).start("surplus-clients", surplus, tasks);
    }
    if let Some(plain_text) = incoming.plain_text {
        let advice =
            "this port requires TLS: connect with https, see QUORATE_CREDENTIALS, --secret-file or --tls-ca-file";
        Server::new(always(grpc::require_tls(advice)), SURPLUS_AGE_MAX).start("plain-text-clients", plain_text, tasks);
    }
    Server::new(routers, Duration::MAX).start("client-listener", incoming.served, tasks);
}

/// Serves `routes` to other members until the tasks are stopped. Their streams do not end on their own.
pub(super) fn serve_peers(routes: Routes, incoming: Incoming, tasks: &Tasks) {
    if let Some(plain_text) = incoming.plain_text {
        let advice =
            "the peer port of this member requires TLS: set secret_file, or peer_tls_cert_file, on all members";
        Server::new(always(grpc::require_tls(advice)), SURPLUS_AGE_MAX).start("plain-text-peers", plain_text, tasks);
    }
    let server = tonic::transport::Server::builder()
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .http2_max_pending_accept_reset_streams(Some(RESETS_PENDING_MAX))
        .initial_stream_window_size(PEER_STREAM_WINDOW)
        .initial_connection_window_size(PEER_CONNECTION_WINDOW);
    let serving = server.serve_with_incoming(routes.prepare(), incoming.served);
    tasks.spawn("peer-listener", TaskPolicy::Essential, async {
        if let Err(error) = serving.await {
            tracing::error!(listener = "peer", %error, "a server has stopped unexpectedly");
        }
    });
}

/// A server for HTTP/1.1 and HTTP/2. That of tonic has no limit for the head of HTTP/1.1 requests.
#[derive(Clone)]
struct Server {
    http: Builder<TokioExecutor>,
    routers: Routers,
    connection_age_max: Duration,
    pauses: Pauses,
    queues: Arc<SendQueues>,
}

// === impl Server ===

impl Server {
    fn new(routers: Routers, connection_age_max: Duration) -> Self {
        let mut http = Builder::new(TokioExecutor::new());
        http.http1()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_buf_size(HEAD_LEN_MAX)
            .half_close(true);
        http.http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
            .max_send_buf_size(QUEUED_LEN_MAX)
            .keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_pending_accept_reset_streams(RESETS_PENDING_MAX);
        Self {
            http,
            routers,
            connection_age_max,
            pauses: Pauses::default(),
            queues: Arc::default(),
        }
    }

    fn start(self, task: &'static str, connections: Connections, tasks: &Tasks) {
        let stopping = tasks.stopping();
        tasks.spawn_finishing(task, TaskPolicy::Essential, async move {
            let open = TaskTracker::new();
            // The listener is closed at the end of this statement, so that new clients try another member at once.
            tokio::select! {
                biased;
                () = self.pauses.watch() => {}
                () = self.queues.enforce_limit() => {}
                () = connections.take_until(stopping.cancelled()).for_each(|Ok(connection)| {
                    open.spawn(self.clone().serve(connection, stopping.clone()));
                    async {}
                }) => {}
            }
            open.close();
            open.wait().await;
        });
    }

    /// Serves a connection until it is closed. After `stopping`, it accepts no further requests.
    async fn serve(self, connection: Connection, stopping: CancellationToken) {
        let client = connection.connect_info();
        let router = (self.routers)();
        let last_request = LastRequest::default();
        let pauses = self.pauses.clone();
        let queue = self.queues.add(client.address().map(|address| address.ip()).into());
        let connection = HalfClose::new(connection, last_request.clone());
        let service = service_fn(|mut request: Request<body::Incoming>| {
            let begun = last_request.begin(&request, &pauses);
            request.extensions_mut().insert(client.clone());
            // A connection of HTTP/1.1 has one response at a time.
            let queue = (request.version() == Version::HTTP_2).then(|| Arc::clone(&queue));
            let response = router.respond(request.map(axum::body::Body::new));
            begun
                .then(|()| response)
                .map_ok(|response| QueuedBody::wrap(response, queue))
        });
        let mut serving = pin!(self.http.serve_connection(TokioIo::new(connection), service));
        let served = timeout(self.connection_age_max, async {
            if let Some(served) = stopping.run_until_cancelled(serving.as_mut()).await {
                return served;
            }
            serving.as_mut().graceful_shutdown();
            serving.await
        });
        let served = tokio::select! {
            biased;
            () = queue.evicted() => return,
            served = served => served,
        };
        if let Ok(Err(error)) = served {
            tracing::debug!(%error, "a connection has failed");
        }
    }
}
