//! The limits of verbs and sessions, and indexes after deletions were forgotten.

use quorate_model::{
    Revision, Verdict,
    keys::limits::{CHANGES_MAX, DELETIONS_MAX},
};
use quorate_state::{ConsulSession, KeyRejection, KeyVerb, Limit, Outcome, Rejection, Verb, VerbFailure, VerbOutcome};

use super::{
    DONE, content, create, dependent_session, destroy, failed, lock, on, register_checked, report, request, session,
    set, write,
};
use crate::keys::{Store, acquire, name, prefix, set_store_size, transaction};

fn over(limit: Limit) -> Outcome {
    Outcome::Rejected(Rejection::LimitExceeded { limit })
}

#[test]
fn repeated_reads_of_a_tree_end_at_the_limit() {
    let mut store = Store::new();
    store.fill("a/", 2_000);
    let reads = |count| vec![Verb::GetTree(prefix("a/")); count];
    assert!(store.state.evaluate(&request(reads(60), true)).is_ok());
    let limit = Limit::Read;
    assert_eq!(
        store.state.evaluate(&request(reads(128), true)),
        Err(Rejection::LimitExceeded { limit })
    );
    let with_write = |count| write([vec![set("b", "1")], reads(count)].concat(), true);
    assert_eq!(store.apply(&with_write(4)), over(Limit::ReadWithWrites));
    assert!(matches!(
        store.apply(&with_write(3)),
        Outcome::Verbs(VerbOutcome::Done(_))
    ));
    let deletions = vec![Verb::DeleteTree(prefix("a/")); 11];
    assert_eq!(store.apply(&write(deletions, true)), over(Limit::ExaminedKeys));
}

#[test]
fn large_tree_is_deleted_in_steps_but_not_by_a_transaction_or_above_a_native_lock() {
    let mut store = Store::new();
    store.fill("a/", CHANGES_MAX + 1);
    let delete = || Verb::DeleteTree(prefix("a/"));
    assert_eq!(
        store.apply(&write(vec![delete()], true)),
        over(Limit::KeysPerTransaction)
    );
    let lease = store.lease(0);
    let token = store.lock("a/last", lease);
    assert_eq!(store.verb(delete()), failed(VerbFailure::NativeLock(lease)));
    store.run(transaction().release(name("a/last"), lease, token));
    assert_eq!(
        [store.verb(delete()), store.verb(delete())],
        [VerbOutcome::Partial, DONE]
    );
    assert_eq!(store.state.keys().counts().keys, 0);
}

#[test]
fn full_store_accepts_sessions_small_locks_and_deletions() {
    let mut store = Store::new();
    for key in ["a", "b", "c"] {
        store.put(key, &"x".repeat(400_000));
    }
    store.apply(&set_store_size(1 << 20));
    let id = store.session(session(), 0);
    for verb in [set("d", ""), on("d", KeyVerb::Lock(content(&"x".repeat(1_025)), id))] {
        let command = write(vec![verb], false);
        assert!(command.properties().grows);
        assert_eq!(
            store.apply(&command),
            Outcome::Rejected(KeyRejection::Full(1 << 20).into())
        );
    }
    for verb in [
        lock("d", id),
        on("d", KeyVerb::Unlock(content("free again"), id)),
        on("a", KeyVerb::Delete),
    ] {
        assert!(!write(vec![verb.clone()], false).properties().grows);
        assert_eq!(store.verb(verb), DONE);
    }
}

#[test]
fn sessions_without_an_end_leave_capacity_for_others() {
    let mut store = Store::new();
    let endless = || ConsulSession { ttl: None, ..session() };
    let ids: Vec<_> = (0..Limit::EndlessSessions.max())
        .map(|_| store.session(endless(), 0))
        .collect();
    assert_eq!(store.apply(&create(1, endless(), 0)), over(Limit::EndlessSessions));
    store.session(session(), 0);
    store.apply(&destroy(ids[0]));
    store.session(endless(), 0);
}

#[test]
fn sessions_with_many_keys_leave_a_first_key_to_other_sessions_with_checks() {
    let mut store = Store::new();
    store.apply(&register_checked());
    for number in 0..100 {
        let id = store.session(dependent_session(), 0);
        let locks = (0..101).map(|key| lock(&format!("{number}/{key}"), id));
        assert!(matches!(store.verbs(locks.collect(), true), VerbOutcome::Done(_)));
    }
    let id = store.session(dependent_session(), 0);
    assert_eq!(store.verb(lock("a", id)), DONE);
    assert_eq!(
        store.apply(&write(vec![lock("b", id)], false)),
        over(Limit::DependentLocks)
    );
    for _ in 101..Limit::DependentSessions.max() {
        store.session(dependent_session(), 0);
    }
    assert_eq!(
        store.apply(&create(1, dependent_session(), 0)),
        over(Limit::DependentSessions)
    );
    store.apply(&report(Verdict::Critical));
    assert_eq!((store.changes.len(), store.state.session_counts().all), (10_101, 0));
}

#[test]
fn store_far_above_a_lowered_limit_accepts_small_locks() {
    let mut store = Store::new();
    for number in 0..36 {
        store.put(&number.to_string(), &"x".repeat(512 << 10));
    }
    store.apply(&set_store_size(1 << 20));
    let id = store.session(session(), 0);
    assert_eq!(store.verb(lock("leader", id)), DONE);
    assert_eq!(store.verb(on("leader", KeyVerb::Unlock(content("released"), id))), DONE);
    let refused = store.apply(&write(vec![set("a", "")], false));
    assert_eq!(refused, Outcome::Rejected(KeyRejection::Full(1 << 20).into()));
}

#[test]
fn forgotten_marks_raise_the_index_of_older_scopes() {
    let mut store = Store::new();
    let (lease, mut first) = (store.lease(0), None);
    for round in 0..81 {
        let names = (0..250).map(|number| name(&format!("jobs/{round}/{number}")));
        store.run(names.clone().fold(acquire("kept", lease), |all, name| {
            all.acquire(name, lease, None, false)
        }));
        let token = store.state.revision();
        store.run(names.fold(transaction(), |all, name| all.release(name, lease, token)));
        first = first.or(Some(store.index("jobs/0/*")));
        assert_eq!(store.index("other") > Revision::ZERO, round == 80, "{round}");
    }
    assert!(Some(store.index("jobs/0/*")) > first);
    assert_eq!(store.index("jobs/80/*"), store.state.revision());
}

#[test]
#[ignore = "long: limits"]
fn forgotten_deletions_raise_the_index_of_older_scopes_once() {
    let mut store = Store::new();
    let mut indexes = Vec::new();
    for round in 0..DELETIONS_MAX / 5_000 + 4 {
        let tree = format!("vault/{round}/");
        store.fill(&tree, 5_000);
        store.verb(Verb::DeleteTree(prefix(&tree)));
        indexes.push(store.index("vault/0/*"));
    }
    indexes.dedup();
    assert!(indexes.len() == 2 && indexes.is_sorted(), "{indexes:?}");
}
