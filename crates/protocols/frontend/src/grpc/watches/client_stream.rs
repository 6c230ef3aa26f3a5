//! One watch stream: handles the requests of a client, and sends updates.

use std::{
    collections::{BTreeMap, VecDeque},
    future,
    pin::Pin,
    task::{Context, Poll},
};

use futures::{
    StreamExt as _,
    stream::{self, Stream},
};
use prost::Message as _;
use quorate_gateway::{BodyMemory, Call, ClientConnection};
use quorate_model::{Epoch, Revision, SubscriptionId};
use quorate_net::PollGate;
use quorate_proto::{
    convert::InvalidField,
    registry::{self as pb, watch_request as wire},
    request::watch::{Open, Subscribe, WatchMessage},
    status::Reason,
};
use quorate_registry::{Error, WatchStream, WatchUpdate, Watcher};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::{Request, Status, Streaming};

use super::{encode, frame::Frame, requests, state_transfer::StateTransfer, stream_permit};
use crate::grpc::{
    Limits,
    admission::accept_call,
    error::status,
    response,
    streaming::{self, Responses},
};

type Message = Result<pb::WatchRequest, Status>;

/// The memory of a filter for each of its tags and selectors, beside twice its length.
const MEMORY_PER_CONDITION: usize = 128;

/// A stream, after its first message.
struct ClientStream<S> {
    input: Input<S>,
    /// Whether the stream ends when the client half-closes it. Clients that identify themselves rely on that. Others may
    /// send a single request.
    ends_at_half_close: bool,
    watch: WatchStream,
    call: Call,
    /// The memory of the subscriptions that have a filter.
    filters: BTreeMap<SubscriptionId, BodyMemory>,
    /// Frames to be sent: the parts of one batch at most, and short messages.
    frames: VecDeque<Frame>,
    /// The state snapshot that is being sent in parts.
    state_transfer: Option<StateTransfer>,
}

/// The requests of the client, and the events of this member that end the stream. All are far rarer than updates.
struct Input<S> {
    /// Absent after the client has half-closed a stream that continues.
    requests: Option<S>,
    stopping: Pin<Box<WaitForCancellationFutureOwned>>,
    cut_off: Pin<Box<WaitForCancellationFutureOwned>>,
    gate: PollGate,
}

/// The result of a step.
enum Step {
    Continue,
    /// The client has closed the stream.
    Close,
    /// The stream ends with this error.
    Fail(Status),
}

/// The responses to the requests of a client. The stream ends when the client closes it, or this member stops.
pub(in crate::grpc) fn responses(
    request: Request<Streaming<pb::WatchRequest>>,
    limits: Limits,
    stopping: CancellationToken,
) -> Result<Responses<Frame>, Status> {
    let permit = stream_permit(request.extensions().get::<ClientConnection>(), limits)?;
    let (call, messages) = accept_call(request);
    let requests = requests(messages, limits.watch_open_timeout, permit);
    // Boxed, so that its memory is freed once the stream is open.
    let opening = Box::pin(open(call, requests, stopping));
    let frames = stream::once(opening).flat_map(|opened| match opened {
        Ok(Some(stream)) => {
            // Boxed, because it is moved for each frame.
            stream::unfold(Some(Box::new(stream)), |stream| async move { stream?.next().await }).boxed()
        }
        Ok(None) => stream::empty().boxed(),
        Err(status) => stream::iter([Err(status)]).boxed(),
    });
    Ok(frames.boxed())
}

