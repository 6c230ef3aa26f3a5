//! Reads and writes of keys over gRPC.

#[cfg(feature = "long")]
mod large;
#[cfg(feature = "long")]
mod locks;

use quorate_proto::registry::{self as pb};
use quorate_tests::Cluster;

use super::calls::{
    Store, VALUE_LEN_MAX, binary, delete_prefix, get, list, outcome, put, put_operation, rollback, texts, transaction,
};

#[tokio::test]
async fn key_has_its_value_flags_and_revisions_and_an_equal_write_changes_nothing() {
    let cluster = Cluster::start(1).await;
    let store = Store::of(cluster.member(1)).await;
    assert_eq!(outcome(store.get_key(get("a")).await), "NOT_FOUND");
    let created = store.put("a", "").await;
    let request = pb::PutKeyRequest {
        flags: u64::MAX,
        comment: "second".to_owned(),
        ..put("a", binary(300, 0))
    };
    let changed = store.put_key(request.clone()).await.unwrap();
    let repeated = store.put_key(request).await.unwrap();
    assert_eq!(
        (changed.changed, repeated.changed, repeated.revision),
        (1, 0, changed.revision)
    );

    let entry = store.entry("a").await;
    let expected = pb::KeyEntry {
        key: "a".to_owned(),
        value: binary(300, 0),
        size: 300,
        flags: u64::MAX,
        create_revision: created,
        revision: changed.revision,
        written_at_ms: Some(entry.written_at_ms.unwrap()),
        comment: "second".to_owned(),
        ..Default::default()
    };
    assert_eq!(entry, expected);
    let at = async |revision| store.get_key(pb::GetKeyRequest { revision, ..get("a") }).await;
    assert_eq!(at(created).await.unwrap().entry.unwrap().size, 0);
    assert_eq!(outcome(at(created - 1).await), "NOT_FOUND");
    assert_eq!(outcome(at(u64::MAX).await), "REVISION_AHEAD");

    let elsewhere = pb::PutKeyRequest {
        namespace: "shop".to_owned(),
        ..put("a", "other")
    };
    store.put_key(elsewhere).await.unwrap();
    let listed = store
        .pages(pb::ListKeysRequest {
            namespace: "shop".to_owned(),
            ..list("")
        })
        .await;
    assert_eq!(texts(&listed.concat()), ["a=other"]);
    assert_eq!(store.entry("a").await, expected);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn pages_end_at_their_size_or_at_1_mib_and_contain_each_key_once() {
    let cluster = Cluster::start(1).await;
    let store = Store::of(cluster.member(1)).await;
    let names = ["app", "app/", "app/a", "app/b", "app/é", "apple", "apq"];
    let written = store
        .transact(transaction(names.map(|name| put_operation(name, "1"))))
        .await;
    let revision = written.unwrap().revision;
    let small = |prefix| pb::ListKeysRequest {
        page_size: 2,
        ..list(prefix)
    };
    let pages: Vec<_> = store
        .pages(small("app/"))
        .await
        .iter()
        .map(|page| texts(page))
        .collect();
    assert_eq!(pages, [["app/=1", "app/a=1"], ["app/b=1", "app/é=1"]]);
    let before = store.listed("app").await;
    assert_eq!(before.len(), 6);

    store.delete_prefix(delete_prefix("app/")).await.unwrap();
    store.put("app/new", "2").await;
    assert_eq!(store.listed("app").await, ["app=1", "app/new=2", "apple=1"]);
    let earlier = store
        .pages(pb::ListKeysRequest {
            revision,
            ..small("app")
        })
        .await;
    assert_eq!(texts(&earlier.concat()), before);

    for seed in 0..3 {
        store.put(&format!("large/{seed}"), binary(VALUE_LEN_MAX, seed)).await;
    }
    let pages = store.pages(list("large/")).await;
    assert_eq!(pages.iter().map(Vec::len).collect::<Vec<_>>(), [2, 1]);
    let pages = store
        .pages(pb::ListKeysRequest {
            without_values: true,
            ..list("large/")
        })
        .await;
    let sizes: Vec<_> = pages[0].iter().map(|it| (it.value.len(), it.size)).collect();
    assert_eq!(sizes, [(0, 512 << 10); 3]);
}

#[tokio::test]
async fn invalid_writes_are_rejected_with_the_name_of_the_field() {
    let cluster = Cluster::start(1).await;
    let store = Store::of(cluster.member(1)).await;
    store.put("apple", "1").await;
    let commented = pb::PutKeyRequest {
        comment: "c".repeat(257),
        ..put("a", "")
    };
    let many = transaction((0..1_001).map(|_| put_operation("a", "")));
    let second = transaction([put_operation("a", ""), put_operation("", "")]);
    for (field, result) in [
        ("key", store.put_key(put("", "")).await),
        ("key", store.put_key(put("a\0b", "")).await),
        ("key", store.put_key(put(&"k".repeat(1_025), "")).await),
        ("value", store.put_key(put("a", binary(VALUE_LEN_MAX + 1, 0))).await),
        ("comment", store.put_key(commented).await),
        ("prefix", store.delete_prefix(delete_prefix("app")).await),
        ("prefix", store.delete_prefix(delete_prefix("")).await),
        ("revision", store.rollback(rollback("", 0)).await),
        ("revision", store.rollback(rollback("", u64::MAX)).await),
        ("key", store.purge(pb::PurgeRequest::default()).await),
        ("operations", store.transact(many).await),
        ("operations[1].key", store.transact(second).await),
        ("token", store.release("a", Some((1, 0))).await),
        ("lease_id", store.release("a", Some((0, 1))).await),
    ] {
        let message = format!("{result:?}");
        assert_eq!(outcome(result), "INVALID_ARGUMENT", "{field}");
        assert!(message.contains(field), "{field}: {message}");
    }
    assert_eq!(store.listed("").await, ["apple=1"]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn history_has_deletions_and_rollbacks_until_it_is_purged() {
    let cluster = Cluster::start(1).await;
    let store = Store::of(cluster.member(1)).await;
    let first = store.put("app/a", "1").await;
    store.put("app/a", "2").await;
    store.delete_prefix(delete_prefix("app/")).await.unwrap();
    store.put("app/b", "new").await;
    assert_eq!(store.rollback(rollback("app/", first)).await.unwrap().changed, 2);
    assert_eq!(store.listed("").await, ["app/a=1"]);

    let versions = async |page_token| {
        let request = pb::ListVersionsRequest {
            key: "app/a".to_owned(),
            page_size: 3,
            page_token,
            ..Default::default()
        };
        store.list_versions(request).await.unwrap()
    };
    let page = versions(String::new()).await;
    assert_eq!(texts(&page.versions), ["app/a=1", "-app/a", "app/a=2"]);
    let page = versions(page.next_page_token).await;
    assert_eq!((page.versions[0].revision, page.next_page_token.as_str()), (first, ""));

    let purge = pb::PurgeRequest {
        key: "app/a".to_owned(),
        ..Default::default()
    };
    assert_eq!(store.purge(purge).await.unwrap().changed, 3);
    assert_eq!(texts(&versions(String::new()).await.versions), ["app/a=1"]);
    assert_eq!(outcome(store.rollback(rollback("app/", first)).await), "NOT_FOUND");
}
