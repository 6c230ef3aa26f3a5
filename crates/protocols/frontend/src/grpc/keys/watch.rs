//! The stream of a client that watches keys.

use std::time::Duration;

use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use quorate_gateway::{Call, ClientConnection};
use quorate_model::{Epoch, ResetReason, Revision};
use quorate_proto::{
    registry::{
        self as pb,
        watch_keys_request::Request as Message,
        watch_keys_response::{Part, Update},
    },
    request::WatchKeys,
    status::Reason,
};
use quorate_registry::{KeyWatch, KeyWatchUpdate, Watcher};
use quorate_watch::KeyPart;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status, Streaming};

use crate::grpc::{
    Limits,
    admission::accept_call,
    error::status,
    response,
    streaming::Responses,
    watches::{member_cut_off, member_stopping, requests, reset_reason, stream_permit},
};

/// The path of the method.
pub(in crate::grpc) const PATH: &str = "/quorate.registry.v1.Keys/WatchKeys";

type Requests = BoxStream<'static, Result<pb::WatchKeysRequest, Status>>;

/// A stream, after its first message.
struct ClientStream {
    call: Call,
    requests: Requests,
    /// Whether the stream ends when the client half-closes it.
    has_session: bool,
    is_half_closed: bool,
    watch: KeyWatch,
    cut_off: CancellationToken,
    stopping: CancellationToken,
}

/// The responses to the requests of a client. They end when the client closes the stream, or at `stopping`.
pub(in crate::grpc) fn responses(
    request: Request<Streaming<pb::WatchKeysRequest>>,
    limits: Limits,
    stopping: CancellationToken,
) -> Result<Responses<pb::WatchKeysResponse>, Status> {
    let permit = stream_permit(request.extensions().get::<ClientConnection>(), limits)?;
    let (call, messages) = accept_call(request);
    let requests = requests(messages, limits.watch_open_timeout, permit);
    // Boxed, so that its memory is freed once the stream is open.
    let opened = stream::once(Box::pin(open(call, requests, stopping)));
    let updates = opened.map_ok(|(first, stream)| {
        // Boxed, because it is moved for each message.
        stream::iter([Ok(first)]).chain(stream::try_unfold(Box::new(stream), ClientStream::next))
    });
    let messages = updates
        .try_flatten()
        .map_ok(|update| pb::WatchKeysResponse { update: Some(update) });
    Ok(messages.boxed())
}

async fn open(
    call: Call,
    mut requests: Requests,
    stopping: CancellationToken,
) -> Result<(Update, ClientStream), Status> {
    let first = stopping.run_until_cancelled(requests.next()).await;
    let first = first.ok_or_else(member_stopping)?.transpose()?;
    let Some(Message::Start(start)) = first.and_then(|first| first.request) else {
        return Err(Reason::InvalidArgument.status("the first message of the stream must be start"));
    };
    let WatchKeys { scope, from, open } = start.try_into()?;
    let has_session = open.session.is_some();
    let watcher = Watcher {
        client: open.client,
        session: open.session,
        address: call.address().map_or_default(|address| address.to_string()),
    };
    let watch_requests = call.registry().watches();
    let opened = watch_requests.watch_keys((watcher, open.progress_interval.as_duration()), scope, from);
    let opened = stopping.run_until_cancelled(opened).await.ok_or_else(member_stopping)?;
    let (header, watch) = opened.map_err(status)?;
    let header = Some(response::header(header));
    let stream = ClientStream {
        cut_off: call.registry().watches().cut_off(),
        call,
        requests,
        has_session,
        is_half_closed: false,
        watch,
        stopping,
    };
    Ok((Update::Opened(pb::watch_response::Opened { header }), stream))
}

impl ClientStream {
    async fn next(mut self: Box<Self>) -> Result<Option<(Update, Box<Self>)>, Status> {
        loop {
            // Yields after a while, even if the client sends many requests, or reads a large state.
            tokio::task::consume_budget().await;
            let request = tokio::select! {
                biased;
                () = self.stopping.cancelled() => return Err(member_stopping()),
                () = self.cut_off.cancelled() => return Err(member_cut_off()),
                request = self.requests.next(), if !self.is_half_closed => request.transpose()?,
                update = self.watch.next() => {
                    match update.map_err(status)? {
                        KeyWatchUpdate::Part(part) => {
                            let update = part_to_wire(&part);
                            let len = update.encoded_len();
                            if self.call.has_stream_memory(len) {
                                return Ok(Some((update, self)));
                            }
                            // The update has a copy of each key, which no limit would count during the wait.
                            drop(update);
                            self.call.wait_for_stream_memory(len).await?;
                            return Ok(Some((part_to_wire(&part), self)));
                        }
                        KeyWatchUpdate::Progress { epoch, revision, staleness } => {
                            return Ok(Some((progress_to_wire(epoch, revision, staleness), self)));
                        }
                        KeyWatchUpdate::NeedsLargeState(reason) => self = self.load_state(reason).await?,
                    }
                    continue;
                }
            };
            match request.map(|request| request.request) {
                Some(Some(Message::Acknowledge(revision))) => self.acknowledge(Revision::new(revision))?,
                Some(Some(Message::Start(_)) | None) => {
                    return Err(Reason::InvalidArgument.status("only acknowledgements may follow the first message"));
                }
                None if self.has_session => {
                    self.watch.close();
                    return Ok(None);
                }
                None => {
                    self.is_half_closed = true;
                    self.watch.continue_one_way();
                }
            }
        }
    }

    /// Collects the keys on another thread, so that no number of watches delays renewals.
    async fn load_state(self: Box<Self>, reason: ResetReason) -> Result<Box<Self>, Status> {
        self.call.next_step();
        let worker = self.call.worker().await?;
        let loaded = worker.run(move || self.watch.load_state(reason).map(|()| self));
        loaded.await?.map_err(status)
    }

    fn acknowledge(&self, revision: Revision) -> Result<(), Status> {
        self.watch.acknowledge(revision).map_err(|not_sent| {
            Reason::InvalidArgument.status(format!(
                "revision {revision} was acknowledged, but the last sent one is {}: acknowledge received revisions only",
                not_sent.sent
            ))
        })
    }
}

fn part_to_wire(part: &KeyPart) -> Update {
    let message = Part {
        epoch: part.epoch.get(),
        revision: part.revision.get(),
        part: part.number,
        more: part.has_more,
        entries: part.versions.iter().map(Into::into).collect(),
        reason: part.reset.map_or_default(reset_reason).into(),
    };
    match part.reset {
        Some(_) => Update::Reset(message),
        None => Update::Batch(message),
    }
}

fn progress_to_wire(epoch: Epoch, revision: Revision, staleness: Option<Duration>) -> Update {
    Update::Progress(pb::Progress {
        epoch: epoch.get(),
        revision: revision.get(),
        staleness_ms: staleness.map(response::ms),
    })
}
