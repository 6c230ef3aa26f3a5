//! The limits of the store and of transactions, and the longest values.

use quorate_model::{
    RemoveAfter,
    keys::{
        Requires, Transaction, Value,
        limits::{
            COMMENT_LEN_MAX, DELAYS_MAX, DEPTH_RULES_MAX, DEPTH_RULES_PER_GROUP_MAX, KEY_LEN_MAX, KEYS_MAX,
            KEYS_PER_LEASE_MAX, LOCK_TTL_MS_MAX, LOCKS_PER_GROUP_MAX, OPERATIONS_MAX, SMALL_LOCK_LEN_MAX,
            VALUE_LEN_MAX,
        },
    },
    limits::SNAPSHOT_CHUNK_LEN_MAX,
};
use quorate_state::{
    Command, KeyRejection, Limit, Rejection,
    snapshot::{Encoder, RaftMeta},
};

use super::{
    Store, TAKEN_DELAY_MS, acquire, depth, grant_strict, lapse, name, prefix, put, set_store_size, transaction, ttl,
    value, write,
};

const MIB: u64 = 1 << 20;

fn zeros(len: usize) -> Value {
    Value::new(vec![0; len]).unwrap()
}

/// A store with a limit of 1 MiB, and keys of 512 KiB each. Their names are single characters from `A` on.
fn full(keys: u8) -> Store {
    let mut store = Store::new();
    for letter in (b'A'..).take(keys.into()) {
        let key = name(&char::from(letter).to_string());
        store.run(transaction().put(key, zeros(VALUE_LEN_MAX - 1)));
    }
    store.apply(&set_store_size(MIB));
    store
}

#[test]
fn full_store_rejects_only_transactions_that_make_it_larger() {
    let mut store = full(2);
    let filled = store.state.revision();
    assert_eq!(store.state.keys().counts().bytes, MIB);
    assert_eq!(store.reject(put("c", "")), KeyRejection::Full(MIB).into());
    store.run(transaction().put(name("c"), zeros(VALUE_LEN_MAX - 1)).delete(name("A")));
    let undo = transaction().rollback(name("A"), filled);
    assert_eq!(store.reject(undo.clone()), KeyRejection::Full(MIB).into());
    store.apply(&set_store_size(2 * MIB));
    store.run(undo);

    // Above a lowered limit, values may still shrink.
    store.apply(&set_store_size(MIB));
    store.run(transaction().put(name("c"), zeros(1_000)));
    assert_eq!(store.state.keys().counts().bytes, MIB + 1_001);
}

#[test]
fn full_store_accepts_deletions_and_small_locks() {
    // With 40 keys, the limit is lower than the size by more than the reserve for locks.
    for keys in [2, 40] {
        let mut store = full(keys);
        let lease = store.lease(0);
        let lock = |len| transaction().acquire(name("lock"), lease, Some(zeros(len)), false);
        assert_eq!(
            store.reject(lock(SMALL_LOCK_LEN_MAX + 1)),
            KeyRejection::Full(MIB).into()
        );
        let token = store.run(lock(SMALL_LOCK_LEN_MAX)).token;
        let other = store.lock("A", lease);
        for accepted in [
            transaction()
                .release(name("A"), lease, other)
                .comment("done".parse().unwrap()),
            transaction().release(name("lock"), lease, token),
            transaction().delete(name("B")),
            transaction().purge(name("B")),
        ] {
            assert!(!write(accepted.clone()).properties().grows, "{accepted:?}");
            assert_eq!(store.run(accepted).changed, 1);
        }
    }
}

#[test]
fn kept_locks_cannot_grow_a_store_beyond_its_reserve() {
    let mut store = full(34);
    let lease = store.lease(0);
    let kept = transaction().acquire(name("lock"), lease, None, true);
    assert_eq!(store.reject(kept), KeyRejection::Full(MIB).into());
}

#[test]
fn end_of_a_small_lock_makes_no_room_for_another_key() {
    let mut store = full(34);
    let lease = store.lease(0);
    let lock = |key, keep| transaction().acquire(name(key), lease, Some(zeros(SMALL_LOCK_LEN_MAX)), keep);
    let token = store.run(lock("ephemeral", false)).token;
    let exchange = lock("kept", true).release(name("ephemeral"), lease, token);
    assert_eq!(store.reject(exchange), KeyRejection::Full(MIB).into());
}

#[test]
fn lease_with_a_long_ttl_acquires_no_lock() {
    let mut store = Store::new();
    let mut grant = grant_strict(1, 0);
    if let Command::GrantStrictLease(grant, _) = &mut grant {
        grant.ttl = ttl(LOCK_TTL_MS_MAX + 1);
        grant.remove_after = RemoveAfter::default_for(grant.ttl);
    }
    store.apply(&grant);
    let rejection = store.reject(acquire("a", store.state.revision().into()));
    assert!(rejection.to_string().contains("choose a shorter one"), "{rejection}");
}

#[test]
fn operations_and_conditions_of_a_transaction_are_limited() {
    let additions: [fn(Transaction) -> Transaction; 2] = [
        |all| all.put(name("a"), value("1")),
        |all| all.require(name("b"), Requires::Absent),
    ];
    for add in additions {
        let mut store = Store::new();
        let most = (0..OPERATIONS_MAX).fold(transaction(), |all, _| add(all));
        let rejection = store.reject(add(most.clone()));
        assert!(matches!(rejection, Rejection::Invalid { .. }), "{rejection}");
        store.run(most);
    }
}

