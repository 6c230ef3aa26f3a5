//! Request bodies: limits for their length, their time, and the memory of all of them.
//!
//! A long body takes memory twice: while it arrives, and when it is decoded. Unary requests wait for both. Streams and
//! renewals never wait: they use a limit of their own, and are rejected beyond it.

use std::{sync::Arc, time::Duration};

use axum::body::{Body, HttpBody as _};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use quorate_model::limits;
use quorate_registry::{Admission, CallerKey, CallerLimit, FairQueue, LimitReports, Share, Shares};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout, timeout_at},
};

use crate::{Call, Class, Error, Reason};

/// Bodies up to this length are read without waiting. Most instances are far smaller, and a thousand of these bodies
/// take no more memory than eight of the longest.
pub const SMALL_BODY_LEN_MAX: usize = 8 << 10;

/// The same for the memory of a decoded request. A typical registration takes a tenth of it.
pub(crate) const DECODED_SMALL_LEN_MAX: usize = 32 << 10;

/// Bytes of long bodies that have arrived. Further ones wait, and flow control keeps them at their clients.
const RECEIVED_LEN_MAX: usize = 64 << 20;

/// The memory of one decoded request: enough for a batch of 1 MiB with the most endpoints, checks and metadata.
const DECODED_LEN_MAX: usize = 32 << 20;

/// The memory of all decoded requests. The quarter that one caller leaves to others is enough for the longest gRPC
/// request.
const ALL_DECODED_LEN_MAX: usize = 64 << 20;

/// The memory of one request that does not wait: enough for a renewal of 10,000 leases with their loads.
const IMMEDIATE_LEN_MAX: usize = 4 << 20;

/// The memory of all such requests: enough for hundreds of streams with the longest frames of renewals.
const ALL_IMMEDIATE_LEN_MAX: usize = 64 << 20;

/// The time in which a body has to arrive: enough for the longest one over a slow connection of 1 Mbit/s.
const ARRIVAL_TIME_MAX: Duration = Duration::from_secs(10);

/// How much of the body of a refused request is read and dropped.
const DROPPED_LEN_MAX: usize = 16 << 20;

/// The bodies that are being dropped at a time. Each takes no memory beside its connection.
const DROPPED_BODIES_MAX: usize = 1_024;

const ADVICE: &str = "send fewer at a time, or use another member";

/// The memory for the long requests of a member.
#[derive(Debug)]
pub(crate) struct Bodies {
    received: Arc<FairQueue>,
    decoded: Arc<FairQueue>,
    immediate: Arc<Shares>,
}

/// Memory for a request, until it is dropped.
#[derive(Debug)]
pub struct BodyMemory {
    _admission: Option<Admission>,
    _share: Option<Share>,
}

/// The body of an HTTP request, not read yet.
///
/// If it is dropped before its end, the rest is read and discarded. Many clients read an error only after they have
/// sent everything, and would report a broken connection otherwise.
#[derive(Debug)]
pub struct RequestBody {
    /// Absent after its end.
    body: Option<Body>,
    drain: Drain,
}

/// The body of an HTTP request, with its part of the memory limit.
#[derive(Debug, Default)]
pub struct ReadBody {
    bytes: Vec<u8>,
    memory: Option<BodyMemory>,
}

/// Discards the bodies of refused requests.
#[derive(Debug, Clone)]
pub(crate) struct Drain(mpsc::Sender<Body>);

// === impl Bodies ===

impl Bodies {
    pub(crate) fn new(reports: &Arc<LimitReports>) -> Self {
        let immediate = Shares::new(CallerLimit::RequestMemory, ALL_IMMEDIATE_LEN_MAX, Arc::clone(reports));
        Self {
            received: Arc::new(FairQueue::with_reserve(RECEIVED_LEN_MAX)),
            decoded: Arc::new(FairQueue::with_reserve(ALL_DECODED_LEN_MAX)),
            immediate: Arc::new(immediate),
        }
    }

    /// Takes memory for `len` bytes of a body.
    pub(crate) async fn receive(
        &self,
        class: Class,
        caller: CallerKey,
        len: usize,
        time_left: Duration,
    ) -> Result<BodyMemory, Error> {
        self.take(&self.received, class, caller, len, time_left).await
    }

    /// Takes memory for a request that needs `len` bytes when it is decoded.
    pub(crate) async fn decode(
        &self,
        class: Class,
        caller: CallerKey,
        len: usize,
        time_left: Duration,
    ) -> Result<BodyMemory, Error> {
        let len_max = if class == Class::Unary {
            DECODED_LEN_MAX
        } else {
            IMMEDIATE_LEN_MAX
        };
        if len > len_max {
            let mib = len_max >> 20;
            let message =
                format!("the elements of the request need more than {mib} MiB of memory: send fewer per request");
            return Err(Error::new(Reason::RequestTooLarge, message));
        }
        self.take(&self.decoded, class, caller, len, time_left).await
    }

    /// Takes memory for a request that does not wait.
    pub(crate) fn take_now(&self, caller: CallerKey, len: usize) -> Result<BodyMemory, Error> {
        let share = self.immediate.acquire(caller, len);
        Ok(BodyMemory {
            _admission: None,
            _share: Some(share.map_err(|reached| Error::limit_reached(reached, ADVICE))?),
        })
    }

    async fn take(
        &self,
        queue: &Arc<FairQueue>,
        class: Class,
        caller: CallerKey,
        len: usize,
        time_left: Duration,
    ) -> Result<BodyMemory, Error> {
        if class != Class::Unary {
            return self.take_now(caller, len);
        }
        // The rest of the time is enough to execute the request here, or on another member.
        let admission = timeout(time_left * 3 / 4, queue.enter(caller, len)).await;
        Ok(BodyMemory {
            _admission: Some(admission.map_err(|_| Error::limit_reached("large requests", ADVICE))?),
            _share: None,
        })
    }
}

