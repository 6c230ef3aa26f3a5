//! Applies due expirations: overrides, drains, guards and lapsed leases that expire, and lapses that stop being recent.
//!
//! Each member runs this task, but only the leader acts. When the log time reaches the next expiration, the leader
//! proposes a `PassTime` command. Expirations are applied through the log only, so that all members apply them at the
//! same revision.
//!
//! Log time that no entry records is lost when the leader changes. While an expiration is pending, the leader therefore
//! records its time regularly, even without other writes. It does so with leases too, to measure an outage.

use std::{mem, time::Duration};

use bytes::Bytes;
use quorate_consensus::{Applied, runtime::sleep_to_tick};
use quorate_model::MemberId;
use quorate_state::{Command, Outcome};
use tokio::time::Instant;

use crate::{TaskPolicy, Tasks, consensus_api::ConsensusApi};

/// Expirations are applied late by this time at most, plus the time of a log entry. A check costs next to nothing.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// While an expiration is pending, the log time of the leader may be ahead of the recorded one by this much. A change
/// of the leader can delay the expiration by as much. One small entry per minute costs little.
const UNRECORDED_MAX_MS: u64 = 60_000;

/// The longest time without an entry while there are leases. An outage appears longer by up to this time, and so does
/// the grace after it.
const IDLE_MAX: Duration = Duration::from_secs(15);

/// Timeout of one proposal. The next check retries it.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the task of this member.
pub(crate) fn start<Q: ConsensusApi>(own_id: MemberId, consensus: Q, tasks: &Tasks) {
    tasks.spawn("expiry", TaskPolicy::Essential, run(own_id, consensus));
}

async fn run<Q: ConsensusApi>(own_id: MemberId, consensus: Q) {
    let command = Command::PassTime.encode();
    let command = command.expect("a command without values is always short enough");
    let mut recorded = consensus.view().log_time();
    let mut idle_since = Instant::now();
    loop {
        sleep_to_tick(CHECK_INTERVAL).await;
        while is_due(own_id, &consensus) && propose(own_id, &consensus, command.clone()).await {}

        // The age of the last entry would not do: on slow disks it is always high, and each entry would add a sync.
        let earlier = mem::replace(&mut recorded, consensus.view().log_time());
        if recorded != earlier || consensus.leader() != Some(own_id) || consensus.view().lease_count() == 0 {
            idle_since = Instant::now();
        } else if idle_since.elapsed() >= IDLE_MAX {
            propose(own_id, &consensus, command.clone()).await;
            idle_since = Instant::now();
        }
    }
}

/// Whether this member leads and has to propose a `PassTime` now: because something is due, or because something is
/// pending and the log time has to be recorded.
fn is_due<Q: ConsensusApi>(own_id: MemberId, consensus: &Q) -> bool {
    if consensus.leader() != Some(own_id) {
        return false;
    }
    let view = consensus.view();
    let now = consensus.log_time();
    let recorded = view.log_time();
    let next = view.next_due();
    next.is_some_and(|next| next <= now || recorded.plus_ms(UNRECORDED_MAX_MS) < now)
}

/// Records the log time, which applies due expirations, up to the limit of one log entry. Returns whether any were
/// applied.
async fn propose<Q: ConsensusApi>(own_id: MemberId, consensus: &Q, command: Bytes) -> bool {
    match consensus.propose(own_id, command, PROPOSE_TIMEOUT).await {
        Ok(Applied { revision, outcome, .. }) => {
            let Outcome::TimePassed { count: count @ 1.. } = outcome else {
                return false;
            };
            tracing::info!(%revision, count, "processed due expirations");
            true
        }
        Err(error) => {
            tracing::debug!(%error, "due expirations are delayed");
            false
        }
    }
}

#[cfg(test)]
mod tests;
