//! Keeps the leases of a client alive.
//!
//! One task per client, shared by its clones, renews all their leases. It uses one stream to one member, with many
//! leases in a frame. It starts with the first lease, and ends with the last handle.
//!
//! The task retries failed renewals through another member: immediately, or after at most half a second once all
//! members have failed. It therefore has no error of its own. Each lease reports its own [`KeepAliveState`].

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use quorate_model::{LeaseId, Load};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::Instant,
};

use crate::{Error, LeaseGranted, LeaseSecret, rpc::RpcClient};

mod denial_report;
mod pending_load;
mod schedule;
mod stream;
mod task;
#[cfg(test)]
mod tests;

use pending_load::PendingLoad;
#[cfg(test)]
pub(crate) use stream::FrameResponse;
use task::Task;

/// The state of a lease that the client keeps alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum KeepAliveState {
    /// The lease is live: it was granted or renewed within its TTL.
    Live,
    /// The lease is live again after it had lapsed, that is, it was not renewed within its TTL. Its instances were
    /// missing from default responses for a while.
    Revived,
    /// The lease could not be renewed within its TTL, and may have lapsed. The client continues to renew it. It
    /// recovers with all its instances when a member responds, unless it has expired by then.
    Late,
    /// The lease does not exist any more, and its instances are deregistered.
    Gone,
}

/// Keeps the leases of a client alive.
#[derive(Debug, Default)]
pub(crate) struct LeaseKeeper {
    running: Mutex<Option<Running>>,
    denial: Denial,
    next_token: AtomicU64,
}

/// Why members deny the renewal of leases, if they do.
#[derive(Debug, Clone, Default)]
struct Denial(Arc<Mutex<Option<Error>>>);

#[derive(Debug)]
struct Running {
    /// Unbounded: each handle sends few, small commands.
    commands: mpsc::UnboundedSender<LeaseCommand>,
    /// Aborts the task when dropped.
    _task: JoinSet<()>,
}

/// Keeps a lease alive until it is dropped.
#[derive(Debug)]
pub(crate) struct LeaseHandle {
    lease: LeaseId,
    token: u64,
    commands: mpsc::UnboundedSender<LeaseCommand>,
    state: watch::Receiver<KeepAliveState>,
    pending_load: Arc<PendingLoad>,
}

/// A command to the task.
#[derive(Debug)]
enum LeaseCommand {
    Add(NewLease),
    /// The load of the lease holder has changed.
    ReportLoad {
        lease: LeaseId,
        token: u64,
    },
    /// Stop renewing the lease, unless another handle has been created for it.
    Remove {
        lease: LeaseId,
        token: u64,
    },
}

/// A lease to keep alive.
#[derive(Debug)]
struct NewLease {
    granted: LeaseGranted,
    secret: LeaseSecret,
    /// When the lease was requested. It is live for at least its TTL from then on.
    requested_at: Instant,
    /// Identifies the handle, if there are several for the same lease.
    token: u64,
    state: watch::Sender<KeepAliveState>,
    pending_load: Arc<PendingLoad>,
}

// === impl LeaseKeeper ===

impl LeaseKeeper {
    /// Keeps a lease alive that was just granted. `requested_at` is the time of the request. The task runs on the
    /// runtime of the first caller. If that runtime has ended, a new task is started, which does not renew leases of
    /// earlier handles.
    pub(crate) fn keep(
        &self,
        rpc: &Arc<RpcClient>,
        granted: LeaseGranted,
        secret: LeaseSecret,
        requested_at: Instant,
    ) -> LeaseHandle {
        let token = self.next_token.fetch_add(1, Ordering::Relaxed);
        let (state_sender, state) = watch::channel(KeepAliveState::Live);
        let pending_load = Arc::<PendingLoad>::default();
        let mut command = LeaseCommand::Add(NewLease {
            granted,
            secret,
            requested_at,
            token,
            state: state_sender,
            pending_load: Arc::clone(&pending_load),
        });
        let mut running = self.running.lock();
        let commands = loop {
            let commands = running
                .get_or_insert_with(|| start(Arc::clone(rpc), self.denial.clone()))
                .commands
                .clone();
            match commands.send(command) {
                Ok(()) => break commands,
                Err(mpsc::error::SendError(unsent)) => {
                    command = unsent;
                    *running = None;
                }
            }
        };
        LeaseHandle {
            lease: granted.lease,
            token,
            commands,
            state,
            pending_load,
        }
    }

    /// Returns why members deny the renewal of leases, if they do.
    pub(crate) fn denial(&self) -> Option<Error> {
        self.denial.get()
    }
}

// === impl Denial ===

impl Denial {
    /// Sets the error, or clears it. Logs a new one once.
    fn set(&self, error: Option<Error>) {
        let mut current = self.0.lock();
        if let Some(error) = error.as_ref().filter(|_| current.is_none()) {
            tracing::warn!("leases are not renewed: {error}");
        }
        *current = error;
    }

    fn get(&self) -> Option<Error> {
        self.0.lock().clone()
    }
}

fn start(rpc: Arc<RpcClient>, denial: Denial) -> Running {
    let (commands, receiver) = mpsc::unbounded_channel();
    let mut task = JoinSet::new();
    task.spawn(Task::new(rpc, receiver, denial).run());
    Running { commands, _task: task }
}

// === impl LeaseHandle ===

impl LeaseHandle {
    /// Returns the state of the lease. The channel is closed if the lease is not renewed any more.
    pub(crate) fn state(&self) -> watch::Receiver<KeepAliveState> {
        self.state.clone()
    }

    /// Reports the current load of the lease holder.
    pub(crate) fn report_load(&self, load: Load) {
        if self.pending_load.set(load) {
            let lease = self.lease;
            let token = self.token;
            // Fails if the task has ended. Then nothing is reported.
            let _task_ended = self.commands.send(LeaseCommand::ReportLoad { lease, token });
        }
    }
}

impl Drop for LeaseHandle {
    fn drop(&mut self) {
        // Fails if the task has ended. Then there is nothing to remove.
        let _task_ended = self.commands.send(LeaseCommand::Remove {
            lease: self.lease,
            token: self.token,
        });
    }
}