// === impl RequestBody ===

impl RequestBody {
    pub(crate) fn new(body: Body, drain: Drain) -> Self {
        let body = Some(body).filter(|body| !body.is_end_stream());
        Self { body, drain }
    }

    pub(crate) async fn read(mut self, call: &Call) -> Result<ReadBody, Error> {
        let mut read = ReadBody::default();
        let Some(body) = &mut self.body else {
            return Ok(read);
        };
        let declared = body.size_hint().exact();
        let declared = declared.map(|len| usize::try_from(len).unwrap_or(usize::MAX));
        // The deadline of the call would report an unknown outcome for a request that has not begun.
        let time = call.next_step().min(ARRIVAL_TIME_MAX);
        let until = Instant::now() + time;
        loop {
            let len = declared.unwrap_or(read.bytes.len());
            if len > limits::REQUEST_LEN_MAX {
                return Err(too_large());
            }
            if len > SMALL_BODY_LEN_MAX && read.memory.is_none() {
                read.memory = Some(call.receive(declared.unwrap_or(limits::REQUEST_LEN_MAX)).await?);
                read.bytes.reserve_exact(len - read.bytes.len());
            }
            let frame = match timeout_at(until, body.frame()).await {
                Ok(Some(Ok(frame))) => frame,
                ended => {
                    self.body = None;
                    let error = ended.map_err(|_| too_slow(time))?.and_then(Result::err);
                    return error.map_or(Ok(read), |error| Err(incomplete(&error)));
                }
            };
            read.bytes
                .extend_from_slice(frame.data_ref().map_or(&[], Bytes::as_ref));
        }
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(body) = self.body.take() {
            // Beyond the limit, the connection is closed.
            let _full = self.drain.0.try_send(body);
        }
    }
}

fn too_large() -> Error {
    let max = limits::REQUEST_LEN_MAX;
    let message = format!("the body is longer than {max} bytes: send several requests");
    Error::new(Reason::RequestTooLarge, message)
}

fn too_slow(time: Duration) -> Error {
    let message = format!("the body did not arrive within {} s", time.as_secs_f64());
    Error::new(Reason::DeadlineExceeded, message)
}

fn incomplete(error: &axum::Error) -> Error {
    Error::new(Reason::InvalidArgument, format!("the body is incomplete: {error}"))
}

// === impl ReadBody ===

impl ReadBody {
    /// The content.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

// === impl Drain ===

impl Drain {
    /// Also returns the task that reads the bodies.
    pub(crate) fn new() -> (Self, impl Future<Output = ()>) {
        let (sender, mut receiver) = mpsc::channel(DROPPED_BODIES_MAX);
        let bodies = stream::poll_fn(move |context| receiver.poll_recv(context));
        let draining = bodies
            .chain(stream::pending())
            .for_each_concurrent(DROPPED_BODIES_MAX, |body| async {
                let _too_slow = timeout(ARRIVAL_TIME_MAX, discard(body)).await;
            });
        (Self(sender), draining)
    }
}

async fn discard(mut body: Body) {
    let mut dropped = 0;
    while dropped < DROPPED_LEN_MAX
        && let Some(Ok(frame)) = body.frame().await
    {
        dropped += frame.data_ref().map_or(0, Bytes::len);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const MIB: usize = 1 << 20;
    const TIME: Duration = Duration::from_secs(10);
    const FLOOD: CallerKey = CallerKey::Unknown;
    const OTHER: CallerKey = CallerKey::Administrator;

    /// Takes memory for bodies of 1 MiB as long as that needs no waiting.
    fn receive_all(bodies: &Bodies, class: Class) -> Vec<BodyMemory> {
        std::iter::from_fn(|| bodies.receive(class, FLOOD, MIB, TIME).now_or_never()?.ok()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_bodies_of_one_caller_delay_neither_other_callers_nor_renewals() {
        let bodies = Bodies::new(&Arc::default());
        let stalled = [Class::Unary, Class::Stream].map(|class| receive_all(&bodies, class));
        assert_eq!(stalled.each_ref().map(Vec::len), [48, 48]);
        for class in [Class::Unary, Class::Renewal] {
            let received = bodies.receive(class, OTHER, MIB, TIME).now_or_never();
            received.expect("it does not wait").unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn long_request_is_rejected_with_time_left_for_another_member() {
        let bodies = Bodies::new(&Arc::default());
        let held = bodies.decode(Class::Unary, FLOOD, DECODED_LEN_MAX, TIME).await.unwrap();
        let started = Instant::now();
        let error = bodies.decode(Class::Unary, FLOOD, 20 * MIB, TIME).await.unwrap_err();
        assert_eq!((error.reason(), started.elapsed()), (Reason::Overloaded, TIME * 3 / 4));
        drop(held);
        bodies.decode(Class::Unary, FLOOD, 20 * MIB, TIME).await.unwrap();
    }

    #[tokio::test]
    async fn request_that_would_take_too_much_memory_is_rejected() {
        let bodies = Bodies::new(&Arc::default());
        for (class, len_max) in [(Class::Unary, DECODED_LEN_MAX), (Class::Renewal, IMMEDIATE_LEN_MAX)] {
            bodies.decode(class, FLOOD, len_max, TIME).await.unwrap();
            let error = bodies.decode(class, FLOOD, len_max + 1, TIME).await.unwrap_err();
            assert_eq!(error.reason(), Reason::RequestTooLarge);
        }
    }
}
