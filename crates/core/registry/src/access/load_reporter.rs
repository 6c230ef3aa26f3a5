//! Decides for which leases a caller may report loads. A load steers traffic, so it needs more than a renewal does.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use quorate_model::{LeaseId, Permission, Revision, ServiceAction};
use quorate_state::{LeaseRecord, State};

use super::Grants;

/// The maximum number of cached verdicts of a stream, which take about 50 KiB. Most streams renew one lease. Further
/// leases are checked with each frame.
const CACHED_MAX: usize = 256;

/// The leases for which one caller may report loads. It lives as long as a request or a stream.
#[derive(Debug, Default)]
pub(crate) struct LoadReporter(Mutex<AllowedLeases>);

/// Leases with several instances that the caller may use. Checking one instance costs no more than a lookup here.
#[derive(Debug, Default)]
struct AllowedLeases {
    /// The revision of the access rules that allowed them.
    rules: Revision,
    /// While a reference exists, a changed lease has another address in memory.
    leases: BTreeMap<LeaseId, Weak<LeaseRecord>>,
}

// === impl LoadReporter ===

impl LoadReporter {
    /// Returns the leases for which a caller with `grants` may not report a load in `state`, in order. These include
    /// unknown leases, because another caller may be about to get their ids.
    pub(crate) fn refused(
        &self,
        leases: impl Iterator<Item = LeaseId>,
        grants: &Grants,
        state: &State,
    ) -> Vec<LeaseId> {
        // A frame may repeat a lease.
        let mut leases: Vec<LeaseId> = leases.collect();
        leases.sort_unstable();
        leases.dedup();
        if !grants.allows(&Permission::AnyService(ServiceAction::Register).into()) {
            return leases;
        }
        let mut allowed = self.0.lock();
        let rules = state.access().narrowed_at();
        if allowed.rules != rules {
            allowed.rules = rules;
            allowed.leases.clear();
        }
        leases.retain(|id| {
            !state
                .shared_lease(*id)
                .is_some_and(|record| allowed.check(record, grants))
        });
        leases
    }
}

// === impl AllowedLeases ===

impl AllowedLeases {
    fn check(&mut self, record: &Arc<LeaseRecord>, grants: &Grants) -> bool {
        if record.instance_count() <= 1 {
            return grants.may_use(record);
        }
        let id = record.lease().id;
        let cached = self.leases.get(&id);
        if cached.is_some_and(|cached| std::ptr::eq(cached.as_ptr(), Arc::as_ptr(record))) {
            return true;
        }
        let is_allowed = grants.may_use(record);
        if is_allowed && (cached.is_some() || self.leases.len() < CACHED_MAX) {
            self.leases.insert(id, Arc::downgrade(record));
        }
        is_allowed
    }
}
