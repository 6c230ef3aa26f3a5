//! The task that renews leases.

use std::{collections::BTreeMap, future::pending, sync::Arc, time::Duration};

use quorate_model::{LeaseId, MemberAddress};
use quorate_net::Backoff;
use quorate_proto::{registry as pb, status::Reason};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::{
    Denial, LeaseCommand, denial_report,
    schedule::{RenewalBatch, RenewalSchedule},
    stream::{self, FrameResponse, RenewalStream, StreamEnd},
};
use crate::{
    ClusterResponse, Error,
    rpc::{MemberChannel, RpcClient},
};

/// The longest delay after all members have failed. The shortest one is half of it.
const DELAY_MAX_MS: u64 = 500;

/// The delays while members deny access. The longest one is short enough to renew most leases in time once an operator
/// has restored access.
const DENIED_BACKOFF: Backoff = Backoff::new(Duration::from_millis(DELAY_MAX_MS), Duration::from_secs(5));

/// The times for which renewals stay with a member before they join the watches of the client. They grow with each
/// failed move, because a member may serve watches and fail to renew.
const STAY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(600));

/// Renews leases until all handles are dropped.
pub(super) struct Task {
    rpc: Arc<RpcClient>,
    commands: mpsc::UnboundedReceiver<LeaseCommand>,
    schedule: RenewalSchedule,
    stream: Option<RenewalStream>,
    /// The member for the next stream, if the last one has ended without a failure.
    idle_member: Option<Arc<MemberChannel>>,
    /// When the stream may move to the member of the watches. Set when it is first found apart from them.
    stays_until: Option<Instant>,
    stay_backoff: Backoff,
    /// When a stream without watches moves to a random member. Set by the first renewal.
    move_at: Option<Instant>,
    /// Checks that member, concurrently with renewals.
    moving: JoinSet<Option<Arc<MemberChannel>>>,
    /// Frames without a response, by number.
    pending: BTreeMap<u64, PendingFrame>,
    last_frame: u64,
    /// Members that have failed since the last successful renewal.
    tried: Vec<MemberAddress>,
    /// The end of the delay after all members have failed.
    paused_until: Option<Instant>,
    /// Why members deny access, if they do.
    denial: Denial,
    denied_backoff: Backoff,
    /// Requests the member list, concurrently with renewals.
    refreshing: JoinSet<()>,
    /// Reports a denial, concurrently with renewals.
    reporting: JoinSet<()>,
}

/// A frame without a response.
struct PendingFrame {
    leases: Vec<LeaseId>,
    sent_at: Instant,
    deadline: Instant,
}

// === impl Task ===

impl Task {
    pub(super) fn new(rpc: Arc<RpcClient>, commands: mpsc::UnboundedReceiver<LeaseCommand>, denial: Denial) -> Self {
        Self {
            rpc,
            commands,
            schedule: RenewalSchedule::default(),
            stream: None,
            idle_member: None,
            stays_until: None,
            stay_backoff: STAY_BACKOFF,
            move_at: None,
            moving: JoinSet::new(),
            pending: BTreeMap::new(),
            last_frame: 0,
            tried: Vec::new(),
            paused_until: None,
            denial,
            denied_backoff: DENIED_BACKOFF,
            refreshing: JoinSet::new(),
            reporting: JoinSet::new(),
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            let wake = self.next_wake();
            tokio::select! {
                command = self.commands.recv() => match command {
                    Some(command) => self.handle_command(command),
                    None => return,
                },
                response = next_response(self.stream.as_mut()) => self.handle_response(response),
                () = sleep_until_wake(wake) => self.on_wake().await,
            }
        }
    }

    fn handle_command(&mut self, command: LeaseCommand) {
        match command {
            LeaseCommand::Add(new_lease) => self.schedule.add(new_lease),
            LeaseCommand::ReportLoad { lease, token } => self.schedule.load_changed(lease, token, Instant::now()),
            LeaseCommand::Remove { lease, token } => self.schedule.release(lease, token),
        }
        if self.schedule.is_empty() {
            // No stream is needed until there is another lease.
            self.stream = None;
            self.idle_member = None;
            self.pending.clear();
        }
    }

