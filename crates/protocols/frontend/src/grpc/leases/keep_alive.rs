//! Streams of lease renewals.

mod slots;

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream, Stream},
};
use quorate_gateway::ClientConnection;
use quorate_model::{Clock, LeaseId, Load};
use quorate_proto::{registry as pb, request::KeepAlive, status::Reason};
use quorate_registry::{CallerKey, CallerRegistry, Error, LimitReports};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{renewed, response, status};
use crate::grpc::Limits;
use slots::{NoSlot, StreamSlot, StreamSlots};

/// The timeout of a frame: that of one renewal attempt with the default TTL.
const FRAME_TIMEOUT: Duration = Duration::from_millis(2_500);

/// Frames that are processed together, if they have arrived together: enough that the cost of a frame with one lease is
/// that of reading and answering it. tokio lets a task receive as many messages before it runs others.
const FRAMES_PER_BATCH_MAX: usize = 128;

/// Leases of the frames that are processed together, unless a single frame has more.
const LEASES_PER_BATCH_MAX: usize = 1_024;

/// Batches of one stream that are processed concurrently. Flow control holds back further frames.
const BATCHES_MAX: usize = 8;

/// Frames are routine after this time without a frame. It is well above the delay of a routine renewal, so that a
/// client that sends each frame after the previous response is delayed only once.
const ROUTINE_AFTER: Duration = Duration::from_millis(750);

/// The responses of a stream.
pub(super) type Responses = BoxStream<'static, KeepAliveResult>;

type Frame = Result<pb::KeepAliveRequest, Status>;
type Frames = Vec<Frame>;
/// The number of a frame, and its leases, each with the load that its holder reports, if any.
type ParsedFrame = (u64, Vec<(LeaseId, Option<Load>)>);
type KeepAliveResult = Result<pb::KeepAliveResponse, Status>;

/// Opens streams, up to the limits.
#[derive(Debug, Clone)]
pub(super) struct KeepAliveStreams {
    slots: Arc<StreamSlots>,
    stopping: CancellationToken,
}

/// The arrival of the last batch of a stream.
#[derive(Debug, Default)]
pub(super) struct Arrivals(Option<Instant>);

// === impl Arrivals ===

impl Arrivals {
    /// Returns whether the batch that arrives now is routine. The first one is not, because it may be a retry.
    pub(super) fn note_batch(&mut self) -> bool {
        let now = Instant::now();
        self.0.replace(now).is_some_and(|last| now >= last + ROUTINE_AFTER)
    }
}

// === impl KeepAliveStreams ===

impl KeepAliveStreams {
    pub(super) fn new(
        limits: Limits,
        clock: Arc<dyn Clock>,
        stopping: CancellationToken,
        reports: Arc<LimitReports>,
    ) -> Self {
        let slots = Arc::new(StreamSlots::new(limits, clock, reports));
        Self { slots, stopping }
    }

    /// Responds to the frames of a stream with `respond`, which gets all that have arrived together. The stream ends if
    /// the client closes it, if no frame arrives for some time, or if this member stops. The client can open another
    /// one, or use another member.
    pub(super) fn open<F>(
        &self,
        caller: CallerKey,
        connection: Option<&ClientConnection>,
        frames: impl Stream<Item = Frame> + Send + Unpin + 'static,
        respond: impl FnMut(Frames) -> F + Send + 'static,
    ) -> Result<Responses, Status>
    where
        F: Future<Output = Vec<KeepAliveResult>> + Send + 'static,
    {
        let slot = self.slots.acquire(caller, connection);
        let slot = slot.map_err(|limit| self.overloaded(limit))?;
        let slot = Arc::new(slot);
        let idle_max = self.slots.limits().keep_alive_idle_max;
        let stopping = self.stopping.clone().cancelled_owned();
        let responses = while_active(frames, Arc::clone(&slot), idle_max)
            .map(respond)
            .buffer_unordered(BATCHES_MAX)
            .flat_map(stream::iter)
            .take_until(stopping);
        Ok(with_slot(slot, responses).boxed())
    }

    fn overloaded(&self, limit: NoSlot) -> Status {
        let limits = self.slots.limits();
        Reason::Overloaded.status(match limit {
            NoSlot::Member => format!(
                "this member has reached its limit of {} renewal streams: use another member",
                limits.keep_alive_streams_max
            ),
            NoSlot::Caller(reached) => format!(
                "this member has reached its limit of {reached}: renew many leases over one stream, or use another member"
            ),
            NoSlot::Connection => format!(
                "this connection has reached its limit of {} renewal streams: renew many leases over one stream, or \
                 open another connection",
                limits.keep_alive_streams_per_connection_max
            ),
        })
    }
}

