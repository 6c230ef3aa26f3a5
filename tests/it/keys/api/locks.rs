//! Locks and their strict leases over gRPC.

use quorate_proto::registry::{self as pb, RenewalState::Unknown, transact_request::condition::Requires};
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually, run};

use crate::keys::calls::{Store, condition, get, outcome, put_operation, rollback, transaction};

const WAIT_MS_MAX: u64 = 60_000;

/// A write of another key by the holder of `lock`.
fn fenced(token: u64) -> pb::TransactRequest {
    pb::TransactRequest {
        conditions: vec![condition("lock", Requires::Token(token))],
        ..transaction([put_operation("result", token.to_string())])
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn waiting_request_gets_the_released_lock_with_a_higher_token() {
    let cluster = Cluster::start(1).await;
    let store = Store::of(cluster.member(1)).await;
    let (first, second) = (store.lease(1).await, store.lease(2).await);
    let old = store.acquire("lock", first, 0).await.unwrap();
    assert_eq!(store.acquire("lock", first, 0).await.unwrap(), old);
    for wait_ms in [0, 30] {
        assert_eq!(outcome(store.acquire("lock", second, wait_ms).await), "ALREADY_EXISTS");
    }
    assert_eq!(
        outcome(store.acquire("lock", second, WAIT_MS_MAX + 1).await),
        "INVALID_ARGUMENT"
    );
    let before = store.transact(fenced(old)).await.unwrap().revision;

    let release = async {
        eventually(READY_WITHIN, "the first attempt is rejected", async || {
            ensure(
                store.status().await.header.unwrap().revision > before,
                "it is not in the log",
            )
        })
        .await;
        store.release("lock", Some((first, old))).await.unwrap()
    };
    let (new, released) = tokio::join!(store.acquire("lock", second, WAIT_MS_MAX), release);
    let new = new.unwrap();
    assert!(new > released.revision && released.revision > old);

    assert_eq!(outcome(store.transact(fenced(old)).await), "STALE_GENERATION");
    assert_eq!(store.release("lock", Some((first, old))).await.unwrap().changed, 0);
    let holder = store.entry("lock").await.holder.unwrap();
    assert_eq!((holder.lease_id, holder.token, holder.ephemeral), (second, new, true));
    store.release("lock", Some((second, new))).await.unwrap();
    assert_eq!(outcome(store.get_key(get("lock")).await), "NOT_FOUND");
}

/// The holder counts its TTL from the request that was acknowledged.
#[tokio::test]
#[ignore = "long: processes"]
async fn repeated_grant_renews_the_strict_lease() {
    let cluster = Cluster::start(1).await;
    let store = Store::of(cluster.member(1)).await;
    let lease_id = store.lease(1).await;
    let is_old = async || {
        let found = store
            .get_lease(pb::GetLeaseRequest {
                lease_id,
                consistency: None,
            })
            .await;
        found.unwrap().lease.unwrap().renewed_ago_ms >= Some(200)
    };
    eventually(READY_WITHIN, "the lease ages", async || {
        ensure(is_old().await, "it is new")
    })
    .await;
    eventually(READY_WITHIN, "a grant renews the lease", async || {
        assert_eq!(store.lease(1).await, lease_id);
        ensure(!is_old().await, "it is old")
    })
    .await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn restore_keeps_keys_delays_all_locks_and_continues_with_higher_revisions() {
    let old = Cluster::start(1).await;
    let store = Store::of(old.member(1)).await;
    let first = store.put("app/a", "1").await;
    store.put("app/a", "2").await;
    let holder = store.lease(1).await;
    store.acquire("lock", holder, 0).await.unwrap();
    let file = old.files().join("saved.snap").display().to_string();
    old.run_ok(&["snapshot", "save", &file]).await;
    let unsaved = store.acquire("later", holder, 0).await.unwrap();

    let mut new = Cluster::empty();
    let flags = [
        format!("--data-dir={}", new.files().join("member-1").display()),
        format!("--advertise-client={}", new.addresses(1).client),
        format!("--advertise-peer={}", new.addresses(1).peer),
    ];
    run(["snapshot", "restore", &file, &flags[0], &flags[1], &flags[2]])
        .await
        .exited_with(0);
    new.add(&[]).wait_ready().await;
    let store = Store::of(new.member(1)).await;
    assert_eq!(store.listed("").await, ["app/a=2"]);
    assert_eq!(store.renewals(&[holder]).await.unwrap(), [Unknown]);
    let next = store.lease(2).await;
    for key in ["lock", "later"] {
        let refused = store.acquire(key, next, 20).await;
        assert!(format!("{refused:?}").contains("was restored"), "{key}: {refused:?}");
        assert_eq!(outcome(refused), "ALREADY_EXISTS");
    }
    // A token is a revision. These are derived from the clock, so that no other restore repeats them.
    let revision = store.put("b", "1").await;
    assert!(
        unsaved < 1 << 50 && (1 << 50..1 << 53).contains(&revision),
        "{revision}"
    );
    store.rollback(rollback("app/", first)).await.unwrap();
    assert_eq!(store.listed("app/").await, ["app/a=1"]);
}
