//! Lease requests: grant, renew, revoke and list.

use std::{sync::Arc, time::Duration};

use quorate_model::{
    ClusterAction, Consistency, Incarnation, LeaseId, LeaseTtl, Load, Owner, PageRequest, Permission, RemoveAfter,
    Renewal, TokenId,
};
use quorate_state::{Authorization, Command, Effect, LeaseGrant, LeaseRecord, Outcome, Rejection, State, is_timer};
use tokio::{sync::watch, task::yield_now};

use crate::{
    CallerRegistry, Error, Granted, LeasePage, LeaseView, Renewed, Share, WithHeader,
    access::{Grants, Needs, Refusal},
    ascending::AscendingLookup,
    deadline::Deadline,
    read::ReadView,
    route::Retry,
};

/// Instances that a list of leases contains for each lease.
const LISTED_INSTANCES: usize = 16;

/// The least that a request counts towards them. The lessor queues 16,384 requests.
const RENEWALS_PER_REQUEST_MIN: usize = 64;

/// What the renewal of an unknown lease counts as, so that a flood of invented ids holds little memory.
const UNKNOWN_LEASE_WEIGHT: usize = 8;

/// One of this many renewals is looked up for that weight: more would slow down long messages.
const RENEWALS_PER_SAMPLE: usize = 16;

/// The delay before a refused renewal is repeated: half of the time of one attempt.
const RENEWAL_RETRY_AFTER: Duration = Duration::from_millis(1_250);

/// The owner of the leases that measure the TTLs of checks for the Consul API. Their incarnations are predictable, so
/// clients must not use this owner: they could take the leases of other services first.
pub const CHECK_TIMER_OWNER: &str = "consul-check";

/// The requests about the leases of registrations.
#[derive(Debug, Clone, Copy)]
pub struct LeaseRequests<'a> {
    pub(crate) registry: &'a CallerRegistry,
}

impl CallerRegistry {
    /// The requests about the leases of registrations.
    pub fn leases(&self) -> LeaseRequests<'_> {
        LeaseRequests { registry: self }
    }
}