/// Opens the stream with the first message, which may identify the client. Returns none if the client closes it before.
async fn open<S>(call: Call, mut requests: S, stopping: CancellationToken) -> Result<Option<ClientStream<S>>, Status>
where
    S: Stream<Item = Message> + Send + Unpin,
{
    let first = stopping
        .run_until_cancelled(requests.next())
        .await
        .ok_or_else(member_stopping)?;
    let Some(first) = first.transpose()? else {
        return Ok(None);
    };
    let ends_at_half_close = matches!(first.request, Some(wire::Request::Open(_)));
    let (open, first) = match first.request {
        Some(wire::Request::Open(open)) => (Open::try_from(open)?, None),
        Some(_) | None => (Open::default(), Some(first)),
    };
    let Open {
        client,
        session,
        progress_interval,
    } = open;
    let watcher = Watcher {
        client,
        session,
        address: call.address().map_or_default(|address| address.to_string()),
    };
    let (header, mut watch) = call.registry().watches().watch(watcher).map_err(status)?;
    watch.set_progress_interval(progress_interval.as_duration());
    let mut stream = ClientStream {
        input: Input {
            requests: Some(requests),
            stopping: Box::pin(stopping.cancelled_owned()),
            cut_off: Box::pin(call.registry().watches().cut_off().cancelled_owned()),
            gate: PollGate::default(),
        },
        ends_at_half_close,
        watch,
        call,
        filters: BTreeMap::new(),
        frames: VecDeque::from([encode::opened(header)]),
        state_transfer: None,
    };
    if let Some(first) = first
        && let Step::Fail(status) = stream.handle_message(first).await
    {
        return Err(status);
    }
    Ok(Some(stream))
}

fn filter_memory(filter: &pb::WatchFilter) -> usize {
    2 * filter.encoded_len() + MEMORY_PER_CONDITION * (filter.tags.len() + filter.selectors.len())
}

pub(in crate::grpc) fn member_stopping() -> Status {
    Reason::Stopping.status("this member is shutting down: resume at another member from the last received revision")
}

pub(in crate::grpc) fn member_cut_off() -> Status {
    Reason::NoQuorum.status("this member has no contact with a quorum: keep the state, and resume at another member")
}

// === impl Input ===

impl<S: Stream<Item = Message> + Unpin> Input<S> {
    /// The next request; none, once, when the client half-closes the stream; an error when this member ends it.
    fn poll_request(&mut self, cx: &Context<'_>) -> Poll<Option<Message>> {
        self.gate.poll(cx, |cx| {
            if self.stopping.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Some(Err(member_stopping())));
            }
            if self.cut_off.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Some(Err(member_cut_off())));
            }
            let requests = self.requests.as_mut();
            requests.map_or(Poll::Pending, |requests| requests.poll_next_unpin(cx))
        })
    }
}

// === impl ClientStream ===

impl<S: Stream<Item = Message> + Send + Unpin> ClientStream<S> {
    /// Waits for the next frame. Returns the stream as well, unless it ends.
    async fn next(mut self: Box<Self>) -> Option<(Result<Frame, Status>, Option<Box<Self>>)> {
        loop {
            if let Some(frame) = self.frames.pop_front() {
                let len = streaming::Encode::encoded_len(&frame);
                return Some(match self.call.wait_for_stream_memory(len).await {
                    Ok(()) => (Ok(frame), Some(self)),
                    Err(error) => (Err(error.into()), None),
                });
            }
            if self.input.requests.is_none() && !self.watch.has_subscriptions() {
                self.watch.close();
                return None;
            }
            // Yields after a while, even if the client sends many requests.
            tokio::task::consume_budget().await;
            let step = tokio::select! {
                biased;
                // Boxed, because a waiting stream would otherwise have the size of a subscription in progress.
                message = future::poll_fn(|cx| self.input.poll_request(cx)) => Box::pin(self.on_request(message)).await,
                // Other updates wait until the snapshot is sent. Requests do not: the client may unsubscribe.
                () = future::ready(()), if self.state_transfer.is_some() => self.send_part(),
                update = self.watch.next() => self.queue_update(update),
            };
            match step {
                Step::Continue => {}
                Step::Close => {
                    self.watch.close();
                    return None;
                }
                Step::Fail(status) => return Some((Err(status), None)),
            }
        }
    }

    fn send_part(&mut self) -> Step {
        match self.state_transfer.as_mut().and_then(Iterator::next) {
            Some(Ok(part)) => self.frames.push_back(part),
            Some(Err(status)) => return Step::Fail(status),
            None => self.state_transfer = None,
        }
        Step::Continue
    }

    async fn on_request(&mut self, message: Option<Message>) -> Step {
        match message {
            None if self.ends_at_half_close => Step::Close,
            None => {
                self.input.requests = None;
                self.watch.continue_one_way();
                Step::Continue
            }
            Some(Err(status)) => Step::Fail(status),
            Some(Ok(message)) => self.handle_message(message).await,
        }
    }

