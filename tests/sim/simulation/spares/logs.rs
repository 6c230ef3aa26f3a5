//! Reads the memberships from the durable logs, which this scenario never purges.
//!
//! A joint configuration lasts for a few milliseconds, so polls of the status would miss it.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_consensus::{Codec, TargetRole};
use quorate_model::envelope::{self, Kind};
use quorate_state::Command;
use quorate_storage::{EntryCodec as _, MemoryDisk};
use quorate_tests::checker::LogEnd;

/// Term, leader and index of an entry.
pub(super) type EntryId = (u64, u64, u64);

/// A log entry with a membership.
#[derive(Debug, Clone)]
pub(super) struct MembershipEntry {
    pub(super) id: EntryId,
    /// The voters; in a joint configuration, the old and the new ones.
    pub(super) voters: Vec<BTreeSet<u64>>,
    pub(super) spares: BTreeSet<u64>,
    /// The last test entry before it.
    pub(super) test: Option<EntryId>,
}

/// The durable log of a member.
#[derive(Debug)]
pub(super) struct DurableLog {
    disk: MemoryDisk,
    records: Vec<(EntryId, Bytes)>,
    pub(super) memberships: Vec<MembershipEntry>,
}

// === impl DurableLog ===

impl DurableLog {
    pub(super) fn new(disk: MemoryDisk) -> Self {
        let mut log = Self {
            disk,
            records: Vec::new(),
            memberships: Vec::new(),
        };
        log.refresh();
        log
    }

    /// Whether the log has another length than at the last refresh.
    pub(super) fn is_outdated(&self) -> bool {
        self.disk.durable_indexes().map_or(0, |(_, last)| last) != self.last().2
    }

    /// Drops truncated records, and decodes new ones.
    pub(super) fn refresh(&mut self) {
        let stored = self.disk.durable_records();
        let mut pairs = stored.iter().zip(&self.records);
        // Records are chained by checksums, so an equal record implies an equal prefix.
        let common = pairs.rposition(|(new, old)| new.1 == old.1).map_or(0, |last| last + 1);
        self.records.truncate(common);
        let last = self.last();
        self.memberships.retain(|membership| membership.id <= last);
        for (_, record) in stored.into_iter().skip(common) {
            self.push(record);
        }
    }

    fn push(&mut self, record: Bytes) {
        let opened = envelope::open(Kind::LogRecord, &record).expect("the record is intact");
        let (_, index, entry): (u32, u64, Vec<u8>) = opened.decode().expect("the format of records is frozen");
        let entry = Codec::decode_entry(entry.into()).expect("the record contains an entry");
        let id = (entry.log_id.leader_id.term, entry.log_id.leader_id.node_id, index);
        if let Some(membership) = entry.payload.membership() {
            let nodes = membership.nodes();
            let spares = nodes.filter(|(_, info)| info.target_role == TargetRole::Spare);
            self.memberships.push(MembershipEntry {
                id,
                voters: membership.get_joint_config().clone(),
                spares: spares.map(|(id, _)| *id).collect(),
                test: self.last_test(),
            });
        }
        self.records.push((id, record));
    }

    /// The last entry with which a leader has tested the members of an exchange. No other task proposes its command.
    fn last_test(&self) -> Option<EntryId> {
        let command = Command::ExpireOverrides.encode().expect("the command has no fields");
        let is_test = |record: &[u8]| record.windows(command.len()).any(|part| part == &command[..]);
        self.records
            .iter()
            .rfind(|(_, record)| is_test(record))
            .map(|(id, _)| *id)
    }

    pub(super) fn last(&self) -> EntryId {
        self.records.last().map_or((0, 0, 0), |(id, _)| *id)
    }

    /// The membership that is in effect on this member.
    pub(super) fn membership(&self) -> &MembershipEntry {
        self.memberships.last().expect("a ready member has a membership")
    }

    pub(super) fn end(&self) -> LogEnd {
        LogEnd {
            last: self.last(),
            voters: self.membership().voters.clone(),
        }
    }
}
