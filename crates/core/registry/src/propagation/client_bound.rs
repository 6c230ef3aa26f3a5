//! Records in the replicated state how long the clients of this member can keep an old state. The other members need
//! that time when this member falls silent, and this member after a restart.

use std::{
    sync::atomic::{AtomicU32, Ordering},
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
    /// A bound that is not recorded when the member stops would be lost, so it is proposed at once.
    raised: Notify,
}

impl ClientBound {
    /// Records a client. A record is for good, so a huge TTL of DNS counts as the longest bound of a protocol.
    pub(crate) fn add(&self, bound: Duration) {
        let seconds = u32::try_from(bound.min(client_bounds::GRPC_XDS).as_secs()).unwrap_or(u32::MAX);
        // Most calls only read, so that the threads of all queries do not contend.
        if seconds > self.seconds.load(Ordering::Relaxed) {
            self.seconds.fetch_max(seconds, Ordering::Relaxed);
            self.raised.notify_one();
        }
    }

    /// The longest bound of the kinds of client that the cluster has had.
    pub(super) fn of_cluster(&self, state: &State) -> Duration {
        let own = Duration::from_secs(self.seconds.load(Ordering::Relaxed).into());
        own.max(state.client_bound())
    }
}

impl Registry {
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
                    drop(shared.route.propose(command.into(), Retry::Idempotent, &deadline).await);
                }
            }
        };
        self.shared
            .tasks
            .spawn("client-bound", TaskPolicy::Essential, recording);
    }
}