/// The frames, in batches, while they arrive and the stream has its slot. Ends with an error that contains the reason.
fn while_active(
    frames: impl Stream<Item = Frame> + Unpin,
    slot: Arc<StreamSlot>,
    idle_max: Duration,
) -> impl Stream<Item = Frames> {
    stream::unfold(Some((frames, slot)), move |open| async move {
        let (mut frames, slot) = open?;
        match timeout(idle_max, frames.next()).await {
            Ok(Some(first)) if slot.touch() => {
                let batch = with_arrived(first, &mut frames);
                Some((batch, Some((frames, slot))))
            }
            Ok(None) => None,
            Ok(Some(_)) | Err(_) => Some((vec![Err(idle(idle_max))], None)),
        }
    })
}

/// The first frame, and those after it that have arrived already, up to the limits of a batch.
fn with_arrived(first: Frame, frames: &mut (impl Stream<Item = Frame> + Unpin)) -> Frames {
    let lease_count = |frame: &Frame| frame.as_ref().map_or(0, |frame| frame.lease_ids.len());
    let mut leases = lease_count(&first);
    let mut batch = vec![first];
    while batch.len() < FRAMES_PER_BATCH_MAX
        && leases < LEASES_PER_BATCH_MAX
        && let Some(Some(next)) = frames.next().now_or_never()
    {
        leases += lease_count(&next);
        batch.push(next);
    }
    batch
}

fn idle(idle_max: Duration) -> Status {
    let seconds = idle_max.as_secs();
    Reason::Idle.status(format!(
        "the stream has ended after {seconds} s without a frame: open another one with the next renewal"
    ))
}

/// The stream, with a slot that is released at its end.
fn with_slot<T>(slot: Arc<StreamSlot>, responses: impl Stream<Item = T>) -> impl Stream<Item = T> {
    responses.inspect(move |_| {
        let _held = &slot;
    })
}

/// Renews the leases of all frames at once, and responds to each frame.
///
/// An invalid frame ends the stream, and so does the loss of the caller's token. If a renewal fails for another reason,
/// the responses contain the reason, and the stream continues.
pub(super) async fn renew(registry: CallerRegistry, frames: Frames, is_routine: bool) -> Vec<KeepAliveResult> {
    let mut parsed = Vec::with_capacity(frames.len());
    let mut invalid = None;
    for frame in frames {
        match frame.and_then(|frame| Ok(KeepAlive::try_from(frame)?)) {
            Ok(KeepAlive { frame, leases }) => parsed.push((frame, leases.into_vec())),
            Err(status) => {
                invalid = Some(Err(status));
                break;
            }
        }
    }
    let mut responses = if parsed.is_empty() {
        Vec::new()
    } else {
        renew_all(&registry, parsed, is_routine).await
    };
    responses.extend(invalid);
    responses
}

async fn renew_all(registry: &CallerRegistry, frames: Vec<ParsedFrame>, is_routine: bool) -> Vec<KeepAliveResult> {
    let leases = frames.iter().flat_map(|(_, leases)| leases).copied().collect();
    let response = |header: &pb::ResponseHeader, frame, renewed, failure: &str| {
        Ok(pb::KeepAliveResponse {
            header: Some(header.clone()),
            frame,
            renewed,
            failure: failure.to_owned(),
        })
    };
    match registry
        .leases()
        .renew_leases_paced(leases, is_routine, FRAME_TIMEOUT)
        .await
    {
        Ok(result) => {
            let header = response::header(result.header);
            let mut results = result.value.into_iter().peekable();
            let mut result_of = |lease| results.next_if(|result| result.id == lease).map(renewed);
            let responses = frames.iter().map(|(frame, leases)| {
                let renewed = leases.iter().filter_map(|(lease, _)| result_of(*lease)).collect();
                response(&header, *frame, renewed, "")
            });
            responses.collect()
        }
        Err(error @ (Error::NoToken | Error::Unauthenticated { .. })) => vec![Err(status(error))],
        Err(error) => {
            let header = response::header(registry.status().header);
            let failure = Reason::of(&status(error)).word();
            let responses = frames
                .iter()
                .map(|(frame, _)| response(&header, *frame, Vec::new(), failure));
            responses.collect()
        }
    }
}

#[cfg(test)]
mod tests;
