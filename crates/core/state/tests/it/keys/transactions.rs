//! Conditions, atomicity, request keys and steps.

use quorate_model::{
    Revision,
    keys::{KeyScope, Requires, Transaction, limits::CHANGES_MAX},
};
use quorate_state::{KeyRejection, KeyWrite, Limit, Rejection};

use super::{Store, command, key_write, keyed, name, prefix, put, transacted, transaction, value};
use crate::samples::request_key;

#[test]
fn transaction_takes_effect_only_if_its_condition_holds() {
    let mut store = Store::new();
    let (old, current) = (store.put("a", "1"), store.put("a", "2"));
    for (key, required, holds) in [
        ("a", Requires::Absent, false),
        ("a", Requires::Exists, true),
        ("a", Requires::Revision(current), true),
        ("a", Requires::Revision(old), false),
        ("a", Requires::Token(current), false),
        ("b", Requires::Absent, true),
        ("b", Requires::Exists, false),
        ("b", Requires::Revision(Revision::ZERO), false),
        ("b", Requires::Token(Revision::ZERO), false),
    ] {
        let mut store = store.clone();
        // Conditions see the state before the operations.
        let write = put("b", "1").require(name("c"), Requires::Absent);
        let failed = if matches!(required, Requires::Token(_)) {
            KeyRejection::LockLost(key.into())
        } else {
            let (index, current) = (1, (key == "a").then_some(current));
            KeyRejection::ConditionFailed {
                index,
                key: key.into(),
                current,
            }
        };
        let rejection = store.try_run(write.require(name(key), required)).err();
        assert_eq!(rejection, (!holds).then(|| failed.into()), "{key}, {required:?}");
        assert_eq!(store.entry("b").is_some(), holds, "{key}, {required:?}");
    }
}

#[test]
fn prefix_is_compared_as_text_within_its_namespace() {
    let mut store = Store::new();
    for namespace in ["aaa", "default", "default2"] {
        let names = ["\u{1}", "a", "a/b", "ab", "b"].into_iter();
        let empty = Transaction::new(namespace.parse().unwrap());
        store.run(names.fold(empty, |all, key| all.put(name(key), value(""))));
    }
    let scope = KeyScope::new("default".parse().unwrap(), prefix("a"));
    let listed = store.state.keys().list(&scope, Some(&name("a")));
    assert_eq!(
        listed.map(|it| it.key().name.to_string()).collect::<Vec<_>>(),
        ["a/b", "ab"]
    );
    store.run(transaction().delete(prefix("a")));
    assert_eq!(store.changed(), ["-a", "-a/b", "-ab"]);
    store.run(transaction().delete(prefix("")));
    assert_eq!(store.changed(), ["-\u{1}", "-b"]);
    assert_eq!(store.state.keys().counts().keys, 10);
}

#[test]
fn retry_with_a_request_key_returns_the_first_outcome() {
    let mut store = Store::new();
    let lease = store.lease(0);
    // A rejection contains only the beginning of a long key.
    let long = "ü".repeat(500);
    let created = put("a", "1").require(name("a"), Requires::Absent);
    let rejected = put("b", "1").require(name(&long), Requires::Exists);
    let writes = [(1, created), (2, rejected)];
    let first = writes
        .clone()
        .map(|(sequence, it)| store.apply(&keyed(it, lease, sequence)));
    assert_eq!(first.clone().map(|it| transacted(it).is_ok()), [true, false]);
    store.run(put("a", "2").put(name(&long), value("")));
    store.verify();
    for ((sequence, write), first) in writes.into_iter().zip(first) {
        let retry = command(KeyWrite {
            key: Some(request_key(lease.get(), sequence, 1)),
            written_at_ms: 2_000,
            ..key_write(write)
        });
        assert!(store.state.is_retry(&retry));
        assert_eq!((store.apply(&retry), store.changes.len()), (first, 0));
    }
}

#[test]
fn reused_or_acknowledged_request_key_is_rejected() {
    let mut store = Store::new();
    let lease = store.lease(0);
    store.apply(&keyed(put("a", "1"), lease, 1));
    let reused = store.apply(&keyed(put("a", "2"), lease, 1));
    assert_eq!(transacted(reused), Err(Rejection::KeyReused));
    store.apply(&command(KeyWrite {
        key: Some(request_key(lease.get(), 2, 2)),
        ..key_write(put("a", "3"))
    }));
    let late = transacted(store.apply(&keyed(put("a", "1"), lease, 1)));
    assert!(matches!(late, Err(Rejection::SequenceTooOld { .. })), "{late:?}");
    assert_eq!((store.text("a"), store.state.retained_outcome_count()), (Some("3"), 1));
}

#[test]
fn each_step_has_its_own_retained_outcome() {
    let mut store = Store::new();
    let lease = store.lease(0);
    for (step, is_deleted) in [(0, true), (0, false), (1, true), (1, false)] {
        store.put("a", "1");
        store.apply(&command(KeyWrite {
            key: Some(request_key(lease.get(), 1, 1)),
            step: Some(step),
            ..key_write(transaction().delete(prefix("")))
        }));
        assert_eq!(store.entry("a").is_none(), is_deleted, "step {step}");
    }
}

#[test]
fn operation_on_too_many_keys_needs_steps() {
    let mut store = Store::new();
    store.fill("a/", CHANGES_MAX + 1);
    let full = store.state.revision();
    let limit = Limit::KeysPerTransaction;
    let all = u32::try_from(CHANGES_MAX).unwrap();
    // The history then has each key and its deletion.
    for (write, steps, keys) in [
        (transaction().delete(prefix("a/")), &[all, 1][..], 0),
        (transaction().rollback(prefix("a/"), full), &[all, 1], CHANGES_MAX + 1),
        (transaction().purge(prefix("a/")), &[all, all, 2], CHANGES_MAX + 1),
    ] {
        assert_eq!(store.reject(write.clone()), Rejection::LimitExceeded { limit });
        for (step, changed) in (0..).zip(steps) {
            let outcome = store.step(&write, step);
            assert_eq!(
                (outcome.changed, outcome.has_more),
                (*changed, *changed == all),
                "{write:?}"
            );
        }
        assert_eq!(store.state.keys().counts().keys, keys, "{write:?}");
    }
    assert_eq!(store.state.keys().counts().versions, 0);

    // Only a single operation can continue where it stopped.
    let two = command(KeyWrite {
        step: Some(0),
        ..key_write(put("b", "1").delete(prefix("a/")))
    });
    assert_eq!(transacted(store.apply(&two)), Err(Rejection::LimitExceeded { limit }));
}
