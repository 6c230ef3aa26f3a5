//! Stops a member that was removed from its cluster.
//!
//! With `rejoin`, its process stays idle: a supervisor that restarts every process would otherwise undo the removal.
//!
//! A member that learns of its removal before it was ever ready has had its restart, and joins at once. Its data is set
//! aside within the data directory, which may be a mount point. Damaged data never is: a failing disk needs an
//! operator.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::{
    NodeError, Runtimes,
    disk::DiskHandle,
    protocols::ClientPorts,
    running_node::{RunningNode, TaskGroups},
    shared_listener::SharedListener,
};
use crate::{Config, tls::MemberTls};

/// How long the responses of an idle node may take at its stop. A request waits for half a second.
const IDLE_STOP_MAX: Duration = Duration::from_secs(1);

const IDLE_REASON: &str =
    "the member was removed, and its node is idle: restart the node to let it join as a new member";

/// The parts of a node with `rejoin` that outlast its member.
pub(super) struct IdleNode {
    pub(super) config: Config,
    pub(super) client_listener: SharedListener,
    pub(super) runtimes: Runtimes,
}

/// Marks the data of the member so that it cannot start again, and stops the member. With `idle`, waits for `stop`.
pub(super) async fn stop_removed(
    node: RunningNode,
    idle: Option<IdleNode>,
    tls: &MemberTls,
    stop: CancellationToken,
) -> Result<(), NodeError> {
    let member = node.consensus.own_label();
    let cluster = node.consensus.identity().cluster_id;
    let marked = match &node.disk.handle {
        DiskHandle::Directory(directory) => directory.mark_removed(),
        DiskHandle::Memory(_) => Ok(()),
    };
    if let Err(error) = &marked {
        // Not fatal: a restarted node learns of its removal from the other members.
        tracing::warn!(%error, "cannot mark the data directory as that of a removed member");
    }
    let Some(idle) = idle else {
        tracing::error!(
            "member {member} was removed from cluster {cluster}: stopping; wipe its data directory to let the node \
             join as a new member"
        );
        node.stop().await;
        return Ok(());
    };
    // This start is the first one after the removal.
    let rejoins_now = node.had_data && !node.serving_status.was_ready() && marked.is_ok();
    let next = if rejoins_now {
        "joining as a new member"
    } else {
        "staying idle; at its next start, the node joins as a new member"
    };
    tracing::warn!("member {member} was removed from cluster {cluster}: {next}");
    node.stop().await;
    if rejoins_now && !stop.is_cancelled() {
        return Err(NodeError::RemovedBeforeStart);
    }
    let tasks = TaskGroups::new(&idle.runtimes);
    let ports = ClientPorts::open(&idle.config, Box::new(idle.client_listener), tls, tasks);
    ports.native.report(IDLE_REASON.to_owned());
    stop.cancelled().await;
    let _still_running = ports.tasks.clients.stop(IDLE_STOP_MAX).await;
    Ok(())
}