impl LeaseRequests<'_> {
    /// Grants a lease. The same owner and incarnation get the same lease again, if the caller may use it.
    pub async fn grant_lease(
        self,
        owner: Option<Owner>,
        incarnation: Incarnation,
        ttl: LeaseTtl,
        remove_after: RemoveAfter,
        time_left: Duration,
    ) -> Result<WithHeader<Granted>, Error> {
        self.check_owner(owner.as_ref(), time_left).await?;
        let command = Command::GrantLease {
            owner,
            incarnation,
            ttl,
            remove_after,
            granted_at_ms: self.registry.shared.clock.wall_ms(),
        };
        self.grant(&command, time_left).await
    }

    /// Grants a lease whose instances guards neither count nor keep. The same owner and incarnation get the same lease
    /// again, without a log entry: a program with many such leases writes nothing when it restarts.
    pub async fn grant_unguarded_lease(
        self,
        (owner, incarnation): (Option<Owner>, Incarnation),
        ttl: LeaseTtl,
        remove_after: RemoveAfter,
        time_left: Duration,
    ) -> Result<WithHeader<Granted>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        let is_unchanged = |record: &LeaseRecord| record.is_unguarded();
        let repeated = self.repeat_grant(owner.as_ref(), incarnation, is_unchanged, &deadline);
        if let Some(granted) = repeated.await? {
            return Ok(granted);
        }
        let command = Command::GrantUnguardedLease(LeaseGrant {
            owner,
            incarnation,
            ttl,
            remove_after,
            granted_at_ms: self.registry.shared.clock.wall_ms(),
        });
        self.grant(&command, deadline.left()?).await
    }

    /// Grants a lease, and stores the hash of a secret with it. Holders repeat the
    /// request, so it needs no log entry unless it changes the lease.
    pub async fn grant_lease_with_secret(
        self,
        (owner, incarnation): (Option<Owner>, Incarnation),
        (ttl, remove_after): (LeaseTtl, RemoveAfter),
        hash: Incarnation,
        time_left: Duration,
    ) -> Result<WithHeader<Granted>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        let is_unchanged = move |record: &LeaseRecord| record.is_granted_with(Some(hash));
        let repeated = self.repeat_grant(owner.as_ref(), incarnation, is_unchanged, &deadline);
        if let Some(granted) = repeated.await? {
            return Ok(granted);
        }
        let time_left = deadline.left()?;
        let grant = LeaseGrant {
            owner,
            incarnation,
            ttl,
            remove_after,
            granted_at_ms: self.registry.shared.clock.wall_ms(),
        };
        self.grant(&Command::GrantWithSecret(grant, hash), time_left).await
    }

    /// Authorizes a grant, and returns the existing lease if the grant would not change it.
    async fn repeat_grant(
        self,
        owner: Option<&Owner>,
        incarnation: Incarnation,
        is_unchanged: impl Fn(&LeaseRecord) -> bool,
        deadline: &Deadline,
    ) -> Result<Option<WithHeader<Granted>>, Error> {
        self.check_owner(owner, deadline.left()?).await?;
        let needs = Needs::of_grant(owner, incarnation);
        let (view, _) = self
            .registry
            .authorize_read(needs, Consistency::Linearizable, deadline)
            .await?;
        let sender = self.registry.author(&view.state).sender;
        let existing = view.state.lease_for_grant(owner, incarnation, sender.as_ref());
        let Some(record) = existing.filter(|record| is_unchanged(record)) else {
            return Ok(None);
        };
        let header = self.registry.header(&view);
        let lease = record.lease();
        let value = Granted {
            id: lease.id,
            ttl: lease.ttl,
            remove_after: lease.remove_after,
            renew_after: self.renew_after(lease.ttl),
            effect: Effect::Unchanged,
        };
        Ok(Some(WithHeader { header, value }))
    }

    /// Refuses [`CHECK_TIMER_OWNER`] while access is enforced.
    pub(crate) async fn check_owner(self, owner: Option<&Owner>, time_left: Duration) -> Result<(), Error> {
        let is_reserved = owner.is_some_and(|owner| owner.as_str() == CHECK_TIMER_OWNER);
        if is_reserved && self.registry.shared.reader.current_view().state.access().is_enforced() {
            let problem = format!("the owner {CHECK_TIMER_OWNER} is reserved for the Consul API: choose another one");
            return Err(self
                .registry
                .refuse(CHECK_TIMER_OWNER, Error::Forbidden { problem }, time_left)
                .await);
        }
        Ok(())
    }

    pub(crate) async fn grant(self, command: &Command, time_left: Duration) -> Result<WithHeader<Granted>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        self.registry
            .write(command, Retry::Idempotent, &deadline, |outcome| {
                let Outcome::LeaseGranted {
                    id,
                    ttl,
                    remove_after,
                    effect,
                } = outcome
                else {
                    return None;
                };
                let renew_after = self.renew_after(ttl);
                Some(Granted {
                    id,
                    ttl,
                    remove_after,
                    renew_after,
                    effect,
                })
            })
            .await
    }

    /// Renews leases, and returns the results in the same order. A renewal may report the load of the lease's holder;
    /// without one, the last reported load stays. Any valid token may renew a lease that is not strict, denied, or one
    /// of copies. The load is ignored unless the caller may also use the lease.
    pub async fn renew_leases(
        self,
        leases: Vec<(LeaseId, Option<Load>)>,
        time_left: Duration,
    ) -> Result<WithHeader<Vec<Renewed>>, Error> {
        self.renew_leases_paced(leases, false, time_left).await
    }

    /// Like [`Self::renew_leases`]. With `is_routine`, the caller has no work that waits for the result, and leases
    /// with much time left may wait up to 200 ms to share a message with those of other callers.
    pub async fn renew_leases_paced(
        self,
        mut leases: Vec<(LeaseId, Option<Load>)>,
        is_routine: bool,
        time_left: Duration,
    ) -> Result<WithHeader<Vec<Renewed>>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        let (view, grants) = self
            .registry
            .authorize_read(Permission::Token, Consistency::Stale, &deadline)
            .await?;
        let share = self.share_of_renewals(weight_of_renewals(&leases, &view.state))?;
        let mut refused = Vec::new();
        if matches!(grants, Grants::Roles(_)) {
            refused = self
                .registry
                .keys()
                .refused_renewals(&leases, &view.state, &deadline)
                .await?;
            if view.state.has_copies() {
                // Only their mirror knows whether copies are current.
                let holds_copies = |id: &LeaseId| view.state.lease(*id).is_some_and(LeaseRecord::holds_copies);
                refused.extend(leases.iter().map(|(id, _)| *id).filter(holds_copies));
                refused.sort_unstable();
            }
            self.drop_refused_loads(&mut leases, &grants, view, &deadline).await;
        }
        let mut allowed = leases.clone();
        allowed.retain(|(id, _)| refused.binary_search(id).is_err());
        let mut renewals = self
            .registry
            .shared
            .lessor
            .renew(allowed, is_routine, &share, &deadline)
            .await?;
        if !refused.is_empty() {
            renewals.extend(refused.into_iter().map(|id| (id, Renewal::Unknown)));
            renewals.sort_by_key(|(id, _)| *id);
        }
        let view = self.registry.shared.reader.current_view();
        let mut records = AscendingLookup::new(|id: LeaseId| {
            let records = view.state.leases_after(id.get().checked_sub(1).map(LeaseId::new));
            records.map(|record| (record.lease().id, record))
        });
        let renewed = leases.into_iter().filter_map(|(id, _)| {
            let index = renewals.binary_search_by_key(&id, |(id, _)| *id).ok()?;
            let renewal = renewals.get(index)?.1;
            let record = records.get(id).filter(|_| renewal != Renewal::Unknown);
            let ttl = record.map(|record| record.lease().ttl);
            Some(Renewed {
                id,
                renewal,
                ttl,
                renew_after: ttl.map_or_default(|ttl| self.renew_after(ttl)),
            })
        });
        let value = renewed.collect();
        let header = self.registry.header(&view);
        Ok(WithHeader { header, value })
    }

    /// Renews leases as a part of another request, which has checked the permissions for them.
    pub(crate) async fn renew_authorized(
        self,
        leases: Vec<(LeaseId, Option<Load>)>,
        deadline: &Deadline,
    ) -> Result<Vec<(LeaseId, Renewal)>, Error> {
        let share = self.share_of_renewals(leases.len())?;
        self.registry.shared.lessor.renew(leases, false, &share, deadline).await
    }

    /// Counts renewals towards the share of the caller.
    fn share_of_renewals(self, count: usize) -> Result<Arc<Share>, Error> {
        let share =
            (self.registry.shared.renewals).acquire(self.registry.caller_key(), count.max(RENEWALS_PER_REQUEST_MIN));
        share.map(Arc::new).map_err(|reached| Error::Overloaded {
            what: reached.to_string(),
            retry_after: RENEWAL_RETRY_AFTER,
        })
    }

    /// Removes the loads that the caller may not report.
    async fn drop_refused_loads(
        self,
        leases: &mut [(LeaseId, Option<Load>)],
        grants: &Grants,
        mut view: ReadView,
        deadline: &Deadline,
    ) {
        let reporter = self.registry.caller.loads();
        let with_load = leases.iter().filter_map(|(id, load)| load.map(|_| *id));
        let mut refused = reporter.refused(with_load, grants, &view.state);
        // This member may lag behind the grant of a lease or of a permission, and a holder reports each load once.
        if !refused.is_empty() && self.registry.confirm(deadline).await {
            view = self.registry.shared.reader.current_view();
            refused = reporter.refused(refused.into_iter(), &self.registry.grants(&view.state), &view.state);
        }
        // The response does not show the refusal, so operators find it in the list of refused callers.
        if let Some(lease) = refused.iter().find(|id| view.state.lease(**id).is_some()) {
            self.registry
                .note_refusal(&Needs::of_lease(*lease), &Refusal::Lease(*lease));
        }
        for (_, load) in leases.iter_mut().filter(|(id, _)| refused.binary_search(id).is_ok()) {
            *load = None;
        }
    }

    /// Changes when this member receives new loads, a few times a second at most.
    pub(crate) fn load_changes(self) -> watch::Receiver<u64> {
        self.registry.shared.lessor.load_changes()
    }

    /// Revokes a lease, and removes its instances or breaks its locks. Returns whether the lease existed.
    pub async fn revoke_lease(self, id: LeaseId, time_left: Duration) -> Result<WithHeader<bool>, Error> {
        let command = Command::RevokeLease { id };
        let deadline = self.registry.shared.deadline(time_left);
        self.registry
            .write(&command, Retry::NotIdempotent, &deadline, |outcome| {
                let Outcome::LeaseRevoked { existed } = outcome else {
                    return None;
                };
                Some(existed)
            })
            .await
    }

    /// Makes the reported checks of the lapsed leases of a holder critical. Returns whether that needed a log entry.
    ///
    /// Needs no token, so the hashes must be derived from the secret in the request. The local view is sufficient, because
    /// the holder repeats the request. A holder that `stops` cannot, so it also abandons its live leases.
    pub async fn report_denial(
        self,
        owner: Option<&Owner>,
        (incarnation, stored): (Incarnation, Incarnation),
        named: Option<LeaseId>,
        stops: bool,
        time_left: Duration,
    ) -> Result<WithHeader<bool>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        if stops {
            self.registry.shared.reader.barrier(&deadline).await?;
        }
        let ids = self
            .registry
            .shared
            .consensus
            .view()
            .leases_of_report(owner, (incarnation, stored), named);
        let mut value = false;
        for (id, proven) in ids {
            // One secret can cover 32,768 instances, so other callers get their turn between its leases.
            yield_now().await;
            let state = self.registry.shared.consensus.view();
            let change = if stops {
                let found = state.leases_to_abandon(owner, proven, Some(id)).pop();
                found.map(|it| Command::FailDeniedChecks(it, None))
            } else {
                let found = state.lapses_to_deny(owner, proven, Some(id)).pop();
                found.map(|(it, lapse)| Command::FailDeniedChecks(it, Some(lapse)))
            };
            drop(state);
            let Some(command) = change else { continue };
            value = true;
            let (encoded, cost) = self.registry.prepare(&command, Authorization::default())?;
            let _admission = self.registry.shared.gate.admit(cost, &deadline).await?;
            let applied = self
                .registry
                .shared
                .route
                .propose_with_cost(encoded, cost.writes, Retry::Idempotent, &deadline)
                .await?;
            if let Outcome::Rejected(rejection) = applied.outcome {
                return Err(rejection.into());
            }
        }
        let header = self.registry.header(&self.registry.shared.reader.current_view());
        Ok(WithHeader { header, value })
    }

    /// Returns one lease. Requires the permission to read the cluster, or all instances of the lease. A lease without
    /// instances is visible to the callers that may use it.
    pub async fn get_lease(
        self,
        id: LeaseId,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<LeaseView>, Error> {
        let read_lease = |state: &State, grants: &Grants| {
            let record = state.lease(id).filter(|_| !is_timer(id) && !state.has_ended(id))?;
            let may_read = if record.instance_count() == 0 {
                grants.may_use(record)
            } else {
                let readable = grants.readable();
                state
                    .lease_instances(id)
                    .all(|key| readable.contains(&key.service_key()))
            };
            let sees_all = grants.allows(&Permission::Cluster(ClusterAction::Read).into());
            (may_read || sees_all).then(|| LeaseView {
                token: record
                    .token()
                    .filter(|id| sees_all || self.registry.caller.token_id() == Some(*id)),
                ..self.lease_view(state, record, usize::MAX)
            })
        };
        let result = self
            .registry
            .read(Permission::Token, consistency, time_left, read_lease)
            .await;
        let WithHeader { header, value } = result?;
        let value = value.ok_or(Rejection::LeaseNotFound)?;
        Ok(WithHeader { header, value })
    }

    /// Lists leases by id: all or only the lapsed ones, of all tokens or of one.
    pub async fn list_leases(
        self,
        lapsed_only: bool,
        token: Option<TokenId>,
        page: &PageRequest<LeaseId>,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<LeasePage>, Error> {
        let size = page.size.clamp(1, self.registry.shared.limits.page_size_max);
        let permission = Permission::Cluster(ClusterAction::Read);
        self.registry
            .read(permission, consistency, time_left, |state, _| {
                let matching: Box<dyn Iterator<Item = &LeaseRecord>> = if lapsed_only {
                    let lapsed = state.lapsed_leases_after(page.after);
                    Box::new(lapsed.filter(|record| token.is_none() || record.token() == token))
                } else if let Some(token) = token {
                    Box::new(state.leases_of_token(token, page.after))
                } else {
                    Box::new(state.leases_after(page.after))
                };
                // Timers have the highest ids.
                let matching = matching.take_while(|record| !is_timer(record.lease().id));
                let mut matching = matching.filter(|record| !state.has_ended(record.lease().id));
                let leases: Vec<_> = matching
                    .by_ref()
                    .take(size)
                    .map(|record| self.lease_view(state, record, LISTED_INSTANCES))
                    .collect();
                let last = leases.last().map(|view| view.record.lease().id);
                let next = matching.next().and(last);
                LeasePage { leases, next }
            })
            .await
    }

    fn lease_view(self, state: &State, record: &LeaseRecord, instances_max: usize) -> LeaseView {
        let id = record.lease().id;
        LeaseView {
            record: record.clone(),
            token: record.token(),
            instances: state.lease_instances(id).take(instances_max).collect(),
            timing: self.registry.shared.lessor.timing(id),
        }
    }

    /// The delay before the next renewal: a third of the TTL, less a random part of up to a fifth of that. The jitter
    /// spreads the renewals of leases that were granted at the same time.
    fn renew_after(self, ttl: LeaseTtl) -> Duration {
        let third_ms = ttl.as_ms() / 3;
        let jitter_ms = self.registry.shared.pick_state.random() % (third_ms / 5 + 1);
        Duration::from_millis(third_ms - jitter_ms)
    }
}

/// What renewals count towards the share of their caller.
fn weight_of_renewals(leases: &[(LeaseId, Option<Load>)], state: &State) -> usize {
    let weights = leases
        .chunks(RENEWALS_PER_SAMPLE)
        .map(|chunk| match state.lease(chunk[0].0) {
            Some(_) => chunk.len(),
            None => chunk.len() * UNKNOWN_LEASE_WEIGHT,
        });
    weights.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_leases_count_eightfold() {
        let leases: Vec<_> = (1..=100).map(|id| (LeaseId::new(id), None)).collect();
        assert_eq!(weight_of_renewals(&leases, &State::default()), 800);
    }
}