    /// Returns the time of the next timeout or renewal.
    fn next_wake(&self) -> Option<Instant> {
        let expiry = self.pending.values().map(|frame| frame.deadline).min();
        let due = self.schedule.next_due();
        let due = due.map(|due| self.paused_until.map_or(due, |until| until.max(due)));
        [expiry, due].into_iter().flatten().min()
    }

    async fn on_wake(&mut self) {
        let now = Instant::now();
        if self.pending.values().any(|frame| frame.deadline <= now) {
            self.fail_over();
        }
        if self.paused_until.is_some_and(|until| now < until) {
            return;
        }
        if let Some(batch) = self.schedule.take_due(now) {
            self.renew(batch).await;
        }
    }

    async fn renew(&mut self, batch: RenewalBatch) {
        let RenewalBatch {
            leases,
            loads,
            timeout: max_wait,
        } = batch;
        self.last_frame += 1;
        let number = self.last_frame;
        let sent_at = Instant::now();
        let request = stream::renewal_request(number, &leases, &loads);
        let frame = PendingFrame {
            leases,
            sent_at,
            deadline: sent_at + max_wait,
        };
        self.pending.insert(number, frame);
        let is_sent = match &self.stream {
            Some(stream) => stream.send(request),
            None => self.open(request, max_wait).await,
        };
        if !is_sent {
            self.fail_over();
        }
    }

    /// Opens a stream with the first frame. Returns false if it fails.
    async fn open(&mut self, first: pb::KeepAliveRequest, max_wait: Duration) -> bool {
        let same = self.idle_member.take().filter(|member| !member.is_cooling_down());
        let member = same.unwrap_or_else(|| self.rpc.choose_member(&self.tried));
        match RenewalStream::open(&self.rpc, Arc::clone(&member), first, max_wait).await {
            Ok(stream) => {
                self.stream = Some(stream);
                true
            }
            Err(error) => {
                self.record_denial(error);
                self.record_failure(&member);
                false
            }
        }
    }

    fn handle_response(&mut self, response: Result<pb::KeepAliveResponse, StreamEnd>) {
        let Some(member) = self.stream.as_ref().map(|stream| Arc::clone(stream.member())) else {
            return;
        };
        let message = match response {
            Ok(message) => message,
            Err(StreamEnd::Idle) => return self.stream_idled(member),
            Err(StreamEnd::Denied(error)) => return self.handle_refusal(&member, error),
            Err(StreamEnd::Broken) => return self.fail_over(),
        };
        let Ok(ClusterResponse { header, value }) = self.rpc.check_message(&member, message) else {
            return self.fail_over();
        };
        while self.refreshing.try_join_next().is_some() {}
        if self.rpc.record_header(&member, &header) && self.refreshing.is_empty() {
            let rpc = Arc::clone(&self.rpc);
            let member = Arc::clone(&member);
            self.refreshing.spawn(async move { rpc.refresh_members(&member).await });
        }
        let FrameResponse { number, renewed } = value;
        let renewed = match renewed {
            Ok(renewed) => renewed,
            Err(word) => {
                let reason = Reason::from_word(&word).unwrap_or(Reason::NotReady);
                let message = "the member does not renew the leases of this client".to_owned();
                return self.handle_refusal(&member, Error::refused(reason, message));
            }
        };
        let Some(frame) = self.pending.remove(&number) else {
            return;
        };
        let now = Instant::now();
        // Leases that are missing in the response are renewed again.
        self.schedule.retry_now(&frame.leases, now);
        for one in &renewed {
            self.schedule.record_renewal(one, frame.sent_at);
        }
        if renewed.len() < frame.leases.len() {
            return self.fail_over();
        }
        self.tried.clear();
        self.paused_until = None;
        self.denied_backoff.reset();
        self.denial.set(None);
        self.reporting.abort_all();
        self.rpc.stream_succeeded(&member);
        self.join_watches(&member);
    }

