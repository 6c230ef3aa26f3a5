//! The connection to one address.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use http::{Request, Response};
use hyper::{
    body::{Body as HttpBody, Frame, Incoming, SizeHint},
    client::conn::{
        TrySendError,
        http2::{self, SendRequest},
    },
    rt::Executor as _,
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use quorate_model::MemberAddress;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tonic::{Status, body::Body};

use super::body::{RequestBody, response_interrupted};
use crate::{Connector, cooldown::Cooldown};

/// The longest time that a request waits for a connection while there are other instances. On a working network,
/// connections are established by then.
pub(super) const FAST_CONNECT_TIMEOUT: Duration = Duration::from_millis(100);

/// The time for which a failed attempt to connect also counts for other requests, so that they do not each retry.
const FAILURE_REUSE_TIME: Duration = Duration::from_millis(50);

/// Settings for new connections.
#[derive(Debug, Clone)]
pub(super) struct ConnectOptions {
    pub(super) connector: Arc<dyn Connector>,
    pub(super) connect_timeout: Duration,
    /// The interval of HTTP/2 pings, if enabled.
    pub(super) keep_alive: Option<Duration>,
}

/// An address, with the connection to it.
#[derive(Debug)]
pub(super) struct PooledConnection {
    pub(super) address: MemberAddress,
    pub(super) in_flight: AtomicUsize,
    options: Arc<ConnectOptions>,
    /// The last attempt to connect. Absent before the first request.
    attempt: Mutex<Option<ConnectAttempt>>,
    /// Active after a failed attempt to connect, or after a connection broke before its first response. Reset by a
    /// response.
    cooldown: Arc<Mutex<Cooldown>>,
}

/// An open connection.
#[derive(Debug, Clone)]
pub(super) struct Http2Connection {
    sender: SendRequest<RequestBody>,
    /// Whether the server has responded on this connection.
    has_responded: Arc<AtomicBool>,
}

/// An attempt to connect. It continues if the request that started it times out, so that a vanished host is detected
/// even if all requests have short deadlines.
#[derive(Debug)]
struct ConnectAttempt {
    began: Instant,
    outcome: watch::Receiver<Option<ConnectResult>>,
    /// Aborts the attempt with this connection.
    _task: JoinSet<()>,
}

/// The connection, or the error.
type ConnectResult = Result<Http2Connection, String>;

/// Counts a request as in flight until it is dropped.
#[derive(Debug)]
struct InFlightGuard(Arc<PooledConnection>);

/// The body of a response. The request is in flight until it ends.
#[derive(Debug)]
struct ResponseBody {
    body: Incoming,
    in_flight: InFlightGuard,
}

// === impl PooledConnection ===

impl PooledConnection {
    pub(super) fn new(address: MemberAddress, options: Arc<ConnectOptions>) -> Self {
        Self {
            address,
            in_flight: AtomicUsize::default(),
            options,
            attempt: Mutex::default(),
            cooldown: Arc::default(),
        }
    }

    /// Whether other addresses are preferred: this one does not respond, or takes long to connect. Also starts a new
    /// attempt to connect after a cooldown, so that no request has to wait for it.
    pub(super) fn is_cooling_down(&self) -> bool {
        let (has_failed, is_active) = {
            let cooldown = self.cooldown.lock();
            (cooldown.was_started(), cooldown.is_active())
        };
        if has_failed && !is_active {
            self.current_attempt();
        }
        let last = self.attempt.lock();
        // After a failure, only a response proves that the server works again.
        let is_connected = last.as_ref().is_some_and(ConnectAttempt::is_connected);
        is_active || has_failed && !is_connected || last.as_ref().is_some_and(ConnectAttempt::is_slow)
    }

    /// Whether a request can be sent immediately, and is likely to succeed.
    pub(super) fn is_ready(&self) -> bool {
        !self.cooldown.lock().is_active() && self.attempt.lock().as_ref().is_some_and(ConnectAttempt::is_connected)
    }

    /// Returns the connection, if it is established within `max_wait`. If this fails, nothing has been sent.
    pub(super) async fn connection(&self, max_wait: Duration) -> ConnectResult {
        let mut outcome = self.current_attempt();
        let result = timeout(max_wait, outcome.wait_for(Option::is_some)).await;
        let result = result.ok().and_then(Result::ok).and_then(|outcome| outcome.clone());
        result.unwrap_or_else(|| Err(no_connection(&self.address)))
    }

    /// Sends a request, and returns the response once its headers have been received.
    pub(super) async fn send(
        self: Arc<Self>,
        mut connection: Http2Connection,
        request: Request<RequestBody>,
    ) -> Result<Response<Body>, Box<TrySendError<Request<RequestBody>>>> {
        let in_flight = InFlightGuard::new(Arc::clone(&self));
        let response = connection.sender.try_send_request(request).await.map_err(Box::new)?;
        if !connection.has_responded.swap(true, Ordering::Relaxed) {
            *self.cooldown.lock() = Cooldown::default();
        }
        Ok(response.map(|body| Body::new(ResponseBody::new(body, in_flight))))
    }

    /// Returns the result of the last attempt if it is still usable, or starts a new attempt.
    fn current_attempt(&self) -> watch::Receiver<Option<ConnectResult>> {
        let mut last = self.attempt.lock();
        if let Some(attempt) = last.as_ref().filter(|attempt| attempt.is_usable()) {
            return attempt.outcome.clone();
        }
        let (result_sender, outcome) = watch::channel(None);
        let address = self.address.clone();
        let options = Arc::clone(&self.options);
        let cooldown = Arc::clone(&self.cooldown);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let connected = timeout(options.connect_timeout, connect(&address, &options, &cooldown)).await;
            let connected = connected.unwrap_or_else(|_| Err(no_connection(&address)));
            let has_failed = connected.is_err();
            if has_failed {
                start_cooldown(&cooldown);
            }
            result_sender.send_replace(Some(connected));
            if has_failed {
                sleep(FAILURE_REUSE_TIME).await;
            }
        });
        *last = Some(ConnectAttempt {
            began: Instant::now(),
            outcome: outcome.clone(),
            _task: task,
        });
        outcome
    }
}

