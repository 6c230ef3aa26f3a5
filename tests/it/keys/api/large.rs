//! The longest values and transactions, and more keys than one log entry changes.

use futures::future::join_all;
use quorate_proto::registry::{self as pb};
use quorate_tests::{Cluster, Member, READY_WITHIN, SETTLED_WITHIN};

use crate::keys::calls::{
    Store, VALUE_LEN_MAX, binary, delete_operation, delete_prefix, list, outcome, put_operation, request_key, rollback,
    start, transaction,
};

/// Two such values are almost the longest request.
const HALF_LEN: usize = VALUE_LEN_MAX - 64;

/// The keys `large/N`, each with the length of its value.
const LARGE: [(u8, usize); 6] = [
    (0, HALF_LEN),
    (1, HALF_LEN),
    (2, VALUE_LEN_MAX),
    (3, VALUE_LEN_MAX),
    (4, VALUE_LEN_MAX),
    (5, VALUE_LEN_MAX),
];

/// On a busy machine, a debug build exceeds the default time limit with these requests.
async fn patient_store(member: &Member) -> Store {
    Store(Store::of(member).await.0.with_time_limit(READY_WITHIN))
}

async fn assert_has_large_values(member: &Member) {
    let entries = patient_store(member).await.pages(list("large/")).await.concat();
    let values = entries.into_iter().map(|entry| entry.value);
    let is_equal = values.eq(LARGE.map(|(seed, len)| binary(len, seed)));
    assert!(is_equal, "member {} has other values", member.number());
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn longest_writes_through_a_follower_survive_a_crash_and_reach_a_new_member() {
    let mut cluster = Cluster::start_with(3, "snapshot_every_entries = 100\nlog_keep_entries = 10\n").await;
    let store = patient_store(cluster.followers().await[0]).await;
    let operations = LARGE.map(|(seed, len)| put_operation(&format!("large/{seed}"), binary(len, seed)));
    let too_long = transaction(operations[2..4].to_vec());
    assert_eq!(outcome(store.transact(too_long).await), "REQUEST_TOO_LARGE");
    // At the same time, so that the follower forwards them together.
    let groups = [&operations[..2]].into_iter().chain(operations[2..].chunks(1));
    for written in join_all(groups.map(|group| store.transact(transaction(group.to_vec())))).await {
        written.unwrap();
    }

    cluster.kill_all();
    cluster.members().iter().for_each(Member::start);
    for member in cluster.members() {
        member.wait_ready().await;
    }
    assert_has_large_values(cluster.member(2)).await;

    // Snapshots replace the beginning of the log.
    let store = Store::of(cluster.leader().await).await;
    for _ in 0..25 {
        join_all((0..20).map(|_| store.put("filler", "1"))).await;
    }
    let new = cluster.join(&[1]);
    new.wait_until("is ready", SETTLED_WITHIN, |it| it.value.ready).await;
    assert_has_large_values(new).await;
    assert!(new.log().contains("installed a snapshot"), "{}", new.log());
    cluster.converge(SETTLED_WITHIN).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn over_10_000_keys_are_deleted_and_restored_in_steps() {
    const COUNT: u32 = 10_010;
    let cluster = Cluster::start(1).await;
    let store = patient_store(cluster.member(1)).await;
    let operations: Vec<_> = (0..COUNT)
        .map(|it| put_operation(&format!("many/{it:05}"), it.to_string()))
        .collect();
    for chunk in operations.chunks(1_000) {
        store.transact(transaction(chunk.to_vec())).await.unwrap();
    }
    let before = store.put("other", "stays").await;
    let atomic = store.transact(transaction([delete_operation("many/")])).await;
    assert_eq!(outcome(atomic), "LIMIT_EXCEEDED");
    let mut watch = Store::of(cluster.member(1)).await.watch(start("many/")).await.unwrap();
    assert_eq!(watch.whole().await.entries.len(), operations.len());

    let deletion = pb::DeletePrefixRequest {
        request_key: Some(request_key(store.lease(1).await, 1)),
        ..delete_prefix("many/")
    };
    let deleted = store.delete_prefix(deletion.clone()).await.unwrap();
    assert_eq!(deleted.changed, COUNT);
    assert_eq!(store.listed("").await, ["other=stays"]);
    let steps = [watch.batch().await, watch.batch().await];
    assert_eq!(
        (steps[0].1.len(), steps[1].1.len(), steps[1].0),
        (10_000, 10, deleted.revision)
    );
    assert_eq!(deleted.revision_before, Some(steps[0].0 - 1));
    drop(watch);

    assert_eq!(store.rollback(rollback("many/", before)).await.unwrap().changed, COUNT);
    // No step of the deletion takes effect again.
    let repeated = store.delete_prefix(deletion).await.unwrap();
    assert_eq!((repeated.changed, repeated.revision), (COUNT, deleted.revision));
    let expected = (0..COUNT).map(|it| format!("many/{it:05}={it}"));
    assert!(store.listed("many/").await.into_iter().eq(expected));
}
