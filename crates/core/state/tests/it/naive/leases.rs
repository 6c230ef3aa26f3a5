//! Leases and retained outcomes in the naive model.

use quorate_model::{
    GuardScope, Holder, InstanceKey, InstanceParts, InstanceSpec, Lapse, Leadership, Lease, LeaseId, LeaseKind,
    LeaseTtl, Lifetime, LogTime, RemoveAfter, RequestKey, Revision,
};
use quorate_state::{Effect, Event, ItemOutcome, LapseState, LeaseGrant, Limit, Mutation, Outcome, Rejection};

use super::{Applied, Naive, NaiveLease, NaiveOutcome, guards::scopes_of, instances::shared, rejected};
use crate::samples::LEADERSHIP;

/// The lease of a registration.
#[derive(Debug, Clone, Copy)]
pub(super) enum LeaseSource {
    Persistent,
    Lease(LeaseId),
    /// A lease that has to be created.
    New(LeaseTtl),
}

impl LeaseSource {
    pub(super) fn matches(self, lease: Option<LeaseId>) -> bool {
        match self {
            Self::Persistent => lease.is_none(),
            Self::Lease(id) => lease == Some(id),
            Self::New(_) => false,
        }
    }
}

fn timeless(mutation: &Mutation) -> Mutation {
    let mut mutation = mutation.clone();
    if let Mutation::Register { registered_at_ms, .. } = &mut mutation {
        *registered_at_ms = 0;
    }
    mutation
}

impl Naive {
    pub(super) fn grant(&mut self, now: Revision, grant: &LeaseGrant, is_unguarded: bool) -> Applied {
        let lease = Lease {
            id: now.into(),
            owner: grant.owner.clone(),
            incarnation: grant.incarnation,
            ttl: grant.ttl,
            remove_after: grant.remove_after,
            kind: LeaseKind::Granted,
            granted_at_ms: grant.granted_at_ms,
        };
        let granted = |lease: &Lease, effect| Outcome::LeaseGranted {
            id: lease.id,
            ttl: lease.ttl,
            remove_after: lease.remove_after,
            effect,
        };
        if let Some(record) = self.lease_for_grant(lease.owner.as_ref(), lease.incarnation) {
            if record.is_unguarded != is_unguarded {
                let kind = if record.is_unguarded { "unguarded" } else { "ordinary" };
                let reason =
                    format!("the owner and the incarnation belong to an {kind} lease: choose another incarnation");
                return rejected(Rejection::Invalid { reason });
            }
            return (granted(&record.lease, Effect::Unchanged), vec![]);
        }
        let outcome = granted(&lease, Effect::Changed);
        self.add_lease(lease);
        self.leases.last_mut().expect("it was added").is_unguarded = is_unguarded;
        (outcome, vec![])
    }

    fn add_lease(&mut self, lease: Lease) {
        self.granted.push(lease.id.get());
        self.leases.push(NaiveLease {
            last_used: lease.id.get(),
            changed: lease.id.get(),
            lease,
            window_start: 1,
            lapsed: None,
            patterns: vec![],
            token: self.sender_token,
            team: self.sender_roles(),
            is_unguarded: false,
        });
    }

    /// Whether an instance has no lease, or one that is not unguarded.
    pub(super) fn is_known_to_guards(&self, instance: &InstanceParts) -> bool {
        let lease = instance.lease.and_then(|id| self.find_lease(id));
        lease.is_none_or(|record| !record.is_unguarded)
    }

    pub(super) fn revoke(&mut self, now: Revision, id: LeaseId) -> Applied {
        let existed = self.find_lease(id).is_some();
        let events = self.end_lease(id);
        (Outcome::LeaseRevoked { existed }, self.with_dropped_guards(now, events))
    }

    pub(super) fn find_lease(&self, id: LeaseId) -> Option<&NaiveLease> {
        self.leases.iter().find(|record| record.lease.id == id)
    }

    /// The keys of the instances of a lease, in order.
    pub(super) fn instances_of(&self, id: LeaseId) -> Vec<InstanceKey> {
        let retained = self.instances.iter().filter(|instance| instance.lease == Some(id));
        let mut keys: Vec<_> = retained.map(|instance| instance.key.clone()).collect();
        keys.sort();
        keys
    }

