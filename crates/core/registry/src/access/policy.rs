//! What a member does while the state of its cluster says that access is open.
//!
//! The state machine has rules that apply only while access is enforced. So a closed member does not enforce access on
//! its own: it serves only its administrator until the enforcement is stored.

use std::time::Duration;

use quorate_consensus::runtime::sleep_to_tick;
use quorate_state::State;

use super::{Caller, Credential, Needs, Refusal, RequestSource};
use crate::AccessRequests;
use crate::{CallerRegistry, Error, Registry, TaskPolicy};

/// The interval at which a closed member checks whether access is open.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The timeout of one attempt to enforce access. The next check retries it.
const ENFORCE_TIMEOUT: Duration = Duration::from_secs(5);

/// What a member does while access is open. An enforcement that is stored applies with each policy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AccessPolicy {
    /// It serves every caller.
    #[default]
    Open,
    /// It enforces access for the whole cluster.
    Enforce,
    /// It waits until an operator has chosen one of the other policies.
    Undecided,
}

// === impl AccessPolicy ===

impl AccessPolicy {
    /// Why the member serves no clients in this state, and what to do. None if it serves them.
    pub(crate) fn obstacle(self, state: &State) -> Option<&'static str> {
        match self {
            Self::Open => None,
            _ if state.access().is_enforced() => None,
            _ if state.cluster().is_none() => Some("it has not caught up with a leader: use another member"),
            Self::Undecided => Some(
                "access to its cluster is open, and it listens beyond loopback: set secret_file or enforce_access to \
                 close the cluster, or insecure to leave it open",
            ),
            Self::Enforce => Some("it needs a quorum to enforce access: retry, or use another member"),
        }
    }
}

// === impl Registry ===

impl Registry {
    /// Starts the task that enforces access, or logs why this member does not become ready.
    pub(crate) fn start_access_policy(&self) {
        if self.shared.access_policy == AccessPolicy::Open {
            return;
        }
        let source = RequestSource {
            method: "Access.SetEnforcement",
            ..RequestSource::default()
        };
        let administrator = self.on_behalf_of(Caller::new(Credential::Administrator, source));
        (self.shared.tasks).spawn("access-policy", TaskPolicy::Essential, follow_policy(administrator));
    }
}

async fn follow_policy(registry: CallerRegistry) {
    let mut logged = None;
    loop {
        sleep_to_tick(CHECK_INTERVAL).await;
        if registry.shared.consensus.view().needs_upgrade() {
            continue;
        }
        // This member may only have missed the enforcement.
        if registry.access().access_obstacle().is_none() || !registry.confirm(&registry.deadline(ENFORCE_TIMEOUT)).await
        {
            continue;
        }
        let Some(obstacle) = registry.access().access_obstacle() else {
            continue;
        };
        let is_enforcing = registry.shared.access_policy == AccessPolicy::Enforce;
        if is_enforcing
            && registry
                .access()
                .set_enforcement(true, true, ENFORCE_TIMEOUT)
                .await
                .is_ok()
        {
            tracing::info!("access is enforced from now on");
        } else if logged.replace(obstacle) != Some(obstacle) {
            tracing::error!("this member serves no clients, because {obstacle}");
        }
    }
}

// === impl AccessRequests ===

impl AccessRequests<'_> {
    /// Fails if access is open although this member is closed, unless the caller is its administrator.
    pub async fn check_access_policy(self, time_left: Duration) -> Result<(), Error> {
        if self.registry.caller.is_administrator() || self.access_obstacle().is_none() {
            return Ok(());
        }
        Box::pin(self.registry.confirm(&self.registry.deadline(time_left))).await;
        match self.access_obstacle() {
            Some(obstacle) => Err(Error::AccessIsOpen { obstacle }),
            None => Ok(()),
        }
    }

    /// Lists a caller without TLS among the refused ones, so that an operator finds it before TLS is required.
    pub fn note_plain_text(self) {
        self.registry.note_refusal(&Needs::default(), &Refusal::PlainText);
    }

    fn access_obstacle(self) -> Option<&'static str> {
        self.registry
            .shared
            .access_policy
            .obstacle(&self.registry.shared.consensus.view())
    }
}
