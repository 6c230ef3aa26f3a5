//! Calls of the generated gRPC clients for keys and locks.

use bytes::Bytes;
use quorate_proto::registry::{
    self as pb,
    keys_client::KeysClient,
    leases_client::LeasesClient,
    locks_client::LocksClient,
    transact_request::{self as wire, operation::Operation},
    watch_keys_request::{Request, Start},
    watch_keys_response::{Part, Update},
};
use quorate_tests::{Member, READY_WITHIN};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use crate::grpc_api::wire::{Api, reason};

/// The TTL of a lease that outlives the test.
pub(super) const LONG_TTL_MS: u64 = 600_000;

/// The length of the longest value.
pub(super) const VALUE_LEN_MAX: usize = 512 << 10;

/// The keys at one member, for one caller.
#[derive(Debug, Clone)]
pub(super) struct Store(pub(super) Api);

/// A watch stream.
pub(super) struct Watch {
    /// Dropping it half-closes the stream.
    pub(super) requests: mpsc::Sender<pb::WatchKeysRequest>,
    responses: Streaming<pb::WatchKeysResponse>,
}

/// Defines a method for each call, which sends the token of the caller.
macro_rules! calls {
    ($($client:ident.$method:ident($request:ident) -> $response:ident;)*) => {
        impl Store {
            $(pub(super) async fn $method(&self, request: pb::$request) -> Result<pb::$response, Status> {
                let mut client = $client::new(self.0.channel());
                client.$method(self.0.request(request)).await.map(Response::into_inner)
            })*
        }
    };
}

calls! {
    KeysClient.get_key(GetKeyRequest) -> GetKeyResponse;
    KeysClient.list_keys(ListKeysRequest) -> ListKeysResponse;
    KeysClient.list_versions(ListVersionsRequest) -> ListVersionsResponse;
    KeysClient.put_key(PutKeyRequest) -> WriteKeysResponse;
    KeysClient.delete_prefix(DeletePrefixRequest) -> WriteKeysResponse;
    KeysClient.transact(TransactRequest) -> WriteKeysResponse;
    KeysClient.rollback(RollbackRequest) -> WriteKeysResponse;
    KeysClient.purge(PurgeRequest) -> WriteKeysResponse;
    KeysClient.get_key_store(GetKeyStoreRequest) -> GetKeyStoreResponse;
    LocksClient.grant_strict_lease(GrantStrictLeaseRequest) -> GrantLeaseResponse;
    LocksClient.acquire_lock(AcquireLockRequest) -> WriteKeysResponse;
    LocksClient.release_lock(ReleaseLockRequest) -> WriteKeysResponse;
    LeasesClient.grant_lease(GrantLeaseRequest) -> GrantLeaseResponse;
    LeasesClient.get_lease(GetLeaseRequest) -> GetLeaseResponse;
    LeasesClient.renew(RenewRequest) -> RenewResponse;
    LeasesClient.revoke_lease(RevokeLeaseRequest) -> RevokeLeaseResponse;
}

/// The reason of an error, or `ok`.
pub(super) fn outcome<T>(result: Result<T, Status>) -> String {
    result.map_or_else(|status| reason(&status).to_owned(), |_| "ok".to_owned())
}

pub(super) fn linearizable() -> pb::Consistency {
    let mode = pb::consistency::Mode::Linearizable(pb::consistency::Linearizable {});
    pb::Consistency { mode: Some(mode) }
}

pub(super) fn get(key: &str) -> pb::GetKeyRequest {
    pb::GetKeyRequest {
        key: key.to_owned(),
        consistency: Some(linearizable()),
        ..Default::default()
    }
}

pub(super) fn list(prefix: &str) -> pb::ListKeysRequest {
    pb::ListKeysRequest {
        prefix: prefix.to_owned(),
        consistency: Some(linearizable()),
        ..Default::default()
    }
}

pub(super) fn put(key: &str, value: impl Into<Bytes>) -> pb::PutKeyRequest {
    pb::PutKeyRequest {
        key: key.to_owned(),
        value: value.into(),
        ..Default::default()
    }
}

