//! `Register`: creates an instance, or updates or replaces its registration.

use quorate_model::{
    Availability, CheckState, FeatureLevel, Holder, Incarnation, Instance, InstanceKey, InstanceParts, InstanceSpec,
    Lease, LeaseId, LeaseKind, LeaseTtl, Lifetime, RemoveAfter, Sequence, Takeover, limits, old_rules,
};

use super::{MutationApplied, check_rules, update_instance};
use crate::{Event, LeaseRecord, Limit, MutationOutcome, RegistrationChange, Rejection, State};

/// A registration as the client requested it.
pub(super) struct RegisterRequest<'a> {
    spec: &'a InstanceSpec,
    takeover: Takeover,
    lifetime: Lifetime,
    registered_at_ms: u64,
}

/// The lease to which a registration is attached.
enum LeaseSource {
    /// None: the registration is persistent.
    Persistent,
    /// A lease that exists.
    Existing(LeaseId),
    /// A lease that is created with the registration.
    New(LeaseTtl),
}

/// How a registration relates to the existing one with the same id.
enum Claim {
    /// The same registration.
    Continues,
    /// The same owner, after a restart or a lapse of its lease.
    Restarts,
    /// Another owner, which takes over the id.
    TakesOver,
}

/// Registers `key`. Creates the instance if the id is free, else updates or replaces it, as [`claim`] decides.
pub(super) fn apply(state: &mut State, key: &InstanceKey, request: &RegisterRequest<'_>) -> MutationApplied {
    let service = state.catalog().service(&key.service_key());
    let current = service.and_then(|service| service.get(&key.id)).cloned();
    let spec = request.spec_with_lease_holder(state)?;
    check_rules::check_capacity(state, spec.checks(), current.as_deref())?;
    if let Some(current) = current {
        return replace(state, &current, request, spec);
    }
    let service_len = service.map_or(0, |service| service.len());
    state.catalog().check_capacity_of(service_len)?;
    create(state, key, request, spec)
}

fn create(state: &mut State, key: &InstanceKey, request: &RegisterRequest<'_>, spec: InstanceSpec) -> MutationApplied {
    let source = request.lease_source(state, None)?;
    let lease = resolve_lease(state, &source, request)?;
    let now = state.revision();
    let checks = check_rules::with_initial_health(state, key, &spec, Box::default());
    let drain = state.take_retained_drain(key, spec.holder(), lease);
    let event = state.put(Instance::new(InstanceParts {
        key: key.clone(),
        spec,
        availability: drain.as_ref().map_or(Availability::Enabled, |drain| drain.availability),
        create_revision: now,
        modify_revision: now,
        generation: now.into(),
        registered_at_ms: request.registered_at_ms,
        lease,
        lapse: None,
        drains_until: drain.and_then(|drain| drain.drains_until),
        checks,
    }));
    if let Event::Put { instance, .. } = &event {
        state.record_failed_start(instance);
    }
    check_rules::follow(state, &event);
    let outcome = MutationOutcome::Registered {
        generation: now.into(),
        revision: now,
        change: RegistrationChange::Created,
        lease,
    };
    Ok((outcome, Some(event)))
}

