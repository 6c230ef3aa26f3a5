//! The task that runs the watches of a client.

use std::{collections::HashMap, future::pending, sync::Arc, time::Duration};

use quorate_model::{MemberAddress, SessionId, SubscriptionId, limits::SUBSCRIPTIONS_PER_STREAM_MAX};
use quorate_net::Backoff;
use quorate_proto::{
    registry as pb,
    request::watch::{Open, WatchMessage},
};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tonic::Status;

use super::{NewWatch, WatchCommand, WatchOptions, entry::Entry, stream::SubscriptionStream};
use crate::{
    Error,
    rpc::{MemberChannel, RpcClient},
};

mod messages;

pub(crate) use messages::{STALENESS_MAX, rejection, unavailable};

/// The timeout for opening a stream.
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// The first delay after all members have failed. The shortest one is half of it.
const DELAY_MIN: Duration = Duration::from_millis(500);

/// The longest delay while no member responds, so that clients do not overload a recovering cluster.
const DELAY_MAX: Duration = Duration::from_secs(5);

/// The longest delay that a member can request.
pub(crate) const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);

/// A stream that lasted this long and delivered an event does not count as a failure: all members are worth another
/// attempt.
pub(crate) const STABLE_AFTER: Duration = Duration::from_secs(1);

/// Consecutive rounds in which all members reject the stream, or most deny access, before the watches fail.
const REFUSED_ROUNDS_MAX: u32 = 3;

/// Runs the watches of a client until all handles are dropped.
pub(super) struct Task {
    rpc: Arc<RpcClient>,
    options: WatchOptions,
    session: SessionId,
    commands: mpsc::UnboundedReceiver<WatchCommand>,
    /// The watches by token: at most [`SUBSCRIPTIONS_PER_STREAM_MAX`].
    entries: HashMap<u64, Entry>,
    stream: Option<SubscriptionStream>,
    /// The watch of each subscription on the stream.
    subscriptions: HashMap<SubscriptionId, u64>,
    /// Subscriptions that were cancelled but not ended by the member yet, each with the sender that reports the end.
    /// Limited like `subscriptions`.
    unsubscribing: HashMap<SubscriptionId, Option<oneshot::Sender<()>>>,
    last_subscription: u64,
    /// When to check for unresponsive subscriptions.
    check_silence_at: Option<Instant>,
    /// Members that have failed since the last event.
    tried: Vec<MemberAddress>,
    /// Whether any of them may succeed later.
    may_succeed_later: bool,
    /// The errors of those members that have denied access.
    denials: Vec<Error>,
    refused_rounds: u32,
    /// Delays between rounds since the last event.
    backoff: Backoff,
    /// The longest delay that a member has requested in the current round.
    retry_after: Duration,
    /// The end of the delay after all members have failed.
    paused_until: Option<Instant>,
    /// Requests the member list, concurrently with the watches.
    refreshing: JoinSet<()>,
    /// Streams that are being closed.
    closing: JoinSet<()>,
}

// === impl Task ===

impl Task {
    pub(super) fn new(
        rpc: Arc<RpcClient>,
        options: WatchOptions,
        commands: mpsc::UnboundedReceiver<WatchCommand>,
    ) -> Self {
        let session = SessionId::new(rpc.random_id());
        Self {
            rpc,
            options,
            session,
            commands,
            entries: HashMap::new(),
            stream: None,
            subscriptions: HashMap::new(),
            unsubscribing: HashMap::new(),
            last_subscription: 0,
            check_silence_at: None,
            tried: Vec::new(),
            may_succeed_later: false,
            denials: Vec::new(),
            refused_rounds: 0,
            backoff: new_backoff(),
            retry_after: Duration::ZERO,
            paused_until: None,
            refreshing: JoinSet::new(),
            closing: JoinSet::new(),
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            let wake = self.next_wake();
            tokio::select! {
                command = self.commands.recv() => match command {
                    Some(command) => self.handle_command(command),
                    None => break,
                },
                message = next_message(self.stream.as_mut()) => self.handle_message(message).await,
                () = sleep_until_wake(wake) => self.on_wake().await,
                Some(_) = self.closing.join_next() => {}
            }
        }
        while self.closing.join_next().await.is_some() {}
    }

    fn handle_command(&mut self, command: WatchCommand) {
        match command {
            WatchCommand::Add(watch) => self.add(*watch),
            WatchCommand::CheckQueue(token) => self.check_queue(token),
            WatchCommand::Remove { token, done } => self.remove(token, done),
        }
    }

    fn add(&mut self, watch: NewWatch) {
        let token = watch.token;
        let entry = Entry::new(watch);
        if self.entries.len() >= SUBSCRIPTIONS_PER_STREAM_MAX {
            let message = format!(
                "a client can have at most {SUBSCRIPTIONS_PER_STREAM_MAX} watches; watch a prefix or the namespace instead"
            );
            return entry.end(Error::InvalidArgument { message });
        }
        self.entries.insert(token, entry);
        self.subscribe(token);
    }

