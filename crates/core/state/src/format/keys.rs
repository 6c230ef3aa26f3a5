//! Stored format of transactions, of their results, and of strict leases.

mod objects;

use bincode::Options as _;
use bytes::Bytes;
use quorate_model::{
    InvalidValue, LeaseId, Revision,
    keys::{HistoryDepth, KeyPattern, KeyRange, LockDelay, Operation, Requires, TransactionParts, Value},
    limits::PATTERNS_PER_LEASE_MAX,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    command::RequestKeyV1,
    consul::SessionV1,
    value::{Text, text},
};
use crate::{KeyRejection, KeyWrite, StrictLease, TransactionOutcome};

pub(crate) use objects::{KeyObjectV1, key_objects};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct KeyWriteV1 {
    key: Option<RequestKeyV1>,
    step: Option<u32>,
    written_at_ms: u64,
    namespace: Text,
    comment: Text,
    force: bool,
    conditions: Vec<(Text, RequiresV1)>,
    operations: Vec<OperationV1>,
}

#[derive(Debug, Serialize, Deserialize)]
enum RequiresV1 {
    Absent,
    Exists,
    Revision(u64),
    Token(u64),
}

#[derive(Debug, Serialize, Deserialize)]
enum OperationV1 {
    Put {
        name: Text,
        value: Bytes,
        flags: u64,
    },
    Delete(RangeV1),
    Rollback {
        range: RangeV1,
        to: u64,
    },
    Purge(RangeV1),
    Acquire {
        name: Text,
        lease: u64,
        value: Option<Bytes>,
        keep: bool,
    },
    Release {
        name: Text,
        lease: u64,
        token: u64,
    },
    Break(Text),
    SetHistoryDepth {
        prefix: Text,
        depth: Option<u8>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RangeV1 {
    Key(Text),
    Prefix(Text),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TransactionOutcomeV1 {
    revision: u64,
    changed: u32,
    skipped: u32,
    token: u64,
    has_more: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum KeyRejectionV1 {
    NotFound(String),
    ConditionFailed {
        index: u32,
        key: String,
        current: Option<u64>,
    },
    Held {
        key: String,
        lease: u64,
    },
    Delayed {
        key: String,
        remaining_ms: u64,
    },
    VersionGone(String),
    Full(u64),
    LockLost(String),
    Restored {
        remaining_ms: u64,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StrictLeaseV1 {
    lock_delay_ms: u64,
    grantor: Vec<Text>,
    has_ended: bool,
    session: Option<SessionV1>,
}

/// Hash that identifies a retry of a transaction. Ignores the request key, and the timestamp, which is for display only.
pub(crate) fn transaction_digest(write: &KeyWrite) -> u64 {
    let timeless = KeyWriteV1 {
        key: None,
        written_at_ms: 0,
        ..write.into()
    };
    let bytes = bincode::DefaultOptions::new().serialize(&timeless);
    xxh3_64(&bytes.expect("a transaction has neither a size limit here nor values that do not serialize"))
}

fn parse_depth(depth: u8) -> Result<HistoryDepth, InvalidValue> {
    u32::from(depth).try_into()
}

// === impl KeyWriteV1 ===

impl From<&KeyWrite> for KeyWriteV1 {
    fn from(write: &KeyWrite) -> Self {
        let transaction = &write.transaction;
        let conditions = transaction.conditions.iter().map(|(name, required)| {
            let required = match *required {
                Requires::Absent => RequiresV1::Absent,
                Requires::Exists => RequiresV1::Exists,
                Requires::Revision(revision) => RequiresV1::Revision(revision.get()),
                Requires::Token(token) => RequiresV1::Token(token.get()),
            };
            (text(name), required)
        });
        Self {
            key: write.key.as_ref().map(Into::into),
            step: write.step,
            written_at_ms: write.written_at_ms,
            namespace: text(&transaction.namespace),
            comment: text(&transaction.comment),
            force: transaction.force,
            conditions: conditions.collect(),
            operations: transaction.operations.iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<KeyWriteV1> for KeyWrite {
    type Error = InvalidValue;

    fn try_from(write: KeyWriteV1) -> Result<Self, InvalidValue> {
        let conditions = write.conditions.into_iter().map(|(name, required)| {
            let required = match required {
                RequiresV1::Absent => Requires::Absent,
                RequiresV1::Exists => Requires::Exists,
                RequiresV1::Revision(revision) => Requires::Revision(Revision::new(revision)),
                RequiresV1::Token(token) => Requires::Token(Revision::new(token)),
            };
            Ok((name.try_into()?, required))
        });
        let operations = write.operations.into_iter().map(TryInto::try_into);
        Ok(Self {
            transaction: TransactionParts {
                namespace: write.namespace.try_into()?,
                conditions: conditions.collect::<Result<_, InvalidValue>>()?,
                operations: operations.collect::<Result<_, _>>()?,
                comment: write.comment.try_into()?,
                force: write.force,
            },
            key: write.key.map(TryInto::try_into).transpose()?,
            step: write.step,
            written_at_ms: write.written_at_ms,
        })
    }
}

// === impl OperationV1 ===

impl From<&Operation> for OperationV1 {
    fn from(operation: &Operation) -> Self {
        match operation {
            Operation::Put { name, value, flags } => Self::Put {
                name: text(name),
                value: value.bytes().clone(),
                flags: *flags,
            },
            Operation::Delete(range) => Self::Delete(range.into()),
            Operation::Rollback { range, to } => Self::Rollback {
                range: range.into(),
                to: to.get(),
            },
            Operation::Purge(range) => Self::Purge(range.into()),
            Operation::Acquire {
                name,
                lease,
                value,
                keep,
            } => Self::Acquire {
                name: text(name),
                lease: lease.get(),
                value: value.as_ref().map(|value| value.bytes().clone()),
                keep: *keep,
            },
            Operation::Release { name, lease, token } => Self::Release {
                lease: lease.get(),
                name: text(name),
                token: token.get(),
            },
            Operation::Break(name) => Self::Break(text(name)),
            Operation::SetHistoryDepth { prefix, depth } => Self::SetHistoryDepth {
                prefix: text(prefix),
                depth: depth.map(HistoryDepth::get),
            },
        }
    }
}

impl TryFrom<OperationV1> for Operation {
    type Error = InvalidValue;

    fn try_from(operation: OperationV1) -> Result<Self, InvalidValue> {
        Ok(match operation {
            OperationV1::Put { name, value, flags } => Self::Put {
                name: name.try_into()?,
                value: Value::new(value)?,
                flags,
            },
            OperationV1::Delete(range) => Self::Delete(range.try_into()?),
            OperationV1::Rollback { range, to } => Self::Rollback {
                range: range.try_into()?,
                to: Revision::new(to),
            },
            OperationV1::Purge(range) => Self::Purge(range.try_into()?),
            OperationV1::Acquire {
                name,
                lease,
                value,
                keep,
            } => Self::Acquire {
                name: name.try_into()?,
                lease: LeaseId::new(lease),
                value: value.map(Value::new).transpose()?,
                keep,
            },
            OperationV1::Release { name, lease, token } => Self::Release {
                lease: LeaseId::new(lease),
                name: name.try_into()?,
                token: Revision::new(token),
            },
            OperationV1::Break(name) => Self::Break(name.try_into()?),
            OperationV1::SetHistoryDepth { prefix, depth } => Self::SetHistoryDepth {
                prefix: prefix.try_into()?,
                depth: depth.map(parse_depth).transpose()?,
            },
        })
    }
}

// === impl RangeV1 ===

impl From<&KeyRange> for RangeV1 {
    fn from(range: &KeyRange) -> Self {
        match range {
            KeyRange::Key(name) => Self::Key(text(name)),
            KeyRange::Prefix(prefix) => Self::Prefix(text(prefix)),
        }
    }
}

impl TryFrom<RangeV1> for KeyRange {
    type Error = InvalidValue;

    fn try_from(range: RangeV1) -> Result<Self, InvalidValue> {
        match range {
            RangeV1::Key(name) => name.try_into().map(Self::Key),
            RangeV1::Prefix(prefix) => prefix.try_into().map(Self::Prefix),
        }
    }
}

// === impl TransactionOutcomeV1, KeyRejectionV1 ===

impl From<TransactionOutcome> for TransactionOutcomeV1 {
    fn from(outcome: TransactionOutcome) -> Self {
        Self {
            revision: outcome.revision.get(),
            changed: outcome.changed,
            skipped: outcome.skipped,
            token: outcome.token.get(),
            has_more: outcome.has_more,
        }
    }
}

impl From<TransactionOutcomeV1> for TransactionOutcome {
    fn from(outcome: TransactionOutcomeV1) -> Self {
        Self {
            revision: Revision::new(outcome.revision),
            changed: outcome.changed,
            skipped: outcome.skipped,
            deleted: None,
            token: Revision::new(outcome.token),
            has_more: outcome.has_more,
        }
    }
}

impl From<&KeyRejection> for KeyRejectionV1 {
    fn from(rejection: &KeyRejection) -> Self {
        match rejection.clone() {
            KeyRejection::NotFound(key) => Self::NotFound(key.into()),
            KeyRejection::ConditionFailed { index, key, current } => Self::ConditionFailed {
                index,
                key: key.into(),
                current: current.map(Revision::get),
            },
            KeyRejection::Held { key, lease } => Self::Held {
                key: key.into(),
                lease: lease.get(),
            },
            KeyRejection::Delayed { key, remaining_ms } => Self::Delayed {
                key: key.into(),
                remaining_ms,
            },
            KeyRejection::VersionGone(key) => Self::VersionGone(key.into()),
            KeyRejection::Full(max) => Self::Full(max),
            KeyRejection::LockLost(key) => Self::LockLost(key.into()),
            KeyRejection::Restored { remaining_ms } => Self::Restored { remaining_ms },
        }
    }
}

impl From<KeyRejectionV1> for KeyRejection {
    fn from(rejection: KeyRejectionV1) -> Self {
        match rejection {
            KeyRejectionV1::NotFound(key) => Self::NotFound(Self::name(&key)),
            KeyRejectionV1::ConditionFailed { index, key, current } => Self::ConditionFailed {
                index,
                key: Self::name(&key),
                current: current.map(Revision::new),
            },
            KeyRejectionV1::Held { key, lease } => Self::Held {
                key: Self::name(&key),
                lease: LeaseId::new(lease),
            },
            KeyRejectionV1::Delayed { key, remaining_ms } => Self::Delayed {
                key: Self::name(&key),
                remaining_ms,
            },
            KeyRejectionV1::VersionGone(key) => Self::VersionGone(Self::name(&key)),
            KeyRejectionV1::Full(max) => Self::Full(max),
            KeyRejectionV1::LockLost(key) => Self::LockLost(Self::name(&key)),
            KeyRejectionV1::Restored { remaining_ms } => Self::Restored { remaining_ms },
        }
    }
}

// === impl StrictLeaseV1 ===

impl From<&StrictLease> for StrictLeaseV1 {
    fn from(lease: &StrictLease) -> Self {
        Self {
            lock_delay_ms: lease.lock_delay.as_ms(),
            grantor: lease.grantor.iter().map(|pattern| pattern.to_string().into()).collect(),
            has_ended: lease.has_ended,
            session: lease.session.as_deref().map(Into::into),
        }
    }
}

impl TryFrom<StrictLeaseV1> for StrictLease {
    type Error = InvalidValue;

    fn try_from(lease: StrictLeaseV1) -> Result<Self, InvalidValue> {
        let grantor = lease.grantor.iter().take(PATTERNS_PER_LEASE_MAX);
        Ok(Self {
            grantor: grantor
                .map(|text| text.parse::<KeyPattern>())
                .collect::<Result<_, _>>()?,
            has_ended: lease.has_ended,
            session: lease.session.map(SessionV1::parse).transpose()?,
            ..Self::new(LockDelay::from_ms(lease.lock_delay_ms)?, &[])
        })
    }
}
