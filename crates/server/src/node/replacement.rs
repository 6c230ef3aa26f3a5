//! Ends the attempt to replace a member that keeps running, which would otherwise succeed at its next restart.
//!
//! The joining node records the decision in its data directory, because a supervisor may restart it.

use std::{future::pending, time::Duration};

use quorate_model::MemberRef;

use super::{Disk, NodeError, waiting::Waiting};

/// A leader admits the replacement of a dead member after three seconds. An election restarts that time.
const GIVE_UP_AFTER: Duration = Duration::from_secs(10);

/// One round of requests can take all of that time if an address does not respond.
const ROUNDS_MIN: u32 = 3;

/// An attempt to replace a member.
pub(super) struct Replacement {
    /// The value of `--replace`.
    member: String,
    /// The number of consecutive rounds in which the member was running.
    rounds: u32,
    /// The end of the first of them.
    since: Duration,
}

// === impl Replacement ===

impl Replacement {
    /// Fails if an earlier process has given up replacing `member`.
    pub(super) fn begin(member: &MemberRef, disk: &Disk) -> Result<Self, NodeError> {
        let member = match member {
            MemberRef::Id(id) => id.to_string(),
            MemberRef::Name(name) => name.to_string(),
        };
        if let Disk::Directory(directory) = disk
            && directory.has_refusal(&member)?
        {
            return Err(NodeError::ReplacedIsRunning {
                member,
                evidence: "at an earlier start of this node".to_owned(),
                record: directory.refusal_path(),
            });
        }
        Ok(Self {
            member,
            rounds: 0,
            since: Duration::ZERO,
        })
    }

    /// Records a round of join requests. Returns whether the node has to give up.
    pub(super) fn record_round(&mut self, is_running: bool, now: Duration) -> bool {
        if self.rounds == 0 {
            self.since = now;
        }
        self.rounds = if is_running { self.rounds + 1 } else { 0 };
        self.rounds >= ROUNDS_MIN && now.saturating_sub(self.since) >= GIVE_UP_AFTER
    }

    /// Records the decision, and returns the error with which the node exits. Returns `None` if it cannot be recorded.
    pub(super) fn give_up(&self, problems: &str, disk: &Disk) -> Option<NodeError> {
        let Disk::Directory(directory) = disk else {
            return None;
        };
        if let Err(error) = directory.save_refusal(&self.member) {
            tracing::error!(%error, "cannot record that the replacement was refused");
            return None;
        }
        Some(NodeError::ReplacedIsRunning {
            member: self.member.clone(),
            evidence: problems.to_owned(),
            record: directory.refusal_path(),
        })
    }

    /// Never returns: without a record, an exit would let a supervisor start the next attempt.
    pub(super) async fn stay_idle(&self, problems: &str, waiting: &mut Waiting) {
        let reason = format!(
            "--replace {}: gave up, because the member was running ({problems}); this node stays idle: correct \
             --replace, and restart it",
            self.member
        );
        tracing::error!("{reason}");
        waiting.report(&reason);
        pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which the node gives up, after rounds that end at these seconds, each with whether the member was running.
    fn gives_up_at(rounds: &[(u64, bool)]) -> Option<u64> {
        let mut replacement = Replacement {
            member: "2".to_owned(),
            rounds: 0,
            since: Duration::ZERO,
        };
        rounds.iter().find_map(|(at, is_running)| {
            replacement
                .record_round(*is_running, Duration::from_secs(*at))
                .then_some(*at)
        })
    }

    #[test]
    fn node_gives_up_only_if_the_member_keeps_running() {
        let (up, other) = (true, false);
        assert_eq!(gives_up_at(&[(50, up), (51, up), (59, up), (60, up)]), Some(60));
        assert_eq!(gives_up_at(&[(0, up), (20, up)]), None);
        assert_eq!(gives_up_at(&[(0, up), (1, other), (20, up), (21, up), (22, up)]), None);
        assert_eq!(gives_up_at(&[(0, other), (20, other), (40, other)]), None);
    }
}
