//! Locks, their fencing tokens and delays, and strict leases.

use quorate_model::{
    ClusterId, Epoch, GuardScope, LeaseId,
    keys::{Requires, limits::KEYS_PER_LEASE_MAX},
    limits::EVENTS_PER_ENTRY_MAX,
};
use quorate_state::{Command, Effect, KeyRejection, Limit, Outcome, Rejection};

use super::{Store, TAKEN_DELAY_MS, acquire, grant_strict, keyed, lapse, name, prefix, put, transacted, transaction};
use crate::samples::{self, grant, raise_guard, register_with_lease, revive, revoke};

fn held(key: &str, lease: LeaseId) -> Rejection {
    let key = key.into();
    KeyRejection::Held { key, lease }.into()
}

fn delayed(key: &str, remaining_ms: u64) -> Rejection {
    let key = key.into();
    KeyRejection::Delayed { key, remaining_ms }.into()
}

/// A change of a store that takes the key `a/lock` from a lease.
type Taking = fn(&mut Store, LeaseId);

const TAKINGS: [(&str, Taking); 7] = [
    ("break", |store, _| {
        store.run(transaction().break_lock(name("a/lock")));
    }),
    ("forced put", |store, _| {
        store.run(put("a/lock", "1").force());
    }),
    ("forced deletion", |store, _| {
        store.run(transaction().delete(name("a/lock")).force());
    }),
    ("deletion with the token", |store, _| {
        let token = store.entry("a/lock").unwrap().holder.unwrap().token;
        store.run(
            transaction()
                .require(name("a/lock"), Requires::Token(token))
                .delete(name("a/lock")),
        );
    }),
    ("deletion of a prefix", |store, _| {
        store.run(transaction().delete(prefix("a/")));
    }),
    ("revocation", |store, lease| {
        assert_eq!(
            store.apply(&revoke(lease.get())),
            Outcome::LeaseRevoked { existed: true }
        );
    }),
    ("restore", |store, _| {
        store.state = store.state.clone().into_restored(ClusterId::new(9), Epoch::new(2), 0);
    }),
];

/// The keys of the lease from which one is taken. The second is not ephemeral.
const TAKEN: [&str; 2] = ["a/lock", "b"];

/// Returns the store after the change at 1 s, and the lease.
fn taken(take: Taking, lock_delay_ms: u64) -> (Store, LeaseId) {
    let mut store = Store::new();
    store.now_ms = 1_000;
    let lease = store.lease(lock_delay_ms);
    store.put("b", "1");
    for key in TAKEN {
        store.lock(key, lease);
    }
    take(&mut store, lease);
    store.verify();
    (store, lease)
}

#[test]
fn two_leases_cannot_acquire_a_key_in_one_transaction() {
    let mut store = Store::new();
    let (first, second) = (store.lease(0), store.lease(0));
    let both = acquire("a", first).acquire(name("a"), second, None, false);
    assert_eq!(store.reject(both), held("a", first));
    store.lock("a", first);
    for taking in [transaction().break_lock(name("a")), put("a", "1").force()] {
        let steal = taking.acquire(name("a"), second, None, false);
        assert_eq!(store.reject(steal), delayed("a", TAKEN_DELAY_MS));
    }
}

#[test]
fn write_of_a_held_key_needs_the_current_token() {
    let mut store = Store::new();
    let (old_lease, lease) = (store.lease(0), store.lease(0));
    let old = store.lock("a", old_lease);
    store.apply(&lapse(old_lease));
    let token = store
        .run(acquire("a", lease).acquire(name("b"), lease, None, false))
        .token;
    assert_eq!(store.reject(put("a", "1")), held("a", lease));
    assert_eq!(store.reject(transaction().delete(name("a"))), held("a", lease));
    let fenced = |key, token| put(key, "1").require(name("a"), Requires::Token(token));
    assert_eq!(store.reject(fenced("b", token)), held("b", lease));
    for written in ["a", "data"] {
        let failed = KeyRejection::LockLost("a".into());
        assert_eq!(store.reject(fenced(written, old)), failed.into());
        assert_eq!(store.run(fenced(written, token)).changed, 1);
    }
    assert_eq!(store.entry("a").unwrap().holder.unwrap().token, token);

    // The holder deletes a key without ending its lease.
    store.run(transaction().release(name("a"), lease, token).delete(name("a")));
    assert_eq!(store.holder("b"), Some(lease));
    assert!(store.lock("a", lease) > token);
}

#[test]
fn taking_a_key_ends_the_lease_and_frees_all_its_keys() {
    for (case, take) in TAKINGS {
        let (mut store, lease) = taken(take, 0);
        assert!(store.state.has_ended(lease), "{case}");
        assert_eq!(
            (store.state.keys().counts().locks, store.text("b")),
            (0, Some("1")),
            "{case}"
        );
        assert_eq!(store.reject(acquire("c", lease)), Rejection::LeaseNotFound, "{case}");
        let with_key = store.apply(&keyed(put("c", "1"), lease, 1));
        assert_eq!(transacted(with_key), Err(Rejection::LeaseNotFound), "{case}");
        let again = store.apply(&grant_strict(1, 0));
        assert!(
            matches!(again, Outcome::Rejected(Rejection::Invalid { .. })),
            "{case}: {again:?}"
        );
    }
}

