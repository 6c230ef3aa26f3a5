//! Atomic batches: operations that take effect together, if their conditions hold.

use quorate_model::{
    Address, Incarnation, Instance, InstanceKey, LeaseId, LeaseTtl, NamespaceName, Owner, Port, Precondition,
    RemoveAfter, RequestKey, Revision, ServiceName,
};

use crate::Mutation;

/// Operations of which all take effect, in their order, or none.
///
/// Its outcome is [`Outcome::Batch`](crate::Outcome::Batch) with an item for each mutation. If one of them is rejected,
/// the others are [`Rejection::Aborted`](crate::Rejection::Aborted). If a condition or another operation fails, all
/// items have its rejection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AtomicBatch {
    /// With a key, the batch takes effect once, however often it is sent.
    pub key: Option<RequestKey>,
    /// What must hold in the state before the batch.
    pub conditions: Vec<Condition>,
    /// The operations, at least one of them a mutation.
    pub operations: Vec<Operation>,
}

/// A condition of an [`AtomicBatch`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// The state of one instance.
    Instance(InstanceKey, Precondition),
    /// No instance that the sender may register has joined the set after the revision. Conditions on the instances
    /// that were read protect the rest of a set.
    NoneAdded(InstanceSet, Revision),
}

/// A set of instances with ids of the form `NODE:ID`: those that match all given parts.
///
/// In the namespace of nodes, a condition means the records of `node` in any letter case. That needs level 4.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InstanceSet {
    /// The namespace.
    pub namespace: NamespaceName,
    /// The service.
    pub service: Option<ServiceName>,
    /// The part of the id before its first colon.
    pub node: Option<String>,
    /// The part after it.
    pub id: Option<String>,
    /// The first endpoint.
    pub endpoint: Option<(Address, Port)>,
}

/// An operation of an [`AtomicBatch`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Changes an instance.
    Mutate(Mutation),
    /// Grants a lease, to which later registrations refer as [`AtomicBatch::GRANTED`]. An entry creates one lease at
    /// most, because its revision is the id.
    Grant(LeaseGrant),
    /// Restores a lease if it has lapsed, with its full TTL.
    Revive(LeaseId),
    /// Revokes a lease if it has no instances.
    Release(LeaseId),
}

/// The fields of [`Command::GrantLease`](crate::Command::GrantLease).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseGrant {
    /// The owner, if known.
    pub owner: Option<Owner>,
    /// The run of the owner.
    pub incarnation: Incarnation,
    /// Time within which the lease must be renewed.
    pub ttl: LeaseTtl,
    /// How long it is retained after it has lapsed.
    pub remove_after: RemoveAfter,
    /// Wall-clock milliseconds since the Unix epoch at the proposer; for display only.
    pub granted_at_ms: u64,
}

// === impl AtomicBatch ===

impl AtomicBatch {
    /// Stands for the lease of the last [`Operation::Grant`]. No lease has this id.
    pub const GRANTED: LeaseId = LeaseId::new(0);

    /// The mutations, in their order.
    pub fn mutations(&self) -> impl Iterator<Item = &Mutation> + Clone {
        self.operations.iter().filter_map(|operation| match operation {
            Operation::Mutate(mutation) => Some(mutation),
            Operation::Grant(_) | Operation::Revive(_) | Operation::Release(_) => None,
        })
    }

    /// The existing leases that the batch uses by their ids. Any caller may revive a lease that is not denied.
    pub fn leases(&self) -> impl Iterator<Item = LeaseId> {
        let used = self.operations.iter().filter_map(|operation| match operation {
            Operation::Mutate(mutation) => mutation.lease().filter(|lease| *lease != Self::GRANTED),
            Operation::Grant(_) | Operation::Revive(_) | Operation::Release(_) => None,
        });
        used.chain(self.key.as_ref().map(RequestKey::lease))
    }
}

// === impl InstanceSet ===

impl InstanceSet {
    /// Whether an instance belongs to the set.
    pub fn contains(&self, instance: &Instance) -> bool {
        let key = instance.key();
        let Some((node, id)) = key.id.as_str().split_once(':') else {
            return false;
        };
        let first = instance.spec().endpoints().iter().next();
        let is_at =
            |(address, port): &(Address, Port)| first.is_some_and(|at| (&at.address, &at.port) == (address, port));
        key.namespace == self.namespace
            && self.service.as_ref().is_none_or(|service| *service == key.service)
            && self.node.as_ref().is_none_or(|own| own == node)
            && self.id.as_ref().is_none_or(|own| own == id)
            && self.endpoint.as_ref().is_none_or(is_at)
    }
}
