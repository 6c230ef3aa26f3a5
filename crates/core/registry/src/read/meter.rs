//! Measures the freshness of this member continuously, so that stale reads can report it at once.
//!
//! Heartbeats usually carry a read index. Without a recent one, the member requests its own.

use std::{sync::Arc, time::Duration};

use quorate_consensus::Confirmation;
use tokio::time::timeout;

use super::Reader;
use crate::{
    Error, TaskPolicy, Tasks,
    consensus_api::ConsensusApi,
    deadline::Deadline,
    readiness::{LeaderRequests, Readiness},
};

/// How long to wait for the read index of a heartbeat, and how old it may be: two heartbeats by default.
const CONFIRMATION_AGE_MAX: Duration = Duration::from_millis(200);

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
    let mut confirmation = None;
    loop {
        // After a failure, the reported staleness grows, and readiness ends.
        let _failure = measure(&reader, confirmation).await;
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
        let next = timeout(CONFIRMATION_AGE_MAX, reader.consensus.next_confirmation()).await;
        confirmation = next.unwrap_or_default();
    }
}

async fn measure(reader: &Reader<impl ConsensusApi>, confirmation: Option<Confirmation>) -> Result<(), Error> {
    let deadline = Deadline::after(Arc::clone(&reader.clock), MEASUREMENT_TIMEOUT);
    let is_recent = |it: &Confirmation| reader.clock.now() <= it.as_of + CONFIRMATION_AGE_MAX;
    match confirmation.filter(|it| is_recent(it) && !reader.consensus.is_isolated()) {
        Some(confirmation) => reader.wait_applied(confirmation, &deadline).await,
        None => reader.barrier(&deadline).await,
    }
}
