//! Warns if a member accepts requests of every program in its network.

use quorate_consensus::Consensus;
use quorate_registry::{Registry, TaskPolicy, Tasks};

use crate::Config;

/// Logs a warning when the member is ready, if access is not enforced although clients on other machines can connect,
/// or `enforce_access` is set. Only then the state of a new member is that of the cluster.
pub(super) fn warn_when_ready(config: &Config, consensus: &Consensus, registry: &Registry, tasks: &Tasks) {
    let listen = config.listeners().client().listen();
    let expects_enforcement = config.access().enforces_access();
    if listen.ip().to_canonical().is_loopback() && !expects_enforcement {
        return;
    }
    let (mut ready, consensus) = (registry.readiness(), consensus.clone());
    tasks.spawn("open-access", TaskPolicy::Expendable, async move {
        let is_ready = ready.wait_for(|ready| *ready).await.is_ok();
        if !is_ready || consensus.view().access().is_enforced() {
            return;
        }
        if expects_enforcement {
            tracing::warn!(
                "access is open: enforce_access applies only to a new cluster; run `quorate access enforce`"
            );
        } else {
            tracing::warn!(
                client_door = %listen,
                "access is open: every program that can connect may read and change everything; see docs/security.md"
            );
        }
    });
}