    /// Moves to the member of the watches between two renewals, so that the client needs one connection.
    fn join_watches(&mut self, member: &MemberChannel) {
        let Some(other) = self.rpc.join_other_streams(member) else {
            self.stays_until = None;
            self.stay_backoff.reset();
            if member.streams() == 1 && self.pending.is_empty() {
                self.rebalance();
            }
            return;
        };
        let now = Instant::now();
        let until = *self
            .stays_until
            .get_or_insert_with(|| now + self.rpc.retry_delay(&mut self.stay_backoff));
        if until <= now && self.pending.is_empty() {
            self.stream = None;
            self.idle_member = Some(other);
            self.stays_until = None;
        }
    }

    /// Moves to a random member from time to time, as watches do.
    fn rebalance(&mut self) {
        if let Some(Ok(Some(other))) = self.moving.try_join_next() {
            self.stream = None;
            self.idle_member = Some(other);
        }
        if *self.move_at.get_or_insert_with(|| self.rpc.next_move()) <= Instant::now() {
            let rpc = Arc::clone(&self.rpc);
            self.moving.spawn(async move { rpc.move_calls().await });
            self.move_at = None;
        }
    }

    /// Handles a member that responds, but does not renew leases at the moment.
    fn handle_refusal(&mut self, member: &MemberChannel, error: Error) {
        self.stream = None;
        self.record_denial(error);
        self.record_failure(member);
        self.retry_pending();
    }

    /// Records and reports the error if the member denies access.
    fn record_denial(&mut self, error: Error) {
        if error.is_access_denied() {
            self.denial.set(Some(error));
            while self.reporting.try_join_next().is_some() {}
            if self.reporting.is_empty() {
                let secrets = self.schedule.late_secrets(Instant::now());
                self.reporting
                    .spawn(denial_report::report_all(Arc::clone(&self.rpc), secrets));
            }
        }
    }

    /// Handles the end of an idle stream. The next renewal opens another one to the same member. Frames in flight are
    /// sent again immediately.
    fn stream_idled(&mut self, member: Arc<MemberChannel>) {
        self.stream = None;
        self.idle_member = Some(member);
        self.retry_pending();
    }

    /// Abandons the current member, and renews leases in flight through another one.
    fn fail_over(&mut self) {
        if let Some(stream) = self.stream.take() {
            let member = Arc::clone(stream.member());
            self.rpc.stream_failed(&member);
            self.record_failure(&member);
        }
        self.retry_pending();
    }

    /// Makes all leases in flight due immediately.
    fn retry_pending(&mut self) {
        let now = Instant::now();
        for frame in std::mem::take(&mut self.pending).into_values() {
            self.schedule.retry_now(&frame.leases, now);
        }
        self.schedule.mark_late(now);
    }

    /// Records that a member failed to renew leases. Starts a delay once all members have failed.
    fn record_failure(&mut self, member: &MemberChannel) {
        self.tried.push(member.address().clone());
        if self.rpc.all_members_tried(&self.tried) {
            let delay = match self.denial.get() {
                Some(_) => self.rpc.retry_delay(&mut self.denied_backoff),
                None => Duration::from_millis(DELAY_MAX_MS / 2 + self.rpc.random() % (DELAY_MAX_MS / 2)),
            };
            self.paused_until = Some(Instant::now() + delay);
            self.tried.clear();
        }
    }
}

async fn next_response(stream: Option<&mut RenewalStream>) -> Result<pb::KeepAliveResponse, StreamEnd> {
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

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::{Client, testing::MockMembers};

    #[tokio::test]
    async fn renewals_move_when_due_to_a_member_that_has_responded() {
        let mut members = MockMembers::default();
        let (address, member) = members.start(&[]);
        let client = Client::builder().endpoints([address]).build().unwrap();
        let (_sender, commands) = mpsc::unbounded_channel();
        let mut task = Task::new(Arc::clone(&client.rpc), commands, Denial::default());
        task.rebalance();
        assert!(task.moving.is_empty(), "the move is not due");
        task.move_at = Some(Instant::now());
        let moved = async {
            while task.idle_member.is_none() {
                task.rebalance();
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(20), moved).await.unwrap();
        assert_eq!(member.request_count(), 1);
    }
}