#[test]
fn repeated_rollbacks_of_long_values_exceed_the_limit_of_examined_keys() {
    let mut store = full(4);
    let now = store.state.revision();
    let rollbacks = (0..100).fold(transaction(), |all, _| all.rollback(prefix(""), now));
    let limit = Limit::ExaminedKeys;
    assert_eq!(store.reject(rollbacks), Rejection::LimitExceeded { limit });
}

#[test]
fn prefixes_with_a_depth_are_limited() {
    let mut store = Store::new();
    let set = |all: Transaction, number: usize| {
        let text = format!("{}/{number}", number / DEPTH_RULES_PER_GROUP_MAX);
        all.set_history_depth(prefix(&text), Some(depth(1)))
    };
    store.run((0..DEPTH_RULES_PER_GROUP_MAX).fold(transaction(), set));
    let limit = Limit::HistoryDepthsPerGroup;
    let beside = transaction().set_history_depth(prefix("0/other/"), Some(depth(1)));
    assert_eq!(store.reject(beside), Rejection::LimitExceeded { limit });
    store.run((0..DEPTH_RULES_MAX).fold(transaction(), set));
    let limit = Limit::HistoryDepths;
    assert_eq!(
        store.reject(set(transaction(), DEPTH_RULES_MAX)),
        Rejection::LimitExceeded { limit }
    );
    store.run(transaction().set_history_depth(prefix("0/0"), Some(depth(2))));
    store.verify();
}

#[test]
fn longest_values_survive_a_snapshot() {
    let mut store = Store::new();
    let longest = name(&"k".repeat(KEY_LEN_MAX));
    // Around the length of a piece. Each version but the last is in the history.
    for len in [VALUE_LEN_MAX, 0, 16_383, 16_384, 16_385, 32_768, VALUE_LEN_MAX] {
        let bytes: Vec<u8> = (0..251).cycle().take(len).collect();
        let write = transaction().put(longest.clone(), Value::new(bytes).unwrap());
        store.run(write.comment("c".repeat(COMMENT_LEN_MAX).parse().unwrap()));
    }
    assert_eq!(store.state.keys().counts().versions, 6);
    let mut chunks = Encoder::new(&store.state, RaftMeta::default()).unwrap();
    assert!(chunks.all(|chunk| chunk.len() <= SNAPSHOT_CHUNK_LEN_MAX));
    store.verify();
}

fn object_count(store: &Store) -> u64 {
    let encoder = Encoder::new(&store.state, RaftMeta::default()).unwrap();
    encoder.header().object_count
}

#[test]
fn overwriting_the_same_keys_leaves_all_counts_flat() {
    let mut store = Store::new();
    let mut counts = Vec::new();
    for round in 0..40 {
        let names = (0..100).map(|number| name(&format!("{number:02}")));
        store.run(names.fold(transaction(), |all, name| all.put(name, value(&format!("{round:02}")))));
        counts.push((store.state.keys().counts(), object_count(&store)));
    }
    assert_eq!((counts[10].0.keys, counts[10].0.versions), (100, 1_000));
    assert!(counts[10..].iter().all(|count| *count == counts[10]), "{counts:?}");
    store.verify();
}

#[test]
fn locks_that_are_lost_leave_only_their_marks_after_their_delay() {
    let mut store = Store::new();
    store.now_ms = 1;
    store.run(transaction());
    let before = object_count(&store);
    for number in 0..20 {
        let (lease, key) = (store.lease(500), number.to_string());
        store.run(acquire(&key, lease));
        if number % 2 == 0 {
            store.run(transaction().break_lock(name(&key)));
        }
        store.apply(&lapse(lease));
    }
    assert_eq!(object_count(&store), before + 2 * 20);
    store.now_ms += TAKEN_DELAY_MS;
    store.run(transaction());
    assert_eq!(object_count(&store), before + 20);
}

#[test]
#[ignore = "long: limits"]
fn store_with_the_most_keys_accepts_only_locks_as_new_keys() {
    let mut store = Store::new();
    store.fill("", KEYS_MAX);
    let limit = Limit::Keys;
    assert_eq!(store.reject(put("a", "1")), Rejection::LimitExceeded { limit });
    let lease = store.lease(0);
    store.lock("a", lease);
    store.put("000000", "changed");
}

#[test]
#[ignore = "long: limits"]
fn no_lock_is_acquired_while_too_many_keys_are_delayed() {
    let mut store = Store::new();
    for _ in 0..DELAYS_MAX.div_ceil(KEYS_PER_LEASE_MAX) {
        let lease = store.lease(500);
        let names = (0..KEYS_PER_LEASE_MAX).map(|number| name(&format!("{lease}/{number}")));
        store.run(names.fold(transaction(), |all, name| all.acquire(name, lease, None, false)));
        store.apply(&lapse(lease));
    }
    let (lease, limit) = (store.lease(0), Limit::LockDelays);
    assert_eq!(store.reject(acquire("a", lease)), Rejection::LimitExceeded { limit });
    store.now_ms += 500;
    store.lock("a", lease);
}

#[test]
#[ignore = "long: limits"]
fn held_and_delayed_keys_of_one_prefix_leave_locks_to_others() {
    let mut store = Store::new();
    for round in 0..LOCKS_PER_GROUP_MAX.div_ceil(KEYS_PER_LEASE_MAX) {
        let lease = store.lease(500);
        let names = (0..KEYS_PER_LEASE_MAX).map(|number| name(&format!("a/{lease}/{number}")));
        store.run(names.fold(transaction(), |all, name| all.acquire(name, lease, None, false)));
        if round % 2 == 0 {
            store.apply(&lapse(lease));
        }
    }
    let (lease, limit) = (store.lease(0), Limit::LocksPerGroup);
    assert_eq!(store.reject(acquire("a/b", lease)), Rejection::LimitExceeded { limit });
    store.lock("b/a", lease);
}
