//! Strict leases, and the wait for a lock. Locks are acquired and released by transactions.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use quorate_model::{
    Incarnation, LeaseId, LeaseTtl, Load, Owner, RemoveAfter, Renewal,
    keys::{Key, LockDelay},
};
use quorate_state::{Command, Effect, KeyRejection, LeaseGrant, Rejection, State};
use tokio::time::sleep;

use crate::KeyRequests;
use crate::{Error, Granted, WithHeader, access::Needs, deadline::Deadline};

/// The shortest time between two checks of a waiting request. Each applied entry would wake all of them otherwise.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The interval doubles up to this, so that thousands of standby processes cost little.
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(100);

impl KeyRequests<'_> {
    /// Grants a strict lease. The same owner and incarnation get the same lease again, if the caller may use it.
    ///
    /// A repetition renews the lease, because the holder counts its TTL from the request that was acknowledged.
    pub async fn grant_strict_lease(
        self,
        (owner, incarnation): (Option<Owner>, Incarnation),
        ttl: LeaseTtl,
        lock_delay: LockDelay,
        time_left: Duration,
    ) -> Result<WithHeader<Granted>, Error> {
        self.registry.leases().check_owner(owner.as_ref(), time_left).await?;
        let grant = LeaseGrant {
            owner,
            incarnation,
            ttl,
            remove_after: RemoveAfter::default_for(ttl),
            granted_at_ms: self.registry.shared.clock.wall_ms(),
        };
        let command = Command::GrantStrictLease(grant, lock_delay);
        let deadline = self.registry.shared.deadline(time_left);
        let granted = self.registry.leases().grant(&command, time_left).await?;
        if granted.value.effect == Effect::Unchanged {
            let renewals = self
                .registry
                .leases()
                .renew_authorized(vec![(granted.value.id, None)], &deadline)
                .await?;
            if renewals.iter().any(|(_, renewal)| *renewal == Renewal::Unknown) {
                return Err(Rejection::LeaseNotFound.into());
            }
        }
        Ok(granted)
    }

    /// If `refusal` means that another lease has the lock, returns a future that completes when the next attempt of
    /// `lease` may have another result.
    pub fn lock_may_be_free(
        self,
        key: &Key,
        lease: LeaseId,
        refusal: &Error,
    ) -> Option<impl Future<Output = ()> + use<>> {
        // Only an entry advances the log time, so no view shows the end of a delay.
        let delay = if let Error::Rejected(Rejection::Keys(
            KeyRejection::Delayed { remaining_ms, .. } | KeyRejection::Restored { remaining_ms },
        )) = refusal
        {
            Duration::from_millis(*remaining_ms)
        } else {
            matches!(refusal, Error::Rejected(Rejection::Keys(KeyRejection::Held { .. }))).then_some(Duration::ZERO)?
        };
        let registry = self.registry.clone();
        let key = key.clone();
        Some(async move { registry.keys().wait_until_free(&key, lease, delay).await })
    }

    #[boxed]
    async fn wait_until_free(&self, key: &Key, lease: LeaseId, delay: Duration) {
        // This member may not have applied the acquisition that the attempt has lost to.
        self.registry
            .confirm(&self.registry.shared.deadline(Duration::MAX))
            .await;
        sleep(delay).await;
        let is_taken = |state: &State| {
            let is_held = state.keys().get(key).is_some_and(|entry| entry.holder().is_some());
            (is_held || state.awaits_lapse(key)) && state.strict_lease(lease).is_some()
        };
        let mut interval = CHECK_INTERVAL_MIN;
        loop {
            sleep(interval).await;
            if !is_taken(&self.registry.shared.consensus.view()) {
                return;
            }
            interval = CHECK_INTERVAL_MAX.min(2 * interval);
        }
    }

    /// Returns the strict leases that the caller may not renew, in order: it would keep the locks of a dead process.
    /// The same for denied leases, whose revival would restore outdated results.
    /// Fails only if there is no other lease, so that the loss of a rule for keys lets no instance lapse.
    pub(crate) async fn refused_renewals(
        self,
        leases: &[(LeaseId, Option<Load>)],
        state: &State,
        deadline: &Deadline,
    ) -> Result<Vec<LeaseId>, Error> {
        let ids = leases.iter().map(|(id, _)| *id);
        let denied = state.denied_leases(ids.clone());
        let strict = ids.filter(|id| state.is_strict(*id) && !state.has_ended(*id));
        let restricted: Vec<LeaseId> = strict.chain(denied).collect();
        if restricted.is_empty() {
            return Ok(Vec::new());
        }
        let needs_of = |id: &LeaseId| Needs {
            leases: vec![*id],
            ..Needs::default()
        };
        let needs: Vec<Needs> = restricted.iter().map(needs_of).collect();
        let (mut verdicts, _) = self.registry.authorize_each(&needs, deadline).await?;
        let judged = restricted.into_iter().zip(&verdicts);
        let mut refused: Vec<LeaseId> = judged.filter_map(|(id, it)| it.is_err().then_some(id)).collect();
        if refused.len() == leases.len() {
            verdicts.pop().transpose()?;
        }
        refused.sort_unstable();
        Ok(refused)
    }
}
