//! Measures the freshness of this member continuously, so that stale reads can report it at once.

use std::{sync::Arc, time::Duration};

use tokio::time::{MissedTickBehavior, interval};

use super::Reader;
use crate::{
    TaskPolicy, Tasks,
    consensus_api::ConsensusApi,
    deadline::Deadline,
    readiness::{LeaderRequests, Readiness},
};

/// The interval between measurements. It determines the staleness of a healthy member.
const MEASUREMENT_INTERVAL: Duration = Duration::from_millis(100);

/// The timeout of a measurement. The next one starts after it.
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts the measurements on the runtime of raft, and the task that updates readiness on that of `tasks`.
pub(super) fn start(reader: Reader<impl ConsensusApi>, readiness: &Readiness, urgent_tasks: &Tasks, tasks: &Tasks) {
    let updating = readiness.clone().run(Arc::clone(&reader.clock));
    tasks.spawn("readiness", TaskPolicy::Essential, updating);
    urgent_tasks.spawn("freshness-meter", TaskPolicy::Essential, run(reader, readiness.clone()));
}

async fn run(reader: Reader<impl ConsensusApi>, readiness: Readiness) {
    let mut leader_requests = LeaderRequests::new(reader.clock.now());
    let mut ticks = interval(MEASUREMENT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if reader.consensus.leader().is_some() {
            let deadline = Deadline::after(Arc::clone(&reader.clock), MEASUREMENT_TIMEOUT);
            // A failure needs no handling: the reported staleness grows, and readiness ends.
            let _ = reader.barrier(&deadline).await;
        }
        let now = reader.clock.now();
        if reader.consensus.is_reached_by_leader() {
            leader_requests.note(now);
        } else if leader_requests.is_overdue(now) && reader.consensus.leader_responds() {
            leader_requests.warn();
        }
        let fresh_as_of = leader_requests.limit_freshness(reader.freshness.as_of());
        readiness.record_measurement(fresh_as_of);
    }
}
