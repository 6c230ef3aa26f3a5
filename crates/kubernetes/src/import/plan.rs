//! Plans the writes that turn the registered instances of a service into the desired ones.

use std::collections::BTreeMap;

use quorate_client::model::{
    Availability, Generation, Holder, Incarnation, InstanceId, InstanceSpec, LeaseId, NamespaceName, ResolvedInstance,
    ServiceName, limits,
};
use xxhash_rust::xxh3::xxh3_64;

use super::instances::Desired;

/// The leases of one service in one Kubernetes cluster, which have the numbers 0 to 255.
///
/// The incarnation of a lease contains the family and the number, so a restarted sync recognizes its leases.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaseFamily(u64);

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Instances that are gone, or have to be registered anew.
    pub(super) removals: Vec<(InstanceId, Generation)>,
    /// Registered instances that get another availability.
    pub(super) availabilities: Vec<(InstanceId, Availability)>,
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
        (incarnation.get() & !0xff == self.0).then_some((incarnation, instance.lease()?))
    }
}

/// Instances keep their leases, and new ones fill the lowest lease that has room.
pub(super) fn plan<'a>(
    mut desired: BTreeMap<InstanceId, Desired>,
    registered: impl Iterator<Item = &'a ResolvedInstance>,
    family: LeaseFamily,
) -> Plan {
    let mut plan = Plan::default();
    let (mut known, mut counts) = (BTreeMap::new(), BTreeMap::<Incarnation, usize>::new());
    for instance in registered {
        let (id, lease) = (&instance.key().id, family.lease_of(instance));
        known.extend(lease);
        plan.has_lapsed |= instance.instance.lapse().is_some();
        match (lease, desired.get(id)) {
            (Some((lease, _)), Some(wanted)) if plan.update(instance, wanted, lease) => {
                desired.remove(id);
                *counts.entry(lease).or_default() += 1;
            }
            _ => plan.removals.push((id.clone(), instance.generation())),
        }
    }
    let mut number = 0;
    for (id, wanted) in desired {
        // The cluster refuses instances long before the last lease is full.
        while counts.get(&family.incarnation(number)) >= Some(&limits::INSTANCES_PER_LEASE_MAX) && number < u8::MAX {
            number += 1;
        }
        let lease = family.incarnation(number);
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

impl Plan {
    /// Adds the changes of a registered instance. Returns false if it has to be registered anew instead: a renewal must
    /// not keep an old address, or return an outdated instance to responses.
    fn update(&mut self, instance: &ResolvedInstance, wanted: &Desired, lease: Incarnation) -> bool {
        let (mut old, mut new) = (instance.spec().clone().into_parts(), wanted.spec.clone().into_parts());
        old.holder = Holder::default();
        if wanted.is_pod_missing {
            new.version.clone_from(&old.version);
        }
        // Overrides change only the effective availability.
        let is_availability_kept = instance.instance.availability() == wanted.availability;
        if old == new && is_availability_kept {
            return true;
        }
        let has_moved = old.endpoints.as_slice()[0].address != new.endpoints.as_slice()[0].address;
        if has_moved || instance.instance.lapse().is_some() {
            return false;
        }
        let id = &instance.key().id;
        if old != new {
            self.registrations.push(Registration {
                id: id.clone(),
                spec: InstanceSpec::new(new).unwrap_or_else(|_| wanted.spec.clone()),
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
