//! An admitted request.

use std::{
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::body::Body;
use bytes::Bytes;
use http::HeaderMap;
use parking_lot::{Mutex, MutexGuard};
use quorate_model::{Consistency, Revision};
use quorate_registry::{CallerKey, CallerRegistry, Share, TaskPolicy};
use tokio::{sync::oneshot, task::yield_now, time::Instant};
use tracing::{Instrument as _, Span};

use crate::{
    BodyMemory, Class, Error, Failure, Operation, ReadBody, RequestBody, Requirement, UnreadResponses, Worker,
    bodies::DECODED_SMALL_LEN_MAX, deadline::Deadline, gateway::Shared, request_metrics::RequestMetrics,
    turns::Account,
};

/// The time after which the response to a write no longer waits for a member that lags behind.
const APPLY_MAX: Duration = Duration::from_secs(3);

/// A request that takes this memory when it is decoded is parsed within some milliseconds.
const DECODED_SHORT_LEN_MAX: usize = 1 << 20;

/// An admitted request. Cheap to clone.
///
/// It is all that a front end has of the member: the registry with the permissions of the caller, the deadline, and
/// the caller's part of each limit. The front end passes its handler to [`Call::run`], and asks the call before it
/// takes memory for a body, does long work, waits for a change, or hands a long response to the connection.
#[derive(Debug, Clone)]
pub struct Call(Arc<Parts>);

#[derive(Debug)]
struct Parts {
    gateway: Arc<Shared>,
    record: Record,
    deadline: Deadline,
    registry: CallerRegistry,
    account: Account,
    address: Option<SocketAddr>,
    is_enforced: bool,
    /// Set while the handler waits for a change. It takes no part in turns then.
    is_blocked: AtomicBool,
    held: Mutex<Held>,
}

/// What a request occupies until its handler has finished.
#[derive(Debug, Default)]
struct Held {
    /// Its place among the requests in progress, or among the blocking ones once it has waited for a change.
    share: Option<Share>,
    decoded: Option<BodyMemory>,
    is_parsed_by_worker: bool,
    /// How long it has waited for changes.
    blocked_for: Option<Duration>,
}

/// The result of the checks at the arrival of a request.
pub(crate) struct Admitted {
    pub(crate) registry: CallerRegistry,
    /// The caller to which limits apply.
    pub(crate) caller: CallerKey,
    pub(crate) address: Option<SocketAddr>,
    pub(crate) is_enforced: bool,
    pub(crate) share: Share,
}

/// The entry of a request in metrics, traces and the log.
#[derive(Debug)]
pub(crate) struct Record {
    operation: Operation,
    arrived: Instant,
    /// Taken at the end, so that a stream that retains its call does not prolong the span.
    span: Mutex<Span>,
}

// === impl Call ===

impl Call {
    pub(crate) fn new(gateway: Arc<Shared>, record: Record, deadline: Deadline, admitted: Admitted) -> Self {
        let held = Held {
            share: Some(admitted.share),
            ..Held::default()
        };
        Self(Arc::new(Parts {
            account: Account {
                caller: admitted.caller,
                is_urgent: record.operation.class.is_urgent(),
            },
            registry: admitted.registry,
            address: admitted.address,
            is_enforced: admitted.is_enforced,
            is_blocked: AtomicBool::new(false),
            held: Mutex::new(held),
            gateway,
            record,
            deadline,
        }))
    }

    /// The registry with the permissions of the caller.
    pub fn registry(&self) -> &CallerRegistry {
        &self.0.registry
    }

    /// The caller to which limits apply.
    pub fn caller(&self) -> CallerKey {
        self.0.account.caller
    }

    /// The address of the client, also behind a trusted proxy.
    pub fn address(&self) -> Option<SocketAddr> {
        self.0.address
    }

    /// Whether access is enforced, and the caller has no valid token. Only an operation that requires nothing admits it.
    pub fn lacks_token(&self) -> bool {
        self.0.is_enforced && !crate::gateway::has_valid_token(self.registry())
    }

    /// Runs the handler of the request in the turns of its caller and until its deadline, and counts the result.
    pub async fn run<T, E: Failure>(&self, handler: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let parts = &*self.0;
        let handler = pin!(handler.instrument(parts.record.span()));
        let in_turns = pin!(parts.gateway.turns.run(parts.account, &parts.is_blocked, handler));
        let result = parts.deadline.limit(parts.record.operation.effect, in_turns).await;
        let result = result.unwrap_or_else(|error| Err(error.into()));
        let blocked_for = std::mem::take(&mut *self.held()).blocked_for.unwrap_or_default();
        let failure = result.as_ref().err().map(Failure::word);
        parts.record.finish(&parts.gateway.metrics, blocked_for, failure);
        result
    }

    /// The time for an operation of the registry.
    pub fn time_left(&self) -> Duration {
        self.0.deadline.time_left()
    }

    /// Begins the next step of a request that has several, and returns its time. Each has the time limit of a request.
    pub fn next_step(&self) -> Duration {
        self.0.deadline.restart()
    }

    /// Adds the time for which a write waits for its propagation. Returns the time for both.
    pub fn allow_propagation(&self, wait: Duration) -> Duration {
        self.0.deadline.allow_propagation(wait)
    }

    /// Waits until this member has applied a write, so that clients read what they have just written.
    pub async fn wait_applied(&self, revision: Revision) {
        self.0.deadline.allow(APPLY_MAX);
        self.0.gateway.registry.wait_applied(revision, APPLY_MAX).await;
    }

    /// Refuses the request for a rule of a front end, and records that in the audit. `target` is what it needed.
    pub async fn refuse(&self, target: &str, problem: String) -> Error {
        let error = quorate_registry::Error::Forbidden { problem };
        self.registry().refuse(target, error, self.time_left()).await.into()
    }

    /// Reads the body of an HTTP request.
    pub async fn read(&self, body: RequestBody) -> Result<ReadBody, Error> {
        let read = body.read(self).await;
        self.next_step();
        read
    }

    /// Takes memory for a long body while it arrives. Refuses a caller that has no rule for the operation.
    pub async fn receive(&self, len: usize) -> Result<BodyMemory, Error> {
        let operation = self.0.record.operation;
        if let (true, Requirement::Keys(action)) = (self.0.is_enforced, operation.requirement) {
            self.registry().authorize_keys(action, self.time_left()).await?;
        } else if self.0.is_enforced && operation.requirement == Requirement::Mirror {
            self.registry().mirrors().authorize_mirror(self.time_left()).await?;
        } else if self.0.is_enforced {
            let permission = operation.permission_for_long_body();
            let authorized = self
                .registry()
                .authorize(permission, Consistency::Stale, self.time_left());
            authorized.await?;
        }
        let bodies = &self.0.gateway.bodies;
        bodies
            .receive(operation.class, self.caller(), len, self.time_left())
            .await
    }

    /// Takes `memory` bytes for the decoded form of the request, until its handler has finished.
    pub async fn decode(&self, memory: usize) -> Result<(), Error> {
        if memory <= DECODED_SMALL_LEN_MAX || self.held().decoded.is_some() {
            return Ok(());
        }
        let bodies = &self.0.gateway.bodies;
        let class = self.0.record.operation.class;
        let decoded = bodies.decode(class, self.caller(), memory, self.time_left()).await?;
        let mut held = self.held();
        held.decoded = Some(decoded);
        // Streams and renewals never wait, and have a lower limit instead.
        held.is_parsed_by_worker = class == Class::Unary && memory > DECODED_SHORT_LEN_MAX;
        Ok(())
    }

    /// Runs a step that parses the request. A worker runs the step if [`Call::decode`] has taken much memory.
    pub async fn parse<T: Send + 'static>(&self, step: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
        if !self.held().is_parsed_by_worker {
            return Ok(step());
        }
        let worker = Box::pin(self.0.gateway.parsers.enter(self.caller(), self.time_left())).await?;
        worker.run(step).await
    }

    /// Waits for a worker that translates a long response to JSON.
    pub async fn encoder(&self) -> Result<Worker, Error> {
        self.0.gateway.encoders.enter(self.caller(), self.time_left()).await
    }

    /// Takes `memory` bytes for a part of a request that a stream retains, without waiting. None if that is nothing.
    pub fn retain(&self, memory: usize) -> Result<Option<BodyMemory>, Error> {
        let taken = (memory > 0).then(|| self.0.gateway.bodies.take_now(self.caller(), memory));
        taken.transpose()
    }

    /// Waits for a worker, for work whose length depends on the catalog or on the caller.
    pub async fn worker(&self) -> Result<Worker, Error> {
        let worker = self.0.gateway.workers.enter(self.caller(), self.time_left()).await;
        self.next_step();
        worker
    }

    /// Takes places among the requests that wait for a change, at most a quarter of all. A stream without a limit of
    /// its own retains them.
    pub fn blocking_share(&self, places: usize) -> Result<Share, Error> {
        let places = places.min(self.0.gateway.settings.blocking_requests_max.div_ceil(4));
        let share = self.0.gateway.blocking.acquire(self.caller(), places);
        share.map_err(|reached| Error::limit_reached(reached, "wait for fewer changes, or use another member"))
    }

    /// Waits for `change`, which takes at most `wait_max`. The request counts as a blocking one from now on.
    pub async fn block<T>(&self, wait_max: Duration, change: impl Future<Output = T>) -> Result<T, Error> {
        if self.held().blocked_for.is_none() {
            let share = self.blocking_share(1)?;
            self.held().share = Some(share);
        }
        let started = Instant::now();
        self.0.deadline.allow(wait_max + crate::TIME_LIMIT_DEFAULT);
        self.0.is_blocked.store(true, Ordering::Relaxed);
        let changed = tokio::select! {
            changed = change => Ok(changed),
            revoked = self.registry().admin_token_revoked() => Err(revoked.into()),
        };
        self.0.is_blocked.store(false, Ordering::Relaxed);
        *self.held().blocked_for.get_or_insert_default() += started.elapsed();
        // The rest of the handler runs in a turn again.
        yield_now().await;
        changed
    }

    /// Deducts processor time outside of the handler from the budget of the caller.
    pub fn charge(&self, time: Duration) {
        self.0.gateway.turns.charge(self.0.account, time);
    }

    /// Waits for a turn of the caller, and deducts `time` in it. For the work of a stream, whose handler has finished.
    pub async fn take_turn(&self, time: Duration) {
        let (call, (done, taken)) = (self.clone(), oneshot::channel());
        // In a task of its own: a round waits for its handlers, and a stream is not polled while its client reads nothing.
        let tasks = self.0.gateway.registry.tasks();
        tasks.spawn_finishing("stream-turn", TaskPolicy::Expendable, async move {
            let parts = &*call.0;
            let turn = pin!(async { call.charge(time) });
            parts.gateway.turns.run(parts.account, &parts.is_blocked, turn).await;
            let _stream_has_ended = done.send(());
        });
        let _is_stopping = taken.await;
    }

    /// The unread responses of the member.
    pub fn unread_responses(&self) -> &Arc<UnreadResponses> {
        &self.0.gateway.unread
    }

    /// The body of a response. A long one counts towards the limit of unread responses until the client has read it.
    pub fn respond(&self, content: impl Into<Bytes>) -> Result<Body, Error> {
        let unread = self.unread_responses();
        unread.body(self.caller(), content.into(), Bytes::new(), false)
    }

    /// The same with content from a cache, which counts once for all responses.
    pub fn respond_shared(&self, content: Bytes) -> Result<Body, Error> {
        self.unread_responses()
            .body(self.caller(), Bytes::new(), content, false)
    }

    /// The same for a message of a stream, which has one at a time.
    #[expect(clippy::missing_panics_doc, reason = "messages of streams are never refused")]
    pub fn stream_message(&self, content: Bytes) -> Body {
        let body = self.unread_responses().body(self.caller(), content, Bytes::new(), true);
        body.expect("messages of streams are never refused")
    }

    /// Whether a stream may encode a message of `len` bytes without a wait.
    pub fn has_stream_memory(&self, len: usize) -> bool {
        self.unread_responses().has_stream_memory(self.caller(), len)
    }

    /// Waits until a stream may encode a message of `len` bytes. Fails if no memory becomes free.
    pub async fn wait_for_stream_memory(&self, len: usize) -> Result<(), Error> {
        self.unread_responses().wait_for_stream_memory(self.caller(), len).await
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.0.held.lock()
    }
}

// === impl Record ===

impl Record {
    /// `headers` may continue a trace of the client.
    pub(crate) fn begin(operation: Operation, headers: Option<&HeaderMap>) -> Self {
        Self {
            operation,
            arrived: Instant::now(),
            span: Mutex::new(quorate_trace::request_span(
                headers.unwrap_or(&HeaderMap::new()),
                operation.name,
            )),
        }
    }

    pub(crate) fn span(&self) -> Span {
        self.span.lock().clone()
    }

    /// `blocked_for` is the time for which the client has asked to wait. It does not count as latency.
    pub(crate) fn finish(&self, metrics: &RequestMetrics, blocked_for: Duration, failure: Option<&'static str>) {
        let mut span = self.span.lock();
        let span = std::mem::replace(&mut *span, Span::none());
        if let Some(word) = failure {
            quorate_trace::record_failure(&span, word);
        }
        let duration = self.arrived.elapsed().saturating_sub(blocked_for);
        metrics.record(self.operation, duration, failure);
        tracing::debug!(
            method = self.operation.name,
            result = failure.unwrap_or("ok"),
            duration_ms = duration.as_millis(),
            "responded"
        );
    }
}
