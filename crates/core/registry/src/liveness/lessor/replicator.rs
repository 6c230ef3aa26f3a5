//! Replicates renewals to all members while this one leads, and tracks how much each has stored.
//!
//! One request is in flight for each member, which preserves the order; a failed one is repeated. Messages carry ages,
//! because the clocks of members cannot be compared. A member rejects the messages of leaders before the latest one
//! that has sent to it or queried it. So a majority that stores a renewal also confirms that no later leader has
//! queried it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use quorate_consensus::runtime::sleep_to_tick;
use quorate_model::{Leadership, LeaseId, MemberId};
use quorate_peers::PeerClient;
use quorate_peers::{RenewalReplication, RenewalTable, ReplicationOutcome};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{Shared, promotion::LEASES_PER_PART};

/// The longest time between two messages to a member: without renewals, an empty one is sent. It finds a member that
/// has restarted and needs the table. Below a second, the connection needs no keepalive pings.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(750);

/// The interval at which changes without a notification are found: of the membership, of the completeness of the table,
/// and grants.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long renewals are collected for a learner. No acknowledgement waits for it.
const LEARNER_DELAY: Duration = Duration::from_millis(100);

/// How long a member has to store a message.
const REPLICATE_TIMEOUT: Duration = Duration::from_secs(1);

/// The delay between two attempts with a member that does not respond.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// How long a message waits for as many renewals as the one before had. It costs more than many renewals.
const BATCH_DELAY: Duration = Duration::from_millis(2);

/// After a message with this many renewals, the next one does not wait: the batches behind it may be held back by it.
const BATCH_RENEWALS: u64 = 32;

/// The progress of each member in the renewal log.
#[derive(Debug, Default)]
struct MemberPositions(Mutex<BTreeMap<MemberId, MemberPosition>>);

#[derive(Debug, Default)]
struct MemberPosition {
    /// The member has stored the renewals before this position.
    stored: u64,
    /// Its current sequence of messages reads nothing before this position. It advances with each attempt, so an
    /// unreachable member retains no renewals.
    sequence_start: u64,
}

/// The sequence of messages to one member.
struct MemberStream<'a> {
    shared: &'a Shared,
    positions: &'a MemberPositions,
    leadership: Leadership,
    member: MemberId,
    /// The number of the next message.
    sequence: u64,
    has_sent_table: bool,
    /// The membership at the last message, if that contained all remaining updates.
    caught_up_at: Option<u64>,
    /// The number of renewals in the last message.
    last_len: u64,
}

/// The contents of a message.
#[derive(Debug, Clone, Copy)]
enum MessageKind {
    /// A part of the complete table, which replaces the member's own.
    TablePart,
    /// The last part of the complete table.
    LastTablePart,
    /// Some of the renewals since the last message.
    SomeUpdates,
    /// All renewals since the last message, up to a time at which this membership was in effect.
    AllUpdates {
        /// The log index of the membership.
        index: u64,
    },
}

/// The reason why the sequence of messages to a member ends.
enum StreamError {
    /// The member does not respond, or has missed a message: a new sequence starts with the whole table.
    Restart,
    /// There is a later leader.
    Deposed,
}

/// Replicates renewals to all members. Never returns.
pub(super) async fn run(shared: &Shared, leadership: Leadership) {
    let positions = MemberPositions::default();
    let mut streams = FuturesUnordered::new();
    let mut replicated: BTreeSet<MemberId> = BTreeSet::new();
    let own = shared.consensus.identity().member_id;
    let mut new_renewals = shared.updates.subscribe();
    loop {
        let members = shared.consensus.status().members;
        let others: BTreeSet<MemberId> = members.iter().map(|member| member.id).filter(|id| *id != own).collect();
        for id in others.difference(&replicated) {
            streams.push(replicate_to(shared, &positions, leadership, *id));
        }
        replicated.extend(others);
        let needed = positions.first_needed();
        shared.table().trim_updates(needed);
        shared.update_majority_position(&positions, leadership);
        tokio::select! {
            biased;
            Some(id) = streams.next() => {
                replicated.remove(&id);
            }
            // Without other members, this member alone is the majority.
            _ = new_renewals.changed(), if replicated.is_empty() => {}
            // Members that join or leave change the majorities.
            () = sleep_to_tick(CHECK_INTERVAL) => shared.notify_updates(),
        }
    }
}

