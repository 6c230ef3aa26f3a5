//! Plans the writes that turn the registered instances of a service into the desired ones.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, RandomState},
};

use quorate_client::model::{
    Availability, Generation, Holder, Incarnation, InstanceId, InstanceSpec, LeaseId, Liveness, NamespaceName,
    OverrideKind, ResolvedInstance, ServiceName, limits,
};
use xxhash_rust::xxh3::xxh3_64;

use super::instances::Desired;

/// The bits that all incarnations of a family share.
const FAMILY_BITS: u64 = u64::MAX << 40;

/// The leases of one service in one Kubernetes cluster. A restarted sync recognizes them by the incarnations of its
/// instances.
///
/// New leases get predictable incarnations with the numbers 0 to 255, so that a repeated grant makes no second lease.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaseFamily(u64);

/// The registered availabilities of instances that an override disables. Quorate returns only the effective ones.
pub(super) type Hidden = BTreeMap<InstanceId, (Generation, Availability)>;

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Instances that are gone, or have to be registered anew.
    pub(super) removals: Vec<(InstanceId, Generation)>,
    /// Registered instances that get another availability.
    pub(super) availabilities: Vec<(InstanceId, Availability)>,
    /// The availabilities that instances should have behind their overrides.
    pub(super) hidden: Hidden,
    pub(super) registrations: Vec<Registration>,
    /// The leases that have instances afterwards, with their ids if they are known.
    pub(super) leases: BTreeMap<Incarnation, Option<LeaseId>>,
    /// The leases that lose their last instance.
    pub(super) emptied: Vec<LeaseId>,
    pub(super) has_lapsed: bool,
}

#[derive(Debug)]
pub(super) struct Registration {
    pub(super) id: InstanceId,
    pub(super) spec: InstanceSpec,
    pub(super) lease: Incarnation,
    /// The availability of a new instance. A registered instance keeps its own.
    pub(super) initial: Option<Availability>,
}

impl LeaseFamily {
    pub(super) fn new(cluster_uid: &str, namespace: &NamespaceName, service: &ServiceName) -> Self {
        let hash = xxh3_64(format!("{cluster_uid}/{namespace}/{service}").as_bytes());
        Self((hash | 0x100) & !0xff)
    }

    fn incarnation(self, number: u8) -> Incarnation {
        Incarnation::try_from(self.0 | u64::from(number)).expect("a family is not 0")
    }

    fn lease_of(self, instance: &ResolvedInstance) -> Option<(Incarnation, LeaseId)> {
        let incarnation = instance.spec().holder().incarnation?;
        ((incarnation.get() ^ self.0) & FAMILY_BITS == 0).then_some((incarnation, instance.lease()?))
    }
}

/// An unpredictable incarnation of the same family.
pub(super) fn substitute(taken: Incarnation) -> Incarnation {
    let random = RandomState::new().hash_one(taken.get()) | 1;
    Incarnation::try_from((taken.get() & FAMILY_BITS) | (random & !FAMILY_BITS)).unwrap_or(taken)
}

/// Instances keep their leases, and new ones fill the existing leases first.
pub(super) fn plan<'a>(
    mut desired: BTreeMap<InstanceId, Desired>,
    registered: impl Iterator<Item = &'a ResolvedInstance>,
    family: LeaseFamily,
) -> Plan {
    let mut plan = Plan::default();
    let mut known = BTreeMap::new();
    let mut counts = BTreeMap::<Incarnation, usize>::new();
    for instance in registered {
        let id = &instance.key().id;
        let lease = family.lease_of(instance);
        known.extend(lease);
        plan.has_lapsed |= has_lapsed(instance);
        match (lease, desired.get(id)) {
            (Some((lease, _)), Some(wanted)) if plan.update(instance, wanted, lease) => {
                desired.remove(id);
                *counts.entry(lease).or_default() += 1;
            }
            _ => plan.removals.push((id.clone(), instance.generation())),
        }
    }
    for (id, wanted) in desired {
        let new = (0..=u8::MAX).map(|number| family.incarnation(number));
        let mut leases = known.keys().copied().chain(new);
        let lease = leases.find(|lease| counts.get(lease) < Some(&limits::INSTANCES_PER_LEASE_MAX));
        // The cluster refuses instances long before the last lease is full.
        let lease = lease.unwrap_or(family.incarnation(u8::MAX));
        *counts.entry(lease).or_default() += 1;
        plan.registrations.push(Registration {
            id,
            spec: wanted.spec,
            lease,
            initial: Some(wanted.availability),
        });
    }
    plan.leases = counts.into_keys().map(|lease| (lease, known.remove(&lease))).collect();
    plan.emptied = known.into_values().collect();
    plan
}

