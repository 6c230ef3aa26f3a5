//! Requests about keys and locks. All writes become transactions.

use std::time::Duration;

use quorate_model::{
    Consistency, Epoch, Incarnation, InvalidValue, LeaseId, LeaseTtl, Owner, PageRequest, Propagate, RequestKey,
    ResumePoint, Revision,
    keys::{
        Growth, GrowthByQuota, Key, KeyName, KeyPrefix, KeyScope, KeySelection, LockDelay, Operation, Requires,
        TransactionParts, limits::LOCK_WAIT_MS_MAX,
    },
};

use super::{
    GrantLease, key, propagation,
    read::{page, page_size_from_wire},
    watch::Open,
};
use crate::{
    convert::{
        InvalidField, consistency,
        field::{FieldContext as _, namespace, text},
        keys::{key_range, required_revision, required_token, rollback_revision},
    },
    registry::{
        self as pb,
        transact_request::{self as wire, operation::Operation as WireOperation},
    },
};

/// See `Keys.GetKey`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetKey {
    /// The key.
    pub key: Key,
    /// Which version is requested.
    pub selection: KeySelection,
    /// The required consistency of the read.
    pub consistency: Consistency,
}

/// See `Keys.ListKeys`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListKeys {
    /// The prefix.
    pub scope: KeyScope,
    /// Which keys are requested.
    pub selection: KeySelection,
    /// Whether the response contains the values.
    pub with_values: bool,
    /// The required consistency of the read.
    pub consistency: Consistency,
    /// The requested page.
    pub page: PageRequest<KeyName>,
}

/// See `Keys.PreviewRollback`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreviewRollback {
    /// The keys.
    pub scope: KeyScope,
    /// The revision to return to.
    pub to: Revision,
}

/// See `Keys.PreviewImport`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreviewImport {
    /// The next transaction.
    pub transaction: TransactionParts,
    /// What the earlier transactions add.
    pub earlier: GrowthByQuota,
}

/// See `Keys.ListVersions`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListVersions {
    /// The key.
    pub key: Key,
    /// The required consistency of the read.
    pub consistency: Consistency,
    /// The requested page.
    pub page: PageRequest<Revision>,
}

/// Any write of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteKeys {
    /// The transaction.
    pub transaction: TransactionParts,
    /// Whether its only operation, on a prefix, may take several log entries.
    pub in_steps: bool,
    /// Whether it is refused if no rollback could undo its deletions and rollbacks.
    pub undoable: bool,
    /// The key that identifies repetitions.
    pub key: Option<RequestKey>,
    /// How long to wait for the propagation; not at all if absent.
    pub propagate: Option<Propagate>,
}

/// See `Locks.AcquireLock`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcquireLock {
    /// The transaction that acquires the lock.
    pub transaction: TransactionParts,
    /// Its key.
    pub key: Key,
    /// Its lease.
    pub lease: LeaseId,
    /// How long to wait for the lock.
    pub wait: Duration,
}

/// See `Locks.GrantStrictLease`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantStrictLease {
    /// The owner, if specified, and the number that identifies repeated requests.
    pub holder: (Option<Owner>, Incarnation),
    /// The TTL.
    pub ttl: LeaseTtl,
    /// The delay of its keys after a lapse.
    pub lock_delay: LockDelay,
}

/// See `WatchKeysRequest.Start`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchKeys {
    /// The keys.
    pub scope: KeyScope,
    /// The state to resume from.
    pub from: Option<ResumePoint>,
    /// The client.
    pub open: Open,
}

fn selection(revision: u64, held: bool) -> Result<KeySelection, InvalidField> {
    match (revision, held) {
        (0, false) => Ok(KeySelection::All),
        (0, true) => Ok(KeySelection::Held),
        (1.., false) => Ok(KeySelection::At(Revision::new(revision))),
        (1.., true) => Err(InvalidValue::new("revision", "locks have no history")).field("revision"),
    }
}