pub(super) fn delete_prefix(prefix: &str) -> pb::DeletePrefixRequest {
    pb::DeletePrefixRequest {
        prefix: prefix.to_owned(),
        ..Default::default()
    }
}

pub(super) fn rollback(prefix: &str, revision: u64) -> pb::RollbackRequest {
    pb::RollbackRequest {
        prefix: Some(prefix.to_owned()),
        revision,
        any_prefix: true,
        ..Default::default()
    }
}

pub(super) fn put_operation(key: &str, value: impl Into<Bytes>) -> Operation {
    Operation::Put(wire::Put {
        key: key.to_owned(),
        value: value.into(),
        flags: 0,
    })
}

pub(super) fn delete_operation(prefix: &str) -> Operation {
    Operation::Delete(wire::Range {
        key: String::new(),
        prefix: Some(prefix.to_owned()),
        any_prefix: true,
    })
}

pub(super) fn transaction(operations: impl IntoIterator<Item = Operation>) -> pb::TransactRequest {
    let operations = operations.into_iter().map(|it| wire::Operation { operation: Some(it) });
    pb::TransactRequest {
        operations: operations.collect(),
        ..Default::default()
    }
}

pub(super) fn condition(key: &str, requires: wire::condition::Requires) -> wire::Condition {
    wire::Condition {
        key: key.to_owned(),
        requires: Some(requires),
    }
}

pub(super) fn request_key(lease_id: u64, sequence: u64) -> pb::RequestKey {
    pb::RequestKey {
        lease_id,
        sequence,
        acked_below: 0,
    }
}

pub(super) fn grant(incarnation: u64, ttl_ms: u64) -> pb::GrantStrictLeaseRequest {
    pb::GrantStrictLeaseRequest {
        incarnation,
        ttl_ms,
        ..Default::default()
    }
}

/// The start of a watch of a prefix.
pub(super) fn start(prefix: &str) -> Start {
    Start {
        prefix: Some(prefix.to_owned()),
        ..Start::default()
    }
}

/// The same for a client that has the state after `part`.
pub(super) fn resume(prefix: &str, part: &Part) -> Start {
    let from = pb::watch_request::subscribe::From {
        epoch: part.epoch,
        revision: part.revision,
    };
    Start {
        from: Some(from),
        ..start(prefix)
    }
}

/// Each entry as `KEY=VALUE`, or as `-KEY` for a deletion.
pub(super) fn texts(entries: &[pb::KeyEntry]) -> Vec<String> {
    let text = |entry: &pb::KeyEntry| {
        if entry.deleted {
            return format!("-{}", entry.key);
        }
        format!("{}={}", entry.key, String::from_utf8_lossy(&entry.value))
    };
    entries.iter().map(text).collect()
}

/// Bytes that are not UTF-8, and differ with `seed` and between the pieces of a value.
pub(super) fn binary(len: usize, seed: u8) -> Bytes {
    (0..=250)
        .rev()
        .cycle()
        .skip(seed.into())
        .take(len)
        .collect::<Vec<u8>>()
        .into()
}

// === impl Store ===

impl Store {
    pub(super) async fn of(member: &Member) -> Self {
        Self(Api::of(member).await)
    }

    /// Writes a key, and returns its revision.
    pub(super) async fn put(&self, key: &str, value: impl Into<Bytes>) -> u64 {
        self.put_key(put(key, value)).await.unwrap().revision
    }

    pub(super) async fn entry(&self, key: &str) -> pb::KeyEntry {
        self.get_key(get(key)).await.unwrap().entry.unwrap()
    }

    pub(super) async fn pages(&self, mut request: pb::ListKeysRequest) -> Vec<Vec<pb::KeyEntry>> {
        let mut pages = Vec::new();
        loop {
            let page = self.list_keys(request.clone()).await.unwrap();
            pages.push(page.entries);
            if page.next_page_token.is_empty() {
                return pages;
            }
            request.page_token = page.next_page_token;
        }
    }

    /// The [`texts`] of all keys with a prefix.
    pub(super) async fn listed(&self, prefix: &str) -> Vec<String> {
        texts(&self.pages(list(prefix)).await.concat())
    }

    pub(super) async fn status(&self) -> pb::GetKeyStoreResponse {
        self.get_key_store(pb::GetKeyStoreRequest {}).await.unwrap()
    }

