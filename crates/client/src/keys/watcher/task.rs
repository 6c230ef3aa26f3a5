//! The task that runs a watch of keys.
//!
//! It reads its stream regardless of the application: unread messages would use up the window of a connection that also
//! carries renewals. If the application falls behind, the task aborts the stream, and resumes when the queue is empty.

use std::{slice, sync::Arc, time::Duration};

use quorate_model::{
    MemberAddress,
    keys::{KeyScope, KeyVersion},
};
use quorate_net::Backoff;
use quorate_proto::{
    convert::key_range_to_wire,
    registry::{self as pb, watch_keys_request::Start, watch_keys_response::Update as Message},
    request::watch::Open,
    status::{self, Reason},
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};
use tonic::Status;

use super::{KeyEvent, Mark, Update, assembler::Assembler, stream::KeyStream};
use crate::{
    Client, Error,
    revision_tracker::SeenRevision,
    rpc::{MemberChannel, OpenError, RpcClient},
    watch_multiplexer::{
        FIRST_MESSAGE_TIMEOUT_MIN, RETRY_AFTER_MAX, STABLE_AFTER, STALENESS_MAX, new_backoff, rejection, unavailable,
    },
};

/// The weight of unacknowledged updates at which the task stops reading: about their memory in bytes.
const QUEUE_WEIGHT_MAX: u64 = 16 << 20;

/// The highest weight of one update. The application may take its time for a large state without losing the stream.
const UPDATE_WEIGHT_MAX: u64 = QUEUE_WEIGHT_MAX / 2;

/// Runs a watch until it is closed or rejected.
pub(super) struct Task {
    rpc: Arc<RpcClient>,
    /// The first message of each stream, without the position.
    start: Start,
    /// The longest time without a message.
    silence_max: Duration,
    assembler: Assembler,
    updates: mpsc::UnboundedSender<Result<Update, Error>>,
    acknowledged: watch::Receiver<Mark>,
    /// The weight of all updates so far.
    offset: u64,
    round: Round,
    /// Delays between rounds since the last update.
    backoff: Backoff,
    /// Requests the member list, concurrently with the watch.
    refreshing: JoinSet<()>,
}

/// The failures since a stream last worked, or since the last delay.
#[derive(Default)]
struct Round {
    tried: Vec<MemberAddress>,
    /// Whether any of the members may succeed later.
    may_succeed_later: bool,
    /// The longest delay that a member has requested.
    retry_after: Duration,
}

/// Why a stream ended without a failure.
enum End {
    Closed,
    QueueFull,
}

impl Task {
    pub(super) fn new(
        client: &Client,
        scope: KeyScope,
        updates: mpsc::UnboundedSender<Result<Update, Error>>,
        acknowledged: watch::Receiver<Mark>,
    ) -> Self {
        let options = &client.watches.options;
        let open = pb::watch_request::Open::from(Open {
            client: options.client_id.clone(),
            session: None,
            progress_interval: options.progress_interval,
        });
        let (key, prefix) = key_range_to_wire(scope.range.clone());
        Self {
            rpc: Arc::clone(&client.rpc),
            start: Start {
                namespace: scope.namespace.to_string(),
                key,
                prefix,
                from: None,
                client_id: open.client_id,
                session_id: client.rpc.random_id().get(),
                progress_interval_ms: open.progress_interval_ms,
            },
            silence_max: options.progress_interval.as_duration() * 5 / 2,
            assembler: Assembler::new(scope),
            updates,
            acknowledged,
            offset: 0,
            round: Round::default(),
            backoff: new_backoff(),
            refreshing: JoinSet::new(),
        }
    }

    pub(super) async fn run(mut self) {
        // The channel is closed with the watcher.
        while self.acknowledged.has_changed().is_ok() {
            let member = self.rpc.choose_member(&self.round.tried);
            let started = Instant::now();
            let first = self.offset;
            let result = self.watch_at(&member).await;
            if self.offset > first && started.elapsed() >= STABLE_AFTER {
                self.round = Round::default();
                self.backoff = new_backoff();
            }
            match result {
                Ok(End::Closed) => return,
                Ok(End::QueueFull) => {
                    let end = self.offset;
                    let _is_closed = self.acknowledged.wait_for(|mark| mark.offset == end).await.is_err();
                }
                Err(error) => match self.record_failure(&member, &error) {
                    Some(Duration::ZERO) => {}
                    Some(delay) => {
                        let _is_closed = timeout(delay, self.acknowledged.wait_for(|_| false)).await.is_ok();
                    }
                    None => {
                        let _is_closed = self.updates.send(Err(error)).is_err();
                        return;
                    }
                },
            }
        }
    }

    /// Runs one stream.
    async fn watch_at(&mut self, member: &Arc<MemberChannel>) -> Result<End, Error> {
        self.start.from = self.assembler.resume().map(|at| pb::watch_request::subscribe::From {
            epoch: at.epoch.get(),
            revision: at.revision.get(),
        });
        let opened = KeyStream::open(&self.rpc, member, &self.start).await;
        let mut stream = opened.map_err(|OpenError { error, retry_after }| {
            self.round.retry_after = self.round.retry_after.max(retry_after);
            error
        })?;
        let result = self.read(member, &mut stream).await;
        match &result {
            Ok(End::Closed) => stream.close().await,
            Err(error) if !is_rejection(error) => self.rpc.stream_failed(member),
            Ok(End::QueueFull) | Err(_) => {}
        }
        result
    }