/// Replicates renewals to one member until it is removed.
async fn replicate_to(
    shared: &Shared,
    positions: &MemberPositions,
    leadership: Leadership,
    member: MemberId,
) -> MemberId {
    while shared.consensus.member(member).is_some() {
        let mut stream = MemberStream {
            shared,
            positions,
            leadership,
            member,
            sequence: 0,
            has_sent_table: false,
            caught_up_at: None,
            last_len: 0,
        };
        match stream.run().await {
            Err(StreamError::Restart) => sleep(RETRY_AFTER).await,
            // Raft will depose this leader.
            Err(StreamError::Deposed) => std::future::pending().await,
            Ok(never) => match never {},
        }
    }
    positions.remove(member);
    member
}

// === impl MemberStream ===

impl MemberStream<'_> {
    async fn run(&mut self) -> Result<std::convert::Infallible, StreamError> {
        let mut complete = self.shared.is_complete.subscribe();
        let mut new_renewals = self.shared.updates.subscribe();
        loop {
            let is_complete = *complete.borrow_and_update() == Some(self.leadership);
            let mut from = self.shared.table().updates_end();
            // The same task trims the log, so it cannot pass `from` in between.
            self.positions.start_sequence(self.member, from);
            if is_complete {
                self.send_table().await?;
            } else {
                self.send(RenewalTable::new(), MessageKind::SomeUpdates).await?;
            }
            self.record_position(from);
            while !complete.has_changed().unwrap_or(false) {
                self.wait_for_updates(from, &mut new_renewals, &complete).await;
                from = self.send_updates(from).await?;
            }
        }
    }

    /// Sends the complete table, which replaces that of the member.
    async fn send_table(&mut self) -> Result<(), StreamError> {
        let mut after: Option<LeaseId> = None;
        loop {
            let now = self.shared.clock.now();
            let (part, next) = self.shared.table().renewals_after(after, LEASES_PER_PART, now);
            let kind = if next.is_none() {
                MessageKind::LastTablePart
            } else {
                MessageKind::TablePart
            };
            self.send(part, kind).await?;
            after = next;
            if after.is_none() {
                self.has_sent_table = true;
                return Ok(());
            }
        }
    }

    /// Waits until the next message is due: for the renewals after `from`, another membership, a complete table, or as
    /// a heartbeat.
    async fn wait_for_updates(
        &self,
        from: u64,
        new_renewals: &mut watch::Receiver<()>,
        complete: &watch::Receiver<Option<Leadership>>,
    ) {
        let Some(index) = self.caught_up_at else { return };
        let consensus = &self.shared.consensus;
        let has_updates = || self.shared.table().updates_end() > from;
        new_renewals.mark_unchanged();
        let heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
        let has_changed = || consensus.voter_sets().index != index || complete.has_changed().unwrap_or(false);
        while !has_updates() && !has_changed() && Instant::now() < heartbeat_at {
            // The sender is never dropped, and notifies after each `CHECK_INTERVAL`.
            let _ignored = new_renewals.changed().await;
        }
        if !has_updates() {
            return;
        }
        if !consensus.voter_sets().voters().contains(&self.member) {
            sleep(LEARNER_DELAY).await;
            return;
        }
        let enough = async {
            while self.last_len < BATCH_RENEWALS && self.shared.table().updates_end() < from + self.last_len {
                // The sender is never dropped.
                let _ignored = new_renewals.changed().await;
            }
        };
        let _collected = timeout(BATCH_DELAY, enough).await;
    }

    /// Sends the renewals after `from`, or an empty message if there are none. Returns the position up to which they
    /// were sent.
    async fn send_updates(&mut self, from: u64) -> Result<u64, StreamError> {
        let now = self.shared.clock.now();
        // Loaded before the end of the log: every renewal that was acknowledged under an earlier membership is in the
        // log by then.
        let index = self.shared.consensus.voter_sets().index;
        let (updates, end) = {
            let table = self.shared.table();
            (table.updates_from(from, LEASES_PER_PART, now), table.updates_end())
        };
        let Some((renewals, next)) = updates else {
            return Err(StreamError::Restart);
        };
        let kind = if next >= end {
            MessageKind::AllUpdates { index }
        } else {
            MessageKind::SomeUpdates
        };
        self.send(renewals, kind).await?;
        self.record_position(next);
        self.last_len = next - from;
        Ok(next)
    }

    async fn send(&mut self, table: RenewalTable, kind: MessageKind) -> Result<(), StreamError> {
        let message = RenewalReplication {
            leadership: self.leadership,
            sequence: self.sequence,
            membership_index: self.confirmed_membership(kind),
            table,
            completes: matches!(kind, MessageKind::LastTablePart),
            replaces: matches!(kind, MessageKind::LastTablePart | MessageKind::TablePart),
        };
        self.sequence += 1;
        self.caught_up_at = match kind {
            MessageKind::AllUpdates { index } => Some(index),
            MessageKind::SomeUpdates | MessageKind::TablePart | MessageKind::LastTablePart => None,
        };
        let outcome = PeerClient::new(&self.shared.consensus)
            .replicate_renewals(self.member, &message, REPLICATE_TIMEOUT)
            .await;
        match outcome {
            Some(ReplicationOutcome::Stored) => Ok(()),
            Some(ReplicationOutcome::Fenced(later)) if later > self.leadership => Err(StreamError::Deposed),
            Some(ReplicationOutcome::OutOfOrder | ReplicationOutcome::Fenced(_)) | None => Err(StreamError::Restart),
        }
    }

    /// The membership up to which the member has every acknowledged renewal once it has stored this message. Only a
    /// leader with all renewals can confirm that, after it has sent its table.
    fn confirmed_membership(&self, kind: MessageKind) -> u64 {
        let is_complete = *self.shared.is_complete.borrow() == Some(self.leadership);
        match kind {
            MessageKind::AllUpdates { index } if is_complete && self.has_sent_table => index,
            MessageKind::AllUpdates { .. }
            | MessageKind::SomeUpdates
            | MessageKind::TablePart
            | MessageKind::LastTablePart => 0,
        }
    }

    fn record_position(&self, position: u64) {
        self.positions.record(self.member, position);
        self.shared.update_majority_position(self.positions, self.leadership);
    }
}

