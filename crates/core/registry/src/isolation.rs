//! A member that is isolated or falls behind refuses requests, so that clients have the time to use another member.

use std::time::Duration;

use quorate_consensus::Stopping;
use quorate_model::{LogIndex, MemberId};
use tokio::time::{sleep, timeout};

use crate::{Error, consensus_api::ConsensusApi};

/// The delay of a refusal, which limits the rate of callers that retry at once. Also the interval at which a request
/// that waits for a leader checks for isolation.
const REFUSAL_DELAY: Duration = Duration::from_millis(50);

/// How long a read waits for the slow disk of this member, if other members can respond at once.
const DISK_WAIT_MAX: Duration = Duration::from_secs(2);

/// Waits until this member has applied a committed entry. Fails if its disk does not keep up with the majority.
pub(crate) async fn catch_up(consensus: &impl ConsensusApi, index: LogIndex) -> Result<(), Error> {
    loop {
        if let Ok(applied) = timeout(DISK_WAIT_MAX, consensus.wait_applied(index)).await {
            return applied.map_err(|Stopping| Error::stopping());
        }
        if consensus.is_outpaced() {
            let problem = "this member is behind the quorum, because its disk is slow; use another member".to_owned();
            return Err(Error::NoQuorum { problem });
        }
    }
}

/// Returns the leader that the last member reported in `hint`, or waits for the leader that this member follows. Fails
/// if this member is isolated.
pub(crate) async fn reachable_leader(consensus: &impl ConsensusApi, hint: Option<MemberId>) -> Result<MemberId, Error> {
    loop {
        if consensus.is_isolated() {
            sleep(REFUSAL_DELAY).await;
            return Err(Error::NoLeader);
        }
        if let Some(leader) = hint.or_else(|| consensus.leader()) {
            return Ok(leader);
        }
        let _in_time = timeout(REFUSAL_DELAY, consensus.wait_leader()).await;
    }
}
