//! The operations that store or remove one registration, with its leases and the results of its checks.

use quorate_consul_mapping::attributes::{self, Attributes, ServiceId};
use quorate_gateway::{Error, Reason};
use quorate_model::{
    Availability, CheckName, CheckOutput, Incarnation, InstanceKey, Lease, LeaseId, LeaseTtl, Lifetime, Owner,
    RemoveAfter, ResolvedInstance, Takeover, Verdict,
};
use quorate_state::{AtomicBatch, Exemption, LeaseGrant, Mutation, Operation};

use super::{edit::Edit, plan::Plan};
use crate::{
    mapping::ttl::{LeaseTimes, TIMER_OWNER, Timer},
    refusal::Refusal,
};

impl Plan<'_> {
    /// A copy of a registration that the client may change, or a new one.
    pub(super) async fn edit_or_create(&mut self, key: &InstanceKey, id: &ServiceId) -> Result<Edit, Refusal> {
        self.call.authorize(key).await?;
        // The record has the address and the maintenance of the node.
        if let Ok(record) = attributes::node_key(&id.node) {
            self.read(&record);
        }
        let node_address = self.view.node(&id.node).address;
        Ok(match self.read(key) {
            Some(instance) => Edit::of(&instance, id, &node_address),
            None => Edit::new(id, &node_address),
        })
    }

    /// A copy of a registration, which this API must have created.
    pub(super) async fn edit(&mut self, instance: &ResolvedInstance) -> Result<Edit, Refusal> {
        if Attributes::of(instance).is_none() {
            let text = "The service was registered over another API: change it there";
            return Err(Error::new(Reason::AlreadyExists, text).into());
        }
        self.edit_or_create(instance.key(), &ServiceId::of(instance)).await
    }

    /// Replaces a registration. The same one only renews its leases.
    pub(super) fn store(&mut self, key: &InstanceKey, edit: &Edit) -> Result<(), Refusal> {
        let before = self.view.0.instance(key);
        if edit.is_empty_record() {
            if let Some(before) = before {
                self.remove(&before);
            }
            return Ok(());
        }
        let times = LeaseTimes::needed_by(&edit.attributes);
        let live = before
            .as_ref()
            .filter(|before| before.instance.lapse().is_none() && !edit.restarts);
        let reused = live.and_then(|before| self.reusable(before, times));
        let continued = live.filter(|_| reused.is_some());
        let (incarnation, lease) = reused.unwrap_or_else(|| (self.call.new_incarnation(), None));
        let spec = edit.to_spec(incarnation)?;
        if !self.has_room_for(&spec) || !self.has_room(times.is_some() && lease.is_none()) {
            return Ok(());
        }
        let mut unused = before.as_ref().map_or_default(|before| self.leases_of(before));
        unused.retain(|other| Some(*other) != lease);
        let lifetime = self.lifetime(lease, times, (spec.holder().owner.clone(), incarnation))?;
        for check in spec.checks() {
            if let Some(timer) = self.view.0.check_timer(key, &check.name) {
                self.renew(timer);
            }
        }
        let had_lifetime = |before: &ResolvedInstance| before.lease().map_or(Lifetime::Persistent, Lifetime::Lease);
        if continued.is_none_or(|before| *before.spec() != spec || had_lifetime(before) != lifetime) {
            self.mutate(Mutation::Register {
                key: key.clone(),
                spec,
                takeover: Takeover::Forbidden,
                lifetime,
                registered_at_ms: self.call.registry().clock().wall_ms(),
            });
        }
        for (check, (verdict, output)) in &edit.results {
            if continued.is_none_or(|before| !has_result(before, check, *verdict)) {
                self.report(key, check.parse()?, *verdict, output);
            }
        }
        let current = before.map_or(Availability::Enabled, |before| before.instance.availability());
        if let Some(wanted) = edit.availability.filter(|wanted| *wanted != current) {
            self.set_availability(key, wanted);
        }
        for lease in unused {
            self.add(Operation::Release(lease));
        }
        Ok(())
    }

    /// Renews the lease that a registration keeps, or grants the one that it needs.
    fn lifetime(
        &mut self,
        kept: Option<LeaseId>,
        needed: Option<LeaseTimes>,
        (owner, incarnation): (Option<Owner>, Incarnation),
    ) -> Result<Lifetime, Refusal> {
        Ok(match (kept, needed) {
            (Some(lease), _) => {
                self.renew(lease);
                Lifetime::Lease(lease)
            }
            (None, Some(times)) => {
                self.grant(owner, incarnation, times)?;
                Lifetime::Lease(AtomicBatch::GRANTED)
            }
            (None, None) => Lifetime::Persistent,
        })
    }

    /// The incarnation of an instance with its lease, if both can stay. The results of its checks then stay as well.
    fn reusable(&self, before: &ResolvedInstance, times: Option<LeaseTimes>) -> Option<(Incarnation, Option<LeaseId>)> {
        let holder = before.spec().holder();
        let incarnation = holder.incarnation?;
        let fits = |lease: &Lease| Some(LeaseTimes::of(lease)) == times && Some(lease.id) == before.instance.lease();
        // An incarnation has at most one lease, with fixed times.
        match times.and(self.view.0.lease_of_holder(holder.owner.as_ref(), incarnation)) {
            None => Some((incarnation, None)),
            Some(record) => fits(record.lease()).then_some((incarnation, Some(record.lease().id))),
        }
    }

    /// Removes an instance that the client may change, with its leases.
    pub(super) fn remove(&mut self, instance: &ResolvedInstance) {
        if !self.has_room(false) {
            return;
        }
        self.read(instance.key());
        self.mutate(Mutation::Deregister {
            key: instance.key().clone(),
            generation: None,
        });
        for lease in self.leases_of(instance) {
            self.add(Operation::Release(lease));
        }
    }

    pub(super) fn report(&mut self, key: &InstanceKey, check: CheckName, verdict: Verdict, output: &str) {
        self.mutate(Mutation::ReportCheck {
            key: key.clone(),
            generation: None,
            check,
            verdict,
            output: CheckOutput::from_lossy(output),
        });
    }

    /// The minimum of the service does not apply.
    pub(super) fn set_availability(&mut self, key: &InstanceKey, availability: Availability) {
        self.mutate(Mutation::ForceAvailability {
            key: key.clone(),
            availability,
            drain: None,
            exemption: Exemption::ForeignApi,
        });
    }

    /// Starts the TTL of a timer in the format of release 1 again. Returns its lease, unless a new one is granted.
    pub(super) fn restart_timer(&mut self, timer: &Timer) -> Result<Option<LeaseId>, Refusal> {
        let Some(lease) = timer.lease(&self.view.0).map(|record| record.lease().id) else {
            self.grant(Some(TIMER_OWNER.clone()), timer.incarnation, timer.times)?;
            return Ok(None);
        };
        self.restart(lease);
        Ok(Some(lease))
    }

    /// Renews a lease. One that has lapsed is revived together with the other changes.
    pub(super) fn restart(&mut self, lease: LeaseId) {
        if self.view.0.lease(lease).is_some_and(|record| record.lapsed().is_some()) {
            self.add(Operation::Revive(lease));
        }
        self.renew(lease);
    }

    fn grant(&mut self, owner: Option<Owner>, incarnation: Incarnation, times: LeaseTimes) -> Result<(), Refusal> {
        self.add(Operation::Grant(LeaseGrant {
            owner,
            incarnation,
            ttl: LeaseTtl::from_ms(times.ttl_ms)?,
            remove_after: RemoveAfter::from_ms(times.remove_after_ms)?,
            granted_at_ms: self.call.registry().clock().wall_ms(),
        }));
        Ok(())
    }

    /// The leases that this API has granted for an instance.
    fn leases_of(&self, instance: &ResolvedInstance) -> Vec<LeaseId> {
        let Some(attributes) = Attributes::of(instance) else {
            return Vec::new();
        };
        let timers = Timer::needed_by(instance.key(), &attributes, instance.spec().checks()).into_iter();
        let timers = timers.filter_map(|timer| Some(timer.lease(&self.view.0)?.lease().id));
        timers.chain(instance.lease()).collect()
    }
}

/// Whether a client has reported this result for a check of the instance.
pub(super) fn has_result(instance: &ResolvedInstance, name: &str, verdict: Verdict) -> bool {
    let mut checks = instance.instance.checks();
    checks
        .any(|(check, state)| check.name.as_str() == name && !check.probe.is_active() && state.health == verdict.into())
}
