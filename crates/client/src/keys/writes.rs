//! Writes of keys.

use prost::Message;
use quorate_model::{
    Revision,
    keys::{KeyName, KeyPrefix, KeyRange, StoreSize, Transaction, Value},
};
use quorate_proto::{convert::key_range_to_wire, registry as pb, request::WriteKeys};
use tokio::time::timeout_at;
use tonic::{Request, Response, Status};

use super::{Keys, Written, request_lease::RequestLease};
use crate::{
    ClusterResponse, Error, Reason,
    rpc::{MemberService, RequestKind, keys_client},
    watch_multiplexer::unavailable,
};

/// Creates the request for one operation. It takes the fields that all writes have from the request `$common`.
macro_rules! single {
    ($message:ident { $($field:ident: $value:expr),* }, $common:ident) => {{
        #[allow(clippy::needless_update, reason = "some messages have no other fields")]
        let request = pb::$message {
            $($field: $value,)*
            namespace: $common.namespace,
            comment: $common.comment,
            request_key: $common.request_key,
            propagate: $common.propagate,
            ..pb::$message::default()
        };
        request
    }};
}

impl Keys {
    /// Creates or replaces a key. For conditions and flags, use a [transaction](Self::transaction).
    pub async fn put(&self, name: KeyName, value: Value) -> Result<ClusterResponse<Written>, Error> {
        let request = |common: pb::TransactRequest| {
            let key = name.as_str().to_owned();
            let value = value.bytes().clone();
            single!(PutKeyRequest { key: key, value: value }, common)
        };
        let send = |channel, request| async move { keys_client(channel).put_key(request).await };
        self.write(self.transaction(), request, send).await
    }

    /// Deletes a key. Succeeds if it does not exist.
    pub async fn delete(&self, name: KeyName) -> Result<ClusterResponse<Written>, Error> {
        let request = |common: pb::TransactRequest| {
            single!(
                DeleteKeyRequest {
                    key: name.as_str().to_owned(),
                    undoable: common.undoable
                },
                common
            )
        };
        let send = |channel, request| async move { keys_client(channel).delete_key(request).await };
        self.write(self.transaction(), request, send).await
    }

    /// Deletes all keys with a prefix, and breaks their locks. More than 10,000 keys are deleted in steps.
    ///
    /// Any prefix is accepted: `app` also deletes `apple`, and the empty one all keys of the namespace.
    pub async fn delete_prefix(&self, prefix: KeyPrefix) -> Result<ClusterResponse<Written>, Error> {
        let request = |common: pb::TransactRequest| {
            let prefix = prefix.as_str().to_owned();
            single!(
                DeletePrefixRequest {
                    prefix: prefix,
                    any_prefix: true,
                    undoable: common.undoable
                },
                common
            )
        };
        let send = |channel, request| async move { keys_client(channel).delete_prefix(request).await };
        self.write(self.transaction(), request, send).await
    }

    /// Writes keys as they were at a revision, as a new version. Deletes those that did not exist, and skips held ones.
    /// More than 10,000 keys are changed in steps.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `NOT_FOUND` if the history no longer has a needed version.
    pub async fn rollback(&self, range: KeyRange, to: Revision) -> Result<ClusterResponse<Written>, Error> {
        let request = |common: pb::TransactRequest| {
            let (key, prefix) = key_range_to_wire(range.clone());
            single!(
                RollbackRequest {
                    key: key,
                    prefix: prefix,
                    any_prefix: true,
                    revision: to.get(),
                    undoable: common.undoable
                },
                common
            )
        };
        let send = |channel, request| async move { keys_client(channel).rollback(request).await };
        self.write(self.transaction(), request, send).await
    }

    /// Erases the earlier versions of keys. More than 10,000 versions are erased in steps.
    pub async fn purge(&self, range: KeyRange) -> Result<ClusterResponse<Written>, Error> {
        let request = |common: pb::TransactRequest| {
            let (key, prefix) = key_range_to_wire(range.clone());
            pb::PurgeRequest {
                namespace: common.namespace,
                key,
                prefix,
                any_prefix: true,
                request_key: common.request_key,
            }
        };
        let send = |channel, request| async move { keys_client(channel).purge(request).await };
        self.write(self.transaction(), request, send).await
    }

    /// Returns an empty transaction with the namespace and the comment of these keys, for [`transact`](Self::transact).
    pub fn transaction(&self) -> Transaction {
        Transaction::new(self.namespace().clone()).comment(self.comment.clone())
    }

    /// Applies all operations of a transaction if all its conditions hold, or none.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `STALE_GENERATION` if a condition does not hold. [`Error::InvalidArgument`] for more than
    /// 1,000 operations or conditions, or more than 1 MiB.
    pub async fn transact(&self, transaction: Transaction) -> Result<ClusterResponse<Written>, Error> {
        let send = |channel, request| async move { keys_client(channel).transact(request).await };
        self.write(transaction, |request| request, send).await
    }

    /// Sets the limit for the size of all keys. Needs `cluster-manage`. It is not repeated after a lost response.
    pub async fn set_store_size(&self, size: StoreSize) -> Result<ClusterResponse<Written>, Error> {
        let request = pb::SetKeyStoreSizeRequest { max_bytes: size.get() };
        let send = |channel, request| async move { keys_client(channel).set_key_store_size(request).await };
        self.client.rpc.call(RequestKind::Write, request, send).await
    }

    /// Sends a write. `request` converts the request for `transaction` to that of the method.
    async fn write<Q, F, R>(
        &self,
        transaction: Transaction,
        request: impl Fn(pb::TransactRequest) -> Q,
        send: F,
    ) -> Result<ClusterResponse<Written>, Error>
    where
        Q: Message + Clone,
        F: Fn(MemberService, Request<Q>) -> R + Sync,
        R: Future<Output = Result<Response<pb::WriteKeysResponse>, Status>> + Send,
    {
        let client = &self.client;
        let transaction = transaction.into_parts();
        transaction.check_counts().map_err(Error::invalid_argument)?;
        let mut rejected = None;
        loop {
            let lease = client.request_leases.get(client, rejected).await?;
            let slot = match lease.as_deref() {
                Some(RequestLease { id, window, .. }) => {
                    let reserved = timeout_at(client.rpc.deadline(), window.reserve()).await;
                    let is_full = |_| unavailable("too many writes are in flight; this one was not sent");
                    Some((*id, reserved.map_err(is_full)?))
                }
                None => None,
            };
            let key = slot.as_ref().map(|(id, slot)| slot.key(*id));
            let write = WriteKeys {
                transaction: transaction.clone(),
                in_steps: false,
                undoable: self.undoable,
                key,
                propagate: client.propagate,
            };
            let kind = key.map_or(RequestKind::Write, |_| RequestKind::IdempotentWrite);
            let request = request(write.into());
            let deadline = client.propagation_deadline();
            match (client.rpc.call_until(deadline, kind, &request, &send).await, key) {
                // One repetition is enough: if it fails as well, the missing lease is one that the transaction names.
                (Err(error), Some(key)) if rejected.is_none() && rejects_request_key(&error) => {
                    rejected = Some(key.lease());
                }
                (result, _) => return result,
            }
        }
    }
}

/// Whether a write needs another lease. It has had no effect: after a lost response, the error is an unknown outcome.
fn rejects_request_key(error: &Error) -> bool {
    matches!(error.reason(), Some(Reason::LeaseNotFound | Reason::SequenceTooOld))
}