    /// Removes a lease with its instances.
    pub(super) fn end_lease(&mut self, id: LeaseId) -> Vec<Event> {
        let events = self.instances_of(id).into_iter().map(|key| {
            let place = self.instances.iter().position(|instance| instance.key == key);
            let removed = self.instances.remove(place.expect("it exists"));
            let previous = shared(&removed);
            Event::Delete { previous }
        });
        let events = events.collect();
        self.leases.retain(|record| record.lease.id != id);
        self.remove_outcomes_without_lease();
        events
    }

    pub(super) fn remove_unused_own_leases(&mut self) {
        let instances = &self.instances;
        self.leases.retain(|record| {
            let has_instances = || instances.iter().any(|instance| instance.lease == Some(record.lease.id));
            record.lease.kind == LeaseKind::Granted || has_instances()
        });
        self.remove_outcomes_without_lease();
    }

    fn remove_outcomes_without_lease(&mut self) {
        let leases = &self.leases;
        self.outcomes
            .retain(|retained| leases.iter().any(|record| record.lease.id.get() == retained.lease));
    }

    /// The spec with the holder of its lease.
    pub(super) fn with_lease_holder(&self, spec: &InstanceSpec, lifetime: Lifetime) -> Result<InstanceSpec, Rejection> {
        let Lifetime::Lease(id) = lifetime else {
            return Ok(spec.clone());
        };
        let lease = &self.find_lease(id).ok_or(Rejection::LeaseNotFound)?.lease;
        let mut parts = spec.clone().into_parts();
        let requested = std::mem::replace(
            &mut parts.holder,
            Holder {
                owner: lease.owner.clone(),
                incarnation: Some(lease.incarnation),
            },
        );
        if requested != parts.holder && requested != Holder::default() {
            let reason = "the owner or the incarnation is another one than that of the lease: leave both out";
            return Err(Rejection::Invalid { reason: reason.into() });
        }
        Ok(InstanceSpec::new(parts).expect("samples are small"))
    }

    /// Chooses the lease of a registration.
    pub(super) fn lease_source(
        &self,
        continued: Option<&InstanceParts>,
        lifetime: Lifetime,
    ) -> Result<LeaseSource, Rejection> {
        match lifetime {
            Lifetime::Persistent => Ok(LeaseSource::Persistent),
            Lifetime::Lease(id) => match self.find_lease(id).ok_or(Rejection::LeaseNotFound)?.lapsed {
                None => Ok(LeaseSource::Lease(id)),
                Some(_) => Err(Rejection::LeaseLapsed),
            },
            Lifetime::Ttl(ttl) => {
                let own = continued.and_then(|old| self.find_lease(old.lease?));
                let same = own.filter(|record| record.lease.kind == LeaseKind::Own && record.lease.ttl == ttl);
                Ok(same.map_or(LeaseSource::New(ttl), |record| LeaseSource::Lease(record.lease.id)))
            }
        }
    }

    pub(super) fn add_own_lease(
        &mut self,
        now: Revision,
        spec: &InstanceSpec,
        ttl: LeaseTtl,
        granted_at_ms: u64,
    ) -> Result<LeaseId, Rejection> {
        if let Some(record) = self.find_lease(now.into()).filter(|_| self.level >= 3) {
            let is_same = record.lease.ttl == ttl && record.lease.owner == spec.holder().owner;
            let reason =
                "the registrations of a batch share one new lease: give them the same TTL and owner".to_owned();
            return is_same.then_some(now.into()).ok_or(Rejection::Invalid { reason });
        }
        if self.find_lease(now.into()).is_some() {
            let limit = Limit::Leases;
            return Err(Rejection::LimitExceeded { limit });
        }
        let holder = spec.holder();
        self.add_lease(Lease {
            id: now.into(),
            owner: holder.owner.clone(),
            incarnation: holder.incarnation.unwrap_or(now.get().try_into().expect("not 0")),
            ttl,
            remove_after: RemoveAfter::default_for(ttl),
            kind: LeaseKind::Own,
            granted_at_ms,
        });
        Ok(now.into())
    }

