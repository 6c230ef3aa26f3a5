//! Strict leases, and the wait for a lock. Locks are acquired and released by transactions.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use quorate_model::{
    Incarnation, LeaseId, LeaseTtl, Owner, RemoveAfter,
    keys::{Key, LockDelay},
};
use quorate_state::{Command, KeyRejection, LeaseGrant, Rejection, State};
use tokio::time::sleep;

use super::CallerRegistry;
use crate::{Error, Granted, WithHeader, access::Needs, deadline::Deadline};

/// The shortest time between two checks of a waiting request. Each applied entry would wake all of them otherwise.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The interval doubles up to this, so that thousands of standby processes cost little.
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(100);

impl CallerRegistry {
    /// Grants a strict lease. The same owner and incarnation get the same lease again, if the caller may use it.
    pub async fn grant_strict_lease(
        &self,
        (owner, incarnation): (Option<Owner>, Incarnation),
        ttl: LeaseTtl,
        lock_delay: LockDelay,
        time_left: Duration,
    ) -> Result<WithHeader<Granted>, Error> {
        self.check_owner(owner.as_ref(), time_left).await?;
        let grant = LeaseGrant {
            owner,
            incarnation,
            ttl,
            remove_after: RemoveAfter::default_for(ttl),
            granted_at_ms: self.shared.clock.wall_ms(),
        };
        self.grant(&Command::GrantStrictLease(grant, lock_delay), time_left)
            .await
    }

    /// If `refusal` means that another lease has the lock, returns a future that completes when the next attempt of
    /// `lease` may have another result.
    pub fn lock_may_be_free(
        &self,
        key: &Key,
        lease: LeaseId,
        refusal: &Error,
    ) -> Option<impl Future<Output = ()> + use<>> {
        // Only an entry advances the log time, so no view shows the end of a delay.
        let delay = if let Error::Rejected(Rejection::Keys(KeyRejection::Delayed { remaining_ms, .. })) = refusal {
            Duration::from_millis(*remaining_ms)
        } else {
            matches!(refusal, Error::Rejected(Rejection::Keys(KeyRejection::Held { .. }))).then_some(Duration::ZERO)?
        };
        let (registry, key) = (self.clone(), key.clone());
        Some(async move { registry.wait_until_free(&key, lease, delay).await })
    }

    #[boxed]
    async fn wait_until_free(&self, key: &Key, lease: LeaseId, delay: Duration) {
        // This member may not have applied the acquisition that the attempt has lost to.
        self.confirm(&self.shared.deadline(Duration::MAX)).await;
        sleep(delay).await;
        let is_taken = |state: &State| {
            let is_held = state.keys().get(key).is_some_and(|entry| entry.holder.is_some());
            (is_held || state.awaits_lapse(key)) && state.strict_lease(lease).is_some()
        };
        let mut interval = CHECK_INTERVAL_MIN;
        loop {
            sleep(interval).await;
            if !is_taken(&self.shared.consensus.view()) {
                return;
            }
            interval = CHECK_INTERVAL_MAX.min(2 * interval);
        }
    }

    /// Refuses renewals of strict leases that the caller may not use: they would keep the locks of a dead process.
    pub(super) async fn authorize_strict_renewals(
        &self,
        leases: impl Iterator<Item = LeaseId>,
        state: &State,
        deadline: &Deadline,
    ) -> Result<(), Error> {
        let leases: Vec<LeaseId> = leases
            .filter(|id| state.is_strict(*id) && !state.has_ended(*id))
            .collect();
        if !leases.is_empty() {
            let needs = Needs {
                leases,
                ..Needs::default()
            };
            self.authorize_write(&needs, deadline).await?;
        }
        Ok(())
    }
}
