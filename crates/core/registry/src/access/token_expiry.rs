//! Tokens that expire: the warning before, and the log entry that gives the timeline its event.

use std::{sync::Arc, time::Duration};

use quorate_consensus::{Consensus, Problem, ProblemKind, runtime::sleep_to_tick};
use quorate_model::{Clock, ClusterAction, Permission, Token};
use quorate_state::Command;

use crate::AccessRequests;
use crate::{TaskPolicy, Tasks, registry::Shared, status::problems::expiry_text};

/// A token in use is a problem from this time before its expiry on. The alert rule has the same limit.
const WARNING_MS: u64 = 7 * 24 * 3_600_000;

/// A token counts as in use for this time after its last use: long enough for the alert to fire after one request.
const IN_USE_MS: u64 = 15 * 60_000;

/// The number of tokens that the status and the metrics name: those that expire first.
const NAMED_MAX: usize = 20;

/// The event of an expired token is late by this time at most.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout of one proposal. The next check retries it.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the task with which the leader appends an entry after a token has expired, unless another write follows.
pub(crate) fn start(consensus: &Consensus, clock: &Arc<dyn Clock>, tasks: &Tasks) {
    let task = record_expiries(consensus.clone(), Arc::clone(clock));
    tasks.spawn("token-expiry", TaskPolicy::Essential, task);
}

async fn record_expiries(consensus: Consensus, clock: Arc<dyn Clock>) {
    let own_id = consensus.identity().member_id;
    let command = Command::PassTime.encode();
    let command = command.expect("a command without values is always short enough");
    loop {
        sleep_to_tick(CHECK_INTERVAL).await;
        if consensus.leader() == Some(own_id)
            && !consensus.view().tokens_expiring_until(clock.wall_ms()).is_empty()
            && let Err(error) = consensus.propose(own_id, command.clone(), PROPOSE_TIMEOUT).await
        {
            tracing::debug!(%error, "the event of an expired token is delayed");
        }
    }
}

impl Shared {
    /// The tokens in use that expire soon or have just expired, with their remaining time. None while access is open.
    pub(crate) fn expiring_tokens(&self) -> Vec<(Arc<Token>, Duration)> {
        let state = self.consensus.view();
        if !state.access().is_enforced() {
            return Vec::new();
        }
        let now_ms = self.clock.wall_ms();
        let used_after_ms = now_ms.saturating_sub(IN_USE_MS);
        let expiring = (state.access()).tokens_expiring(used_after_ms, now_ms.saturating_add(WARNING_MS));
        let in_use = expiring.filter(|(_, token)| self.token_uses.last_used_ms(token.id) > Some(used_after_ms));
        let left = |at_ms: u64| Duration::from_millis(at_ms.saturating_sub(now_ms));
        let named = in_use.take(NAMED_MAX);
        named.map(|(at_ms, token)| (Arc::clone(token), left(at_ms))).collect()
    }
}

impl AccessRequests<'_> {
    /// The problems of tokens, for a caller that may read the cluster. Descriptions need `access-manage`.
    pub(crate) fn token_problems(self) -> Vec<Problem> {
        let grants = self.registry.grants(&self.registry.shared.consensus.view());
        let may_list = grants.allows(&Permission::Cluster(ClusterAction::ManageAccess).into());
        let problems = self.registry.shared.expiring_tokens().into_iter().map(|(token, left)| {
            let id = token.id;
            let name = match token.description.as_str() {
                description if may_list && !description.is_empty() => format!("{id} ({description:?})"),
                _ => id.to_string(),
            };
            Problem {
                kind: ProblemKind::TokenExpires,
                member: None,
                message: format!("token {name} is in use, and {}", expiry_text(left)),
                advice: format!("give its programs a new token, and then run `quorate token revoke {id}`"),
            }
        });
        problems.collect()
    }
}
