//! Warns if a member accepts requests of every program in its network.

use quorate_consensus::Consensus;
use quorate_registry::{Registry, TaskPolicy, Tasks};

use crate::Config;

/// Logs a warning when the member is ready, if access is open although other hosts can connect. Only then the state of
/// a new member is that of the cluster.
pub(super) fn warn_when_ready(config: &Config, consensus: &Consensus, registry: &Registry, tasks: &Tasks) {
    if !config.access().is_exposed() {
        return;
    }
    if !config.access().is_peer_port_closed() {
        tracing::warn!(
            "because of `insecure`, every program that reaches the peer port can join and control the cluster"
        );
    }
    let mut ready = registry.readiness();
    let consensus = consensus.clone();
    tasks.spawn("open-access", TaskPolicy::Expendable, async move {
        let is_ready = ready.wait_for(|ready| *ready).await.is_ok();
        if is_ready && !consensus.view().access().is_enforced() {
            tracing::warn!(
                "access is open: every program that can connect may read and change everything; see \
                 docs/operate/security.md"
            );
        }
    });
}