impl TryFrom<pb::GetKeyRequest> for GetKey {
    type Error = InvalidField;

    fn try_from(message: pb::GetKeyRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            key: Key::new(namespace(message.namespace)?, text("key", message.key)?),
            selection: selection(message.revision, message.held)?,
            consistency: key_consistency(message.consistency)?,
        })
    }
}

impl TryFrom<pb::ListKeysRequest> for ListKeys {
    type Error = InvalidField;

    fn try_from(message: pb::ListKeysRequest) -> Result<Self, InvalidField> {
        let prefix: KeyPrefix = text("prefix", message.prefix)?;
        Ok(Self {
            scope: KeyScope::new(namespace(message.namespace)?, prefix),
            selection: selection(message.revision, message.held)?,
            with_values: !message.without_values,
            consistency: key_consistency(message.consistency)?,
            page: page(message.page_size, message.page_token)?,
        })
    }
}

impl TryFrom<pb::ListVersionsRequest> for ListVersions {
    type Error = InvalidField;

    fn try_from(message: pb::ListVersionsRequest) -> Result<Self, InvalidField> {
        let token = Some(message.page_token).filter(|token| !token.is_empty());
        let after = token.map(|token| token.parse()).transpose().field("page_token")?;
        Ok(Self {
            key: Key::new(namespace(message.namespace)?, text("key", message.key)?),
            consistency: key_consistency(message.consistency)?,
            page: PageRequest::new(page_size_from_wire(message.page_size), after),
        })
    }
}

impl TryFrom<pb::PreviewRollbackRequest> for PreviewRollback {
    type Error = InvalidField;

    fn try_from(message: pb::PreviewRollbackRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            scope: KeyScope::new(namespace(message.namespace)?, key_range(message.key, message.prefix)?),
            to: rollback_revision(message.revision)?,
        })
    }
}

impl TryFrom<pb::PreviewImportRequest> for PreviewImport {
    type Error = InvalidField;

    fn try_from(message: pb::PreviewImportRequest) -> Result<Self, InvalidField> {
        let write = WriteKeys::try_from(message.transaction.unwrap_or_default());
        let transaction = write.map_err(|error| error.within("transaction"))?.transaction;
        let mut earlier = GrowthByQuota::new();
        for sum in message.earlier {
            let quota = (!sum.quota.is_empty()).then(|| sum.quota.parse()).transpose();
            let growth = Growth {
                keys: sum.keys,
                written_bytes: sum.written_bytes,
                replaced_bytes: sum.replaced_bytes,
            };
            earlier.insert(quota.field("earlier.quota")?, growth);
        }
        Ok(Self { transaction, earlier })
    }
}

// === impl WriteKeys ===

impl WriteKeys {
    /// A write of one operation. `rest` has the other fields.
    fn single(operation: WireOperation, rest: pb::TransactRequest) -> Result<Self, InvalidField> {
        let mut write = Self::try_from(rest)?;
        let operation = Operation::try_from(operation)?;
        write.in_steps = operation.range().is_prefix();
        write.transaction.operations.push(operation);
        Ok(write)
    }

    /// Adds the conditions of a write of one key.
    fn require(mut self, revision: Option<u64>, exists: bool, token: Option<u64>) -> Result<Self, InvalidField> {
        let required = (revision.map(required_revision).into_iter())
            .chain(exists.then_some(Requires::Exists))
            .chain(token.map(required_token).transpose()?);
        let names = self.transaction.operations.iter().map(|it| it.range().first());
        self.transaction.conditions = names.cycle().zip(required).collect();
        Ok(self)
    }
}

impl TryFrom<pb::TransactRequest> for WriteKeys {
    type Error = InvalidField;