    /// An invalid subscription ends only that subscription. Any other invalid message ends the stream.
    async fn handle_message(&mut self, message: pb::WatchRequest) -> Step {
        let (subscription_id, memory) = match &message.request {
            Some(wire::Request::Subscribe(subscribe)) => (
                SubscriptionId::try_from(subscribe.subscription_id).ok(),
                subscribe.filter.as_ref().map_or(0, filter_memory),
            ),
            Some(_) | None => (None, 0),
        };
        // The client would attribute `Ended` to the existing subscription.
        if let Some(id) = subscription_id.filter(|id| self.watch.is_subscribed(*id)) {
            return Step::Fail(status(Error::SubscriptionInUse { id }));
        }
        let watch: Result<WatchMessage, InvalidField> = message.try_into();
        match (watch, subscription_id) {
            (Ok(watch), _) => self.handle_request(watch, memory).await,
            (Err(error), Some(id)) => {
                self.frames.push_back(encode::ended(Some(id), Some(&error.into())));
                Step::Continue
            }
            (Err(error), None) => Step::Fail(error.into()),
        }
    }

    async fn handle_request(&mut self, watch: WatchMessage, filter_memory: usize) -> Step {
        match watch {
            WatchMessage::Open(_) => {
                let message = "the stream is open already: only its first message can identify the client";
                return Step::Fail(Reason::InvalidArgument.status(message));
            }
            WatchMessage::Subscribe(subscribe) => self.subscribe(subscribe, filter_memory).await,
            WatchMessage::Unsubscribe(id) => {
                self.watch.unsubscribe(id);
                self.forget(id);
                self.frames.push_back(encode::ended(Some(id), None));
            }
            WatchMessage::Acknowledge { id, revision } => {
                if let Err(not_sent) = self.watch.acknowledge(id, revision) {
                    let message = format!(
                        "revision {revision} of subscription {id} was acknowledged, but the last sent one is {}: \
                         acknowledge received revisions only",
                        not_sent.sent
                    );
                    return Step::Fail(Reason::InvalidArgument.status(message));
                }
            }
            WatchMessage::AskProgress(id) => self.watch.request_progress(id),
        }
        Step::Continue
    }

    async fn subscribe(&mut self, subscribe: Subscribe, filter_memory: usize) {
        let Subscribe {
            id,
            watched,
            from,
            loads,
            mirror,
        } = subscribe;
        let subscribed = match self.call.retain(filter_memory) {
            Ok(memory) => {
                self.filters.extend(memory.map(|memory| (id, memory)));
                let subscribed = self.watch.subscribe(id, watched, from, loads, mirror).await;
                subscribed.map_err(status)
            }
            Err(error) => Err(error.into()),
        };
        if let Err(status) = subscribed {
            self.forget(id);
            self.frames.push_back(encode::ended(Some(id), Some(&status)));
        }
    }

    /// Releases the memory of an ended subscription, and stops sending its snapshot.
    fn forget(&mut self, id: SubscriptionId) {
        self.filters.remove(&id);
        self.state_transfer.take_if(|transfer| transfer.id == id);
    }

    fn queue_update(&mut self, update: WatchUpdate) -> Step {
        match update {
            WatchUpdate::Batch(id, batch) => {
                let frames = encode::batch(self.watch.session(), id, &batch);
                self.frames.extend(frames);
            }
            WatchUpdate::Reset(id, reason, state) => self.state_transfer = Some(StateTransfer::new(id, reason, state)),
            WatchUpdate::Progress {
                id,
                epoch,
                revision,
                staleness,
            } => self.frames.push_back(progress(id, epoch, revision, staleness)),
            WatchUpdate::Loads(id, changes) => self.frames.extend(encode::loads(id, &changes)),
            WatchUpdate::Refused(id, error) => {
                // The rest of its snapshot must not follow.
                self.forget(id);
                self.frames.push_back(encode::ended(Some(id), Some(&status(error))));
            }
            WatchUpdate::Revoked(error) => return Step::Fail(status(error)),
        }
        Step::Continue
    }
}

fn progress(id: SubscriptionId, epoch: Epoch, revision: Revision, staleness: Option<std::time::Duration>) -> Frame {
    let message = pb::Progress {
        epoch: epoch.get(),
        revision: revision.get(),
        staleness_ms: staleness.map(response::ms),
    };
    encode::progress(id, message)
}
