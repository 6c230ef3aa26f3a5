//! The audit file of a real member.

use std::{
    fs,
    path::{Path, PathBuf},
};

use quorate_proto::{
    cluster::{self as access, access_client::AccessClient},
    registry::{
        self as pb,
        write_batch_request::{Item, item::Write},
    },
};
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually};
use serde_json::{Value, json};
use tempfile::TempDir;
use tonic::{Code, Request};

use super::access::{mirrors::write_copies, setup};
use crate::grpc_api::wire;

const ADMIN_TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// A member with an audit file and an administrator token.
struct AuditedMember {
    cluster: Cluster,
    files: TempDir,
}

// === impl AuditedMember ===

impl AuditedMember {
    async fn start() -> Self {
        let files = TempDir::with_prefix("quorate-test-").unwrap();
        let token = files.path().join("token");
        fs::write(&token, ADMIN_TOKEN).unwrap();
        fs::create_dir(files.path().join("logs")).unwrap();
        let audit = files.path().join("logs/audit.log");
        let configuration = format!(
            "admin_token_file = '{}'\naudit_file = '{}'\n",
            token.display(),
            audit.display()
        );
        Self {
            cluster: Cluster::start_with(1, &configuration).await,
            files,
        }
    }

    fn audit_file(&self) -> PathBuf {
        self.files.path().join("logs/audit.log")
    }
}

fn register(id: &str) -> pb::RegisterRequest {
    pb::RegisterRequest {
        service: "web".to_owned(),
        id: id.to_owned(),
        endpoints: vec![pb::Endpoint {
            address: "10.0.0.1".to_owned(),
            port: 80,
            protocol: String::new(),
        }],
        ..pb::RegisterRequest::default()
    }
}

fn batch(writes: impl IntoIterator<Item = Write>) -> pb::WriteBatchRequest {
    let items = writes.into_iter().map(|write| Item { write: Some(write) });
    pb::WriteBatchRequest {
        items: items.collect(),
        key: None,
        atomic: false,
    }
}

fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let value = format!("Bearer {token}").parse().unwrap();
    request.metadata_mut().insert("authorization", value);
    request
}