    pub(super) fn lapse(&mut self, now: Revision, by: Leadership, leases: &[(LeaseId, Revision)]) -> Applied {
        let (mut events, mut scopes, mut count) = (vec![], vec![], 0);
        for (id, since) in leases.iter().filter(|_| by == LEADERSHIP) {
            let is_current = |record: &&NaiveLease| record.changed == since.get() && record.lapsed.is_none();
            let Some(record) = self.find_lease(*id).filter(is_current) else {
                continue;
            };
            let (lease, is_unguarded) = (record.lease.clone(), record.is_unguarded);
            let at = LogTime::from_ms(self.log_time_ms);
            let lapse = Lapse {
                revision: now,
                at,
                recent_until: if is_unguarded {
                    LogTime::ZERO
                } else {
                    at.plus_ms(lease.ttl.as_ms())
                },
            };
            let expires_at = at.plus_ms(lease.remove_after.as_ms());
            events.extend(self.set_lapse(now, *id, Some(LapseState { lapse, expires_at }), &mut scopes));
            count += 1;
        }
        scopes.sort();
        scopes.dedup();
        let raised: Vec<_> = scopes
            .iter()
            .filter_map(|scope| self.raise_if_needed(now, scope))
            .collect();
        events.extend(raised);
        (Outcome::LeasesLapsed { count }, events)
    }

    pub(super) fn revive(&mut self, now: Revision, by: Leadership, leases: &[(LeaseId, Revision)]) -> Applied {
        let (mut events, mut count) = (vec![], 0);
        for (id, lapse) in leases.iter().filter(|_| by == LEADERSHIP) {
            let lapsed = self.find_lease(*id).and_then(|record| record.lapsed);
            if lapsed.is_some_and(|lapsed| lapsed.lapse.revision == *lapse) {
                events.extend(self.set_lapse(now, *id, None, &mut vec![]));
                count += 1;
            }
        }
        (Outcome::LeasesRevived { count }, self.with_dropped_guards(now, events))
    }

    /// Marks a lease and its instances as lapsed or live. Adds their scopes to `scopes`.
    fn set_lapse(
        &mut self,
        now: Revision,
        id: LeaseId,
        lapsed: Option<LapseState>,
        scopes: &mut Vec<GuardScope>,
    ) -> Vec<Event> {
        let record = self.leases.iter_mut().find(|record| record.lease.id == id);
        let record = record.expect("it exists");
        (record.changed, record.lapsed) = (now.get(), lapsed);
        let is_unguarded = record.is_unguarded;
        let events = self.instances_of(id).into_iter().map(|key| {
            let found = self.instances.iter_mut().find(|instance| instance.key == key);
            let instance = found.expect("it exists");
            let previous = Some(shared(instance));
            (instance.modify_revision, instance.lapse) = (now, lapsed.map(|lapsed| lapsed.lapse));
            scopes.extend(scopes_of(instance).into_iter().filter(|_| !is_unguarded));
            let instance = shared(instance);
            Event::Put { instance, previous }
        });
        events.collect()
    }

    pub(super) fn batch(&mut self, now: Revision, key: Option<&RequestKey>, items: &[(u32, Mutation)]) -> Applied {
        if let Some(key) = key
            && let Err(rejection) = self.admit(key)
        {
            return rejected(rejection);
        }
        let mut events = vec![];
        let mut outcomes = vec![];
        for (part, mutation) in items {
            outcomes.push(self.item(now, key, *part, mutation, &mut events));
        }
        (Outcome::Batch(outcomes), self.with_dropped_guards(now, events))
    }

    fn admit(&mut self, key: &RequestKey) -> Result<(), Rejection> {
        let record = self.leases.iter_mut().find(|record| record.lease.id == key.lease());
        let record = record.ok_or(Rejection::LeaseNotFound)?;
        let (sequence, lease) = (key.sequence().get(), key.lease().get());
        if sequence < record.window_start {
            let window_start = record.window_start.try_into().expect("not 0");
            return Err(Rejection::SequenceTooOld { window_start });
        }
        let start = key
            .acked_below()
            .get()
            .max(sequence.saturating_sub(1_023))
            .max(record.window_start);
        record.window_start = start;
        self.outcomes
            .retain(|retained| retained.lease != lease || retained.sequence >= start);
        Ok(())
    }

