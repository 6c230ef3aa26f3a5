//! Proposes commands: at this member if it leads, or else at the leader, one hop away.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures::FutureExt as _;
use openraft::{ServerState, async_runtime::WatchReceiver as _};
use quorate_model::{LogTime, MemberId, keys::limits::TRANSACTION_LEN_MAX, limits::LOG_ENTRY_LEN_MAX};
use quorate_state::{Command, CommandError};
use quorate_trace::TraceContext;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::Span;

use super::{Consensus, PROPOSED_BYTES_MAX};
use crate::{
    error::ProposeError,
    health::LinkState,
    network::ProposedCommand,
    type_config::{Applied, EncodedCommand},
};

/// Time to wait for the response of a replaced leader. A leader that transferred its leadership responds at once; a
/// leader that hangs never does.
const REPLACED_GRACE: Duration = Duration::from_millis(500);

impl Consensus {
    /// Proposes a command at `leader`, which is this member or one hop away, and returns its outcome.
    pub async fn propose(
        &self,
        leader: MemberId,
        command: Bytes,
        time_left: Duration,
    ) -> Result<Applied, ProposeError> {
        let command = ProposedCommand {
            bytes: command,
            trace: TraceContext::current(),
        };
        let proposed = self.propose_all(leader, vec![command], time_left).await.pop();
        proposed.unwrap_or_else(|| Err(ProposeError::OutcomeUnknown("no outcome was returned".to_owned())))
    }

    /// Proposes commands at `leader`, each as an entry of its own, and returns their outcomes in the same order. The
    /// commands share messages, an append and a sync, but succeed or fail independently.
    pub async fn propose_all(
        &self,
        leader: MemberId,
        commands: Vec<ProposedCommand>,
        time_left: Duration,
    ) -> Vec<Result<Applied, ProposeError>> {
        if leader == self.identity.member_id {
            return self.propose_all_locally(commands, time_left).await;
        }
        let count = commands.len();
        let proposed = self.forward_commands(leader, commands, time_left).await;
        proposed.unwrap_or_else(|error| vec![Err(error); count])
    }

    #[boxed]
    async fn forward_commands(
        &self,
        leader: MemberId,
        commands: Vec<ProposedCommand>,
        time_left: Duration,
    ) -> Result<Vec<Result<Applied, ProposeError>>, ProposeError> {
        let member = self.member(leader).ok_or(ProposeError::NotLeader(None))?;
        // Commands that were not sent can go to the next leader, while lost commands have an unknown outcome.
        if self.health.with_link(leader, |link| link.state()) == Some(LinkState::Down) {
            return Err(ProposeError::NotLeader(None));
        }
        tokio::select! {
            biased;
            proposed = self.peer_channels.propose(leader.get(), &member.info, commands, time_left) => proposed,
            () = self.wait_replaced(leader).then(|()| sleep(REPLACED_GRACE)) => {
                let problem = format!("leader {} was replaced before it responded", member.label());
                Err(ProposeError::OutcomeUnknown(problem))
            }
        }
    }

    #[boxed]
    pub(crate) async fn propose_all_locally(
        &self,
        commands: Vec<ProposedCommand>,
        time_left: Duration,
    ) -> Vec<Result<Applied, ProposeError>> {
        let deadline = Instant::now() + time_left;
        let mut checked = Vec::with_capacity(commands.len());
        for command in &commands {
            checked.push(self.check(&command.bytes, deadline).await);
        }
        let allowed = commands
            .into_iter()
            .zip(&checked)
            .filter(|(_, checked)| checked.is_ok());
        let allowed: Vec<ProposedCommand> = allowed.map(|(command, _)| command).collect();
        let mut written = self.write(allowed, deadline).await.into_iter();
        let mut next = || written.next().expect("there is an outcome for each command");
        let outcomes: Vec<_> = checked
            .into_iter()
            .map(|checked| checked.and_then(|()| next()))
            .collect();
        self.meters.count_failures(&outcomes);
        outcomes
    }