#[test]
fn taken_keys_are_delayed_until_the_lapse_even_after_the_log_time() {
    for (case, take) in TAKINGS {
        let (mut store, lease) = taken(take, 0);
        let next = store.lease(0);
        store.now_ms += 86_400_000;
        // None of these may remove the lease or the delay.
        store.apply(&revoke(lease.get()));
        store.apply(&Command::PassTime);
        store.run(transaction().delete(prefix("")).purge(prefix("")));
        for key in TAKEN {
            assert_eq!(store.reject(acquire(key, next)), delayed(key, 0), "{case}");
        }
        store.apply(&lapse(lease));
        for key in TAKEN {
            assert!(store.lock(key, next).get() > next.get(), "{case}");
        }
    }
}

#[test]
fn restore_delays_all_keys_for_the_longest_lease_that_has_held_one() {
    // The first is 1.05 times the default TTL.
    for (lock_delay_ms, delay_ms) in [(0, 15_750), (60_000, 60_000)] {
        let mut store = Store::new();
        store.now_ms = 1_000;
        let earlier = store.lease(lock_delay_ms);
        let token = store.lock("a", earlier);
        store.run(transaction().release(name("a"), earlier, token));
        store.apply(&lapse(earlier));
        store.state = store.state.into_restored(ClusterId::new(9), Epoch::new(2), 0);
        store.verify();
        let lease = store.lease(0);
        store.now_ms += delay_ms - 1;
        let restored = KeyRejection::Restored { remaining_ms: 1 };
        assert_eq!(store.reject(acquire("unknown", lease)), restored.into());
        store.now_ms += 1;
        store.lock("unknown", lease);
    }
}

#[test]
fn lapse_is_final_even_under_a_guard() {
    let mut store = Store::new();
    let lease = store.lease(0);
    store.lock("a", lease);
    store.apply(&raise_guard(GuardScope::Cluster, 60_000));
    store.apply(&lapse(lease));
    assert_eq!(store.changed(), ["-a"]);
    let revival = revive(&[(lease.get(), store.state.revision().get())]);
    assert_eq!(store.apply(&revival), Outcome::LeasesRevived { count: 0 });
    assert_eq!(store.state.lease_count(), 0);
    assert_eq!(store.reject(acquire("a", lease)), Rejection::LeaseNotFound);
}

#[test]
fn strict_lease_has_no_instances_and_another_lease_has_no_locks() {
    let mut store = Store::new();
    let strict = store.lease(0);
    let registered = store.apply(&register_with_lease("a", strict.get()));
    assert_eq!(registered, Outcome::Rejected(Rejection::LeaseNotFound));
    store.apply(&grant("locker", 77));
    let ordinary = LeaseId::from(store.state.revision());
    assert_eq!(store.reject(acquire("a", ordinary)), Rejection::LeaseNotFound);

    // A grant never returns a lease of the other kind.
    for other_kind in [grant("locker", 1), grant_strict(77, 0)] {
        let outcome = store.apply(&other_kind);
        assert!(
            matches!(outcome, Outcome::Rejected(Rejection::Invalid { .. })),
            "{outcome:?}"
        );
    }
    let again = store.apply(&grant_strict(1, 0));
    let is_same = matches!(again, Outcome::LeaseGranted { id, effect: Effect::Unchanged, .. } if id == strict);
    assert!(is_same, "{again:?}");
}

#[test]
fn keys_of_a_lease_and_of_the_lapses_of_an_entry_are_limited() {
    let mut store = Store::new();
    let fitting = EVENTS_PER_ENTRY_MAX / KEYS_PER_LEASE_MAX;
    let leases: Vec<_> = (0..=fitting).map(|_| store.lease(0)).collect();
    for lease in &leases {
        let names = (0..KEYS_PER_LEASE_MAX).map(|number| name(&format!("{lease}/{number}")));
        let all = names.fold(transaction(), |all, name| all.acquire(name, *lease, None, false));
        let limit = Limit::KeysPerLease;
        let over = all.clone().acquire(name("a"), *lease, None, false);
        assert_eq!(store.reject(over), Rejection::LimitExceeded { limit });
        store.run(all);
        assert_eq!(store.reject(acquire("a", *lease)), Rejection::LimitExceeded { limit });
    }
    let all: Vec<_> = leases.iter().map(|lease| (lease.get(), lease.get())).collect();
    for changes in [EVENTS_PER_ENTRY_MAX, KEYS_PER_LEASE_MAX] {
        store.apply(&samples::lapse(&all));
        assert_eq!(store.changes.len(), changes);
    }
    assert!(store.state.keys().is_empty());
}
