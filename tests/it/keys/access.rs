//! Keys and locks while access is enforced.

use std::fs;

use quorate_proto::registry::{
    self as pb,
    RenewalState::{Live, Unknown},
    ResetReason,
    transact_request::condition::Requires,
};
use quorate_tests::Cluster;
use serde_json::Value;

use super::calls::{
    LONG_TTL_MS, Store, VALUE_LEN_MAX, binary, condition, delete_prefix, get, list, outcome, put, put_operation,
    request_key, resume, rollback, start, texts, transaction,
};
use crate::{
    http::client::HttpApi,
    security::access::setup::{caller, create_token, enforce, revoke, set_role},
};

const DENIED: &str = "PERMISSION_DENIED";

/// A caller with a role of its own that has these rules.
async fn store_of(admin: &Store, role: &str, rules: &[&str]) -> Store {
    Store(caller(&admin.0, role, rules).await)
}

#[tokio::test]
#[ignore = "long: processes"]
async fn lists_and_watches_contain_only_readable_keys() {
    let cluster = Cluster::start(1).await;
    let admin = Store(enforce(&cluster).await);
    let names = ["a/1", "a/2", "b/1", "b/10", "c/1", "d/1"];
    let write_all = async |value: &'static str| {
        let operations = names.map(|name| put_operation(name, value));
        admin.transact(transaction(operations)).await.unwrap().revision
    };
    let revision = write_all("x").await;
    let rules = [
        "key-read default/a/*",
        "key-read default/a/1",
        "key-read */b/1",
        "key-write def*/d/*",
        "key-read shop/*",
    ];
    let reader = store_of(&admin, "reader", &rules).await;
    let visible = |value: &str| ["a/1", "a/2", "b/1", "d/1"].map(|name| format!("{name}={value}"));
    let mut watch = reader.watch(start("")).await.unwrap();
    assert_eq!(texts(&watch.whole().await.entries), visible("x"));
    admin.put("c/1", "hidden").await;
    write_all("y").await;
    assert_eq!(watch.batch().await.1, visible("y"));

    for (revision, value) in [(0, "y"), (revision, "x")] {
        let pages = reader
            .pages(pb::ListKeysRequest {
                page_size: 1,
                revision,
                ..list("")
            })
            .await;
        assert_eq!((pages.len(), texts(&pages.concat())), (4, visible(value).to_vec()));
    }
    // The error does not tell whether a key exists.
    for key in ["b/10", "missing"] {
        assert_eq!(outcome(reader.get_key(get(key)).await), DENIED);
    }
    let of_services = store_of(&admin, "services", &["operate */*", "register */*", "cluster-manage"]).await;
    assert_eq!(outcome(of_services.list_keys(list("")).await), DENIED);
    assert_eq!(outcome(of_services.watch(start("")).await), DENIED);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn write_needs_rules_for_all_its_keys_and_conditions() {
    let cluster = Cluster::start(1).await;
    let admin = Store(enforce(&cluster).await);
    admin.put("secret", "1").await;
    let writer = store_of(
        &admin,
        "writer",
        &["key-write default/app/a/*", "key-read default/app/*"],
    )
    .await;
    let conditional = |key| pb::TransactRequest {
        conditions: vec![condition(key, Requires::Exists(false))],
        ..transaction([put_operation("app/a/1", "1")])
    };
    let both = transaction(["app/a/1", "app/b"].map(|key| put_operation(key, "1")));
    let elsewhere = pb::PutKeyRequest {
        namespace: "shop".to_owned(),
        ..put("app/a/1", "1")
    };
    let outcomes = [
        outcome(writer.transact(both).await),
        outcome(writer.transact(conditional("secret")).await),
        outcome(writer.put_key(elsewhere).await),
        outcome(writer.delete_prefix(delete_prefix("app/")).await),
        outcome(writer.rollback(rollback("app/a", 1)).await),
        outcome(writer.release("app/b", None).await),
    ];
    assert_eq!(outcomes, [DENIED; 6]);
    assert_eq!(admin.listed("").await, ["secret=1"]);
    writer.transact(conditional("app/b")).await.unwrap();
}

