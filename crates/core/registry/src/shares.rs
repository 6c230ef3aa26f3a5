//! Divides the limits of a member between callers, so that none of them can use up a limit for all others.

mod fair_queue;
mod limit_reports;

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::{Mutex, MutexGuard};

use crate::CallerKey;

pub use fair_queue::{Admission, FairQueue};
pub use limit_reports::{CallerLimit, LimitReports};

/// A caller gets no more while it uses this many times the free capacity. A single caller can thus use three quarters
/// of a limit, and `n` callers use `3n / (3n + 1)` of it. Some capacity always remains for others.
const FREE_MULTIPLE: usize = 3;

/// A limit of a member that all callers share.
#[derive(Debug)]
pub struct Shares {
    limit: CallerLimit,
    max: usize,
    reports: Arc<LimitReports>,
    usage: Mutex<Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    total: usize,
    /// Contains only callers that use something.
    by_caller: BTreeMap<CallerKey, usize>,
}

/// A part of a limit, in use until this is dropped.
#[derive(Debug)]
pub struct Share {
    shares: Arc<Shares>,
    caller: CallerKey,
    amount: usize,
}

/// The limit that prevents an operation. The message completes the sentence "this member has reached its limit of".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LimitReached {
    /// All callers together have reached the limit.
    #[error("{max} {}", limit.unit())]
    Member {
        /// The limit.
        limit: CallerLimit,
        /// Its value.
        max: usize,
    },
    /// One caller has reached its share.
    #[error("{used} {} for {caller}", limit.unit())]
    Caller {
        /// The limit.
        limit: CallerLimit,
        /// The part of it that the caller uses.
        used: usize,
        /// The caller.
        caller: CallerKey,
    },
}

// === impl Shares ===

impl Shares {
    /// Creates a limit of `max`.
    pub fn new(limit: CallerLimit, max: usize, reports: Arc<LimitReports>) -> Self {
        Self {
            limit,
            max,
            reports,
            usage: Mutex::default(),
        }
    }

    /// Takes `amount` of the limit for `caller`.
    pub fn acquire(self: &Arc<Self>, caller: CallerKey, amount: usize) -> Result<Share, LimitReached> {
        let acquired = self.acquire_unreported(caller, amount);
        if let Err(LimitReached::Caller { .. }) = acquired {
            self.report(caller);
        }
        acquired
    }

    /// Like [`Self::acquire`], for work that a failure does not refuse. Neither the log nor the metrics show it.
    pub fn acquire_unreported(self: &Arc<Self>, caller: CallerKey, amount: usize) -> Result<Share, LimitReached> {
        let limit = self.limit;
        let max = self.max;
        let usage = self.usage();
        let free = max.saturating_sub(usage.total);
        if amount > free {
            return Err(LimitReached::Member { limit, max });
        }
        let used = usage.by_caller.get(&caller).copied().unwrap_or_default();
        if used >= free.saturating_mul(FREE_MULTIPLE) {
            return Err(LimitReached::Caller { limit, used, caller });
        }
        Ok(self.add(usage, caller, amount))
    }

    /// Takes `amount` even beyond the limit, for memory that is in use already.
    pub fn overcommit(self: &Arc<Self>, caller: CallerKey, amount: usize) -> Share {
        self.add(self.usage(), caller, amount)
    }

    fn add(self: &Arc<Self>, mut usage: MutexGuard<'_, Usage>, caller: CallerKey, amount: usize) -> Share {
        usage.add(caller, amount);
        drop(usage);
        Share {
            shares: Arc::clone(self),
            caller,
            amount,
        }
    }

    /// Shows in the log and the metrics that this limit has ended a request or a stream of `caller`.
    pub fn report(&self, caller: CallerKey) {
        self.reports.record(self.limit, caller);
    }

    /// The part of the limit that no caller uses.
    pub fn free(&self) -> usize {
        self.max.saturating_sub(self.usage().total)
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock()
    }
}

// === impl Usage ===

impl Usage {
    fn add(&mut self, caller: CallerKey, amount: usize) {
        self.total += amount;
        if amount > 0 {
            *self.by_caller.entry(caller).or_default() += amount;
        }
    }

    /// `amount` must not be 0.
    fn subtract(&mut self, caller: CallerKey, amount: usize) {
        self.total -= amount;
        let used = self.by_caller.get_mut(&caller);
        let used = used.expect("a caller has an entry while it uses something");
        *used -= amount;
        if *used == 0 {
            self.by_caller.remove(&caller);
        }
    }
}

// === impl Share ===

impl Share {
    /// The caller towards which this part counts.
    pub fn caller(&self) -> CallerKey {
        self.caller
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if self.amount > 0 {
            self.shares.usage().subtract(self.caller, self.amount);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::TokenId;

    use super::*;

    fn caller(number: u64) -> CallerKey {
        CallerKey::Token(TokenId::from_random(number))
    }

    #[test]
    fn empty_shares_leave_no_entry() {
        let shares = Arc::new(Shares::new(CallerLimit::UnreadResponses, 4, Arc::default()));
        drop([0, 1, 0, 0].map(|amount| shares.acquire(caller(1), amount).unwrap()));
        assert!(shares.usage().by_caller.is_empty());
    }

    /// Takes one unit after the other until the limit is reached.
    fn take_all(shares: &Arc<Shares>, caller: CallerKey) -> Vec<Share> {
        std::iter::from_fn(|| shares.acquire(caller, 1).ok()).collect()
    }

    #[test]
    fn callers_that_take_all_they_get_leave_capacity_for_others() {
        let reports = Arc::new(LimitReports::default());
        let shares = Arc::new(Shares::new(CallerLimit::Requests, 100, Arc::clone(&reports)));
        let first = take_all(&shares, caller(1));
        assert_eq!(first.len(), 75);
        let reached = shares.acquire(caller(1), 1).unwrap_err();
        assert_eq!(reached.to_string(), "75 requests in progress for token 000000000001");
        let second = take_all(&shares, caller(2));
        assert_eq!(second.len(), 19);
        assert!(shares.acquire(caller(3), 1).is_ok());
        let limited = reports.counts().find(|(limit, _)| *limit == CallerLimit::Requests);
        assert!(limited.is_some_and(|(_, count)| count >= 3));
        drop((first, second));
        assert!(shares.usage().by_caller.is_empty());
    }

    #[test]
    fn amount_above_the_free_capacity_is_refused_for_all() {
        let shares = Arc::new(Shares::new(CallerLimit::UnreadResponses, 100, Arc::default()));
        let _most = shares.acquire(caller(1), 60).unwrap();
        let reached = shares.acquire(caller(2), 50).unwrap_err();
        assert!(matches!(reached, LimitReached::Member { max: 100, .. }));
        let _rest = shares.acquire(caller(2), 40).unwrap();
    }
}