    fn try_from(message: pb::TransactRequest) -> Result<Self, InvalidField> {
        let conditions = message.conditions.into_iter().enumerate().map(|(index, condition)| {
            <(KeyName, Requires)>::try_from(condition).map_err(|error| error.within(&format!("conditions[{index}]")))
        });
        let operations = message.operations.into_iter().enumerate().map(|(index, message)| {
            let missing = || InvalidField::missing("put", "an operation");
            let parsed = message.operation.ok_or_else(missing).and_then(Operation::try_from);
            parsed.map_err(|error| error.within(&format!("operations[{index}]")))
        });
        let transaction = TransactionParts {
            namespace: namespace(message.namespace)?,
            conditions: conditions.collect::<Result<_, _>>()?,
            operations: operations.collect::<Result<_, _>>()?,
            comment: text("comment", message.comment)?,
            force: message.force,
        };
        transaction.check_counts().field("operations")?;
        Ok(Self {
            transaction,
            in_steps: false,
            undoable: message.undoable,
            key: message
                .request_key
                .map(|it| key::parse(it, "request_key"))
                .transpose()?,
            propagate: propagation::from_wire(message.propagate)?,
        })
    }
}

/// The request for a write that is not in steps.
impl From<WriteKeys> for pb::TransactRequest {
    fn from(write: WriteKeys) -> Self {
        let operations = write.transaction.operations.into_iter();
        let operations = operations.map(|operation| wire::Operation {
            operation: Some(operation.into()),
        });
        Self {
            namespace: write.transaction.namespace.into(),
            conditions: write.transaction.conditions.into_iter().map(Into::into).collect(),
            operations: operations.collect(),
            force: write.transaction.force,
            undoable: write.undoable,
            comment: write.transaction.comment.into(),
            request_key: write.key.map(key::to_wire),
            propagate: propagation::to_wire(write.propagate),
        }
    }
}

/// The transaction request with these fields of a message.
macro_rules! rest {
    ($message:ident: $($field:ident),*) => {
        pb::TransactRequest { $($field: $message.$field,)* ..pb::TransactRequest::default() }
    };
}

impl TryFrom<pb::PutKeyRequest> for WriteKeys {
    type Error = InvalidField;

    fn try_from(message: pb::PutKeyRequest) -> Result<Self, InvalidField> {
        let key = message.key;
        let value = message.value;
        let flags = message.flags;
        let rest = rest!(message: namespace, force, comment, request_key, propagate);
        let write = Self::single(WireOperation::Put(wire::Put { key, value, flags }), rest)?;
        write.require(message.if_revision, message.if_exists, message.token)
    }
}

impl TryFrom<pb::DeleteKeyRequest> for WriteKeys {
    type Error = InvalidField;

    fn try_from(message: pb::DeleteKeyRequest) -> Result<Self, InvalidField> {
        let key = message.key;
        let prefix = None;
        let any_prefix = false;
        let rest = rest!(message: namespace, force, comment, request_key, propagate, undoable);
        let write = Self::single(
            WireOperation::Delete(wire::Range {
                key,
                prefix,
                any_prefix,
            }),
            rest,
        )?;
        write.require(message.if_revision, message.if_exists, message.token)
    }
}

impl TryFrom<pb::DeletePrefixRequest> for WriteKeys {
    type Error = InvalidField;

    fn try_from(message: pb::DeletePrefixRequest) -> Result<Self, InvalidField> {
        let key = String::new();
        let prefix = Some(message.prefix);
        let any_prefix = message.any_prefix;
        let rest = rest!(message: namespace, comment, request_key, propagate, undoable);
        Self::single(
            WireOperation::Delete(wire::Range {
                key,
                prefix,
                any_prefix,
            }),
            rest,
        )
    }
}

impl TryFrom<pb::RollbackRequest> for WriteKeys {
    type Error = InvalidField;

    fn try_from(message: pb::RollbackRequest) -> Result<Self, InvalidField> {
        let key = message.key;
        let prefix = message.prefix;
        let revision = message.revision;
        let any_prefix = message.any_prefix;
        let rest = rest!(message: namespace, comment, request_key, propagate, undoable);
        Self::single(
            WireOperation::Rollback(wire::RollbackTo {
                key,
                prefix,
                revision,
                any_prefix,
            }),
            rest,
        )
    }
}

