//! A node that serves requests, until it stops or fails.

use std::{sync::Arc, time::Duration};

use quorate_consensus::{Connector, Consensus};
use quorate_model::MemberAddress;
use quorate_registry::{Registry, Tasks};
use quorate_storage::FatalError;
use tokio::{join, sync::watch, time::timeout};

use super::{NodeError, Runtimes, disk::OpenDisk, second_cluster, serving_status::ServingStatus};

// A stop takes at most 16 seconds: the sum of these limits, with the one for tasks three times, and those of
// `OpenDisk::close`, the runtimes and the audit file. Orchestrators usually kill a process 30 seconds after the signal
// to stop.

/// How long pending requests may take before they are aborted.
const DRAIN_MAX: Duration = Duration::from_secs(7);

/// How long the transfer of leadership may take: enough for several elections. Runs concurrently with pending requests.
const HANDOVER_MAX: Duration = Duration::from_secs(3);

/// How long tasks that only have to be dropped may take.
const TASKS_STOP_MAX: Duration = Duration::from_secs(1);

/// How long raft may take to stop.
const RAFT_STOP_MAX: Duration = Duration::from_secs(1);

/// A running node.
pub(super) struct RunningNode {
    pub(super) consensus: Consensus,
    pub(super) disk: OpenDisk,
    /// Whether the log had entries at the start.
    pub(super) had_data: bool,
    pub(super) tasks: TaskGroups,
    pub(super) fatal: watch::Receiver<Option<FatalError>>,
    pub(super) serving_status: ServingStatus,
    pub(super) registry: Registry,
    /// The peer addresses of the other nodes in its configuration.
    pub(super) peers: Vec<MemberAddress>,
    pub(super) connector: Arc<dyn Connector>,
}

/// The tasks of a node, in groups that stop one after the other.
pub(super) struct TaskGroups {
    /// The server for clients. Stops first, while the tasks that its requests depend on still run.
    pub(super) clients: Tasks,
    /// The tasks of the registry, and the watchdogs.
    pub(super) main: Tasks,
    /// The server for other members, next to raft.
    pub(super) peers: Tasks,
    /// The writer of the log, if it runs as a task. Stops last, after all tasks that write.
    pub(super) writer: Tasks,
}

// === impl TaskGroups ===

impl TaskGroups {
    pub(super) fn new(runtimes: &Runtimes) -> Self {
        Self {
            clients: Tasks::new(runtimes.main.clone()),
            main: Tasks::new(runtimes.main.clone()),
            peers: Tasks::new(runtimes.raft.clone()),
            writer: Tasks::new(runtimes.raft.clone()),
        }
    }
}

// === impl RunningNode ===

impl RunningNode {
    /// Waits until the node fails, and returns the error. If there are several, returns the one that caused the others.
    pub(super) async fn failed(&mut self) -> NodeError {
        let Self {
            consensus,
            tasks,
            fatal,
            ..
        } = self;
        let log_failed = async {
            let failed = fatal.wait_for(Option::is_some).await.map(|error| error.clone());
            match failed.ok().flatten() {
                Some(error) => error,
                // Storage has dropped its callback: it was closed, and cannot fail any more.
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            error = log_failed => error.into(),
            problem = consensus.wait_stopped() => NodeError::RaftDied(problem),
            failure = tasks.peers.failed() => failure.into(),
            failure = tasks.writer.failed() => failure.into(),
            failure = tasks.main.failed() => failure.into(),
            failure = tasks.clients.failed() => failure.into(),
        }
    }

    /// Waits until the member is removed from its cluster.
    pub(super) fn removed(&self) -> impl Future<Output = ()> + use<> {
        let mut removed = self.registry.removed();
        async move {
            if removed.wait_for(|removed| *removed).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits until the member has to stop because of another cluster: see [`second_cluster`].
    pub(super) fn other_cluster_found(&self) -> impl Future<Output = NodeError> + use<> {
        let connector = Arc::clone(&self.connector);
        second_cluster::wait_for_other_cluster(self.consensus.clone(), self.peers.clone(), connector)
    }

    /// Stops the node: reports it to load balancers, transfers leadership, waits for pending requests, and closes the
    /// disk.
    pub(super) async fn stop(self) {
        tracing::info!("stopping");
        let Self {
            consensus,
            disk,
            tasks,
            serving_status,
            registry,
            ..
        } = self;
        serving_status.stop();
        let (drained, ()) = join!(
            tasks.clients.stop(DRAIN_MAX),
            consensus.succession().step_down(HANDOVER_MAX)
        );
        if drained.is_err() {
            tracing::warn!(
                after_ms = DRAIN_MAX.as_millis(),
                "aborting requests that are still pending"
            );
        }
        stop_group("main", &tasks.main).await;
        stop_group("peers", &tasks.peers).await;
        if timeout(RAFT_STOP_MAX, consensus.shutdown()).await.is_err() {
            tracing::warn!("raft did not stop in time");
        }
        disk.save_stop(&registry.orderly_stop());
        disk.close().await;
        stop_group("writer", &tasks.writer).await;
        tracing::info!("stopped");
    }
}

async fn stop_group(group: &'static str, tasks: &Tasks) {
    if let Err(error) = tasks.stop(TASKS_STOP_MAX).await {
        tracing::warn!(group, %error, "not all tasks stopped in time");
    }
}