    fn item(
        &mut self,
        now: Revision,
        key: Option<&RequestKey>,
        part: u32,
        mutation: &Mutation,
        events: &mut Vec<Event>,
    ) -> ItemOutcome {
        let write = key.map(|key| (key.lease().get(), key.sequence().get()));
        let timeless = timeless(mutation);
        let known = self
            .outcomes
            .iter()
            .find(|retained| Some((retained.lease, retained.sequence)) == write && retained.part == part);
        match known {
            Some(retained) if retained.mutation == timeless => return retained.outcome.clone(),
            Some(_) => return Err(Rejection::KeyReused),
            None => {}
        }
        if let Some((lease, _)) = write {
            self.ensure_outcome_capacity(lease)?;
        }
        let outcome = self.mutate(now, mutation).map(|(mutated, new)| {
            events.extend(new);
            mutated
        });
        if let Some((lease, sequence)) = write {
            // The lease may have been removed with its instance.
            let Some(record) = self.leases.iter_mut().find(|record| record.lease.id.get() == lease) else {
                return outcome;
            };
            record.last_used = now.get();
            self.outcomes.push(NaiveOutcome {
                lease,
                sequence,
                part,
                mutation: timeless,
                outcome: outcome.clone(),
            });
        }
        outcome
    }

    /// Evicts the outcomes of other leases, one lease at a time, until there is capacity.
    fn ensure_outcome_capacity(&mut self, writer: u64) -> Result<(), Rejection> {
        while self.outcomes.len() >= self.outcomes_max {
            let (retained, leases) = (&mut self.outcomes, &mut self.leases);
            let instances = &self.instances;
            let can_evict = |record: &&mut NaiveLease| {
                let mut retained = retained
                    .iter()
                    .filter(|retained| retained.lease == record.lease.id.get());
                let is_at_its_end = retained.clone().any(|retained| retained.sequence == u64::MAX);
                let has_instances = instances.iter().any(|instance| instance.lease == Some(record.lease.id));
                retained.next().is_some() && !(is_at_its_end && has_instances)
            };
            let others = leases.iter_mut().filter(|record| record.lease.id.get() != writer);
            let others = others.filter(can_evict);
            let oldest = others.min_by_key(|record| (record.last_used, record.lease.id.get()));
            let limit = Limit::RetainedOutcomes;
            let oldest = oldest.ok_or(Rejection::LimitExceeded { limit })?;
            let id = oldest.lease.id.get();
            let last = retained
                .iter()
                .filter(|retained| retained.lease == id)
                .map(|retained| retained.sequence)
                .max();
            oldest.window_start = last.expect("it has some").saturating_add(1);
            retained.retain(|retained| retained.lease != id);
            if last == Some(u64::MAX) {
                leases.retain(|record| record.lease.id.get() != id);
            }
        }
        Ok(())
    }

    /// Resolves a placeholder: the lease with the index `choice` among the existing ones. Sometimes a removed one.
    pub(crate) fn existing_lease(&self, choice: LeaseId) -> LeaseId {
        let number = usize::try_from(choice.get()).expect("a small choice");
        if self.leases.is_empty() || number.is_multiple_of(10) {
            return self.any_lease(choice);
        }
        self.leases[number % self.leases.len()].lease.id
    }

    /// The revision of the last change of a lease.
    pub(crate) fn changed(&self, id: LeaseId) -> Revision {
        self.find_lease(id)
            .map_or(Revision::ZERO, |record| Revision::new(record.changed))
    }

    /// Resolves a placeholder: the lease with the index `choice` among all that ever existed.
    pub(crate) fn any_lease(&self, choice: LeaseId) -> LeaseId {
        let count = self.granted.len().max(1);
        let choice = usize::try_from(choice.get()).expect("a small choice") % count;
        self.granted.get(choice).map_or(missing_lease(), |id| LeaseId::new(*id))
    }
}

/// No test reaches this revision.
fn missing_lease() -> LeaseId {
    LeaseId::new(u64::MAX)
}
