//! Instances in the naive model.

use std::sync::Arc;

use quorate_model::{
    Availability, Generation, Instance, InstanceKey, InstanceParts, InstanceSpec, Lifetime, LogTime, Revision,
};
use quorate_state::{Effect, Event, Mutation, MutationOutcome, RegistrationChange, Rejection, Takeover};

use super::{Naive, checks::carried_over, leases::LeaseSource};

/// Outcome and events of a mutation.
pub(super) type MutationApplied = Result<(MutationOutcome, Vec<Event>), Rejection>;

pub(super) fn shared(parts: &InstanceParts) -> Arc<Instance> {
    Arc::new(Instance::new(parts.clone()))
}

impl Naive {
    pub(super) fn mutate(&mut self, now: Revision, mutation: &Mutation) -> MutationApplied {
        match mutation {
            Mutation::Register {
                key,
                spec,
                takeover,
                lifetime,
                registered_at_ms,
            } => self.register(now, key, spec, *takeover, *lifetime, *registered_at_ms),
            Mutation::Update { key, generation, patch } => {
                let endpoint_problem = self.endpoint_problem(key, patch);
                let applied = self.change(now, key, *generation, |instance| {
                    let spec = instance.spec.patched(patch);
                    let spec = spec.ok().filter(|_| endpoint_problem.is_none())?;
                    (instance.spec != spec).then(|| instance.spec = spec)
                })?;
                endpoint_problem.map_or(Ok(applied), Err)
            }
            Mutation::ReportCheck {
                key,
                generation,
                check,
                verdict,
                output,
            } => self.report_check(now, key, *generation, check, (*verdict, output)),
            Mutation::SetAvailability {
                key,
                availability,
                drain,
                generation,
            } => {
                let end = drain.map(|time| LogTime::from_ms(self.log_time_ms).plus_ms(time.as_ms()));
                let end = end.filter(|_| *availability == Availability::Draining);
                let (outcome, events) = self.change(now, key, *generation, |instance| {
                    let next = (*availability, end);
                    let is_same = (instance.availability, instance.drains_until) == next;
                    (!is_same).then(|| (instance.availability, instance.drains_until) = next)
                })?;
                Ok((as_availability_set(outcome), events))
            }
            Mutation::ForceAvailability { .. } => unreachable!("never generated"),
            Mutation::Deregister { key, generation } => self.deregister(key, *generation),
        }
    }

    fn register(
        &mut self,
        now: Revision,
        key: &InstanceKey,
        spec: &InstanceSpec,
        takeover: Takeover,
        lifetime: Lifetime,
        registered_at_ms: u64,
    ) -> MutationApplied {
        let spec = self.with_lease_holder(spec, lifetime)?;
        let position = self.instances.iter().position(|instance| instance.key == *key);
        let old = position.map(|position| self.instances[position].clone());
        let change = match &old {
            None => RegistrationChange::Created,
            Some(old) => change(old, &spec, takeover)?,
        };
        let continued = old.clone().filter(|_| change == RegistrationChange::Updated);
        let lease_source = self.lease_source(continued.as_ref(), lifetime)?;
        if let Some(old) = &continued
            && old.spec == spec
            && lease_source.matches(old.lease)
        {
            return Ok((registered(old, RegistrationChange::Unchanged), vec![]));
        }
        let lease = match lease_source {
            LeaseSource::Persistent => None,
            LeaseSource::Lease(id) => Some(id),
            LeaseSource::New(ttl) => Some(self.add_own_lease(now, &spec, ttl, registered_at_ms)?),
        };
        let checks = carried_over(continued.as_ref(), &spec);
        let retained = self.retained_drains.extract_if(.., |(it, _)| it.key == *key).next();
        let retained = retained
            .map(|(it, _)| it)
            .filter(|it| it.spec.holder() == spec.holder());
        let is_same_host = |old: &&InstanceParts| {
            let (before, after) = (old.spec.holder(), spec.holder());
            let address = |spec: &InstanceSpec| spec.endpoints().as_slice().first().map(|it| it.address.clone());
            (before.incarnation.is_some() && before == after)
                || (before.owner == after.owner && address(&old.spec) == address(&spec))
        };
        let drained = old.as_ref().filter(|old| self.level < 5 || is_same_host(old));
        let earlier = drained.or(retained.as_ref());
        let next = InstanceParts {
            key: key.clone(),
            checks,
            spec,
            availability: earlier.map_or(Availability::Enabled, |old| old.availability),
            create_revision: old.as_ref().map_or(now, |old| old.create_revision),
            modify_revision: now,
            generation: continued.as_ref().map_or(now.into(), |old| old.generation),
            registered_at_ms: continued.as_ref().map_or(registered_at_ms, |old| old.registered_at_ms),
            lease,
            lapse: None,
            drains_until: earlier.and_then(|old| old.drains_until),
        };
        let event = Event::Put {
            instance: shared(&next),
            previous: old.as_ref().map(shared),
        };
        let outcome = registered(&next, change);
        match position {
            None => self.instances.push(next),
            Some(position) => self.instances[position] = next,
        }
        self.remove_unused_own_leases();
        Ok((outcome, vec![event]))
    }

