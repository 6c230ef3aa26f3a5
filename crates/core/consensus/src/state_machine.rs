//! Adapter between openraft and the replicated state: applies entries, publishes views to readers, and returns outcomes
//! to proposers.

use std::{io, sync::Arc, time::Duration};

use futures::{Stream, TryStreamExt as _};
use openraft::{
    EntryPayload, OptionalSend,
    storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine},
};
use quorate_model::{Epoch, FeatureLevel, LogIndex, Revision, Token};
use quorate_state::{
    EntryPosition, Outcome, State,
    applied_entry::{AppliedEntry, EntryObserver, LeaderChange, MembersChange},
    snapshot::Encoder,
};
use quorate_storage::Log;
use quorate_watch::{AppliedChange, Hub};
use tokio::{
    task::yield_now,
    time::{Instant, sleep_until},
};

use crate::{
    acked_positions::AckedPositions,
    handle::{member_summaries, member_summary},
    log_clock::LogClock,
    runtime,
    snapshot::{self, Snapshot, SnapshotCache, SnapshotData},
    type_config::{
        Applied, EncodedCommand, Entry, LeaderId, LogId, SnapshotMeta, StoredMembership, TypeConfig, leadership,
    },
    view::ViewWriter,
    wall_clock::WallClock,
};

/// Raft with this state machine.
pub(crate) type QuorateRaft = openraft::Raft<TypeConfig, StateMachine>;

/// Maximum number of outcomes that wait until their batch is published: enough to make the cost of a view small, and
/// few enough that the first one does not wait long.
const RESPONSES_MAX: usize = 256;

/// How long entries are applied before readers see them, and before the other tasks of the thread run, such as the task
/// that sends pings. The length of a command does not tell its cost: a few bytes can change ten thousand instances.
const TURN: Duration = Duration::from_millis(2);

/// An entry that takes this long is followed by a pause. A renewal or a read needs several steps of this thread, and a
/// series of long entries would delay each step.
const LONG_ENTRY: Duration = Duration::from_millis(16);

/// The time for those steps.
const PAUSE: Duration = Duration::from_millis(2);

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
    wall_clock: Arc<WallClock>,
    observer: Option<Arc<dyn EntryObserver>>,
    acked_positions: AckedPositions,
    hub: Hub,
    /// Changes that the hub receives as soon as readers see them.
    unpublished: Vec<AppliedChange>,
    /// The end of the pause after a long entry.
    paused_until: Option<Instant>,
    /// Whether the last applied entry is the first one of a leader.
    follows_election: bool,
}

/// The parts that a state machine is built from.
#[derive(Debug)]
pub(crate) struct StateMachineParts {
    pub(crate) views: ViewWriter,
    pub(crate) snapshots: SnapshotCache,
    pub(crate) log: Log,
    pub(crate) log_clock: Arc<LogClock>,
    pub(crate) wall_clock: Arc<WallClock>,
    pub(crate) observer: Option<Arc<dyn EntryObserver>>,
    pub(crate) acked_positions: AckedPositions,
    pub(crate) hub: Hub,
}