#[tokio::test]
#[ignore = "long: processes"]
async fn watch_ends_before_it_sends_a_key_that_the_caller_may_no_longer_read() {
    let cluster = Cluster::start(1).await;
    let admin = Store(enforce(&cluster).await);
    admin
        .transact(transaction(["a/1", "b/1"].map(|key| put_operation(key, "1"))))
        .await
        .unwrap();
    set_role(&admin.0, "reader", &["key-read default/a/*", "key-read default/b/*"]).await;
    let token = create_token(&admin.0, &["reader"], 0).await;
    let reader = Store(admin.0.with_token(&token.secret));
    let (mut all, mut unaffected) = (
        reader.watch(start("")).await.unwrap(),
        reader.watch(start("a/")).await.unwrap(),
    );
    let last = all.whole().await;
    unaffected.whole().await;

    set_role(&admin.0, "reader", &["key-read default/a/*"]).await;
    admin.put("b/1", "hidden").await;
    admin.put("a/1", "2").await;
    assert_eq!(outcome(all.part().await), "NOT_READY");
    assert_eq!(unaffected.batch().await.1, ["a/1=2"]);
    // The client has to drop the key that it has.
    let state = reader.watch(resume("", &last)).await.unwrap().whole().await;
    assert_eq!(
        (state.reason(), texts(&state.entries)),
        (ResetReason::Compacted, vec!["a/1=2".to_owned()])
    );

    revoke(&admin.0, &token).await;
    admin.put("a/1", "hidden").await;
    assert_eq!(outcome(unaffected.part().await), "UNAUTHENTICATED");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn watch_receives_the_keys_that_a_new_rule_makes_readable() {
    let cluster = Cluster::start(1).await;
    let admin = Store(enforce(&cluster).await);
    admin.put("b/1", "1").await;
    let reader = store_of(&admin, "reader", &["key-read default/a/*"]).await;
    let mut watch = reader.watch(start("")).await.unwrap();
    let last = watch.whole().await;
    set_role(&admin.0, "reader", &["key-read default/a/*", "key-read default/b/*"]).await;
    admin.put("a/1", "1").await;
    assert_eq!(outcome(watch.part().await), "NOT_READY");
    let state = reader.watch(resume("", &last)).await.unwrap().whole().await;
    assert_eq!(texts(&state.entries), ["a/1=1", "b/1=1"]);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn strict_lease_is_used_only_by_callers_that_may_write_its_keys() {
    let cluster = Cluster::start(1).await;
    let admin = Store(enforce(&cluster).await);
    let holder = store_of(&admin, "holder", &["key-write default/jobs/*"]).await;
    let other = store_of(
        &admin,
        "other",
        &["key-write default/other/*", "key-read */*", "register */*"],
    )
    .await;
    let lease_id = holder.lease(1).await;
    let revoke = pb::RevokeLeaseRequest { lease_id };
    let keyed = |key| pb::PutKeyRequest {
        request_key: Some(request_key(lease_id, 1)),
        ..put(key, "1")
    };
    for stage in ["without keys", "with a key"] {
        let outcomes = [
            outcome(other.renewals(&[lease_id]).await),
            outcome(other.revoke_lease(revoke).await),
            outcome(other.acquire("other/lock", lease_id, 0).await),
            outcome(other.put_key(keyed("other/a")).await),
        ];
        assert_eq!(outcomes, [DENIED; 4], "{stage}");
        holder.acquire("jobs/lock", lease_id, 0).await.unwrap();
    }
    // A refused strict lease does not stop the renewal of a lease for instances.
    let grant = pb::GrantLeaseRequest {
        incarnation: 2,
        ttl_ms: LONG_TTL_MS,
        ..Default::default()
    };
    let own = other.grant_lease(grant).await.unwrap().lease_id;
    assert_eq!(other.renewals(&[lease_id, own]).await.unwrap(), [Unknown, Live]);
    assert_eq!(
        outcome(holder.revoke_lease(pb::RevokeLeaseRequest { lease_id: own }).await),
        DENIED
    );

    assert_eq!(holder.renewals(&[lease_id]).await.unwrap(), [Live]);
    holder.put_key(keyed("jobs/a")).await.unwrap();
    assert!(holder.revoke_lease(revoke).await.unwrap().existed);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn snapshot_with_any_trace_of_a_key_needs_the_rule_to_read_all_keys() {
    let cluster = Cluster::start(1).await;
    let admin = Store(enforce(&cluster).await);
    set_role(&admin.0, "backup", &[]).await;
    let token = create_token(&admin.0, &["backup"], 0).await.secret;
    let http = HttpApi::of(cluster.member(1)).with_token(&token);
    let save = async |rule| {
        set_role(&admin.0, "backup", &["cluster-read", "read */*", rule]).await;
        http.get("/v1/snapshot").await.status.as_u16()
    };
    assert_eq!(save("key-read default/*").await, 200);
    admin.put("app/a", "1").await;
    admin.delete_prefix(delete_prefix("app/")).await.unwrap();
    assert_eq!(save("key-read default/*").await, 403);
    assert_eq!(save("key-read */*").await, 200);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn token_with_only_a_rule_for_keys_writes_long_values_which_no_audit_or_log_contains() {
    // A value, and the same in base64.
    const SECRET: [&str; 2] = ["hunter2hunter", "aHVudGVyMmh1bnRlcg=="];
    let files = tempfile::tempdir().unwrap();
    let audit = files.path().join("audit.log");
    let cluster = Cluster::start_with(1, &format!("audit_file = '{}'\n", audit.display())).await;
    let (member, admin) = (cluster.member(1), enforce(&cluster).await);
    set_role(&admin, "writer", &["key-write default/app/*"]).await;
    let created = create_token(&admin, &["writer"], 0).await;
    let (writer, http) = (
        Store(admin.with_token(&created.secret)),
        HttpApi::of(member).with_token(&created.secret),
    );
    writer.put("app/grpc", binary(VALUE_LEN_MAX, 0)).await;
    http.send("PUT", "/v1/keys/app/http?raw", binary(VALUE_LEN_MAX, 0))
        .await
        .ok();
    writer.put("app/a\n", SECRET[0]).await;
    writer.put_key(put("other", SECRET[0])).await.unwrap_err();
    writer
        .put_key(pb::PutKeyRequest {
            if_exists: true,
            ..put("app/b", SECRET[0])
        })
        .await
        .unwrap_err();
    let id = created.token.unwrap().id;
    assert_eq!(writer.entry("app/a\n").await.author, id);

    member.terminate().await;
    let text = fs::read_to_string(audit).unwrap();
    let records = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let own = records.filter(|record| record["token"] == id);
    let found: Vec<_> = own
        .map(|it| ["target", "result"].map(|name| it[name].as_str().unwrap().to_owned()))
        .collect();
    let expected = [
        ["put default/app/grpc", "ok"],
        ["put default/app/http", "ok"],
        ["put default/app/a\\n", "ok"],
        ["key-write default/other", DENIED],
        ["put default/app/b", "STALE_GENERATION"],
    ];
    assert_eq!(found, expected);
    let written = text + &member.log();
    assert!(!SECRET.iter().any(|secret| written.contains(secret)), "{written}");
}