    async fn write(&self, commands: Vec<ProposedCommand>, deadline: Instant) -> Vec<Result<Applied, ProposeError>> {
        let count = commands.len();
        if count == 0 {
            return Vec::new();
        }
        // Raft would refuse the commands only after the sync of the vote.
        if self.is_voting_for_another() {
            let leader = self.leader().filter(|leader| *leader != self.identity.member_id);
            return vec![Err(ProposeError::NotLeader(leader)); count];
        }
        let len = commands.iter().map(|command| command.bytes.len()).sum::<usize>();
        let len = len.min(PROPOSED_BYTES_MAX);
        let permits = self
            .proposed_bytes
            .acquire_many(u32::try_from(len).expect("the limit is some MiB"));
        let Ok(permits) = timeout_at(deadline, permits).await else {
            return vec![Err(ProposeError::TimedOut); count];
        };
        let _permits = permits.expect("the semaphore is never closed");
        // Permits that become free at the deadline were released by callers that timed out: it is too late for these
        // commands too.
        if Instant::now() >= deadline {
            return vec![Err(ProposeError::TimedOut); count];
        }
        let stamp = self.log_time();
        let started = Instant::now();
        let traces = commands.iter().filter_map(|command| command.trace.as_ref());
        let _spans: Vec<Span> = traces.map(TraceContext::commit_span).collect();
        let commands = commands.into_iter();
        let commands = commands.map(|command| EncodedCommand::new(stamp, command.bytes));
        let problem = match timeout_at(deadline, self.rounds.write(commands.collect())).await {
            Ok(Some(written)) => {
                let elapsed = started.elapsed();
                for _ in written.iter().flatten() {
                    self.meters.commits.record(elapsed);
                }
                return written;
            }
            Ok(None) => "raft has stopped",
            Err(_) => "it was not committed in time, but may still be committed",
        };
        vec![Err(ProposeError::OutcomeUnknown(problem.to_owned())); count]
    }

    /// Returns the log time with which this member would stamp a command now. It advances while this member leads; on
    /// any other member it is the highest applied stamp.
    pub fn log_time(&self) -> LogTime {
        let applied = self.view().log_time();
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        match metrics.state {
            ServerState::Leader => self.log_clock.stamp(&metrics.vote.leader_id, applied),
            ServerState::Follower | ServerState::Candidate | ServerState::Learner | ServerState::Shutdown => applied,
        }
    }

    /// Rejects commands that must not reach the log. A member that cannot decode an entry stops, so the leader must be
    /// able to decode each command, from any sender. Commands that make the state grow are rejected while the cluster
    /// is read-only.
    async fn check(&self, command: &Bytes, deadline: Instant) -> Result<(), ProposeError> {
        if self.view().needs_upgrade() && !is_needed_for_upgrade(command) {
            return Err(ProposeError::NotLeader(None));
        }
        if command.len() <= LOG_ENTRY_LEN_MAX
            && self.monitoring().read_only_reason().is_none()
            && Command::is_readable(command)
        {
            return Ok(());
        }
        let decoded = Command::decode_authorized(command);
        let uncounted_len = decoded.as_ref().map_or(0, |(_, access)| access.uncounted_len());
        let len = command.len() - uncounted_len;
        let decoded = decoded.map(|(command, _)| command);
        let len_max = if decoded.as_ref().is_ok_and(Command::is_transaction) {
            TRANSACTION_LEN_MAX
        } else {
            LOG_ENTRY_LEN_MAX
        };
        if len > len_max {
            return Err(ProposeError::Refused(format!(
                "a command of {len} bytes does not fit a log entry"
            )));
        }
        match decoded {
            Ok(command) if command.properties().grows => match self.monitoring().read_only_reason() {
                Some(reason) if !self.is_duplicate(&command, deadline).await => Err(ProposeError::ReadOnly(reason)),
                Some(_) | None => Ok(()),
            },
            // An invalid value is reported as an outcome.
            Ok(_) | Err(CommandError::Invalid(_)) => Ok(()),
            Err(CommandError::Unreadable(error)) => Err(ProposeError::Refused(format!(
                "the leader cannot read the command: {error}"
            ))),
        }
    }

    /// Whether the command was applied before, so that its retained outcome can be returned. Waits until the current
    /// end of the log is applied.
    async fn is_duplicate(&self, command: &Command, deadline: Instant) -> bool {
        let applied = timeout_at(deadline, self.wait_applied(self.status().last_log)).await;
        matches!(applied, Ok(Ok(()))) && self.view().is_retry(command)
    }
}

/// The raise itself, and the commands that remove a lost member.
fn is_needed_for_upgrade(command: &Bytes) -> bool {
    let command = Command::decode_authorized(command).map(|(command, _)| command);
    matches!(
        command,
        Ok(Command::RaiseFeatureLevel { .. } | Command::ClaimMember { .. })
    )
}