/// Writes a snapshot of the state at the time when the builder was created.
#[derive(Debug)]
pub(crate) struct SnapshotBuilder {
    observer: Option<Arc<dyn EntryObserver>>,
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
            wall_clock,
            observer,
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
            wall_clock,
            observer,
            acked_positions,
            hub,
            unpublished: Vec::new(),
            paused_until: None,
            follows_election: false,
        }
    }

    fn apply_entry(&mut self, entry: Entry) -> io::Result<Option<Applied>> {
        let at = LogIndex::new(entry.log_id.index);
        let next = self.last_applied.map_or(0, |last| last.index + 1);
        if at.get() != next {
            let problem = format!("entry {at} cannot be applied: the next entry is {next}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
        }
        let is_election = matches!(entry.payload.content, EntryPayload::Blank);
        // Leaders that were replaced at once have not ended an outage.
        if !std::mem::replace(&mut self.follows_election, is_election) && is_election {
            self.wall_clock.note_election(self.state.wall_ms());
        }
        let expired_tokens = self.state.tokens_expiring_until(entry.payload.wall_ms);
        let stepped_from_ms = self.state.move_wall_time(entry.payload.wall_ms);
        if let Some(from_ms) = stepped_from_ms {
            let to_ms = entry.payload.wall_ms;
            tracing::warn!(
                from_ms,
                to_ms,
                "the time of the log steps back: the clock of a leader was wrong"
            );
        }
        self.observe_cluster_change(&entry, stepped_from_ms, &expired_tokens);
        let outcome = match entry.payload.content {
            EntryPayload::Normal(command) => {
                Some(self.apply_command(at, &entry.log_id.leader_id, &command, stepped_from_ms, expired_tokens)?)
            }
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

    /// The revision that the entry at `index` gets.
    fn revision_at(&self, index: u64) -> Revision {
        let base = self.state.cluster().map_or(Revision::ZERO, |cluster| cluster.base);
        Revision::at(base, LogIndex::new(index))
    }

    /// Describes the next entry to the observer, unless it has a command.
    fn observe_cluster_change(&self, entry: &Entry, stepped_from_ms: Option<u64>, expired_tokens: &[Arc<Token>]) {
        let next = match &entry.payload.content {
            EntryPayload::Normal(_) => return,
            EntryPayload::Blank => None,
            EntryPayload::Membership(next) => Some(next),
        };
        let revision = self.revision_at(entry.log_id.index);
        let Some(observer) = self.observer.as_ref().filter(|it| it.wants(revision)) else {
            return;
        };
        let current = self.membership.membership();
        let leader_id = entry.log_id.leader_id;
        let cause = entry.payload.cause.clone().unwrap_or_default();
        // The first entry of a cluster has no leader.
        let previous = self.last_applied.map(|last| last.leader_id).filter(|id| id.term > 0);
        let leader = (next.is_none() && previous != Some(leader_id)).then(|| LeaderChange {
            leadership: leadership(&leader_id),
            member: member_summary(current, leader_id.node_id),
            previous: previous.and_then(|id| member_summary(current, id.node_id)),
            cause: cause.leader,
        });
        let members = next.map(|next| MembersChange {
            before: member_summaries(current),
            after: member_summaries(next),
            exchange: cause.exchange,
        });
        observer.applied(AppliedEntry {
            revision,
            wall_ms: self.state.wall_ms(),
            stepped_from_ms,
            expired_tokens: expired_tokens.to_vec(),
            follows_restore: entry.log_id.index == 1 && revision.get() > 1,
            token: cause.author.token(&self.state),
            author: cause.author,
            leader: leader.map(Box::new),
            members: members.filter(|it| it.before != it.after).map(Box::new),
            ..AppliedEntry::default()
        });
    }

    fn apply_command(
        &mut self,
        at: LogIndex,
        leader_id: &LeaderId,
        command: &EncodedCommand,
        stepped_from_ms: Option<u64>,
        expired_tokens: Vec<Arc<Token>>,
    ) -> io::Result<Outcome> {
        let position = EntryPosition {
            index: at,
            time: command.stamp(),
            leadership: leadership(leader_id),
        };
        let revision = self.revision_at(at.get());
        let bytes = command.as_bytes();
        let applied = match self.observer.as_ref().filter(|it| it.wants(revision)) {
            None => self.state.apply_with_changes(position, bytes),
            Some(observer) => self
                .state
                .apply_observed(position, bytes)
                .map(|(outcome, keys, entry)| {
                    let changes = entry.changes.clone();
                    observer.applied(AppliedEntry {
                        stepped_from_ms,
                        expired_tokens,
                        ..entry
                    });
                    (outcome, changes, keys)
                }),
        };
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
        let members = || membership.membership().nodes().map(|(id, _)| *id);
        let votes = |id: u64| membership.membership().voter_ids().any(|voter| voter == id);
        self.acked_positions.retain(&members().collect());
        self.wall_clock.set_members(members().map(|id| (id, votes(id))));
        self.membership = membership;
    }

    /// Returns a snapshot builder for the current state.
    pub(crate) async fn builder(&mut self) -> SnapshotBuilder {
        self.get_snapshot_builder().await
    }

    /// Publishes the state to readers, then notifies watchers, then sends the outcomes to their proposers.
    fn publish(&mut self, responses: &mut Vec<PendingResponse>) {
        self.wall_clock.note_applied(self.state.wall_ms());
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
        let mut responses = Vec::new();
        let mut turn_began = Instant::now();
        while let Some((entry, responder)) = entries.try_next().await? {
            if let Some(end) = self.paused_until.take() {
                sleep_until(end).await;
            }
            if turn_began.elapsed() >= TURN {
                self.publish(&mut responses);
                yield_now().await;
                turn_began = Instant::now();
            }
            let started = Instant::now();
            let applied = self.apply_entry(entry)?;
            let is_long = started.elapsed() >= LONG_ENTRY;
            self.store_level(self.state.feature_level()).await?;
            responses.extend(responder.map(|responder| (responder, applied)));
            if is_long || responses.len() >= RESPONSES_MAX {
                self.publish(&mut responses);
            }
            self.paused_until = is_long.then(|| Instant::now() + PAUSE);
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
            observer: self.observer.clone(),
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
        self.wall_clock.note_applied(self.state.wall_ms());
        if let Some(observer) = &self.observer {
            observer.installed(&self.state);
        }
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
        if let Some(observer) = &self.observer {
            observer.flush().await;
        }
        let snapshot = self
            .snapshots
            .build(&self.state, self.last_applied, self.membership.clone())
            .await?;
        // This may be the last reference to a state that an installed snapshot has replaced.
        discard(std::mem::take(&mut self.state));
        Ok(snapshot)
    }
}
