//! Delays and duplicates requests. Real networks do this when a request is sent again or arrives after its deadline,
//! but a simulated network that delivers each message once and in order does not.
//!
//! A relayed connection ends at a proxy on the host that opened it. The proxy speaks HTTP/2 on both sides, and can
//! delay a request or send a copy of it later. It duplicates only requests that may be repeated: those of Raft, and
//! those of clients that write in sessions.

mod messages;

use std::{
    convert::Infallible,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use http::{Request, Response, request::Parts};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    body::{Frame, Incoming},
    client::conn::http2::SendRequest,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use quorate_consensus::BoxIo;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use messages::Messages;

/// Buffer of a relayed connection, in bytes.
const CAPACITY: usize = 65_536;

/// Interval and timeout of HTTP/2 pings to the server, the same as between members.
const KEEP_ALIVE: Duration = Duration::from_secs(1);

/// Longest delay of a request: shorter than most deadlines, so that the request still takes effect.
const DELAY_MAX_MS: u64 = 800;

/// Longest delay of a copy. There may be a new leader by then.
const COPY_AFTER_MAX_MS: u64 = 3_000;

/// Path prefix of Raft requests.
const RAFT: &str = "/quorate.peer.v1.Raft/";

/// Path prefix of client requests.
const REGISTRY: &str = "/quorate.registry.v1.";

/// Path of requests that replicate renewals.
const REPLICATE: &str = "/quorate.peer.v1.Renewals/Replicate";

/// Interval at which a blocked request checks whether to continue.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Methods that receive a stream of messages. A missing method would hang, because the relay would wait for the end of
/// its request.
const STREAMS: [&str; 7] = [
    "Append",
    "InstallSnapshot",
    "Ping",
    "ProposeEach",
    "KeepAlive",
    "Watch",
    "WatchKeys",
];

type Body = UnsyncBoxBody<Bytes, hyper::Error>;

/// Delays or duplicates requests, depending on its mode.
#[derive(Debug)]
pub(crate) struct Relay(Mutex<State>);

#[derive(Debug)]
struct State {
    rng: SmallRng,
    mode: Mode,
    /// The host that receives no renewals.
    blocked_host: Option<Arc<str>>,
    /// Requests that were delayed or duplicated in the current mode.
    affected: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Unchanged,
    DelayRequests,
    DuplicateRequests,
}

/// What happens to a message.
#[derive(Debug, Clone, Copy)]
enum MessageAction {
    Forward,
    Delay(Duration),
    Duplicate(Duration),
}

// === impl Relay ===

impl Relay {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Mutex::new(State {
            rng: SmallRng::seed_from_u64(seed),
            mode: Mode::Unchanged,
            blocked_host: None,
            affected: 0,
        }))
    }

    /// Delays requests from now on.
    pub(crate) fn delay(&self) {
        self.lock().mode = Mode::DelayRequests;
    }

    /// Duplicates requests from now on.
    pub(crate) fn duplicate(&self) {
        self.lock().mode = Mode::DuplicateRequests;
    }

    /// Whether it currently delays or duplicates requests.
    pub(crate) fn is_interfering(&self) -> bool {
        self.lock().mode != Mode::Unchanged
    }

    /// Whether it has delayed or duplicated any request in the current mode.
    pub(crate) fn has_interfered(&self) -> bool {
        self.lock().affected > 0
    }

    /// Forwards all requests unchanged from now on, and returns the number of affected requests.
    pub(crate) fn stop_interfering(&self) -> u64 {
        let mut state = self.lock();
        state.mode = Mode::Unchanged;
        std::mem::take(&mut state.affected)
    }

    /// Blocks all renewals to this host, or to none.
    pub(crate) fn block_renewals(&self, host: Option<Arc<str>>) {
        self.lock().blocked_host = host;
    }

    /// Whether the renewals to any host are blocked.
    pub(crate) fn blocks_renewals(&self) -> bool {
        self.lock().blocked_host.is_some()
    }

    /// Returns a connection to `host`. Its requests pass through the relay on their way to `io`.
    ///
    /// Requests are duplicated only with `may_duplicate`: a write without a session may take effect each time it
    /// arrives.
    pub(crate) async fn through(self: Arc<Self>, io: BoxIo, host: Arc<str>, may_duplicate: bool) -> io::Result<BoxIo> {
        let (near, far) = tokio::io::duplex(CAPACITY);
        let (send, upstream) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(2 * KEEP_ALIVE)
            .keep_alive_while_idle(true)
            .handshake(TokioIo::new(io))
            .await
            .map_err(io::Error::other)?;
        let service = service_fn(move |request| {
            let (relay, send, host) = (Arc::clone(&self), send.clone(), Arc::clone(&host));
            async move {
                relay.wait_while_blocked(&host, &request).await;
                relay.forward(send, request, may_duplicate).await
            }
        });
        let downstream =
            hyper::server::conn::http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(far), service);
        spawn(async move {
            // If one side is closed, close the other.
            tokio::select! {
                biased;
                _ = upstream => {}
                _ = downstream => {}
            }
        });
        Ok(Box::pin(near))
    }

    /// Waits while renewals to the host are blocked.
    async fn wait_while_blocked(&self, host: &str, request: &Request<Incoming>) {
        let is_blocked = || request.uri().path() == REPLICATE && self.lock().blocked_host.as_deref() == Some(host);
        while is_blocked() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn forward(
        self: Arc<Self>,
        mut send: SendRequest<Body>,
        request: Request<Incoming>,
        may_duplicate: bool,
    ) -> Result<Response<Incoming>, hyper::Error> {
        let (head, body) = request.into_parts();
        if STREAMS.iter().any(|method| head.uri.path().ends_with(method)) {
            let body = self.stream(&send, &head, body, may_duplicate);
            return send.send_request(Request::from_parts(head, body)).await;
        }
        let body = body.collect().await?.to_bytes();
        match self.draw_action(&head, may_duplicate) {
            MessageAction::Forward => {}
            MessageAction::Delay(time) => tokio::time::sleep(time).await,
            MessageAction::Duplicate(after) => send_copy(send.clone(), head.clone(), body.clone(), after),
        }
        send.send_request(Request::from_parts(head, full_body(body))).await
    }

    /// Forwards the messages of a stream, some of them late. Copies are sent on streams of their own.
    fn stream(self: &Arc<Self>, send: &SendRequest<Body>, head: &Parts, body: Incoming, may_duplicate: bool) -> Body {
        let (relay, send, head) = (Arc::clone(self), send.clone(), head.clone());
        let messages = Messages::default();
        let frames = futures::stream::unfold((body, messages), move |(mut body, mut messages)| {
            let (relay, send, head) = (Arc::clone(&relay), send.clone(), head.clone());
            async move {
                let frame = body.frame().await?;
                if let Some(bytes) = frame.as_ref().ok().and_then(Frame::data_ref) {
                    for message in messages.add(bytes) {
                        match relay.draw_action(&head, may_duplicate) {
                            MessageAction::Forward => {}
                            MessageAction::Delay(time) => tokio::time::sleep(time).await,
                            MessageAction::Duplicate(after) => send_copy(send.clone(), head.clone(), message, after),
                        }
                    }
                }
                Some((frame, (body, messages)))
            }
        });
        StreamBody::new(frames).boxed_unsync()
    }

    fn draw_action(&self, head: &Parts, may_duplicate: bool) -> MessageAction {
        let path = head.uri.path();
        let is_raft = path.starts_with(RAFT) && !path.ends_with("InstallSnapshot");
        let may_duplicate = may_duplicate && (is_raft || path.starts_with(REGISTRY));
        let mut state = self.lock();
        let is_chosen = state.mode != Mode::Unchanged && state.rng.random_range(0..5) == 0;
        let action = match state.mode {
            Mode::DelayRequests if is_chosen => MessageAction::Delay(state.draw_time(DELAY_MAX_MS)),
            Mode::DuplicateRequests if is_chosen && may_duplicate => {
                MessageAction::Duplicate(state.draw_time(COPY_AFTER_MAX_MS))
            }
            Mode::Unchanged | Mode::DelayRequests | Mode::DuplicateRequests => return MessageAction::Forward,
        };
        state.affected += 1;
        action
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

// === impl State ===

impl State {
    fn draw_time(&mut self, max_ms: u64) -> Duration {
        Duration::from_millis(self.rng.random_range(0..=max_ms))
    }
}

fn full_body(bytes: Bytes) -> Body {
    Full::new(bytes)
        .map_err(|never: Infallible| match never {})
        .boxed_unsync()
}

/// Sends a copy of a message later, and ignores the response.
fn send_copy(mut send: SendRequest<Body>, head: Parts, body: Bytes, after: Duration) {
    spawn(async move {
        tokio::time::sleep(after).await;
        if let Ok(response) = send.send_request(Request::from_parts(head, full_body(body))).await {
            drop(response.into_body().collect().await);
        }
    });
}

#[expect(
    clippy::disallowed_methods,
    reason = "a task of the network, which ends with its host"
)]
fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    drop(tokio::spawn(task));
}