/// Updates or replaces the registration of `current`. Keeps the availability, unless another host takes the id. Does not
/// compare `registered_at_ms`, so that a repeated registration is no change.
fn replace(
    state: &mut State,
    current: &Instance,
    request: &RegisterRequest<'_>,
    spec: InstanceSpec,
) -> MutationApplied {
    let claim = claim(current, &spec, request.takeover)?;
    let continued = matches!(claim, Claim::Continues).then_some(current);
    let source = request.lease_source(state, continued)?;
    let is_same = continued.is_some() && *current.spec() == spec && source.matches(current.lease());
    let now = state.revision();
    let (generation, revision, change, lease, event) = if is_same {
        let lease = current.lease();
        (
            current.generation(),
            current.modify_revision(),
            RegistrationChange::Unchanged,
            lease,
            None,
        )
    } else {
        let lease = resolve_lease(state, &source, request)?;
        let change = claim.change();
        let generation = if continued.is_some() {
            current.generation()
        } else {
            now.into()
        };
        // Check results are valid for one generation only.
        let states = match continued {
            Some(_) => CheckState::carried_over(current.spec().checks(), current.check_states(), spec.checks()),
            None => Box::default(),
        };
        let checks = check_rules::with_initial_health(state, current.key(), &spec, states);
        let ends_drain = is_another_host(state, current, &spec, lease);
        let event = update_instance(state, current, |parts| {
            if ends_drain {
                parts.availability = Availability::Enabled;
                parts.drains_until = None;
            }
            parts.checks = checks;
            if continued.is_none() {
                parts.registered_at_ms = request.registered_at_ms;
            }
            parts.spec = spec;
            parts.generation = generation;
            parts.lease = lease;
            parts.lapse = None;
        });
        (generation, now, change, lease, Some(event))
    };
    let outcome = MutationOutcome::Registered {
        generation,
        revision,
        change,
        lease,
    };
    Ok((outcome, event))
}

/// Whether the registration `new` on `lease` comes from another host than `current`, although it has the same id: a cloud
/// gives the name of a drained and deleted machine to a new one.
fn is_another_host(state: &State, current: &Instance, new: &InstanceSpec, lease: Option<LeaseId>) -> bool {
    let secret = |lease: Option<LeaseId>| state.lease(lease?)?.secret_hash();
    let address = |spec: &InstanceSpec| spec.endpoints().as_slice().first().map(|it| it.address.clone());
    let before = current.spec().holder();
    let is_same_process = before.incarnation.is_some() && before == new.holder();
    let is_restart = before.owner == new.holder().owner && address(current.spec()) == address(new);
    let has_same_secret = secret(lease).is_some() && secret(lease) == secret(current.lease());
    state.feature_level() >= FeatureLevel::DRAIN_HOLDERS && !(is_same_process || is_restart || has_same_secret)
}

/// Decides how a registration with the spec `new` relates to `current`. The same owner and incarnation continue the
/// registration. The same owner with another incarnation has restarted. Another owner is rejected, unless it requests a
/// takeover or the lease of `current` has lapsed. An absent owner or incarnation equals an absent one.
fn claim(current: &Instance, new: &InstanceSpec, takeover: Takeover) -> Result<Claim, Rejection> {
    let before = current.spec().holder();
    let now = new.holder();
    let has_lapsed = current.lapse().is_some();
    if before.owner != now.owner {
        return match takeover {
            Takeover::Forbidden if !has_lapsed => Err(Rejection::AlreadyExists {
                owner: before.owner.clone(),
            }),
            Takeover::Allowed | Takeover::Forbidden => Ok(Claim::TakesOver),
        };
    }
    Ok(if has_lapsed || before.incarnation != now.incarnation {
        Claim::Restarts
    } else {
        Claim::Continues
    })
}

/// Returns the lease to attach the registration to. Creates it if the client requested a new one.
fn resolve_lease(
    state: &mut State,
    source: &LeaseSource,
    request: &RegisterRequest<'_>,
) -> Result<Option<LeaseId>, Rejection> {
    match source {
        LeaseSource::Persistent => Ok(None),
        LeaseSource::Existing(id) => Ok(Some(*id)),
        LeaseSource::New(ttl) => {
            let lease = request.own_lease(state, *ttl);
            let id = lease.id;
            // An entry creates one lease, which its registrations share.
            if let Some(record) = state.lease(id).filter(|_| state.feature_level() >= old_rules::ATOMIC) {
                return share_own_lease(record, &lease);
            }
            state.insert_lease(LeaseRecord::new(lease, Sequence::FIRST, state.revision()))?;
            Ok(Some(id))
        }
    }
}

fn share_own_lease(record: &LeaseRecord, requested: &Lease) -> Result<Option<LeaseId>, Rejection> {
    let terms = |lease: &Lease| (lease.kind, lease.ttl, lease.owner.clone());
    if terms(record.lease()) != terms(requested) {
        // Retained outcomes contain this text, so it must never change.
        let reason = "the registrations of a batch share one new lease: give them the same TTL and owner".to_owned();
        return Err(Rejection::Invalid { reason });
    }
    if record.instance_count() >= limits::INSTANCES_PER_LEASE_MAX {
        let limit = Limit::InstancesPerLease;
        return Err(Rejection::LimitExceeded { limit });
    }
    Ok(Some(requested.id))
}