    /// Queues the updates of a stream, and sends their acknowledgements.
    async fn read(&mut self, member: &Arc<MemberChannel>, stream: &mut KeyStream) -> Result<End, Error> {
        let opened_at = Instant::now();
        let first = self.offset;
        let mut is_opened = false;
        // The member may have to catch up with the cluster first.
        let mut silent_at = opened_at + self.silence_max.max(FIRST_MESSAGE_TIMEOUT_MIN);
        loop {
            let received = tokio::select! {
                biased;
                changed = self.acknowledged.changed() => {
                    if changed.is_err() {
                        return Ok(End::Closed);
                    }
                    // A member rejects the acknowledgement of a revision that it has not sent.
                    let mark = *self.acknowledged.borrow_and_update();
                    if mark.offset > first {
                        stream.acknowledge(mark.revision);
                    }
                    continue;
                }
                received = stream.next() => received.map_err(|status| self.stream_error(&status))?,
                () = sleep_until(silent_at) => {
                    if !stream.partial.take_progress() {
                        return Err(unavailable("the member does not respond"));
                    }
                    silent_at = Instant::now() + self.silence_max;
                    continue;
                }
            };
            let message = received.ok_or_else(|| unavailable("the member ended the stream"))?;
            silent_at = Instant::now() + self.silence_max;
            let staleness = match message.update {
                Some(Message::Opened(opened)) => {
                    let response = self.rpc.check_message::<_, ()>(member, opened)?;
                    self.rpc.record_header(member, &response.header);
                    if self.rpc.is_left_behind(member, &response.header).await {
                        return Err(unavailable("the member is outdated"));
                    }
                    is_opened = true;
                    None
                }
                Some(_) if !is_opened => return Err(violation(member, "the first message is not a header".to_owned())),
                Some(message) => self
                    .apply(member, message)
                    .map_err(|problem| violation(member, problem))?,
                // An unknown message of a later version.
                None => None,
            };
            let lags = staleness.is_some_and(|it| it > STALENESS_MAX) && opened_at.elapsed() > STALENESS_MAX;
            if lags && !self.rpc.all_members_tried(slice::from_ref(member.address())) {
                return Err(unavailable("the member lags far behind the cluster"));
            }
            if self.offset - self.acknowledged.borrow().offset > QUEUE_WEIGHT_MAX {
                return Ok(End::QueueFull);
            }
            self.refresh_members(member);
        }
    }

    /// Queues the update that a message completes. Returns the staleness of a progress marker.
    fn apply(&mut self, member: &Arc<MemberChannel>, message: Message) -> Result<Option<Duration>, String> {
        let (event, staleness) = match message {
            Message::Reset(part) => (self.assembler.part(part, true)?, None),
            Message::Batch(part) => (self.assembler.part(part, false)?, None),
            Message::Progress(progress) => {
                self.rpc.record_progress(member, progress.staleness_ms);
                let staleness = progress.staleness_ms.map(Duration::from_millis);
                (Some(self.assembler.progress(&progress)?), staleness)
            }
            Message::Opened(_) => (None, None),
        };
        if let Some(event) = event {
            let epoch = event.epoch;
            let revision = event.revision;
            self.rpc.revisions().observe(SeenRevision { epoch, revision });
            self.offset += weight(&event);
            let offset = self.offset;
            let update = Update {
                event,
                current_at: staleness.and_then(|staleness| Instant::now().checked_sub(staleness)),
                mark: Mark { offset, revision },
            };
            let _is_closed = self.updates.send(Ok(update)).is_err();
        }
        Ok(staleness)
    }

    fn stream_error(&mut self, status: &Status) -> Error {
        let retry_after = status::retry_after(status).unwrap_or_default();
        self.round.retry_after = self.round.retry_after.max(retry_after);
        rejection(Reason::of(status), status.message().to_owned())
    }

    fn refresh_members(&mut self, member: &Arc<MemberChannel>) {
        while self.refreshing.try_join_next().is_some() {}
        if self.refreshing.is_empty() && self.rpc.is_refresh_due() {
            let rpc = Arc::clone(&self.rpc);
            let member = Arc::clone(member);
            self.refreshing.spawn(async move { rpc.refresh_members(&member).await });
        }
    }

    /// Records that a member failed. Returns the delay before the next attempt, or `None` if none can succeed.
    fn record_failure(&mut self, member: &MemberChannel, error: &Error) -> Option<Duration> {
        if is_rejection(error) {
            return None;
        }
        self.round.tried.push(member.address().clone());
        self.round.may_succeed_later |= error.is_retryable();
        if !self.rpc.all_members_tried(&self.round.tried) {
            return Some(Duration::ZERO);
        }
        let round = std::mem::take(&mut self.round);
        let delay = self.rpc.retry_delay(&mut self.backoff);
        let delay = delay.max(round.retry_after.min(RETRY_AFTER_MAX));
        round.may_succeed_later.then_some(delay)
    }
}

/// Whether any member would reject the watch.
fn is_rejection(error: &Error) -> bool {
    matches!(error, Error::Refused { .. } | Error::AccessDenied { .. })
}

fn violation(member: &MemberChannel, problem: String) -> Error {
    let endpoint = member.to_string();
    Error::BadAnswer { endpoint, problem }
}

fn weight(event: &KeyEvent) -> u64 {
    let len = size_of::<Update>() + event.changes.iter().map(KeyVersion::size).sum::<usize>();
    UPDATE_WEIGHT_MAX.min(len as u64)
}
