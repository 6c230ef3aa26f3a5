//! Records the callers that lack a permission, so that an operator can find them before access is enforced.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    net::IpAddr,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::TokenId;
use quorate_state::State;

use super::{Caller, Judge, Needs, Refusal};
use crate::CallerKey;

/// The records of one caller, one for each missing permission. They take less than 1 MiB. As many are reserved for other
/// callers, of which each gets half of what is left.
const RECORDS_MAX: usize = 4_096;

/// The callers that lack permissions, since the start of this member.
#[derive(Debug, Default)]
pub(crate) struct RefusedCallers {
    hasher: RandomState,
    state: Mutex<Records>,
}

#[derive(Debug, Default)]
struct Records {
    /// By the hash of caller and refusal, so that repeated refusals need no allocation.
    by_hash: HashMap<u64, Record>,
    counts: HashMap<CallerKey, usize>,
    is_incomplete: bool,
}

#[derive(Debug)]
struct Record {
    shown: RefusedCaller,
    last: Duration,
    caller: Caller,
    /// The missing permission; none for a caller without TLS.
    missing: Option<Needs>,
}

/// A caller without a permission that it needed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedCaller {
    /// The IP address, if it is known.
    pub address: Option<IpAddr>,
    /// The id of its token, valid or not.
    pub token: Option<TokenId>,
    /// The problem with its token; empty if it is valid, or if there is none.
    pub token_problem: String,
    /// The missing permission.
    pub permission: String,
    /// The number of requests.
    pub requests: u64,
    /// The time since the last of them.
    pub last: Duration,
}

/// All refused callers of this member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RefusedCallerList {
    /// The callers, by address and token.
    pub callers: Vec<RefusedCaller>,
    /// Whether there were more callers than this member records.
    pub is_incomplete: bool,
}

// === impl RefusedCallers ===

impl RefusedCallers {
    /// Records `count` equal refusals at `now`, on the clock of the node.
    pub(crate) fn note(&self, caller: &Caller, needs: &Needs, refusal: &Refusal, count: u64, now: Duration) {
        let address = caller.source().address.map(|address| address.ip().to_canonical());
        // Without a valid token, a caller lacks all permissions that it needs.
        let needed = matches!(refusal, Refusal::Token(_)).then(|| needs.permissions.first());
        let hash = (self.hasher).hash_one((address, caller.credential(), caller.token_id(), refusal, needed));
        let mut records = self.records();
        if let Some(record) = records.by_hash.get_mut(&hash) {
            record.shown.requests += count;
            record.last = now;
            return;
        }
        let own = records.counts.get(&caller.key()).copied().unwrap_or_default();
        if own + records.by_hash.len() >= 2 * RECORDS_MAX {
            records.is_incomplete = true;
            return;
        }
        let token_problem = match refusal {
            Refusal::Token(problem) if caller.has_credential() => problem.to_string(),
            Refusal::Token(_)
            | Refusal::Permission(_)
            | Refusal::Lease(_)
            | Refusal::StrictLease(_)
            | Refusal::PlainText => String::new(),
        };
        let shown = RefusedCaller {
            address,
            token: caller.token_id(),
            token_problem,
            permission: refusal.describe(needs),
            requests: count,
            last: Duration::ZERO,
        };
        let record = Record {
            shown,
            last: now,
            caller: caller.clone(),
            missing: refusal.missing(needs),
        };
        records.by_hash.insert(hash, record);
        records.counts.insert(caller.key(), own + 1);
    }

    /// The records at `now`, without callers that have received the permission since. `now_ms` is the wall-clock time.
    pub(crate) fn list(&self, state: &State, now: Duration, now_ms: u64) -> RefusedCallerList {
        let records = self.records();
        let is_current = |record: &&Record| {
            let mut judge = Judge::new(&record.caller, state, now_ms);
            record.missing.as_ref().is_none_or(|needs| judge.check(needs).is_err())
        };
        let callers = records.by_hash.values().filter(is_current).map(|record| RefusedCaller {
            last: now.saturating_sub(record.last),
            ..record.shown.clone()
        });
        let mut callers: Vec<RefusedCaller> = callers.collect();
        callers.sort_by(|one, other| {
            let key = |caller: &RefusedCaller| (caller.address, caller.token, caller.permission.clone());
            key(one).cmp(&key(other))
        });
        RefusedCallerList {
            callers,
            is_incomplete: records.is_incomplete,
        }
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::LeaseId;

    use super::*;
    use crate::access::{Credential, RequestSource};

    #[test]
    fn caller_with_many_refusals_leaves_records_to_others() {
        let refused = RefusedCallers::default();
        for (address, total) in [("10.0.0.1:1", RECORDS_MAX), ("10.0.0.2:1", RECORDS_MAX * 3 / 2)] {
            let source = RequestSource {
                address: address.parse().ok(),
                ..RequestSource::default()
            };
            let caller = Caller::new(Credential::None, source);
            for lease in (1..5_000).map(LeaseId::new) {
                refused.note(
                    &caller,
                    &Needs::of_lease(lease),
                    &Refusal::Lease(lease),
                    1,
                    Duration::ZERO,
                );
            }
            assert_eq!(refused.records().by_hash.len(), total);
        }
    }
}