// === impl Claim ===

impl Claim {
    fn change(&self) -> RegistrationChange {
        match self {
            Self::Continues => RegistrationChange::Updated,
            Self::Restarts => RegistrationChange::Restarted,
            Self::TakesOver => RegistrationChange::TakenOver,
        }
    }
}

// === impl LeaseSource ===

impl LeaseSource {
    fn matches(&self, lease: Option<LeaseId>) -> bool {
        match self {
            Self::Persistent => lease.is_none(),
            Self::Existing(id) => lease == Some(*id),
            Self::New(_) => false,
        }
    }
}

// === impl RegisterRequest ===

impl<'a> RegisterRequest<'a> {
    pub(super) fn new(spec: &'a InstanceSpec, takeover: Takeover, lifetime: Lifetime, registered_at_ms: u64) -> Self {
        Self {
            spec,
            takeover,
            lifetime,
            registered_at_ms,
        }
    }

    /// Returns the spec with the holder of the requested lease: a client that registers with a lease is its holder.
    fn spec_with_lease_holder(&self, state: &State) -> Result<InstanceSpec, Rejection> {
        let Lifetime::Lease(id) = self.lifetime else {
            return Ok(self.spec.clone());
        };
        let record = state.leases().of_client(id).ok_or(Rejection::LeaseNotFound)?;
        let holder = Holder {
            owner: record.lease().owner.clone(),
            incarnation: Some(record.lease().incarnation),
        };
        if *self.spec.holder() == holder {
            return Ok(self.spec.clone());
        }
        if *self.spec.holder() != Holder::default() {
            // Retained outcomes contain this text, so it must never change.
            let reason = "the owner or the incarnation is another one than that of the lease: leave both out";
            return Err(Rejection::Invalid {
                reason: reason.to_owned(),
            });
        }
        let mut parts = self.spec.clone().into_parts();
        parts.holder = holder;
        super::update::check_len(state, InstanceSpec::new(parts))
    }

    /// Chooses the lease for the registration, which continues `current` if that is given.
    fn lease_source(&self, state: &State, current: Option<&Instance>) -> Result<LeaseSource, Rejection> {
        let current_lease = current.and_then(Instance::lease);
        match self.lifetime {
            Lifetime::Persistent => Ok(LeaseSource::Persistent),
            Lifetime::Lease(id) => {
                let record = state.leases().of_client(id).ok_or(Rejection::LeaseNotFound)?;
                if record.lapsed().is_some() {
                    return Err(Rejection::LeaseLapsed);
                }
                if current_lease != Some(id) && record.instance_count() >= limits::INSTANCES_PER_LEASE_MAX {
                    let limit = Limit::InstancesPerLease;
                    return Err(Rejection::LimitExceeded { limit });
                }
                Ok(LeaseSource::Existing(id))
            }
            Lifetime::Ttl(ttl) => {
                let own = current_lease
                    .and_then(|id| state.leases().get(id))
                    .map(LeaseRecord::lease);
                let reusable = own.filter(|lease| lease.kind == LeaseKind::Own && lease.ttl == ttl);
                Ok(reusable.map_or(LeaseSource::New(ttl), |lease| LeaseSource::Existing(lease.id)))
            }
        }
    }

    /// Creates a lease for this registration alone.
    fn own_lease(&self, state: &State, ttl: LeaseTtl) -> Lease {
        let holder = self.spec.holder();
        let generated = Incarnation::try_from(state.revision().get().max(1));
        Lease {
            id: state.revision().into(),
            owner: holder.owner.clone(),
            incarnation: holder
                .incarnation
                .unwrap_or_else(|| generated.expect("it is at least 1")),
            ttl,
            remove_after: RemoveAfter::default_for(ttl),
            kind: LeaseKind::Own,
            granted_at_ms: self.registered_at_ms,
        }
    }
}
