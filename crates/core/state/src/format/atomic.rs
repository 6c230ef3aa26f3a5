//! Stored format of atomic batches.

use bincode::Options as _;
use quorate_model::{InvalidValue, LeaseId, LeaseTtl, Precondition, RemoveAfter, Revision};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    command::RequestKeyV1,
    mutation::MutationV1,
    value::{AddressV1, KeyV1, Text, optional_text, parse_optional, text},
};
use crate::{AtomicBatch, Condition, InstanceSet, LeaseGrant, Operation};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AtomicBatchV1 {
    key: Option<RequestKeyV1>,
    conditions: Vec<ConditionV1>,
    operations: Vec<OperationV1>,
}

#[derive(Debug, Serialize, Deserialize)]
enum ConditionV1 {
    Absent(KeyV1),
    Exists(KeyV1),
    UnchangedSince(KeyV1, u64),
    NoneAdded(InstanceSetV1, u64),
}

#[derive(Debug, Serialize, Deserialize)]
struct InstanceSetV1 {
    namespace: Text,
    service: Option<Text>,
    node: Option<String>,
    id: Option<String>,
    endpoint: Option<(AddressV1, u16)>,
}

#[derive(Debug, Serialize, Deserialize)]
enum OperationV1 {
    Mutate(Box<MutationV1>),
    Grant {
        owner: Option<Text>,
        incarnation: u64,
        ttl_ms: u64,
        remove_after_ms: u64,
        granted_at_ms: u64,
    },
    Revive(u64),
    Release(u64),
}

/// Hash that identifies a retry of a batch. Ignores the request key, and timestamps, which are for display only.
pub(crate) fn batch_digest(batch: &AtomicBatch) -> u64 {
    let mut timeless = AtomicBatchV1::from(batch);
    timeless.key = None;
    for operation in &mut timeless.operations {
        match operation {
            OperationV1::Mutate(mutation) => mutation.clear_timestamp(),
            OperationV1::Grant { granted_at_ms, .. } => *granted_at_ms = 0,
            OperationV1::Revive(_) | OperationV1::Release(_) => {}
        }
    }
    let bytes = bincode::DefaultOptions::new().serialize(&timeless);
    xxh3_64(&bytes.expect("a batch has neither a size limit here nor values that do not serialize"))
}

// === impl AtomicBatchV1 ===

impl From<&AtomicBatch> for AtomicBatchV1 {
    fn from(batch: &AtomicBatch) -> Self {
        Self {
            key: batch.key.as_ref().map(Into::into),
            conditions: batch.conditions.iter().map(Into::into).collect(),
            operations: batch.operations.iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<AtomicBatchV1> for AtomicBatch {
    type Error = InvalidValue;

    fn try_from(batch: AtomicBatchV1) -> Result<Self, InvalidValue> {
        Ok(Self {
            key: batch.key.map(TryInto::try_into).transpose()?,
            conditions: batch
                .conditions
                .into_iter()
                .map(ConditionV1::parse)
                .collect::<Result<_, _>>()?,
            operations: batch
                .operations
                .into_iter()
                .map(OperationV1::parse)
                .collect::<Result<_, _>>()?,
        })
    }
}

// === impl ConditionV1 ===

impl From<&Condition> for ConditionV1 {
    fn from(condition: &Condition) -> Self {
        match condition {
            Condition::Instance(key, Precondition::Absent) => Self::Absent(key.into()),
            Condition::Instance(key, Precondition::Exists) => Self::Exists(key.into()),
            Condition::Instance(key, Precondition::UnchangedSince(since)) => {
                Self::UnchangedSince(key.into(), since.get())
            }
            // A precondition without a stored format never holds: no instance is older than the first revision.
            Condition::Instance(key, _) => Self::UnchangedSince(key.into(), 0),
            Condition::NoneAdded(set, since) => {
                let set = InstanceSetV1 {
                    namespace: text(&set.namespace),
                    service: optional_text(set.service.as_ref()),
                    node: set.node.clone(),
                    id: set.id.clone(),
                    endpoint: set
                        .endpoint
                        .as_ref()
                        .map(|(address, port)| (address.into(), port.get())),
                };
                Self::NoneAdded(set, since.get())
            }
        }
    }
}

impl ConditionV1 {
    fn parse(self) -> Result<Condition, InvalidValue> {
        Ok(match self {
            Self::Absent(key) => Condition::Instance(key.try_into()?, Precondition::Absent),
            Self::Exists(key) => Condition::Instance(key.try_into()?, Precondition::Exists),
            Self::UnchangedSince(key, since) => {
                Condition::Instance(key.try_into()?, Precondition::UnchangedSince(Revision::new(since)))
            }
            Self::NoneAdded(set, since) => {
                let endpoint = |(address, port): (AddressV1, u16)| {
                    Ok::<_, InvalidValue>((address.try_into()?, u32::from(port).try_into()?))
                };
                let set = InstanceSet {
                    namespace: set.namespace.try_into()?,
                    service: parse_optional(set.service)?,
                    node: set.node,
                    id: set.id,
                    endpoint: set.endpoint.map(endpoint).transpose()?,
                };
                Condition::NoneAdded(set, Revision::new(since))
            }
        })
    }
}

// === impl OperationV1 ===

impl From<&Operation> for OperationV1 {
    fn from(operation: &Operation) -> Self {
        match operation {
            Operation::Mutate(mutation) => Self::Mutate(Box::new(mutation.into())),
            Operation::Grant(grant) => Self::Grant {
                owner: optional_text(grant.owner.as_ref()),
                incarnation: grant.incarnation.get(),
                ttl_ms: grant.ttl.as_ms(),
                remove_after_ms: grant.remove_after.as_ms(),
                granted_at_ms: grant.granted_at_ms,
            },
            Operation::Revive(id) => Self::Revive(id.get()),
            Operation::Release(id) => Self::Release(id.get()),
        }
    }
}

impl OperationV1 {
    fn parse(self) -> Result<Operation, InvalidValue> {
        Ok(match self {
            Self::Mutate(mutation) => Operation::Mutate((*mutation).try_into()?),
            Self::Grant {
                owner,
                incarnation,
                ttl_ms,
                remove_after_ms,
                granted_at_ms,
            } => Operation::Grant(LeaseGrant {
                owner: parse_optional(owner)?,
                incarnation: incarnation.try_into()?,
                ttl: LeaseTtl::from_ms(ttl_ms)?,
                remove_after: RemoveAfter::from_ms(remove_after_ms)?,
                granted_at_ms,
            }),
            Self::Revive(id) => Operation::Revive(LeaseId::new(id)),
            Self::Release(id) => Operation::Release(LeaseId::new(id)),
        })
    }
}