impl TryFrom<pb::PurgeRequest> for WriteKeys {
    type Error = InvalidField;

    fn try_from(message: pb::PurgeRequest) -> Result<Self, InvalidField> {
        let key = message.key;
        let prefix = message.prefix;
        let any_prefix = message.any_prefix;
        let rest = rest!(message: namespace, request_key);
        Self::single(
            WireOperation::Purge(wire::Range {
                key,
                prefix,
                any_prefix,
            }),
            rest,
        )
    }
}

impl TryFrom<pb::ReleaseLockRequest> for WriteKeys {
    type Error = InvalidField;

    fn try_from(message: pb::ReleaseLockRequest) -> Result<Self, InvalidField> {
        let key = message.key;
        let token = message.token;
        let force = message.force;
        let lease_id = message.lease_id;
        let rest = rest!(message: namespace, request_key);
        Self::single(
            WireOperation::Release(wire::Release {
                key,
                token,
                force,
                lease_id,
            }),
            rest,
        )
    }
}

// === impl AcquireLock, GrantStrictLease, WatchKeys ===

impl TryFrom<pb::AcquireLockRequest> for AcquireLock {
    type Error = InvalidField;

    fn try_from(message: pb::AcquireLockRequest) -> Result<Self, InvalidField> {
        if message.wait_ms > LOCK_WAIT_MS_MAX {
            let problem = format!(
                "{} ms is over {LOCK_WAIT_MS_MAX}: repeat the request instead",
                message.wait_ms
            );
            return Err(InvalidValue::new("wait", problem)).field("wait_ms");
        }
        let name = text("key", message.key.clone())?;
        let acquire = WireOperation::Acquire(wire::Acquire {
            key: message.key,
            lease_id: message.lease_id,
            value: message.value,
            keep: message.keep,
        });
        let WriteKeys { transaction, .. } = WriteKeys::single(acquire, rest!(message: namespace, comment))?;
        Ok(Self {
            key: Key::new(transaction.namespace.clone(), name),
            transaction,
            lease: LeaseId::new(message.lease_id),
            wait: Duration::from_millis(message.wait_ms),
        })
    }
}

impl TryFrom<pb::GrantStrictLeaseRequest> for GrantStrictLease {
    type Error = InvalidField;

    fn try_from(message: pb::GrantStrictLeaseRequest) -> Result<Self, InvalidField> {
        let grant = GrantLease::try_from(pb::GrantLeaseRequest {
            owner: message.owner,
            incarnation: message.incarnation,
            ttl_ms: message.ttl_ms,
            remove_after_ms: 0,
            secret_hash: 0,
        })?;
        Ok(Self {
            holder: (grant.owner, grant.incarnation),
            ttl: grant.ttl,
            lock_delay: LockDelay::from_ms(message.lock_delay_ms).field("lock_delay_ms")?,
        })
    }
}

impl TryFrom<pb::watch_keys_request::Start> for WatchKeys {
    type Error = InvalidField;

    fn try_from(message: pb::watch_keys_request::Start) -> Result<Self, InvalidField> {
        let open = pb::watch_request::Open {
            client_id: message.client_id,
            session_id: message.session_id,
            progress_interval_ms: message.progress_interval_ms,
        };
        Ok(Self {
            scope: KeyScope::new(namespace(message.namespace)?, key_range(message.key, message.prefix)?),
            from: message.from.map(|from| ResumePoint {
                epoch: (from.epoch != 0).then(|| Epoch::new(from.epoch)),
                revision: Revision::new(from.revision),
            }),
            open: open.try_into()?,
        })
    }
}

/// A stale key looks like a current one, and programs act on it, so only a caller that asks for one gets one.
fn key_consistency(message: Option<pb::Consistency>) -> Result<Consistency, InvalidField> {
    message.map_or(Ok(Consistency::Linearizable), |message| consistency(Some(message)))
}
