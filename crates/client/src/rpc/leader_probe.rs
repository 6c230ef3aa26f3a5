//! Detects a new leader while a request waits for a member that does not respond.
//!
//! Silence alone does not tell a slow member from one that hangs. So a request only leaves its member early when
//! another member reports an election.

use std::{future::pending, sync::Arc, time::Duration};

use quorate_model::ClusterId;
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep, timeout},
};

use super::{Election, MemberChannel, MemberPool, RpcClient, member_channel::SILENCE_MIN};

/// The time that a member has to respond before the first probe. Many times the duration of a write.
const PATIENCE: Duration = Duration::from_millis(100);

/// The interval between the probes of a client while the leader is silent. It adds to the time of an election.
const INTERVAL: Duration = Duration::from_millis(50);

/// The interval while a follower is silent. An election follows only if the leader has failed with it, and the clients of
/// a large fleet would flood the other members.
const FOLLOWER_INTERVAL: Duration = Duration::from_millis(500);

/// The interval while the member responds to other requests, and after [`ELECTION_MAX`].
const SLOW_INTERVAL: Duration = Duration::from_secs(1);

/// Longer than an election. A request that still waits is probably a slow one, such as a propagation barrier.
const ELECTION_MAX: Duration = Duration::from_secs(3);

/// The timeout of a probe: enough for a TLS connection and a request with round trips of 400 ms.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The members that are probed in turn. Limits the connections of a client in a large cluster.
const WITNESSES_MAX: usize = 3;

/// Additional connections to a load balancer. One of two may lead to the member that hangs.
const SPARES: usize = 2;

/// The status requests with which a client looks for a new leader. All waiting requests share them.
#[derive(Debug, Default)]
pub(super) struct LeaderProbes {
    last_started: Option<Instant>,
    turn: usize,
    /// At most one for each channel.
    in_flight: Vec<(Arc<MemberChannel>, AbortHandle)>,
    tasks: JoinSet<()>,
    /// Additional channels to the only endpoint: none, or [`SPARES`].
    spares: Vec<Arc<MemberChannel>>,
}

// === impl RpcClient ===

impl RpcClient {
    /// Completes when a member other than `member` has won an election after `known`. Runs beside a request to
    /// `member`.
    pub(super) async fn leader_changed(&self, member: &MemberChannel, known: Option<&Election>) {
        let Some(known) = known else {
            return pending().await;
        };
        let started = Instant::now();
        let id = member.member_id();
        sleep(PATIENCE).await;
        let mut elections = self.members.elections();
        let mut was_leader = known.was_won_by(member.address(), id);
        loop {
            let latest = elections.borrow_and_update().clone();
            if let Some(latest) = latest.filter(|latest| latest.term > known.term) {
                if !latest.was_won_by(member.address(), id) {
                    if !was_leader {
                        // A follower that works responds by itself now.
                        sleep(PATIENCE).await;
                    }
                    return self.members.leave(member, &latest);
                }
                was_leader = true;
            }
            member.mark_stalled();
            let is_follower = !was_leader && id.is_some() && !self.members.may_be_load_balancer(member);
            let until_silent = SILENCE_MIN.saturating_sub(member.silence());
            let (interval, pause) = match (started.elapsed() < ELECTION_MAX, until_silent.is_zero()) {
                (true, true) if is_follower => (FOLLOWER_INTERVAL, FOLLOWER_INTERVAL),
                (true, true) => (INTERVAL, INTERVAL),
                (true, false) => (SLOW_INTERVAL, until_silent.max(INTERVAL)),
                (false, _) => (SLOW_INTERVAL, SLOW_INTERVAL),
            };
            self.probe_if_due(member, known.cluster, interval);
            let _unchanged = timeout(pause, elections.changed()).await;
        }
    }

    /// Returns the additional channels to a load balancer.
    pub(super) fn spare_channels(&self) -> Vec<Arc<MemberChannel>> {
        self.probes.lock().spares.clone()
    }

    /// Starts a probe of the next member other than `stalled`, unless one has started within `interval`.
    fn probe_if_due(&self, stalled: &MemberChannel, cluster: ClusterId, interval: Duration) {
        let probes = &mut *self.probes.lock();
        if probes.last_started.is_some_and(|last| last.elapsed() < interval) {
            return;
        }
        probes.last_started = Some(Instant::now());
        while probes.tasks.try_join_next().is_some() {}
        probes.in_flight.retain(|(_, task)| !task.is_finished());

        let mut witnesses = self.members.by_preference(false);
        witnesses.retain(|channel| channel.address() != stalled.address() && !channel.is_cooling_down());
        witnesses.truncate(WITNESSES_MAX);
        if self.members.may_be_load_balancer(stalled) {
            probes.spares.resize_with(SPARES, || Arc::new(stalled.duplicate()));
            witnesses.extend(probes.spares.iter().cloned());
        }
        witnesses.retain(|channel| !probes.in_flight.iter().any(|(busy, _)| Arc::ptr_eq(busy, channel)));
        let Some(index) = probes.turn.checked_rem(witnesses.len()) else {
            return;
        };
        probes.turn = probes.turn.wrapping_add(1);
        let witness = witnesses.swap_remove(index);
        let is_spare = witness.address() == stalled.address();
        let probing = probe(Arc::clone(&self.members), Arc::clone(&witness), cluster, is_spare);
        probes.in_flight.push((witness, probes.tasks.spawn(probing)));
    }
}

/// Records the leader that `witness` reports.
async fn probe(members: Arc<MemberPool>, witness: Arc<MemberChannel>, cluster: ClusterId, is_spare: bool) {
    match witness.request_header(PROBE_TIMEOUT).await {
        Ok(Some(header)) if header.cluster_id == cluster => members.record_header(&witness, &header),
        // A load balancer may connect the next probe to another member.
        Err(failure) if is_spare && failure.is_unresponsive() => witness.disconnect(),
        Ok(_) | Err(_) => {}
    }
}

#[cfg(test)]
mod tests;
