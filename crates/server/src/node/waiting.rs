//! Tells operators why a node without data does not serve yet: in its log, and in its responses to clients.

use std::{sync::Arc, time::Duration};

use quorate_frontend::http::Startup;
use quorate_model::Clock;

/// The interval of the log line.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Operators start the nodes of a new cluster one after the other, so only a longer wait is a warning.
const USUAL_WAIT: Duration = Duration::from_secs(60);

/// Reports why the node waits for a cluster.
pub(super) struct Waiting {
    clients: Startup,
    clock: Arc<dyn Clock>,
    since: Duration,
    logged_at: Duration,
}

// === impl Waiting ===

impl Waiting {
    pub(super) fn new(clients: Startup, clock: Arc<dyn Clock>) -> Self {
        let since = clock.now();
        Self {
            clients,
            clock,
            since,
            logged_at: since,
        }
    }

    pub(super) fn report(&mut self, reason: &str) {
        self.clients
            .report(format!("the node has no data, and waits for a cluster: {reason}"));
        let now = self.clock.now();
        if now.saturating_sub(self.logged_at) < LOG_INTERVAL {
            return;
        }
        self.logged_at = now;
        if now.saturating_sub(self.since) < USUAL_WAIT {
            tracing::info!(reason, "still waiting for a cluster: this node has no data");
        } else {
            tracing::warn!(reason, "still waiting for a cluster: this node has no data");
        }
    }
}