    /// Grants a strict lease that outlives the test.
    pub(super) async fn lease(&self, incarnation: u64) -> u64 {
        self.grant_strict_lease(grant(incarnation, LONG_TTL_MS))
            .await
            .unwrap()
            .lease_id
    }

    /// Acquires a lock, and returns its token.
    pub(super) async fn acquire(&self, key: &str, lease_id: u64, wait_ms: u64) -> Result<u64, Status> {
        let request = pb::AcquireLockRequest {
            key: key.to_owned(),
            lease_id,
            wait_ms,
            ..Default::default()
        };
        self.acquire_lock(request).await.map(|acquired| acquired.token)
    }

    /// Releases a lock, or breaks it if there is no lease and token.
    pub(super) async fn release(&self, key: &str, holder: Option<(u64, u64)>) -> Result<pb::WriteKeysResponse, Status> {
        let (force, (lease_id, token)) = (holder.is_none(), holder.unwrap_or_default());
        self.release_lock(pb::ReleaseLockRequest {
            key: key.to_owned(),
            lease_id,
            token,
            force,
            ..Default::default()
        })
        .await
    }

    /// Renews leases in one request, and returns their states.
    pub(super) async fn renewals(&self, leases: &[u64]) -> Result<Vec<pb::RenewalState>, Status> {
        let response = self
            .renew(pb::RenewRequest {
                lease_ids: leases.to_vec(),
                loads: Vec::new(),
            })
            .await?;
        Ok(response.renewed.iter().map(pb::Renewed::state).collect())
    }

    /// Opens a watch, and reads its first message.
    pub(super) async fn watch(&self, start: Start) -> Result<Watch, Status> {
        let (requests, receiver) = mpsc::channel(4);
        let request = Some(Request::Start(start));
        requests.send(pb::WatchKeysRequest { request }).await.unwrap();
        let mut client = KeysClient::new(self.0.channel());
        let opened = client.watch_keys(self.0.request(ReceiverStream::new(receiver))).await?;
        let mut watch = Watch {
            requests,
            responses: opened.into_inner(),
        };
        let first = watch.next().await?;
        assert!(matches!(first, Update::Opened(_)), "{first:?}");
        Ok(watch)
    }
}

// === impl Watch ===

impl Watch {
    pub(super) async fn next(&mut self) -> Result<Update, Status> {
        let response = timeout(READY_WITHIN, self.responses.message()).await;
        let response = response.expect("a message arrives in time")?;
        Ok(response.expect("the stream is open").update.unwrap())
    }

    /// The next part that belongs to a state or to a batch. Only those of a state have a reason.
    pub(super) async fn part(&mut self) -> Result<Part, Status> {
        loop {
            let (is_reset, part) = match self.next().await? {
                Update::Reset(part) => (true, part),
                Update::Batch(part) => (false, part),
                Update::Opened(_) | Update::Progress(_) => continue,
            };
            assert_eq!(is_reset, part.reason() != pb::ResetReason::Unspecified);
            return Ok(part);
        }
    }

    /// The last part of the next state or batch, with the entries of all its parts.
    pub(super) async fn whole(&mut self) -> Part {
        let mut whole = self.part().await.unwrap();
        assert_eq!(whole.part, 0);
        while whole.more {
            let next = self.part().await.unwrap();
            assert_eq!(
                (next.part, next.revision, next.reason),
                (whole.part + 1, whole.revision, whole.reason)
            );
            (whole.part, whole.more) = (next.part, next.more);
            whole.entries.extend(next.entries);
        }
        whole
    }

    /// The revision and the [`texts`] of the next changes. Panics at a state.
    pub(super) async fn batch(&mut self) -> (u64, Vec<String>) {
        let batch = self.whole().await;
        assert_eq!(
            batch.reason(),
            pb::ResetReason::Unspecified,
            "a state instead of changes"
        );
        (batch.revision, texts(&batch.entries))
    }

    pub(super) async fn acknowledge(&self, revision: u64) {
        let request = Some(Request::Acknowledge(revision));
        self.requests.send(pb::WatchKeysRequest { request }).await.unwrap();
    }
}
