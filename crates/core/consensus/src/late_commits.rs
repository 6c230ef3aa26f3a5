//! Detects and records entries that commit long after their time, which is that of their append.
//!
//! Only the leader that commits an entry can tell: a follower also receives old entries when it catches up.

use std::{collections::VecDeque, time::Duration};

use async_recursion::async_recursion as boxed;
use openraft::{EntryPayload, storage::RaftLogReader as _};
use quorate_state::{Command, RecordedUse};
use tokio::time::{Instant, sleep};

use crate::{RaftLog, handle::Consensus, type_config::Entry, wall_clock::WallClock};

/// Longer than a commit on a busy disk, and than most elections.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// Long, because each attempt during a further outage may add an entry.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(60);

const RETRY_AFTER: Duration = Duration::from_millis(200);

/// More than the record of a late commit. Longer commands are not decoded.
const RECORD_LEN_MAX: usize = 48;

/// The entries that this leader has stamped and not yet committed, in order. Each also occupies the log.
#[derive(Debug, Default)]
pub(crate) struct Uncommitted(VecDeque<Appended>);

#[derive(Debug)]
struct Appended {
    index: u64,
    at: Instant,
    /// Absent if a delay of this entry needs no record.
    wall_ms: Option<u64>,
}

// === impl Uncommitted ===

impl Uncommitted {
    pub(crate) fn push(&mut self, entry: &Entry) {
        // On a slow disk, each record would otherwise cause the next one.
        let counts = matches!(&entry.payload.content, EntryPayload::Normal(it) if !is_record(it.as_bytes()));
        self.0.push_back(Appended {
            index: entry.log_id.index,
            at: Instant::now(),
            wall_ms: counts.then_some(entry.payload.wall_ms),
        });
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// Reports the late entries up to `last` to `clock`. The leader calls it before it saves that position in `log`.
    pub(crate) async fn commit(&mut self, last: u64, log: &mut RaftLog, clock: &WallClock) {
        let first = log.log().committed().map_or(0, |it| it.index + 1);
        let first = first.max(log.log().range().start);
        // An earlier leader or process has appended it. A single voter has committed it at once.
        let is_inherited = first <= last && self.0.front().is_none_or(|it| it.index > first);
        if is_inherited && clock.has_other_voters() {
            let entries = log.try_get_log_entries(first..=first).await.unwrap_or_default();
            let wall_ms = entries.first().map_or(0, |it| it.payload.wall_ms);
            let delay_ms = clock.own_ms().max(clock.stamp()).saturating_sub(wall_ms);
            if wall_ms > 0 && Duration::from_millis(delay_ms) > DELAY_MAX {
                clock.note_late_commit(wall_ms);
            }
        }
        let count = self.0.partition_point(|it| it.index <= last);
        let now = Instant::now();
        let late = self.0.drain(..count).filter(|it| now.duration_since(it.at) > DELAY_MAX);
        if let Some(wall_ms) = late.filter_map(|it| it.wall_ms).min() {
            clock.note_late_commit(wall_ms);
        }
    }
}

fn is_record(command: &[u8]) -> bool {
    command.len() <= RECORD_LEN_MAX
        && matches!(
            Command::decode(command),
            Ok(Command::RecordUse(RecordedUse::LateCommit(_)))
        )
}

// === impl Consensus ===

impl Consensus {
    /// Waits until this member has committed entries late, and records that through the current leader.
    #[boxed]
    pub async fn record_late_commit(&self) {
        let from_ms = self.wall_clock().take_late_commit().await;
        let Ok(command) = Command::RecordUse(RecordedUse::LateCommit(from_ms)).encode() else {
            return;
        };
        loop {
            if let Some(leader) = self.leader()
                && self.propose(leader, command.clone(), PROPOSAL_TIMEOUT).await.is_ok()
            {
                return;
            }
            sleep(RETRY_AFTER).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_record_is_recognized() {
        let record = Command::RecordUse(RecordedUse::LateCommit(u64::MAX));
        assert!(is_record(&record.encode().unwrap()));
        assert!(!is_record(&Command::PassTime.encode().unwrap()));
    }
}
