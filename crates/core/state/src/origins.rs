//! The copies of each origin: the command that writes them, and an index of their numbers and leases.

use imbl::OrdMap;
use quorate_model::{
    CopyChange, Instance, InstanceKey, LeaseId, LogTime, NamespaceName, Origin, OriginName, ServiceKey, ServiceName,
    claim::{ClaimRequest, SourceId},
};

/// Changes of the copies of one origin in one namespace. Each succeeds or is rejected separately.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyWrite {
    /// The origin of the copies.
    pub origin: Origin,
    /// Their namespace.
    pub namespace: NamespaceName,
    /// At most [`COPIES_PER_WRITE_MAX`](quorate_model::limits::COPIES_PER_WRITE_MAX) changes.
    pub changes: Vec<CopyChange>,
    /// Wall-clock milliseconds since the Unix epoch at the proposer; for display only.
    pub written_at_ms: u64,
    /// The process that writes.
    pub writer: CopyWriter,
}

/// The sender of a [`CopyWrite`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopyWriter {
    /// A caller without a claim, such as a mirror of version 0.3.0. Without changes, it ends an inactive claim.
    Unnamed,
    /// A process that must still hold the claim.
    Process(u64),
    /// A process that changes the claim, and no copies.
    Claiming(ClaimRequest),
}

/// An origin in a namespace.
pub(crate) type OriginKey = (NamespaceName, OriginName);

/// The right of one process to write the copies of an origin. It ends with its lease, which has no instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) lease: LeaseId,
    pub(crate) process: u64,
    pub(crate) source: SourceId,
    pub(crate) keeps_suspect: bool,
    pub(crate) phase: Phase,
    pub(crate) has_spare: bool,
}

/// The progress of a holder. A delayed request cannot reverse it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Starting,
    CaughtUp,
    Released,
}

/// The demotion of the active copies of a lapsed lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Demotion {
    Due(LogTime),
    Done,
}

/// A stored object about origins.
#[derive(Debug)]
pub(crate) enum OriginObject {
    Claim(OriginKey, Claim),
    Demotion(LeaseId, Demotion),
}

/// The copies of one origin in one namespace. Never empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OriginCopies {
    /// Their number.
    pub count: usize,
    /// The number of standby copies.
    pub standby: usize,
    /// The number of copies whose lease has lapsed.
    pub suspect: usize,
    /// The number of copies of each lease.
    leases: OrdMap<LeaseId, usize>,
    /// The number of copies of each service.
    services: OrdMap<ServiceName, usize>,
}

/// The index of all copies. It is derived from the catalog, and neither stored nor hashed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Origins {
    copies: OrdMap<(NamespaceName, OriginName), OriginCopies>,
    /// The standby and the demoted copies.
    fallbacks: usize,
}

// === impl CopyWrite ===

impl CopyWrite {
    pub(crate) fn key(&self) -> OriginKey {
        (self.namespace.clone(), self.origin.name.clone())
    }

    /// The copy that one of the changes names.
    pub(crate) fn key_of(&self, change: &CopyChange) -> InstanceKey {
        InstanceKey {
            namespace: self.namespace.clone(),
            service: change.service.clone(),
            id: change.id.clone(),
        }
    }

    /// The service of one of the changes.
    pub fn service_of(&self, change: &CopyChange) -> ServiceKey {
        ServiceKey {
            namespace: self.namespace.clone(),
            service: change.service.clone(),
        }
    }
}

// === impl OriginCopies ===

impl OriginCopies {
    /// The leases of the copies, in order.
    pub fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.leases.keys().copied()
    }

    /// The services that have copies, from `first` on, in order.
    pub fn services_from(&self, first: ServiceName) -> impl Iterator<Item = &ServiceName> {
        self.services.range(first..).map(|(name, _)| name)
    }
}

// === impl Origins ===

impl Origins {
    pub(crate) fn get(&self, namespace: &NamespaceName, name: &OriginName) -> Option<&OriginCopies> {
        self.copies.get(&(namespace.clone(), name.clone()))
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&NamespaceName, &OriginName, &OriginCopies)> {
        (self.copies.iter()).map(|((namespace, name), copies)| (namespace, name, copies))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.copies.is_empty()
    }

    pub(crate) fn has_fallbacks(&self) -> bool {
        self.fallbacks > 0
    }

    /// Replaces the old value of an instance with the new one. Ignores instances that are not copies.
    pub(crate) fn update(&mut self, before: Option<&Instance>, after: Option<&Instance>) {
        for (instance, sign) in [(after, 1), (before, -1)] {
            if let Some(instance) = instance
                && let Some((origin, lease)) = instance.origin().zip(instance.lease())
            {
                self.count(instance, origin, lease, sign);
            }
        }
    }

    fn count(&mut self, instance: &Instance, origin: &Origin, lease: LeaseId, sign: isize) {
        let add = |count: &mut usize, applies: bool| *count = count.saturating_add_signed(sign * isize::from(applies));
        let key = (instance.key().namespace.clone(), origin.name.clone());
        let copies = self.copies.entry(key.clone()).or_default();
        add(&mut self.fallbacks, origin.standby || instance.traffic().is_demoted);
        add(&mut copies.count, true);
        add(&mut copies.standby, origin.standby);
        add(&mut copies.suspect, instance.lapse().is_some());
        count_in(&mut copies.leases, &lease, sign);
        count_in(&mut copies.services, &instance.key().service, sign);
        if copies.count == 0 {
            self.copies.remove(&key);
        }
    }
}

/// Changes one of the counts. A count of 0 is not stored.
fn count_in<K: Ord + Clone>(counts: &mut OrdMap<K, usize>, key: &K, sign: isize) {
    match counts.get(key).copied().unwrap_or(0).saturating_add_signed(sign) {
        0 => counts.remove(key),
        count => counts.insert(key.clone(), count),
    };
}
