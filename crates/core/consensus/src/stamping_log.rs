//! Adds times and causes to the entries of this leader, on their way into the log.
//!
//! Raft creates the first entry of a leader itself, so a proposer cannot add them. It replicates and applies only what it
//! reads from the log, so all members get the same values.

use std::{io, sync::Arc};

use openraft::{
    EntryPayload, OptionalSend,
    storage::{IOFlushed, LogState, RaftLogStorage},
};
use quorate_model::old_rules;
use quorate_state::applied_entry::LeaderCause;
use quorate_storage::EntryCodec as _;

use crate::{
    RaftLog,
    causes::Cause,
    codec::Codec,
    health::Health,
    late_commits::Uncommitted,
    leader_contact::LeaderContact,
    type_config::{Entry, LogId, TypeConfig, Vote},
    wall_clock::WallClock,
};

/// The log as raft writes it.
pub(crate) struct StampingLog {
    log: RaftLog,
    member_id: u64,
    clock: Arc<WallClock>,
    health: Arc<Health>,
    leader_contact: Arc<LeaderContact>,
    /// The term of the last entry that this process has appended; 0 before the first.
    last_term: u64,
    uncommitted: Uncommitted,
}

impl StampingLog {
    pub(crate) fn new(
        log: RaftLog,
        member_id: u64,
        clock: &Arc<WallClock>,
        health: &Arc<Health>,
        leader_contact: &Arc<LeaderContact>,
    ) -> Self {
        Self {
            log,
            member_id,
            clock: Arc::clone(clock),
            health: Arc::clone(health),
            leader_contact: Arc::clone(leader_contact),
            last_term: 0,
            uncommitted: Uncommitted::default(),
        }
    }

    /// Whether this member has just created the entries that it appends. Before it appends those of another leader, raft
    /// saves the vote of that leader. Only the founder of a cluster appends without a vote.
    fn is_proposer(&self) -> bool {
        let is_own = |vote: Vote| vote.leader_id.node_id == self.member_id;
        let vote = self.log.log().vote();
        vote.is_none_or(|bytes| Codec::decode_vote(&bytes).is_ok_and(is_own))
    }

    fn election_cause(&self, term: u64) -> Cause {
        match self.health.causes.end_of(self.last_term) {
            Some(cause) => cause,
            None if self.last_term > 0 || self.leader_contact.has_heard_before(term) => LeaderCause::Silent.into(),
            None => LeaderCause::Start.into(),
        }
    }

    fn is_stamping(&self) -> bool {
        // The level of the data directory is known before the log is applied again.
        self.log.log().feature_level() >= old_rules::TIMELINE && self.is_proposer()
    }

    fn stamp(&mut self, entries: &mut [Entry]) {
        let wall_ms = self.is_stamping().then(|| self.clock.stamp());
        for entry in entries {
            if let Some(wall_ms) = wall_ms {
                entry.payload.wall_ms = wall_ms;
                let cause = match entry.payload.content {
                    EntryPayload::Normal(_) => None,
                    EntryPayload::Blank => Some(self.election_cause(entry.log_id.leader_id.term)),
                    EntryPayload::Membership(_) => Some(self.health.causes.of_change()),
                };
                entry.payload.cause = cause.map(|cause| cause.at_level(self.log.log().feature_level()));
                self.uncommitted.push(entry);
            }
            self.last_term = entry.log_id.leader_id.term;
        }
    }
}

impl RaftLogStorage<TypeConfig> for StampingLog {
    type LogReader = RaftLog;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.log.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> RaftLog {
        self.log.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if vote.leader_id.node_id != self.member_id {
            self.uncommitted.clear();
        }
        self.log.save_vote(vote).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(last) = committed.filter(|_| self.is_stamping()) {
            self.uncommitted.commit(last.index, &mut self.log, &self.clock).await;
        }
        self.log.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.log.read_committed().await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut entries: Vec<Entry> = entries.into_iter().collect();
        self.stamp(&mut entries);
        self.log.append(entries, callback).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.log.truncate_after(last).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.log.purge(log_id).await
    }
}
