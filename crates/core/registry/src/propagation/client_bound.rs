//! Records in the replicated state how long the clients of this member can keep an old state. The other members need
//! that time when this member falls silent, and this member after a restart.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use quorate_model::{FeatureLevel, client_bounds};
use quorate_state::{Command, RecordedUse, State};
use tokio::{sync::Notify, time::timeout};

use crate::{Registry, TaskPolicy, route::Retry};

/// The interval at which a longer bound is proposed again, and the timeout of each attempt.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);

/// The longest bound of the clients of this process.
#[derive(Debug, Default)]
pub(crate) struct ClientBound {
    seconds: AtomicU32,
    /// The same without xDS clients, which notice an orderly stop at once.
    seconds_after_stop: AtomicU32,
    /// How long after its start this process waits for the clients of the last one, if that has stopped in order.
    reconnect_time: OnceLock<Duration>,
    /// A bound that is not recorded when the member stops would be lost, so it is proposed at once.
    raised: Notify,
}

/// What a process that has closed the connections of its clients leaves for the next one.
#[derive(Debug, Clone, Copy)]
pub struct OrderlyStop {
    /// The time of the stop.
    pub at_wall_ms: u64,
    /// How long clients may keep their state, although they know of the stop.
    pub bound: Duration,
}

impl ClientBound {
    /// Records a client.
    pub(crate) fn add(&self, bound: Duration) {
        raise(&self.seconds_after_stop, bound);
        self.add_xds(bound);
    }

    /// Records an xDS client.
    pub(crate) fn add_xds(&self, bound: Duration) {
        if raise(&self.seconds, bound) {
            self.raised.notify_one();
        }
    }

    /// The time after the restart of this member in which earlier clients may still use an old state.
    pub(super) fn reconnect_time(&self) -> Duration {
        self.reconnect_time.get().copied().unwrap_or(Duration::MAX)
    }

    /// The longest bound of the kinds of client that the cluster has had.
    pub(super) fn of_cluster(&self, state: &State) -> Duration {
        let own = Duration::from_secs(self.seconds.load(Ordering::Relaxed).into());
        own.max(state.client_bound())
    }
}

/// Returns whether `seconds` has grown. A record is for good, so a huge TTL of DNS counts as the longest bound of a
/// protocol.
fn raise(seconds: &AtomicU32, bound: Duration) -> bool {
    let bound = u32::try_from(bound.min(client_bounds::GRPC_XDS).as_secs()).unwrap_or(u32::MAX);
    // Most calls only read, so that the threads of all queries do not contend.
    bound > seconds.load(Ordering::Relaxed) && bound > seconds.fetch_max(bound, Ordering::Relaxed)
}

impl Registry {
    /// The record for the next process. It includes the rest of the wait for the clients of an earlier one.
    pub fn orderly_stop(&self) -> OrderlyStop {
        let local = self.shared.propagation.local();
        let own = local.client_bound().seconds_after_stop.load(Ordering::Relaxed);
        let wait = local.client_bound().reconnect_time().min(local.longest_bound());
        let restarted_ago = self.shared.consensus.hub().restarted_ago();
        let earlier = restarted_ago.map_or_default(|ago| wait.saturating_sub(ago));
        OrderlyStop {
            at_wall_ms: self.shared.clock.wall_ms(),
            bound: earlier.max(Duration::from_secs(own.into())).max(client_bounds::WATCHER),
        }
    }

    /// Shortens the wait for the clients of the last process. Their outage lasts until this member is ready. gRPC pauses
    /// for up to 0.72 times the outage before it connects again, and once more before it opens its stream: together,
    /// twice the outage.
    pub fn note_orderly_stop(&self, stop: OrderlyStop) {
        let shared = self.shared.clone();
        let mut readiness = self.readiness();
        let shortening = async move {
            if readiness.wait_for(|is_ready| *is_ready).await.is_err() {
                return;
            }
            let outage = Duration::from_millis(shared.clock.wall_ms().saturating_sub(stop.at_wall_ms));
            let starting = shared.consensus.hub().restarted_ago().unwrap_or_default();
            let bound = shared.propagation.local().client_bound();
            bound
                .reconnect_time
                .get_or_init(|| stop.bound.saturating_add(starting + outage * 2));
        };
        self.shared
            .tasks
            .spawn("reconnect-time", TaskPolicy::Expendable, shortening);
    }

    pub(crate) fn start_recording_client_bound(&self) {
        let shared = self.shared.clone();
        let recording = async move {
            let bound = shared.propagation.local().client_bound();
            loop {
                let _is_raised = timeout(RECORD_INTERVAL, bound.raised.notified()).await;
                let state = shared.consensus.view();
                if state.feature_level() < FeatureLevel::CLIENT_BOUND
                    || bound.of_cluster(&state) == state.client_bound()
                {
                    continue;
                }
                drop(state);
                let record = RecordedUse::ClientBound(bound.seconds.load(Ordering::Relaxed));
                if let Ok(command) = Command::RecordUse(record).encode() {
                    let deadline = shared.deadline(RECORD_INTERVAL);
                    drop(shared.route.propose(command, Retry::Idempotent, &deadline).await);
                }
            }
        };
        self.shared
            .tasks
            .spawn("client-bound", TaskPolicy::Essential, recording);
    }
}