fn records(path: &Path) -> Vec<Value> {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn forced_changes_are_marked() {
    let audited = AuditedMember::start().await;
    let mut registry = wire::registry(audited.cluster.member(1)).await;
    registry.register(register("i0")).await.unwrap();
    for line in [
        "drain web --id=i0",
        "disable web --id=i0",
        "override set web --id=i0 --disable --reason=test",
        "override set web --version=1.0 --disable --reason=test --in-advance",
    ] {
        let arguments: Vec<&str> = line.split(' ').chain(["--force"]).collect();
        audited.cluster.run_ok(&arguments).await;
        audited.cluster.run_ok(&arguments[..arguments.len() - 1]).await;
    }
    eventually(READY_WITHIN, "the metrics count the records", async || {
        let metrics = crate::monitoring::metrics::scrape(audited.cluster.member(1)).await;
        let written = fs::read_to_string(audited.audit_file()).unwrap().lines().count();
        ensure(
            written > 0 && metrics.contains(&format!("\nquorate_audit_records_total {written}\n")),
            metrics,
        )
    })
    .await;
    audited.cluster.member(1).terminate().await;
    let records = records(&audited.audit_file());
    let targets: Vec<&str> = records
        .iter()
        .skip(1)
        .map(|it| it["target"].as_str().unwrap())
        .collect();
    assert_eq!(targets.len(), 8, "{targets:?}");
    for pair in targets.chunks(2) {
        assert_eq!(pair[0].strip_prefix("force "), Some(pair[1]), "{targets:?}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn texts_of_users_add_no_objects_or_words_to_targets() {
    let audited = AuditedMember::start().await;
    let cluster = &audited.cluster;
    cluster.run_ok(&["key", "put", "a,delete default/b", "1"]).await;
    cluster
        .run_ok(&[
            "override",
            "set",
            "web",
            "--version=1,default/db/a",
            "--disable",
            "--reason=a,b",
            "--in-advance",
        ])
        .await;
    let grant = pb::GrantLeaseRequest {
        owner: "force default/web/a".to_owned(),
        incarnation: 1,
        ttl_ms: 60_000,
        ..pb::GrantLeaseRequest::default()
    };
    let mut leases = pb::leases_client::LeasesClient::new(wire::channel(cluster.member(1)).await);
    leases.grant_lease(grant).await.unwrap();
    cluster.member(1).terminate().await;
    let records = records(&audited.audit_file());
    for expected in [
        r"put default/a\u{2c}delete\u{20}default/b",
        r"version-disable default/web/1\u{2c}default/db/a",
        r"force\u{20}default/web/a",
    ] {
        assert!(
            records.iter().any(|it| it["target"] == expected),
            "{expected}: {records:?}"
        );
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn only_the_audit_names_an_unreadable_service_that_causes_a_refusal() {
    let audited = AuditedMember::start().await;
    write_copies(&audited.cluster, "east", "Secret", 1).await;
    let admin = setup::enforce(&audited.cluster).await;
    let narrow = setup::caller(&admin, "narrow", &["mirror east default/api"]).await;
    let list = access::ListCopiesRequest {
        origin: "east".to_owned(),
        ..access::ListCopiesRequest::default()
    };
    let renew = access::RenewCopiesRequest {
        origin: "east".to_owned(),
        namespace: String::new(),
    };
    let listed = narrow.ask::<()>("cluster.v1.Mirrors/ListCopies", &list).await;
    let renewed = narrow.ask::<()>("cluster.v1.Mirrors/RenewCopies", &renew).await;
    audited.cluster.member(1).terminate().await;
    let records = records(&audited.audit_file());
    for (result, method, action) in [
        (listed, "Mirrors.ListCopies", "mirror east"),
        (renewed, "Mirrors.RenewCopies", "mirror east"),
    ] {
        let expected = format!("the token lacks the permission `{action} default/*`: add it to a role of the token");
        assert_eq!(result.unwrap_err().message(), expected);
        let own = records.iter().filter(|it| it["method"] == method);
        let own: Vec<Value> = own.map(|it| json!([it["target"], it["result"]])).collect();
        assert_eq!(own, [json!([format!("{action} default/Secret"), "PERMISSION_DENIED"])]);
    }
}

#[tokio::test]
async fn writes_items_of_batches_and_refusals_are_recorded() {
    let audited = AuditedMember::start().await;
    let member = audited.cluster.member(1);
    let mut registry = wire::registry(member).await;
    let mut admin = AccessClient::new(wire::channel(member).await);

    registry.register(register("a")).await.unwrap();
    let missing = pb::UpdateRequest {
        service: "web".to_owned(),
        id: "missing".to_owned(),
        weight: Some(1),
        ..pb::UpdateRequest::default()
    };
    let mixed = batch([Write::Register(register("b")), Write::Update(missing)]);
    registry.write_batch(mixed).await.unwrap();

    let role = access::AccessRole {
        name: "reader".to_owned(),
        rules: vec!["read default/*".to_owned()],
        key_rules: None,
        mirror_rules: None,
    };
    let role = access::SetRoleRequest {
        role: Some(role),
        ..access::SetRoleRequest::default()
    };
    admin.set_role(with_token(ADMIN_TOKEN, role)).await.unwrap();
    let token = access::CreateTokenRequest {
        roles: vec!["reader".to_owned()],
        ..access::CreateTokenRequest::default()
    };
    let created = admin.create_token(with_token(ADMIN_TOKEN, token)).await.unwrap();
    let access::CreateTokenResponse { token, secret, .. } = created.into_inner();
    let id = token.unwrap().id;
    let enforce = access::SetEnforcementRequest {
        enforced: true,
        peer_network_is_private: true,
    };
    admin.set_enforcement(with_token(ADMIN_TOKEN, enforce)).await.unwrap();

    let refused = registry.register(with_token(&secret, register("c"))).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    let refused = registry.register(register("c")).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);
    let both = batch(["c", "d"].map(|id| Write::Register(register(id))));
    // The response has an outcome for each item.
    registry.write_batch(with_token(&secret, both)).await.unwrap();

    let (needed, denied) = ("register default/web", "PERMISSION_DENIED");
    let expected = [
        json!(["Registry.Register", null, "default/web/a", "ok"]),
        json!(["Registry.WriteBatch", null, "default/web/b", "ok"]),
        json!(["Registry.WriteBatch", null, "default/web/missing", "NOT_FOUND"]),
        json!(["Access.SetRole", "administrator", "role reader", "ok"]),
        json!(["Access.CreateToken", "administrator", format!("token {id}"), "ok"]),
        json!(["Access.SetEnforcement", "administrator", "enforced=true", "ok"]),
        json!(["Registry.Register", id, needed, denied]),
        json!(["Registry.Register", null, "register on any service", "UNAUTHENTICATED"]),
        json!(["Registry.WriteBatch", id, needed, denied]),
        json!(["Registry.WriteBatch", id, needed, denied]),
    ];
    member.terminate().await;
    let records = records(&audited.audit_file());
    let found: Vec<Value> = records
        .iter()
        .map(|record| json!([record["method"], record["token"], record["target"], record["result"]]))
        .collect();
    assert_eq!(found, expected);
    for record in &records {
        let succeeded = record["result"] == "ok";
        assert_eq!(record["revision"].is_u64(), succeeded, "{record}");
        assert_eq!(record["message"].is_string(), !succeeded, "{record}");
        assert!(record["address"].as_str().unwrap().starts_with("127."), "{record}");
    }
    let text = fs::read_to_string(audited.audit_file()).unwrap();
    assert!(!text.contains(ADMIN_TOKEN) && !text.contains(&secret), "{text}");
}