async fn connect(address: &MemberAddress, options: &ConnectOptions, cooldown: &Arc<Mutex<Cooldown>>) -> ConnectResult {
    let unreachable = |problem: String| format!("cannot reach {address}: {problem}");
    let io = options.connector.connect(address).await;
    let io = TokioIo::new(io.map_err(|error| unreachable(error.to_string()))?);
    let mut builder = http2::Builder::new(TokioExecutor::new());
    if let Some(interval) = options.keep_alive {
        builder.timer(TokioTimer::new()).keep_alive_interval(interval);
        builder.keep_alive_timeout(interval);
    }
    let connected = builder.handshake(io).await;
    let (sender, connection) = connected.map_err(|error| unreachable(error.to_string()))?;
    // The task ends when all senders are dropped and all requests have completed, or when the connection breaks. The
    // waiting requests get the error.
    let cooldown = Arc::clone(cooldown);
    let has_responded = Arc::new(AtomicBool::new(false));
    let connected = Http2Connection {
        sender,
        has_responded: Arc::clone(&has_responded),
    };
    TokioExecutor::new().execute(async move {
        let _broken = connection.await;
        if !has_responded.load(Ordering::Relaxed) {
            start_cooldown(&cooldown);
        }
    });
    Ok(connected)
}

/// Starts a cooldown unless one is active: requests without an alternative keep trying, and must not extend it.
fn start_cooldown(cooldown: &Mutex<Cooldown>) {
    let mut cooldown = cooldown.lock();
    if !cooldown.is_active() {
        cooldown.start();
    }
}

fn no_connection(address: &MemberAddress) -> String {
    format!("no connection to {address} in time")
}

// === impl ConnectAttempt ===

impl ConnectAttempt {
    /// Whether the attempt has an open connection, is in progress, or has just failed.
    fn is_usable(&self) -> bool {
        match &*self.outcome.borrow() {
            Some(Ok(connection)) => !connection.sender.is_closed(),
            // The channel closes with the task, which also ends with the runtime.
            Some(Err(_)) | None => self.outcome.has_changed().is_ok(),
        }
    }

    fn is_connected(&self) -> bool {
        matches!(&*self.outcome.borrow(), Some(Ok(connection)) if !connection.sender.is_closed())
    }

    fn is_slow(&self) -> bool {
        self.began.elapsed() >= FAST_CONNECT_TIMEOUT && self.outcome.borrow().is_none()
    }
}

// === impl InFlightGuard ===

impl InFlightGuard {
    fn new(connection: Arc<PooledConnection>) -> Self {
        connection.in_flight.fetch_add(1, Ordering::Relaxed);
        Self(connection)
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

// === impl ResponseBody ===

impl ResponseBody {
    fn new(body: Incoming, in_flight: InFlightGuard) -> Self {
        Self { body, in_flight }
    }
}

impl HttpBody for ResponseBody {
    type Data = <Incoming as HttpBody>::Data;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Status>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        polled.map_err(|error| response_interrupted(&self.in_flight.0.address, &error))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    use crate::{Connecting, Connector};

    /// Counts attempts to connect, which all fail immediately.
    #[derive(Debug, Default)]
    struct RefusingConnector(AtomicUsize);

    impl Connector for RefusingConnector {
        fn connect(&self, _address: &MemberAddress) -> Connecting {
            self.0.fetch_add(1, Ordering::Relaxed);
            Box::pin(async { Err(io::Error::from(io::ErrorKind::ConnectionRefused)) })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failed_attempt_counts_for_all_requests_for_a_while() {
        let connector = Arc::new(RefusingConnector::default());
        let options = ConnectOptions {
            connector: Arc::clone(&connector) as Arc<dyn Connector>,
            connect_timeout: FAST_CONNECT_TIMEOUT,
            keep_alive: None,
        };
        let pooled = PooledConnection::new("10.0.0.1:80".parse().unwrap(), Arc::new(options));
        for attempts in 1..4 {
            for _ in 0..5 {
                pooled.connection(FAST_CONNECT_TIMEOUT).await.unwrap_err();
            }
            assert_eq!(connector.0.load(Ordering::Relaxed), attempts);
            let mut outcome = pooled.current_attempt();
            outcome.mark_unchanged();
            outcome
                .changed()
                .await
                .expect_err("the attempt reported a second outcome");
        }
    }
}