    /// Starts a subscription for a watch if there is a stream.
    fn subscribe(&mut self, token: u64) {
        if self.stream.is_none() {
            return;
        }
        let message = self.new_subscription(token);
        self.send(message);
    }

    fn new_subscription(&mut self, token: u64) -> Option<WatchMessage> {
        self.last_subscription += 1;
        let id = SubscriptionId::try_from(self.last_subscription).expect("it is at least 1");
        let deadline = Instant::now() + self.silence();
        let message = self.entries.get_mut(&token)?.subscribe(id);
        self.subscriptions.insert(id, token);
        self.check_silence_at.get_or_insert(deadline);
        Some(message)
    }

    fn check_queue(&mut self, token: u64) {
        let Some(entry) = self.entries.get(&token) else {
            return;
        };
        let (position, has_caught_up) = entry.queue().check();
        // Only the member that sent the event can interpret the position.
        if let Some(position) = position.filter(|position| entry.subscription == Some(position.subscription)) {
            self.send(Some(WatchMessage::Acknowledge {
                id: position.subscription,
                revision: position.revision,
            }));
        }
        if has_caught_up {
            self.resubscribe(token);
        }
    }

    /// Resumes a watch after its queue was full, with a new subscription. The old one is cancelled afterwards, so that
    /// propagation barriers always see one of them. If the stream has no space for both, the old one is cancelled
    /// first.
    fn resubscribe(&mut self, token: u64) {
        let previous = self.entries.get(&token).and_then(|entry| entry.subscription);
        let is_full = self.subscriptions.len() >= SUBSCRIPTIONS_PER_STREAM_MAX;
        if let Some(id) = previous.filter(|_| is_full) {
            self.unsubscribe(id, None);
        }
        self.subscribe(token);
        if let Some(id) = previous.filter(|_| !is_full) {
            self.unsubscribe(id, None);
        }
    }

    fn remove(&mut self, token: u64, done: Option<oneshot::Sender<()>>) {
        let Some(entry) = self.entries.remove(&token) else {
            return;
        };
        if self.entries.is_empty() {
            self.close(done);
        } else if let Some(id) = entry.subscription {
            self.unsubscribe(id, done);
        }
    }

    fn unsubscribe(&mut self, id: SubscriptionId, done: Option<oneshot::Sender<()>>) {
        self.subscriptions.remove(&id);
        self.unsubscribing.insert(id, done);
        self.send(Some(WatchMessage::Unsubscribe(id)));
        if self.unsubscribing.len() > SUBSCRIPTIONS_PER_STREAM_MAX {
            self.fail_over(&self.violation_error("the member does not end cancelled subscriptions"));
        }
    }

    /// Closes the stream, because there are no watches. Propagation barriers then need not wait for this client.
    fn close(&mut self, done: Option<oneshot::Sender<()>>) {
        let Some(stream) = self.take_stream() else {
            return;
        };
        self.closing.spawn(async move {
            stream.close().await;
            drop(done);
        });
    }

    fn send(&mut self, message: Option<WatchMessage>) {
        let (Some(stream), Some(message)) = (&self.stream, message) else {
            return;
        };
        if !stream.send(message) {
            self.fail_over(&unavailable("the member does not read messages"));
        }
    }

    /// Returns the longest time without a message.
    fn silence(&self) -> Duration {
        self.options.progress_interval.as_duration() * 5 / 2
    }

    /// Returns the time of the next action.
    fn next_wake(&self) -> Option<Instant> {
        match &self.stream {
            Some(stream) => Some(
                self.check_silence_at
                    .map_or(stream.rebalance_at(), |at| at.min(stream.rebalance_at())),
            ),
            None if self.entries.is_empty() => None,
            None => Some(self.paused_until.unwrap_or_else(Instant::now)),
        }
    }

    async fn on_wake(&mut self) {
        match &self.stream {
            Some(stream) if stream.rebalance_at() <= Instant::now() => self.rebalance(),
            Some(_) => self.check_silence(),
            None => {
                self.paused_until = None;
                self.open().await;
            }
        }
    }

    /// Moves the watches to another random member. Otherwise a restarted member would get hardly any watches.
    fn rebalance(&mut self) {
        if self.has_no_alternative() {
            if let Some(stream) = &mut self.stream {
                stream.postpone_rebalance(&self.rpc);
            }
            return;
        }
        self.tried.clear();
        self.rpc.forget_stream_member();
        drop(self.take_stream());
    }

    /// Whether there is no other member.
    fn has_no_alternative(&self) -> bool {
        let member = self.stream.as_ref().map(|stream| stream.member().address());
        member.is_some_and(|member| self.rpc.all_members_tried(std::slice::from_ref(member)))
    }

    fn check_silence(&mut self) {
        if self
            .stream
            .as_ref()
            .is_some_and(|stream| stream.partial.take_progress())
        {
            self.reset_silence();
        }
        let now = Instant::now();
        let silence = self.silence();
        let on_the_stream = self.entries.values().filter(|entry| entry.subscription.is_some());
        let deadline = on_the_stream.map(|entry| entry.silence_deadline(silence)).min();
        // A subscription without its first message has a longer timeout. After that message the regular one applies.
        self.check_silence_at = deadline.map(|at| at.min(now + silence));
        if deadline.is_some_and(|at| at <= now) {
            self.fail_over(&unavailable("the member does not respond"));
        }
    }

