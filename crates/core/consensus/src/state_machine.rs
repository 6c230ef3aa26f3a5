//! Adapter between openraft and the replicated state: applies entries, publishes views to readers, and returns outcomes
//! to proposers.

use std::{io, sync::Arc, time::Duration};

use futures::{Stream, TryStreamExt as _};
use openraft::{
    EntryPayload, OptionalSend,
    storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine},
};
use quorate_model::{Epoch, FeatureLevel, LogIndex};
use quorate_state::{EntryPosition, Outcome, State, snapshot::Encoder};
use quorate_storage::Log;
use quorate_watch::{AppliedChange, Hub};
use tokio::{task::yield_now, time::Instant};

use crate::{
    acked_positions::AckedPositions,
    log_clock::LogClock,
    runtime,
    snapshot::{self, Snapshot, SnapshotCache, SnapshotData},
    type_config::{
        Applied, EncodedCommand, Entry, LeaderId, LogId, SnapshotMeta, StoredMembership, TypeConfig, leadership,
    },
    view::ViewWriter,
};

/// Raft with this state machine.
pub(crate) type QuorateRaft = openraft::Raft<TypeConfig, StateMachine>;

/// Maximum number of outcomes that wait until their batch is published: enough to make the cost of a view small, and
/// few enough that the first one does not wait long.
const RESPONSES_MAX: usize = 256;

/// How long entries are applied before the other tasks of the thread run, such as the task that sends pings. The length
/// of a command does not tell its cost: a few bytes can change ten thousand instances.
const TURN: Duration = Duration::from_millis(2);

/// Applies committed entries to the replicated state.
///
/// # Invariants
/// - Entries are applied in order, without gaps.
/// - Readers see an entry before its proposer receives the outcome.
/// - A command that cannot be decoded stops the node: skipping it would make this member diverge from the others.
#[derive(Debug)]
pub(crate) struct StateMachine {
    state: State,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    views: ViewWriter,
    snapshots: SnapshotCache,
    /// The raft log, which is flushed before a snapshot is installed.
    log: Log,
    /// Feature level of the data directory.
    stored_level: FeatureLevel,
    log_clock: Arc<LogClock>,
    acked_positions: AckedPositions,
    hub: Hub,
    /// Changes that the hub receives as soon as readers see them.
    unpublished: Vec<AppliedChange>,
}

/// The parts that a state machine is built from.
#[derive(Debug)]
pub(crate) struct StateMachineParts {
    pub(crate) views: ViewWriter,
    pub(crate) snapshots: SnapshotCache,
    pub(crate) log: Log,
    pub(crate) log_clock: Arc<LogClock>,
    pub(crate) acked_positions: AckedPositions,
    pub(crate) hub: Hub,
}

/// Writes a snapshot of the state at the time when the builder was created.
#[derive(Debug)]
pub(crate) struct SnapshotBuilder {
    state: State,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    snapshots: SnapshotCache,
}

type PendingResponse = (ApplyResponder<TypeConfig>, Option<Applied>);

// === impl StateMachine ===

impl StateMachine {
    pub(crate) fn new(parts: StateMachineParts) -> Self {
        let StateMachineParts {
            views,
            snapshots,
            log,
            log_clock,
            acked_positions,
            hub,
        } = parts;
        Self {
            state: State::new(),
            last_applied: None,
            membership: StoredMembership::default(),
            views,
            snapshots,
            stored_level: log.feature_level(),
            log,
            log_clock,
            acked_positions,
            hub,
            unpublished: Vec::new(),
        }
    }