    pub(super) fn change(
        &mut self,
        now: Revision,
        key: &InstanceKey,
        generation: Option<Generation>,
        change: impl FnOnce(&mut InstanceParts) -> Option<()>,
    ) -> MutationApplied {
        let Some(instance) = self.instances.iter_mut().find(|instance| instance.key == *key) else {
            return Err(Rejection::NotFound);
        };
        let current = instance.generation;
        if generation.is_some_and(|requested| requested != current) {
            return Err(Rejection::StaleGeneration { current });
        }
        let previous = shared(instance);
        let effect = match change(instance) {
            None => Effect::Unchanged,
            Some(()) => Effect::Changed,
        };
        let mut events = vec![];
        if effect == Effect::Changed {
            instance.modify_revision = now;
            events.push(Event::Put {
                instance: shared(instance),
                previous: Some(previous),
            });
        }
        let outcome = MutationOutcome::Updated {
            generation: instance.generation,
            revision: instance.modify_revision,
            effect,
        };
        Ok((outcome, events))
    }

    fn deregister(&mut self, key: &InstanceKey, generation: Option<Generation>) -> MutationApplied {
        let Some(index) = self.instances.iter().position(|instance| instance.key == *key) else {
            return Ok((MutationOutcome::Deregistered { existed: false }, vec![]));
        };
        let current = self.instances[index].generation;
        if generation.is_some_and(|requested| requested != current) {
            return Err(Rejection::StaleGeneration { current });
        }
        let previous = shared(&self.instances.remove(index));
        self.remove_unused_own_leases();
        Ok((
            MutationOutcome::Deregistered { existed: true },
            vec![Event::Delete { previous }],
        ))
    }
}

/// How a registration changes the existing one: an update, if it continues that.
fn change(old: &InstanceParts, spec: &InstanceSpec, takeover: Takeover) -> Result<RegistrationChange, Rejection> {
    let is_live = old.lapse.is_none();
    let (old_holder, new_holder) = (old.spec.holder(), spec.holder());
    if old_holder.owner == new_holder.owner {
        let continued = is_live && old_holder.incarnation == new_holder.incarnation;
        return Ok(if continued {
            RegistrationChange::Updated
        } else {
            RegistrationChange::Restarted
        });
    }
    if is_live && takeover == Takeover::Forbidden {
        let owner = old_holder.owner.clone();
        return Err(Rejection::AlreadyExists { owner });
    }
    Ok(RegistrationChange::TakenOver)
}

fn registered(instance: &InstanceParts, change: RegistrationChange) -> MutationOutcome {
    MutationOutcome::Registered {
        generation: instance.generation,
        revision: instance.modify_revision,
        change,
        lease: instance.lease,
    }
}

fn as_availability_set(outcome: MutationOutcome) -> MutationOutcome {
    if let MutationOutcome::Updated {
        generation,
        revision,
        effect,
    } = outcome
    {
        return MutationOutcome::AvailabilitySet {
            generation,
            revision,
            effect,
        };
    }
    outcome
}
