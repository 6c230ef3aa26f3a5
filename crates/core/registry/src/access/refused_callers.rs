//! Records the callers that lack a permission, so that an operator can find them before access is enforced.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    net::IpAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use quorate_model::TokenId;
use quorate_state::State;

use super::{Caller, Judge, Needs, Refusal};

/// The maximum number of records: a caller with each of its missing permissions. They take less than 1 MiB.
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
    is_incomplete: bool,
}

#[derive(Debug)]
struct Record {
    shown: RefusedCaller,
    last: Duration,
    caller: Caller,
    /// The missing permission.
    missing: Needs,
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
    /// Records a refusal at `now`, on the clock of the node.
    pub(crate) fn note(&self, caller: &Caller, needs: &Needs, refusal: &Refusal, now: Duration) {
        let address = caller.source().address.map(|address| address.ip().to_canonical());
        // Without a valid token, a caller lacks all permissions that it needs.
        let needed = matches!(refusal, Refusal::Token(_)).then(|| needs.permissions.first());
        let hash = self.hasher.hash_one((address, caller.token_id(), refusal, needed));
        let mut records = self.records();
        if let Some(record) = records.by_hash.get_mut(&hash) {
            record.shown.requests += 1;
            record.last = now;
            return;
        }
        if records.by_hash.len() >= RECORDS_MAX {
            records.is_incomplete = true;
            return;
        }
        let token_problem = match refusal {
            Refusal::Token(problem) if caller.has_credential() => problem.to_string(),
            Refusal::Token(_) | Refusal::Permission(_) | Refusal::Lease(_) | Refusal::StrictLease(_) => String::new(),
        };
        let shown = RefusedCaller {
            address,
            token: caller.token_id(),
            token_problem,
            permission: refusal.describe(needs),
            requests: 1,
            last: Duration::ZERO,
        };
        let record = Record {
            shown,
            last: now,
            caller: caller.clone(),
            missing: refusal.missing(needs),
        };
        records.by_hash.insert(hash, record);
    }

    /// The records at `now`, without callers that have received the permission since. `now_ms` is the wall-clock time.
    pub(crate) fn list(&self, state: &State, now: Duration, now_ms: u64) -> RefusedCallerList {
        let records = self.records();
        let is_current = |record: &&Record| {
            Judge::new(&record.caller, state, now_ms)
                .check(&record.missing)
                .is_err()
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
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
