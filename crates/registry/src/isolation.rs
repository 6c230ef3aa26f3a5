//! An isolated member refuses requests that need the leader, so that clients have the time to use another member.

use std::time::Duration;

use quorate_model::MemberId;
use tokio::time::{sleep, timeout};

use crate::{Error, consensus_api::ConsensusApi};

/// The delay of a refusal, which limits the rate of callers that retry at once. Also the interval at which a request
/// that waits for a leader checks for isolation.
const REFUSAL_DELAY: Duration = Duration::from_millis(50);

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
