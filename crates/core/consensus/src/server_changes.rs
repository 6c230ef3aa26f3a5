//! Notifies of changes of the vote, the leader, the membership, or the state of this member.
//!
//! The server metrics of raft have these values, and also the time of the last message of the leader. On a follower,
//! each append would therefore wake all tasks that wait for them: one for each forwarded request.

use openraft::{AsyncRuntime as _, async_runtime::WatchReceiver as _};
use tokio::sync::watch;

use crate::{runtime::NodeRuntime, state_machine::QuorateRaft};

/// Changes after the server metrics have changed, which the receiver then reads. Closed when raft has stopped.
pub(crate) type ServerChanges = watch::Receiver<()>;

/// Starts the task that notifies. It ends with raft.
pub(crate) fn start(raft: &QuorateRaft) -> ServerChanges {
    let mut metrics = raft.server_metrics();
    let mut known = metrics.borrow_watched().clone();
    let (notifier, changes) = watch::channel(());
    drop(NodeRuntime::spawn(async move {
        while metrics.changed().await.is_ok() {
            let now = metrics.borrow_watched();
            known.last_leader_contact = now.last_leader_contact;
            if *now != known {
                known = now.clone();
                notifier.send_replace(());
            }
        }
    }));
    changes
}