    fn apply_entry(&mut self, entry: Entry) -> io::Result<Option<Applied>> {
        let at = LogIndex::new(entry.log_id.index);
        let next = self.last_applied.map_or(0, |last| last.index + 1);
        if at.get() != next {
            let problem = format!("entry {at} cannot be applied: the next entry is {next}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
        }
        let outcome = match entry.payload {
            EntryPayload::Normal(command) => Some(self.apply_command(at, &entry.log_id.leader_id, &command)?),
            EntryPayload::Blank => {
                self.state.advance(at);
                None
            }
            EntryPayload::Membership(membership) => {
                self.state.advance(at);
                self.set_membership(StoredMembership::new(Some(entry.log_id), membership));
                None
            }
        };
        self.last_applied = Some(entry.log_id);
        self.log_clock.applied(&entry.log_id.leader_id, self.state.log_time());
        let revision = self.state.revision();
        Ok(outcome.map(|outcome| Applied { revision, outcome }))
    }

    fn apply_command(&mut self, at: LogIndex, leader_id: &LeaderId, command: &EncodedCommand) -> io::Result<Outcome> {
        let position = EntryPosition {
            index: at,
            time: command.stamp(),
            leadership: leadership(leader_id),
        };
        let applied = self.state.apply_with_changes(position, command.as_bytes());
        let (outcome, changes, keys) = applied.map_err(|error| {
            tracing::error!(log_index = at.get(), %error, "stopping: a committed command cannot be decoded");
            io::Error::new(io::ErrorKind::InvalidData, error)
        })?;
        if !changes.is_empty() {
            self.unpublished
                .push(AppliedChange::Changed(self.state.revision(), changes));
        }
        if keys.has_purged {
            self.unpublished.push(AppliedChange::Purged(self.state.revision()));
        }
        if keys.has_changed_sessions {
            self.unpublished.push(AppliedChange::Sessions(self.state.revision()));
        }
        if !keys.versions.is_empty() {
            self.unpublished
                .push(AppliedChange::Keys(self.state.revision(), keys.versions));
        }
        Ok(outcome)
    }

    /// Raises the feature level of the data directory to that of the state, before the entry is acknowledged.
    async fn store_level(&mut self, level: FeatureLevel) -> io::Result<()> {
        if level > self.stored_level {
            self.log.raise_feature_level(level).await.map_err(io::Error::other)?;
            self.stored_level = level;
        }
        Ok(())
    }

    fn set_membership(&mut self, membership: StoredMembership) {
        let members = membership.membership().nodes().map(|(id, _)| *id);
        self.acked_positions.retain(&members.collect());
        self.membership = membership;
    }

    /// Returns a snapshot builder for the current state.
    pub(crate) async fn builder(&mut self) -> SnapshotBuilder {
        self.get_snapshot_builder().await
    }

    /// Publishes the state to readers, then notifies watchers, then sends the outcomes to their proposers.
    fn publish(&mut self, responses: &mut Vec<PendingResponse>) {
        drop(self.views.publish(self.state.clone()));
        self.notify_watchers();
        for (responder, applied) in responses.drain(..) {
            responder.send(applied);
        }
    }

    /// Sends the changes to the hub. Readers must see them first, so that a client that reads after a notification
    /// finds the change.
    fn notify_watchers(&mut self) {
        let epoch = self.state.cluster().map_or(Epoch::ZERO, |cluster| cluster.epoch);
        let changes = std::mem::take(&mut self.unpublished);
        self.hub.feed(epoch, changes, self.state.revision());
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let (mut responses, mut turn_began) = (Vec::new(), Instant::now());
        while let Some((entry, responder)) = entries.try_next().await? {
            if turn_began.elapsed() >= TURN {
                yield_now().await;
                turn_began = Instant::now();
            }
            let applied = self.apply_entry(entry)?;
            self.store_level(self.state.feature_level()).await?;
            responses.extend(responder.map(|responder| (responder, applied)));
            if responses.len() >= RESPONSES_MAX {
                self.publish(&mut responses);
            }
        }
        self.publish(&mut responses);
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        if !force && self.snapshots.postpone() {
            return None;
        }
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            state: self.state.clone(),
            last_applied: self.last_applied,
            membership: self.membership.clone(),
            snapshots: self.snapshots.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> Result<(), io::Error> {
        // The log first: after a power loss, the snapshot and the truncated log must match, or the node never starts
        // again.
        self.log.flush().await.map_err(io::Error::other)?;
        // An older version must refuse the directory before it contains a snapshot that the version cannot read.
        self.store_level(data.feature_level()).await?;
        let before = std::mem::replace(&mut self.state, self.snapshots.install(meta, data).await?);
        self.store_level(self.state.feature_level()).await?;
        self.last_applied = meta.last_log_id;
        self.set_membership(meta.last_membership.clone());
        let view_before = self.views.publish(self.state.clone());
        discard((before, view_before));
        self.unpublished = vec![AppliedChange::Replaced(self.state.revision())];
        self.notify_watchers();
        tracing::info!(log_index = self.state.applied().get(), "installed a snapshot");
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        self.snapshots.newest().await
    }
}

/// Drops a replaced state in the background. It may share nothing with the new one: dropping a million instances takes
/// a third of a second, in which this thread would send no heartbeat.
fn discard(replaced: impl Send + 'static) {
    // The scheduling of another thread would not depend on the seed.
    if runtime::is_simulated() {
        return drop(replaced);
    }
    drop(tokio::task::spawn_blocking(move || drop(replaced)));
}

// === impl SnapshotBuilder ===

impl SnapshotBuilder {
    /// Returns the state, and an encoder for it with the raft metadata.
    pub(crate) fn into_encoder(self) -> io::Result<(State, Encoder)> {
        let encoder = snapshot::encoder(&self.state, self.last_applied, &self.membership)?;
        Ok((self.state, encoder))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let snapshot = self
            .snapshots
            .build(&self.state, self.last_applied, self.membership.clone())
            .await?;
        // This may be the last reference to a state that an installed snapshot has replaced.
        discard(std::mem::take(&mut self.state));
        Ok(snapshot)
    }
}