// === impl MemberPositions ===

impl MemberPositions {
    fn record(&self, member: MemberId, position: u64) {
        let mut positions = self.0.lock();
        let current = positions.entry(member).or_default();
        current.stored = current.stored.max(position);
    }

    fn start_sequence(&self, member: MemberId, position: u64) {
        let mut positions = self.0.lock();
        positions.entry(member).or_default().sequence_start = position;
    }

    /// The first position that may still be sent to a member.
    fn first_needed(&self) -> u64 {
        let positions = self.0.lock();
        let needed = positions.values().map(|it| it.stored.max(it.sequence_start));
        needed.min().unwrap_or(u64::MAX)
    }

    fn remove(&self, member: MemberId) {
        self.0.lock().remove(&member);
    }

    fn get(&self, member: MemberId) -> u64 {
        let positions = self.0.lock();
        positions.get(&member).map_or(0, |it| it.stored)
    }
}

impl Shared {
    /// Notifies the replicator of new renewals.
    pub(super) fn notify_updates(&self) {
        self.updates.send_replace(());
    }

    /// Updates the position that a majority has stored, and notifies the renewals that wait for it. This member itself
    /// has stored everything.
    fn update_majority_position(&self, positions: &MemberPositions, leadership: Leadership) {
        let own = self.consensus.identity().member_id;
        let own_position = self.table().own_position(leadership);
        let voter_sets = self.consensus.voter_sets();
        let reached = voter_sets.reached_by_majority(|id| if id == own { own_position } else { positions.get(id) });
        self.majority_position.send_if_modified(|(current, position)| {
            let has_advanced = *current == leadership && *position < reached;
            if has_advanced {
                *position = reached;
            }
            has_advanced
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_sequence_releases_renewals_without_acknowledging_them() {
        let (positions, member) = (MemberPositions::default(), MemberId::FIRST);
        assert_eq!(positions.first_needed(), u64::MAX);
        positions.record(member, 3);
        assert_eq!(positions.first_needed(), 3);
        positions.start_sequence(member, 8);
        assert_eq!((positions.first_needed(), positions.get(member)), (8, 3));
    }
}