    /// Restarts the timeout of all watches.
    fn reset_silence(&mut self) {
        for entry in self.entries.values_mut() {
            entry.reset_silence();
        }
    }

    /// Opens a stream with all watches.
    async fn open(&mut self) {
        let member = self.rpc.choose_member(&self.tried);
        let open = WatchMessage::Open(Open {
            client: self.options.client_id.clone(),
            session: Some(self.session),
            progress_interval: self.options.progress_interval,
        });
        let mut tokens: Vec<u64> = self.entries.keys().copied().collect();
        tokens.sort_unstable();
        let subscriptions = tokens.into_iter().filter_map(|token| self.new_subscription(token));
        let first: Vec<WatchMessage> = [open].into_iter().chain(subscriptions).collect();
        match SubscriptionStream::open(&self.rpc, Arc::clone(&member), &first, OPEN_TIMEOUT).await {
            Ok(stream) => {
                self.stream = Some(stream);
                // The time until the stream was open does not count.
                self.reset_silence();
            }
            Err(error) => {
                self.take_stream();
                self.record_retry_after(error.retry_after);
                self.record_failure(&member, &error.error);
            }
        }
    }

    /// Abandons the current member, and resumes the watches through another one. The stream is aborted, not closed, so
    /// that propagation barriers wait for this client until it has resumed.
    fn fail_over(&mut self, error: &Error) {
        let Some(stream) = self.take_stream() else {
            return;
        };
        let member = Arc::clone(stream.member());
        if stream.has_received && stream.age() >= STABLE_AFTER {
            self.tried.clear();
        }
        self.rpc.stream_failed(&member);
        self.record_failure(&member, error);
    }

    /// Takes the stream, and clears its state.
    fn take_stream(&mut self) -> Option<SubscriptionStream> {
        self.subscriptions.clear();
        self.unsubscribing.clear();
        self.check_silence_at = None;
        for entry in self.entries.values_mut() {
            entry.subscription = None;
        }
        self.stream.take()
    }

    /// Records the delay that a member has requested.
    fn record_retry_after(&mut self, retry_after: Duration) {
        self.retry_after = self.retry_after.max(retry_after).min(RETRY_AFTER_MAX);
    }

    /// Records that a member failed. Starts a delay once all members have failed.
    fn record_failure(&mut self, member: &MemberChannel, error: &Error) {
        if self.tried.is_empty() {
            self.denials.clear();
        }
        self.tried.push(member.address().clone());
        if let Error::AccessDenied { .. } = error {
            self.denials.push(error.clone());
        }
        self.may_succeed_later |= match error {
            Error::Refused { .. } | Error::AccessDenied { .. } | Error::WrongCluster { .. } => false,
            Error::InvalidArgument { .. }
            | Error::BelowMinimum { .. }
            | Error::Unavailable { .. }
            | Error::Deadline { .. }
            | Error::OutcomeUnknown { .. }
            | Error::SessionLost { .. }
            | Error::BadAnswer { .. } => true,
        };
        if !self.rpc.all_members_tried(&self.tried) {
            return;
        }
        // A member that is down or cut off must not hide that a majority denies access.
        let denial = self
            .denials
            .last()
            .filter(|_| self.denials.len() * 2 > self.tried.len());
        self.refused_rounds = if self.may_succeed_later && denial.is_none() {
            0
        } else {
            self.refused_rounds + 1
        };
        if self.refused_rounds >= REFUSED_ROUNDS_MAX {
            for (_, entry) in self.entries.drain() {
                entry.end(denial.unwrap_or(error).clone());
            }
            self.refused_rounds = 0;
        }
        let delay = self.rpc.retry_delay(&mut self.backoff).max(self.retry_after);
        self.paused_until = Some(Instant::now() + delay);
        self.retry_after = Duration::ZERO;
        self.tried.clear();
        self.may_succeed_later = false;
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        let error = unavailable("the runtime of the watch has ended");
        for entry in self.entries.values() {
            entry.end(error.clone());
        }
        // Commands sent from now on fail. Those already sent are drained below.
        self.commands.close();
        while let Ok(command) = self.commands.try_recv() {
            if let WatchCommand::Add(watch) = command {
                watch.queue.end(error.clone());
            }
        }
    }
}

pub(crate) fn new_backoff() -> Backoff {
    Backoff::new(DELAY_MIN, DELAY_MAX)
}

async fn next_message(stream: Option<&mut SubscriptionStream>) -> Result<Option<pb::WatchResponse>, Status> {
    match stream {
        Some(stream) => stream.next().await,
        None => pending().await,
    }
}

async fn sleep_until_wake(wake: Option<Instant>) {
    match wake {
        Some(wake) => sleep_until(wake).await,
        None => pending().await,
    }
}
