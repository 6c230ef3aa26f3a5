//! The expected results of keys and locks.

use quorate_proto::registry::{self as reg, transact_request as wire, watch_keys_request};

use super::{Effect, Objects, Row, responds, row, shows};
use crate::grpc_api::wire::Api;

const KEY: &str = "payments/password";
const LOCK: &str = "payments/leader";

/// The value of the key, and the same in base64.
const VALUE: (&str, &str) = ("secret", "c2VjcmV0");

const READ: &[&str] = &["key-read default/payments/password"];
const WRITE: &[&str] = &["key-write default/payments/*"];

/// Creates the key, and returns a strict lease. Without a token, its grantor is not recorded.
pub(super) async fn prepare(api: &Api) -> u64 {
    let _: reg::WriteKeysResponse = api.ask("registry.v1.Keys/PutKey", &put()).await.unwrap();
    let granted = api.ask("registry.v1.Locks/GrantStrictLease", &grant(1)).await;
    granted.map(|it: reg::GrantLeaseResponse| it.lease_id).unwrap()
}

fn put() -> reg::PutKeyRequest {
    reg::PutKeyRequest {
        key: KEY.to_owned(),
        value: VALUE.0.into(),
        ..reg::PutKeyRequest::default()
    }
}

fn grant(incarnation: u64) -> reg::GrantStrictLeaseRequest {
    reg::GrantStrictLeaseRequest {
        owner: "candidate".to_owned(),
        incarnation,
        ttl_ms: 600_000,
        lock_delay_ms: 0,
    }
}

fn read(method: &'static str, request: impl prost::Message) -> Row {
    row(method, READ, "......xx", shows(VALUE.1), request)
}

fn write(method: &'static str, request: impl prost::Message) -> Row {
    row(method, WRITE, ".......x", Effect::Writes, request)
}

#[expect(clippy::too_many_lines, reason = "a table")]
pub(super) fn key_rows() -> Vec<Row> {
    let (key, prefix) = (KEY.to_owned(), "payments/".to_owned());
    let delete = wire::operation::Operation::Delete(wire::Range {
        key: key.clone(),
        ..Default::default()
    });
    let start = watch_keys_request::Start {
        prefix: Some(String::new()),
        ..Default::default()
    };
    vec![
        read(
            "registry.v1.Keys/GetKey",
            reg::GetKeyRequest {
                key: key.clone(),
                ..Default::default()
            },
        ),
        read("registry.v1.Keys/ListKeys", reg::ListKeysRequest::default()),
        row(
            "registry.v1.Keys/PreviewRollback",
            READ,
            "......xx",
            shows(KEY),
            reg::PreviewRollbackRequest {
                key: key.clone(),
                revision: 1,
                ..Default::default()
            },
        ),
        row(
            "registry.v1.Keys/PreviewImport",
            WRITE,
            ".......x",
            responds(),
            reg::PreviewImportRequest {
                transaction: Some(reg::TransactRequest {
                    operations: vec![wire::Operation {
                        operation: Some(wire::operation::Operation::Put(wire::Put {
                            key: key.clone(),
                            ..Default::default()
                        })),
                    }],
                    ..Default::default()
                }),
                ..Default::default()
            },
        ),
        read(
            "registry.v1.Keys/ListVersions",
            reg::ListVersionsRequest {
                key: key.clone(),
                ..Default::default()
            },
        ),
        read(
            "registry.v1.Keys/WatchKeys",
            reg::WatchKeysRequest {
                request: Some(watch_keys_request::Request::Start(start)),
            },
        ),
        row(
            "registry.v1.Keys/GetKeyStore",
            READ,
            "....xxxx",
            responds(),
            reg::GetKeyStoreRequest {},
        ),
        row(
            "registry.v1.Keys/SetKeyStoreSize",
            &["cluster-manage"],
            ".......x",
            Effect::Writes,
            reg::SetKeyStoreSizeRequest { max_bytes: 1 << 30 },
        ),
        write(
            "registry.v1.Keys/Transact",
            reg::TransactRequest {
                operations: vec![wire::Operation {
                    operation: Some(delete),
                }],
                ..Default::default()
            },
        ),
        write(
            "registry.v1.Keys/DeleteKey",
            reg::DeleteKeyRequest {
                key: key.clone(),
                ..Default::default()
            },
        ),
        write(
            "registry.v1.Keys/DeletePrefix",
            reg::DeletePrefixRequest {
                prefix: prefix.clone(),
                ..Default::default()
            },
        ),
        write(
            "registry.v1.Keys/Rollback",
            reg::RollbackRequest {
                prefix: Some(prefix),
                revision: 1,
                ..Default::default()
            },
        ),
        write(
            "registry.v1.Keys/Purge",
            reg::PurgeRequest {
                key,
                ..Default::default()
            },
        ),
        write("registry.v1.Keys/PutKey", put()),
    ]
}

pub(super) fn lock_rows(objects: &Objects) -> Vec<Row> {
    let method = "registry.v1.Locks/GrantStrictLease";
    let acquire = reg::AcquireLockRequest {
        key: LOCK.to_owned(),
        lease_id: objects.strict_lease,
        ..Default::default()
    };
    let release = reg::ReleaseLockRequest {
        key: LOCK.to_owned(),
        lease_id: objects.strict_lease,
        token: 1,
        ..Default::default()
    };
    vec![
        // A repeated request returns the same lease.
        row(method, WRITE, "....xx.x", responds(), grant(1)),
        // The callers have no pattern in common, so none gets the lease of another.
        row(method, WRITE, "....xx.x", super::grants_new_lease(), grant(2)),
        write("registry.v1.Locks/AcquireLock", acquire),
        write("registry.v1.Locks/ReleaseLock", release),
    ]
}