/// A client gets only the liveness of an instance, and not its lapse.
fn has_lapsed(instance: &ResolvedInstance) -> bool {
    matches!(instance.liveness(), Liveness::Lapsed | Liveness::Suspect)
}

impl Plan {
    /// Adds a write for each hidden availability that differs from the `written` one. It may change nothing, so call
    /// this after [`describe`](Self::describe).
    pub(super) fn write_hidden(&mut self, written: &Hidden) {
        let unknown = self
            .hidden
            .iter()
            .filter(|(id, state)| written.get(*id) != Some(*state));
        self.availabilities
            .extend(unknown.map(|(id, (_, availability))| (id.clone(), *availability)));
    }

    /// Adds the changes of a registered instance. Returns false if it has to be registered anew instead: a renewal must
    /// not keep an old address, or return an outdated instance to responses.
    fn update(&mut self, instance: &ResolvedInstance, wanted: &Desired, lease: Incarnation) -> bool {
        let mut old = instance.spec().clone().into_parts();
        let new = wanted.spec.clone().into_parts();
        old.holder = Holder::default();
        // The import registers no checks, but Quorate shows the health of a Consul node as one.
        old.checks.clone_from(&new.checks);
        let overrides = instance.overrides();
        if overrides.contains(OverrideKind::Weight) || instance.exact_weights().registered() == new.weight {
            old.weight = new.weight;
        }
        let is_hidden = overrides.contains(OverrideKind::Disable) || overrides.contains(OverrideKind::ZoneOut);
        let is_availability_kept = is_hidden || instance.availability() == wanted.availability;
        let has_moved = old.endpoints.as_slice()[0].address != new.endpoints.as_slice()[0].address;
        if has_moved || (has_lapsed(instance) && (old != new || !is_availability_kept)) {
            return false;
        }
        let id = &instance.key().id;
        if is_hidden {
            self.hidden
                .insert(id.clone(), (instance.generation(), wanted.availability));
        }
        if old != new {
            self.registrations.push(Registration {
                id: id.clone(),
                spec: wanted.spec.clone(),
                lease,
                initial: None,
            });
        }
        if !is_availability_kept {
            self.availabilities.push((id.clone(), wanted.availability));
        }
        true
    }

    /// A line for each change. `service` includes the namespace.
    pub(super) fn describe(&self, service: &str) -> Vec<String> {
        let removals = self.removals.iter().map(|(id, _)| format!("deregister {service}/{id}"));
        let registrations = self.registrations.iter().map(|Registration { id, spec, initial, .. }| {
            let endpoints: Vec<String> = spec.endpoints().iter().map(ToString::to_string).collect();
            match initial {
                Some(availability) => format!("register {service}/{id} {} {availability}", endpoints.join(",")),
                None => format!("update {service}/{id} {}", endpoints.join(",")),
            }
        });
        let availabilities = self.availabilities.iter();
        let availabilities = availabilities.map(|(id, availability)| format!("update {service}/{id} {availability}"));
        removals.chain(registrations).chain(availabilities).collect()
    }
}
