//! Imports and rollbacks in steps, and deletions that the history cannot keep.

use quorate_model::{
    FeatureLevel, NamespaceName, Revision,
    keys::{
        Comment, GrowthByQuota, KeyScope, Operation, Value,
        limits::{CHANGES_MAX, HISTORY_LEN_MAX, VALUE_LEN_MAX},
    },
    old_rules,
};
use quorate_state::{Command, KeyRejection, KeyWrite, QuotaLimits, Rejection, TransactionOutcome};

use super::{Store, command, depth, key_write, name, prefix, set_store_size, transacted, transaction, value};

const COUNT: usize = CHANGES_MAX + 100;

fn scope(text: &str) -> KeyScope {
    KeyScope::new(NamespaceName::default(), prefix(text))
}

/// Writes `count` keys with values of `len` bytes.
fn write_all(store: &mut Store, start: &str, count: usize, len: usize) -> Revision {
    let value = Value::new(vec![b'x'; len]).unwrap();
    let names: Vec<_> = (0..count).map(|number| name(&format!("{start}{number:06}"))).collect();
    for names in names.chunks((VALUE_LEN_MAX / len).min(1_000)) {
        store.run(
            names
                .iter()
                .fold(transaction(), |all, it| all.put(it.clone(), value.clone())),
        );
    }
    store.state.revision()
}

/// The first step of a rollback, as a repetition of the command sends it too.
fn first_step(store: &mut Store, start: &str, to: Revision) -> Result<TransactionOutcome, Rejection> {
    let write = KeyWrite {
        step: Some(0),
        ..key_write(transaction().rollback(prefix(start), to))
    };
    transacted(store.apply(&command(write)))
}

#[test]
fn interrupted_rollback_keeps_its_versions_beyond_the_depth_and_the_size_of_the_history() {
    let mut store = Store::at_level(FeatureLevel::COMPLETE_ROLLBACKS);
    store.run(transaction().set_history_depth(prefix("a/"), Some(depth(1))));
    let good = write_all(&mut store, "a/", COUNT, 1);
    write_all(&mut store, "a/", COUNT, 2);
    write_all(&mut store, "a/0-", 130, VALUE_LEN_MAX);
    let first = first_step(&mut store, "a/", good).unwrap();
    assert_eq!(
        (first.changed as usize, first.deleted, first.has_more),
        (CHANGES_MAX, Some(130), true)
    );
    assert!(store.state.keys().counts().history_bytes > HISTORY_LEN_MAX);

    for text in ["1", "2"] {
        store.put("other", text);
    }
    store.verify();
    let rest = first_step(&mut store, "a/", good).unwrap();
    assert_eq!((rest.changed, rest.has_more), (230, false));
    let all = scope("a/");
    let lens: Vec<usize> = store.state.keys().list(&all, None).map(|it| it.value().len()).collect();
    assert_eq!(lens, vec![1; COUNT]);

    store.now_ms += 3_600_000;
    store.put("other", "3");
    assert!(store.state.keys().counts().history_bytes <= HISTORY_LEN_MAX);
    assert_eq!(store.state.hash(), store.state.recomputed_hash());
}

#[test]
fn rollback_in_steps_is_refused_unless_its_result_fits_the_store() {
    const MIB: u64 = 1 << 20;
    let mut store = Store::at_level(FeatureLevel::COMPLETE_ROLLBACKS);
    // The first step alone would fit.
    write_all(&mut store, "a/", COUNT, 1);
    let good = write_all(&mut store, "a/large/", 2, VALUE_LEN_MAX);
    for step in 0..2 {
        store.step(&transaction().delete(prefix("a/")), step);
    }
    store.apply(&set_store_size(MIB));
    let full = Rejection::from(KeyRejection::Full(MIB));
    assert_eq!(store.state.preview_rollback(&scope("a/"), good), Err(full.clone()));
    assert_eq!(first_step(&mut store, "a/", good), Err(full));
    assert_eq!(store.state.keys().counts().keys, 0);

    // The result fits only without these keys, whose names come last.
    write_all(&mut store, "a/newer/", 1, VALUE_LEN_MAX);
    store.apply(&set_store_size(MIB + MIB / 4));
    assert_eq!(first_step(&mut store, "a/", good).unwrap().deleted, Some(1));
    assert!(!first_step(&mut store, "a/", good).unwrap().has_more);
    assert_eq!(store.state.keys().counts().keys, COUNT + 2);
}

#[test]
fn preview_of_an_import_has_the_result_of_its_transactions() {
    const LEN: usize = 400 << 10;
    let mut store = Store::at_level(FeatureLevel::COMPLETE_ROLLBACKS);
    store.apply(&set_store_size(1 << 20));
    let limits = QuotaLimits {
        keys: Some(1),
        ..QuotaLimits::default()
    };
    store.apply(&Command::SetQuota("default/team*".parse().unwrap(), limits));
    write_all(&mut store, "b", 1, LEN);
    let lease = store.lease(0);
    store.lock("lock", lease);
    let room = (1 << 20) - usize::try_from(store.state.keys().counts().bytes).unwrap();
    let comment = "a comment".parse::<Comment>().unwrap();
    let rest = room - LEN - 2 * (1 + comment.as_str().len());
    for (import, fits) in [
        // A key that does not change keeps its comment.
        (&[("a", LEN), ("b000000", LEN), ("c", rest)][..], true),
        (&[("a", LEN), ("c", rest + 1)], false),
        (&[("b000000", 0), ("c", LEN), ("d", LEN)], true),
        (&[("a", 1), ("team/a", 1), ("z", 1)], true),
        (&[("team/a", 1), ("team/b", 1)], false),
        (&[("a", 1), ("lock", 1)], false),
    ] {
        let mut transactions = import.iter().map(|(text, len)| {
            let value = Value::new(vec![b'x'; *len]).unwrap();
            transaction().comment(comment.clone()).put(name(text), value)
        });
        let previewed = transactions.clone().try_fold(GrowthByQuota::new(), |growth, it| {
            store.state.preview_import(&it.into_parts(), growth)
        });
        let mut copy = store.clone();
        let written = transactions.try_for_each(|it| transacted(copy.apply(&command(key_write(it)))).map(drop));
        assert_eq!((previewed.is_ok(), written.is_ok()), (fits, fits), "{import:?}");
    }
}

#[test]
fn deletion_or_rollback_can_be_undone_only_if_its_share_of_the_history_keeps_all_values() {
    let mut store = Store::at_level(old_rules::UNDO);
    let keeps = |store: &Store, operation| store.state.clone().can_undo(&NamespaceName::default(), &[operation]);
    let can_undo = |store: &Store, start| keeps(store, Operation::Delete(prefix(start).into()));
    let empty = store.state.revision();
    let first = write_all(&mut store, "a/", 100, VALUE_LEN_MAX);
    write_all(&mut store, "b/", 40, VALUE_LEN_MAX);
    assert!(can_undo(&store, "a/"));
    assert!(!can_undo(&store, ""));
    for (to, expected) in [(first, true), (empty, false)] {
        let range = prefix("").into();
        assert_eq!(keeps(&store, Operation::Rollback { range, to }), expected);
    }
    store.run(transaction().delete(prefix("b/")));
    assert!(!can_undo(&store, "a/"), "50 MiB beside 20 MiB");
    assert!(can_undo(&store, "a/00000"));

    let lease = store.lease(0);
    store.lock("vault/lock", lease);
    assert!(can_undo(&store, "vault/"), "a lock has no value to lose");
    store.run(transaction().put(name("vault/keyring"), value("secret")));
    assert!(!can_undo(&store, "vault/"));
}
