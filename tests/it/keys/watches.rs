//! Watches of keys over gRPC.

use quorate_proto::registry::{
    self as pb, ResetReason,
    watch_keys_request::Start,
    watch_keys_response::{Part, Update},
};
use quorate_tests::{Cluster, SETTLED_WITHIN, ensure, eventually};

use super::calls::{Store, delete_operation, outcome, put, put_operation, resume, start, texts, transaction};

#[tokio::test]
#[ignore = "long: processes"]
async fn watch_sends_the_state_and_then_one_batch_for_each_transaction() {
    let cluster = Cluster::start(1).await;
    let store = Store::of(cluster.member(1)).await;
    store.put("app/a", "1").await;
    let mut prefix = store.watch(start("app/")).await.unwrap();
    let mut single = store
        .watch(Start {
            key: "app/b".to_owned(),
            ..Start::default()
        })
        .await
        .unwrap();
    let state = prefix.whole().await;
    assert_eq!(
        (state.reason(), texts(&state.entries)),
        (ResetReason::New, vec!["app/a=1".to_owned()])
    );
    assert_eq!(single.whole().await.entries, []);

    // None of these changes a watched key.
    store.put("app/a", "1").await;
    store.put("apple", "1").await;
    let elsewhere = pb::PutKeyRequest {
        namespace: "shop".to_owned(),
        ..put("app/b", "1")
    };
    store.put_key(elsewhere).await.unwrap();
    let operations = [
        delete_operation("app"),
        put_operation("app/bc", "2"),
        put_operation("app/b", "2"),
    ];
    let revision = store.transact(transaction(operations)).await.unwrap().revision;
    assert_eq!(
        prefix.batch().await,
        (revision, ["-app/a", "app/b=2", "app/bc=2"].map(String::from).to_vec())
    );
    assert_eq!(single.batch().await, (revision, vec!["app/b=2".to_owned()]));

    // The end of a lease is a change as well.
    let lease_id = store.lease(1).await;
    store.acquire("app/leader", lease_id, 0).await.unwrap();
    store.revoke_lease(pb::RevokeLeaseRequest { lease_id }).await.unwrap();
    assert_eq!(prefix.batch().await.1, ["app/leader="]);
    assert_eq!(prefix.batch().await.1, ["-app/leader"]);

    single.acknowledge(u64::MAX).await;
    assert_eq!(outcome(single.part().await), "INVALID_ARGUMENT");
    assert_eq!(outcome(store.watch(Start::default()).await), "INVALID_ARGUMENT");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn watch_resumes_on_another_member_without_losing_or_repeating_changes() {
    let cluster = Cluster::start(3).await;
    let (writer, followers) = (Store::of(cluster.leader().await).await, cluster.followers().await);
    let mut watch = Store::of(followers[0]).await.watch(start("app/")).await.unwrap();
    watch.whole().await;
    writer.put("app/a", "seen").await;
    let last = watch.whole().await;
    followers[0].kill();

    let mut expected = Vec::new();
    for value in ["1", "2", "1"] {
        expected.push((writer.put("app/a", value).await, vec![format!("app/a={value}")]));
        writer.put("other", value).await;
    }
    let other = Store::of(followers[1]).await;
    let mut resumed = other.watch(resume("app/", &last)).await.unwrap();
    expected.push((writer.put("app/b", "live").await, vec!["app/b=live".to_owned()]));
    for batch in expected {
        assert_eq!(resumed.batch().await, batch);
    }

    let of_another_cluster = Part {
        epoch: last.epoch ^ 1,
        ..last
    };
    let mut watch = other.watch(resume("app/", &of_another_cluster)).await.unwrap();
    let state = watch.whole().await;
    assert_eq!(state.reason(), ResetReason::Epoch);
    assert_eq!(texts(&state.entries), ["app/a=1", "app/b=live"]);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn watch_that_resumes_from_before_a_purge_does_not_receive_the_purged_value() {
    let cluster = Cluster::start(1).await;
    let store = Store::of(cluster.member(1)).await;
    let mut connected = store.watch(start("")).await.unwrap();
    let before = connected.whole().await;
    store.put("a", "password").await;
    store.put("a", "corrected").await;
    store
        .purge(pb::PurgeRequest {
            key: "a".to_owned(),
            ..Default::default()
        })
        .await
        .unwrap();
    store.put("b", "later").await;
    for expected in ["a=password", "a=corrected", "b=later"] {
        assert_eq!(connected.batch().await.1, [expected]);
    }
    let state = store.watch(resume("", &before)).await.unwrap().whole().await;
    assert_eq!(texts(&state.entries), ["a=corrected", "b=later"]);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn watch_that_resumes_does_not_receive_a_replaced_value_of_a_key_without_history() {
    let cluster = Cluster::start(1).await;
    let store = Store::of(cluster.member(1)).await;
    let before = store.watch(start("")).await.unwrap().whole().await;
    store.put("vault/a", "old").await;
    let mut resumed = store.watch(resume("", &before)).await.unwrap();
    assert_eq!(resumed.batch().await.1, ["vault/a=old"]);
    store.put("vault/a", "new").await;
    let state = store.watch(resume("", &before)).await.unwrap().whole().await;
    assert_eq!(
        (state.reason(), texts(&state.entries)),
        (ResetReason::Compacted, vec!["vault/a=new".to_owned()])
    );
}

#[tokio::test]
#[ignore = "long: processes"]
async fn propagation_waits_for_the_watchers_of_the_key_on_all_members() {
    let cluster = Cluster::start(2).await;
    let (writer, other) = (Store::of(cluster.member(1)).await, Store::of(cluster.member(2)).await);
    let named = |client: &str, session_id, prefix| Start {
        client_id: client.to_owned(),
        session_id,
        ..start(prefix)
    };
    let mut frozen = other.watch(named("frozen", 1, "app/")).await.unwrap();
    let _unrelated = other.watch(named("unrelated", 2, "shop/")).await.unwrap();
    let write = async |value: u32, timeout_ms| {
        let request = pb::PutKeyRequest {
            propagate: Some(pb::Propagate { timeout_ms }),
            ..put("app/a", value.to_string())
        };
        writer.put_key(request).await.unwrap().propagation.unwrap()
    };

    let mut value = 0;
    // A busy member may answer no query within the wait. It is then the only laggard, and its sessions are unknown.
    let laggards = eventually(SETTLED_WITHIN, "the other member answers a query", async || {
        value += 1;
        let laggards = write(value, 1_000).await.laggards;
        let is_silent = matches!(&laggards[..], [only] if only.session.is_none());
        ensure(!is_silent, format!("{laggards:?}")).map(|()| laggards)
    })
    .await;
    let clients = laggards
        .iter()
        .map(|it| (it.member_id, it.session.as_ref().map(|it| it.client_id.as_str())));
    assert_eq!(clients.collect::<Vec<_>>(), [(2, Some("frozen"))]);

    let acknowledge = async {
        loop {
            if let Update::Progress(progress) = frozen.next().await.unwrap() {
                frozen.acknowledge(progress.revision).await;
            }
        }
    };
    let propagation = tokio::select! {
        propagation = write(value + 1, 25_000) => propagation,
        () = acknowledge => unreachable!(),
    };
    assert_eq!(
        (propagation.laggard_count, propagation.acknowledged_count),
        (0, 1),
        "{propagation:?}"
    );
}
