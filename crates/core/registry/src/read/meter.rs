//! Measures the freshness of this member continuously, so that stale reads can report it at once.
//!
//! A heartbeat for each measurement would make the messages of the leader grow with the square of the members. So
//! measurements wait for its regular heartbeat, and start shortly before it.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};

use super::{ConfirmedIndex, Reader};
use crate::{
    TaskPolicy, Tasks,
    consensus_api::ConsensusApi,
    deadline::Deadline,
    isolation::catch_up,
    readiness::{LeaderRequests, Readiness},
};

/// The interval between measurements. It determines the staleness of a healthy member.
const MEASUREMENT_INTERVAL: Duration = Duration::from_millis(100);

/// The timeout of a measurement. The next one starts after it.
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(1);

/// The time from a confirmation by a regular heartbeat to the next request, which has to arrive before the next one.
const PAUSE_AFTER_HEARTBEAT: Duration = Duration::from_millis(80);

/// A confirmation is slow from this time on: the request has missed its heartbeat, or the leader is distant.
const SLOW_FROM: Duration = Duration::from_millis(30);

/// After this number of slow confirmations in a row, waiting for heartbeats would add too much staleness.
const SLOW_MAX: u8 = 2;

/// Starts the measurements on the runtime of raft, and the task that updates readiness on that of `tasks`.
pub(super) fn start(reader: Reader<impl ConsensusApi>, readiness: &Readiness, urgent_tasks: &Tasks, tasks: &Tasks) {
    let updating = readiness.clone().run(Arc::clone(&reader.clock));
    tasks.spawn("readiness", TaskPolicy::Essential, updating);
    urgent_tasks.spawn("freshness-meter", TaskPolicy::Essential, run(reader, readiness.clone()));
}

async fn run(reader: Reader<impl ConsensusApi>, readiness: Readiness) {
    let mut leader_requests = LeaderRequests::new(reader.clock.now());
    let mut slow_count = SLOW_MAX;
    loop {
        let next_at = measure(&reader, &mut slow_count).await;
        let now = reader.clock.now();
        if reader.consensus.is_reached_by_leader() {
            leader_requests.note(now);
        } else if leader_requests.is_overdue(now) && reader.consensus.leader_responds() {
            leader_requests.warn();
        }
        // An isolated member refuses requests, so an earlier confirmation must not make it ready.
        if !readiness.may_serve(&reader.consensus.view()) {
            readiness.record_measurement(None);
        } else if readiness.is_ready() || !reader.consensus.may_be_isolated() {
            readiness.record_measurement(leader_requests.limit_freshness(reader.freshness.as_of()));
        }
        sleep_until(next_at).await;
    }
}

/// Measures once, and returns the start of the next measurement. A failure needs no handling: the reported staleness
/// grows, and readiness ends.
async fn measure(reader: &Reader<impl ConsensusApi>, slow_count: &mut u8) -> Instant {
    let consensus = &reader.consensus;
    let started_at = Instant::now();
    let mut next_at = started_at + MEASUREMENT_INTERVAL;
    let slow_before = std::mem::replace(slow_count, SLOW_MAX);
    let Some(leader) = consensus.leader() else {
        return next_at;
    };
    let deadline = Deadline::after(Arc::clone(&reader.clock), MEASUREMENT_TIMEOUT);
    let as_of = reader.clock.now();
    let confirmed = if slow_before < SLOW_MAX
        && !consensus.is_isolated()
        && let Ok(Ok(index)) = deadline
            .wait_for(consensus.background_read_index(leader, MEASUREMENT_TIMEOUT))
            .await
    {
        next_at = next_at.max(Instant::now() + PAUSE_AFTER_HEARTBEAT);
        Ok(ConfirmedIndex { index, as_of })
    } else {
        reader.confirm_index(&deadline).await
    };
    let Ok(confirmed) = confirmed else { return next_at };
    let is_slow = started_at.elapsed() >= SLOW_FROM;
    *slow_count = if is_slow { slow_before.saturating_add(1) } else { 0 };
    if let Ok(Ok(())) = deadline.wait_for(catch_up(consensus, confirmed.index)).await {
        reader.freshness.note(confirmed.as_of);
    }
    next_at
}
