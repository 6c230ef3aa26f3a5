//! Rollbacks beside locks and busy neighbours, and their previews.

use quorate_model::{
    NamespaceName, Revision,
    keys::{
        KeyScope, Transaction, Value,
        limits::{DELETIONS_MAX, DEPTH_RULES_PER_GROUP_MAX, HISTORY_LEN_MAX, VALUE_LEN_MAX},
    },
    old_rules,
};
use quorate_state::{Command, QuotaLimits, RollbackPreview};

use super::{Store, depth, history::gone, keyed, name, prefix, put, set_key_rules, transacted, transaction, value};
use crate::samples::LEADERSHIP;

const LOCK_FLAGS: u64 = 3_304_740_253_564_472_344;
const SEMAPHORE_FLAGS: u64 = 16_210_313_421_097_356_768;

fn scope(text: &str) -> KeyScope {
    KeyScope::new(NamespaceName::default(), prefix(text))
}

fn rollback(text: &str, to: Revision) -> Transaction {
    transaction().rollback(prefix(text), to)
}

fn index(store: &Store, text: &str) -> Revision {
    store.state.keys().last_change(&scope(text), usize::MAX).unwrap()
}

/// Creates and deletes keys with ever new names, and checks their indexes. Returns the revision of the first keys.
fn churn(store: &mut Store, start: &str, count: usize, flags: u64) -> Revision {
    let (mut first, mut oldest_index) = (None, Revision::ZERO);
    for batch in 0..count / 1_000 {
        let names = (0..1_000).map(|number| name(&format!("{start}{batch}-{number}/k")));
        let created = store.run(names.fold(transaction(), |all, name| all.put_with_flags(name, value(""), flags)));
        first = first.or(Some(created.revision));
        let deleted = store.run(transaction().delete(prefix(start))).revision;
        assert_eq!((store.changes.len(), index(store, start)), (1_000, deleted));
        let now = index(store, &format!("{start}0-999/"));
        assert!(now >= oldest_index, "batch {batch}: {now} after {oldest_index}");
        oldest_index = now;
    }
    first.unwrap()
}

#[test]
fn released_and_deleted_locks_block_a_rollback_only_below_level_4() {
    let mut store = Store::new();
    let lease = store.lease(0);
    let jobs = |store: &mut Store| {
        for key in ["shop/kept", "shop/deleted"].repeat(12) {
            let token = store.run(transaction().acquire(name(key), lease, None, true)).token;
            store.run(transaction().release(name(key), lease, token));
        }
        store.run(transaction().delete(name("shop/deleted")));
    };
    jobs(&mut store);
    let good = store.put("shop/pool", "20");
    store.put("shop/pool", "9999");
    jobs(&mut store);
    assert_eq!(store.reject(rollback("shop/", good)), gone("shop/deleted"));
    store.apply(&Command::RaiseFeatureLevel {
        by: LEADERSHIP,
        level: old_rules::UNDO,
    });
    store.verify();
    assert_eq!(store.run(rollback("shop/", good)).skipped, 2);
    assert_eq!(store.changed(), ["shop/pool=20"]);
    jobs(&mut store);
    store.run(transaction().purge(name("shop/kept")).purge(name("shop/deleted")));
    assert_eq!(store.run(rollback("shop/", good)).skipped, 2);
    assert_eq!(
        store.reject(transaction().rollback(name("shop/kept"), good)),
        gone("shop/kept")
    );
    store.verify();
}

#[test]
fn rollback_leaves_the_holders_of_a_semaphore_unchanged() {
    let mut store = Store::at_level(old_rules::UNDO);
    let holders = |text: &str| transaction().put_with_flags(name("shop/.lock"), value(text), SEMAPHORE_FLAGS);
    let before = store.run(holders("none")).revision;
    for number in 0..12 {
        store.run(holders(&number.to_string()));
        let outcome = store.run(rollback("shop/", before));
        assert_eq!((outcome.changed, outcome.skipped), (0, 1), "{number}");
    }
}

#[test]
fn deleted_keys_without_history_leave_a_limited_trace_that_affects_no_other_prefix() {
    let mut store = Store::at_level(old_rules::UNDO);
    store.run(transaction().set_history_depth(prefix("a"), Some(depth(0))));
    let good = store.put("b/k", "good");
    let first = churn(&mut store, "a", 6_000, 0);
    assert_eq!(store.state.keys().names(&scope("a"), None).count(), 0);
    assert_eq!(
        store.state.keys().last_change(&scope("a"), 5_000),
        Some(store.state.revision())
    );
    assert_eq!(
        (index(&store, "b/"), store.run(rollback("b/", first)).skipped),
        (good, 0)
    );
    // The key existed then, so the rollback may not delete it, even with another depth.
    store.run(put("a0-7/k", "again").set_history_depth(prefix("a"), None));
    let outcome = store.run(rollback("a", first));
    assert!(outcome.changed == 0 && outcome.skipped > 1, "{outcome:?}");
    assert_eq!(
        store.reject(transaction().rollback(name("a0-8/k"), first)),
        gone("a0-8/k")
    );
    store.verify();
}

#[test]
#[ignore = "long: limits"]
fn deletions_of_invented_prefixes_and_of_locks_end_no_other_undo() {
    for (start, flags) in [("a", 0), ("b/locks/", LOCK_FLAGS)] {
        let mut store = Store::at_level(old_rules::UNDO);
        let good = store.run(put("b/1", "1").put(name("b/2"), value("2"))).revision;
        store.run(transaction().delete(prefix("b/")));
        let first = churn(&mut store, start, DELETIONS_MAX + 20_000, flags);
        assert_eq!(store.state.keys().names(&scope(""), None).count(), DELETIONS_MAX);
        assert_eq!(store.run(rollback("b/1", first)).changed, 0);
        store.step(&rollback("b/", good), 0);
        assert_eq!(store.changed(), ["b/1=1", "b/2=2"]);
        store.verify();
    }
}

#[test]
#[ignore = "long: limits"]
fn prefix_that_has_lost_deletions_is_not_rolled_back() {
    let mut store = Store::at_level(old_rules::UNDO);
    let first = churn(&mut store, "a/", DELETIONS_MAX + 1_000, 0);
    assert_eq!(store.reject(rollback("a/0-", first)), gone("a/0-"));
    assert_eq!(store.state.preview_rollback(&scope(""), first), Err(gone("")));
    assert_eq!(store.text_at("a/0-7/k", first), "gone");
}

#[test]
fn history_of_invented_prefixes_and_namespaces_does_not_evict_a_larger_prefix() {
    let mut store = Store::at_level(old_rules::UNDO);
    let long = Value::new(vec![b'x'; VALUE_LEN_MAX]).unwrap();
    for flags in 0..3 {
        store.run(transaction().put_with_flags(name("b/k"), long.clone(), flags));
    }
    for number in 0..HISTORY_LEN_MAX / VALUE_LEN_MAX as u64 + 4 {
        let (empty, key) = if number < 70 {
            (transaction(), name(&format!("a{number}/k")))
        } else {
            (Transaction::new(format!("ci-{number}").parse().unwrap()), name("k"))
        };
        store.run(empty.clone().put(key.clone(), long.clone()));
        store.run(empty.delete(key));
    }
    assert!(store.state.keys().counts().history_bytes <= HISTORY_LEN_MAX);
    assert_eq!(store.versions("b/k").len(), 3);
}

#[test]
fn prefixes_share_a_limit_by_chance_only_below_level_4() {
    let refusals = [old_rules::KEYS, old_rules::UNDO].map(|level| {
        let mut store = Store::at_level(level);
        let set = |text: &str| transaction().set_history_depth(prefix(text), Some(depth(1)));
        for number in 0..DEPTH_RULES_PER_GROUP_MAX {
            store.run(set(&format!("full/{number}")));
        }
        (0..2_000).any(|number| store.clone().try_run(set(&format!("{number}/"))).is_err())
    });
    assert_eq!(refusals, [true, false]);
}

#[test]
fn preview_lists_the_changes_that_the_rollback_and_its_repetition_count() {
    let mut store = Store::at_level(old_rules::UNDO);
    let lease = store.lease(0);
    let good = store
        .run(put("shop/pool", "20").put(name("shop/same"), value("")))
        .revision;
    store.run(put("shop/pool", "50").put(name("shopping/host"), value("")));
    store.lock("shop/lock", lease);
    let expected = RollbackPreview {
        matched: 4,
        changed: 2,
        deleted: 1,
        skipped: 1,
        neighbours: 1,
        written_keys: vec![name("shop/pool")],
        deleted_keys: vec![name("shopping/host")],
        skipped_keys: vec![name("shop/lock")],
    };
    assert_eq!(store.state.preview_rollback(&scope("shop"), good), Ok(expected));
    assert_eq!(store.state.preview_rollback(&scope("sho"), good).unwrap().neighbours, 0);
    for _ in 0..2 {
        let outcome = transacted(store.apply(&keyed(rollback("shop", good), lease, 1))).unwrap();
        assert_eq!((outcome.changed, outcome.deleted, outcome.skipped), (2, Some(1), 1));
        store.verify();
    }
}

#[test]
fn rollback_of_a_prefix_keeps_values_without_history_from_level_4_on() {
    for (level, expected) in [(old_rules::KEYS, (1, 0)), (old_rules::UNDO, (0, 1))] {
        let mut store = Store::at_level(level);
        let before = store.put("a", "1");
        store.put("vault/new", "secret");
        let outcome = store.run(rollback("vault/", before));
        assert_eq!((outcome.changed, outcome.skipped), expected);
    }
}

#[test]
fn lock_on_a_configuration_does_not_hide_its_lost_version() {
    let mut store = Store::at_level(old_rules::UNDO);
    let lease = store.lease(0);
    let good = store.put("shop/pool", "good");
    for number in 0..12 {
        store.put("shop/pool", &number.to_string());
    }
    let token = store
        .run(transaction().acquire(name("shop/pool"), lease, None, true))
        .token;
    store.run(transaction().release(name("shop/pool"), lease, token));
    assert_eq!(store.reject(rollback("shop/", good)), gone("shop/pool"));
}

#[test]
fn preview_counts_the_neighbours_of_a_key() {
    let mut store = Store::at_level(old_rules::UNDO);
    let good = store.put("app", "1");
    store.run(put("app", "2").put(name("apple/a"), value("")));
    assert_eq!(store.state.preview_rollback(&scope("app"), good).unwrap().neighbours, 1);
}

#[test]
fn flood_over_many_prefixes_evicts_only_the_history_of_its_team() {
    let mut store = Store::at_level(old_rules::UNDO);
    let long = Value::new(vec![b'x'; VALUE_LEN_MAX]).unwrap();
    let replace = |store: &mut Store, key: &str| {
        store.run(transaction().put(name(key), long.clone()));
        store.run(transaction().delete(name(key)));
    };
    // Neither half of the flood is larger than the other team.
    for number in 0..42 {
        for start in ["a", "c", "b/"] {
            replace(&mut store, &format!("{start}{number}/k"));
        }
    }
    let limits = QuotaLimits {
        keys: Some(100),
        ..QuotaLimits::default()
    };
    store.apply(&set_key_rules("operator", &["key-write default/*"]));
    for boundary in [
        set_key_rules("ci", &["key-write default/a*", "key-write default/c*"]),
        set_key_rules("b", &["key-write default/b/*"]),
        Command::SetQuota("default/b*".parse().unwrap(), limits),
    ] {
        let mut store = store.clone();
        store.apply(&boundary);
        for key in ["b/x", "b/y", "a-more/k", "c-more/k"] {
            replace(&mut store, key);
        }
        assert!(store.state.keys().counts().history_bytes <= HISTORY_LEN_MAX);
        assert_eq!(store.versions("b/0/k").len(), 2, "{boundary:?}");
    }
}

#[test]
#[ignore = "long: limits"]
fn flood_over_many_prefixes_forgets_only_the_deletions_of_its_team() {
    let mut store = Store::at_level(old_rules::UNDO);
    store.apply(&set_key_rules("a", &["key-write default/a*"]));
    let good = churn(&mut store, "b/", DELETIONS_MAX / 10, 0);
    churn(&mut store, "a", DELETIONS_MAX, 0);
    assert!(store.state.keys().names(&scope(""), None).count() <= DELETIONS_MAX);
    assert_eq!(store.run(rollback("b/0-", good)).changed, 1_000);
    store.verify();
}

#[test]
fn teams_below_one_top_level_prefix_share_its_history_only_below_level_4() {
    let long = Value::new(vec![b'x'; VALUE_LEN_MAX]).unwrap();
    for (level, expected) in [(old_rules::KEYS, "gone"), (old_rules::UNDO, "1")] {
        let mut store = Store::at_level(level);
        let good = store.put("config/prod/b/k", "1");
        store.put("config/prod/b/k", "2");
        store.apply(&set_key_rules("a", &["key-write default/config/prod/a/*"]));
        store.apply(&set_key_rules("b", &["key-write default/config/prod/b/*"]));
        for number in 0..HISTORY_LEN_MAX / VALUE_LEN_MAX as u64 + 4 {
            let key = name(&format!("config/prod/a/{number}"));
            store.run(transaction().put(key.clone(), long.clone()));
            store.run(transaction().delete(key));
        }
        assert_eq!(store.versions("config/prod/a/0").len(), 1, "{level:?}");
        assert_eq!(store.text_at("config/prod/b/k", good), expected);
    }
}

#[test]
fn history_is_grouped_as_in_a_snapshot_after_each_change_of_the_teams() {
    let mut store = Store::new();
    let quota = |keys| {
        let limits = QuotaLimits {
            keys,
            ..QuotaLimits::default()
        };
        Command::SetQuota("default/c/b/*".parse().unwrap(), limits)
    };
    for change in [
        set_key_rules("a", &["key-write default/c/a/*"]),
        Command::RaiseFeatureLevel {
            by: LEADERSHIP,
            level: old_rules::UNDO,
        },
        set_key_rules("b", &["key-write default/c/a*", "key-write default/c/a/k"]),
        set_key_rules("w", &["key-write */c/a/*", "key-write def*/c*", "key-write */c"]),
        quota(Some(100)),
        set_key_rules("w", &["key-write d*/c/b/k", "key-write other*/c/a/*"]),
        set_key_rules("a", &["key-write default/c/b/*", "key-write default/c/"]),
        set_key_rules("a", &["key-write default/c/*"]),
        quota(None),
        set_key_rules("b", &["key-read default/c/a*"]),
    ] {
        for key in ["c", "c/", "c/a", "c/a/k", "c/a/k2", "c/ab", "c/b/k", "c/z"] {
            store.put(key, "1");
            store.run(transaction().delete(name(key)));
        }
        let before = store.state.keys().clone();
        store.apply(&change);
        assert_ne!(store.state.keys(), &before, "{change:?}");
        store.verify();
    }
}

#[test]
#[ignore = "long: limits"]
fn flood_below_a_shared_top_level_prefix_forgets_only_the_deletions_of_its_team() {
    let mut store = Store::at_level(old_rules::UNDO);
    let good = churn(&mut store, "config/b/", 1_000, 0);
    store.apply(&set_key_rules("a", &["key-write default/config/a/*"]));
    store.apply(&set_key_rules("b", &["key-write default/config/b/*"]));
    // So many that gaps are merged too.
    let first = churn(&mut store, "config/a/", DELETIONS_MAX + 6_000, 0);
    assert_eq!(store.text_at("config/a/0-7/k", first), "gone");
    assert_eq!(store.run(rollback("config/b/", first)).changed, 0);
    assert_eq!(store.run(rollback("config/b/", good)).changed, 1_000);
    store.verify();
}

#[test]
fn flood_across_namespaces_evicts_only_the_history_of_its_team() {
    let mut store = Store::at_level(old_rules::UNDO);
    let long = Value::new(vec![b'x'; VALUE_LEN_MAX]).unwrap();
    let replace = |store: &mut Store, namespace: &str, key: &str| {
        let empty = Transaction::new(namespace.parse().unwrap());
        store.run(empty.clone().put(name(key), long.clone()));
        store.run(empty.delete(name(key)));
    };
    for number in 0..20 {
        replace(&mut store, "default", &format!("config/b/{number}"));
    }
    replace(&mut store, "default", "config/a/k");
    for number in 0..105 {
        replace(&mut store, &format!("ci-{number}"), "config/a/k");
    }
    for patterns in [
        ["*/config/a/*", "*/config/b/*", "*/*"],
        ["*/config/a/*", "default/config/b/*", "*/config/*"],
        ["ci-*/config/*", "d*/config/*", "*/*"],
        ["ci-*/*", "default/*", "*/config/*"],
    ] {
        let mut store = store.clone();
        for (role, pattern) in ["a", "b", "operator"].into_iter().zip(patterns) {
            store.apply(&set_key_rules(role, &[&format!("key-write {pattern}")]));
        }
        for number in 105..109 {
            replace(&mut store, &format!("ci-{number}"), "config/a/k");
        }
        assert!(store.state.keys().counts().history_bytes <= HISTORY_LEN_MAX);
        assert_eq!(store.versions("config/b/0").len(), 2, "{patterns:?}");
    }
}

#[test]
#[ignore = "long: limits"]
fn flood_with_a_wildcard_namespace_forgets_only_the_deletions_of_its_team() {
    let mut store = Store::at_level(old_rules::UNDO);
    let good = churn(&mut store, "config/b/", 1_000, 0);
    store.apply(&set_key_rules("a", &["key-write */config/a/*"]));
    store.apply(&set_key_rules("b", &["key-write */config/b/*"]));
    let first = churn(&mut store, "config/a/", DELETIONS_MAX + 6_000, 0);
    assert_eq!(store.reject(rollback("config/", first)), gone("config/"));
    assert_eq!(store.run(rollback("config/b/", good)).changed, 1_000);
    store.verify();
}

#[test]
fn gap_outlasts_the_wildcard_rule_of_its_key() {
    let mut store = Store::at_level(old_rules::UNDO);
    store.apply(&set_key_rules("a", &["key-write */vault/a/*"]));
    let before = store.put("vault/a/k", "secret");
    let deleted = store.run(transaction().delete(name("vault/a/k"))).revision;
    store.apply(&set_key_rules("a", &["key-read */vault/a/*"]));
    assert_eq!(store.text_at("vault/a/k", before), "gone");
    for text in ["", "vault/", "vault/a/", "vault/a/k"] {
        assert_eq!(index(&store, text), deleted, "{text}");
        assert_eq!(store.run(rollback(text, before)).skipped, 1, "{text}");
    }
    store.verify();
}

#[test]
#[ignore = "long: limits"]
fn overfull_history_keeps_the_versions_of_another_team_from_level_4_on() {
    let long = Value::new(vec![b'x'; VALUE_LEN_MAX]).unwrap();
    for (level, expected) in [(old_rules::KEYS, Err(gone("b/9"))), (old_rules::UNDO, Ok(1))] {
        let mut store = Store::at_level(level);
        // These versions are dropped first, and use up the work of two entries.
        store.fill("a/small/", 10_000);
        let filled = store.state.revision();
        for _ in 0..2 {
            store.run(transaction().delete(prefix("a/small/")));
            store.run(rollback("a/small/", filled));
        }
        for (start, count) in [("a/large/", 300), ("b/", 40)] {
            for number in 0..count {
                store.run(transaction().put(name(&format!("{start}{number}")), long.clone()));
            }
        }
        let good = store.state.revision();
        store.run(transaction().delete(prefix("a/large/")));
        store.run(transaction().delete(prefix("b/")));
        store.run(transaction());
        assert!(store.state.keys().counts().history_bytes <= HISTORY_LEN_MAX);
        // The last key of the deletion.
        assert_eq!(store.try_run(rollback("b/9", good)).map(|it| it.changed), expected);
    }
}

#[test]
fn merged_gaps_of_many_small_teams_cover_no_neighbour() {
    let mut store = Store::at_level(old_rules::UNDO);
    // Each team has one gap, and together they are the heaviest branch at each fork.
    let mut keys = Vec::new();
    for team in 'a'..='i' {
        let rule = format!("key-write default/vault/zz/{team}/*");
        store.apply(&set_key_rules(&format!("team-{team}"), &[rule.as_str()]));
        keys.extend((team != 'e').then(|| format!("vault/zz/{team}/k")));
    }
    for first in ('a'..='z').rev() {
        for second in 'a'..='y' {
            keys.extend((0..8).map(|number| format!("vault/{first}{second}/{number}")));
        }
    }
    let mut written = Vec::new();
    for keys in keys.chunks(1_000) {
        let puts = keys
            .iter()
            .fold(transaction(), |all, key| all.put(name(key), value("")));
        written.push(store.run(puts).revision);
        store.run(transaction().delete(prefix("vault/")));
    }
    let last_change = store.state.keys().last_change(&scope("vault/"), 5_009);
    assert_eq!(last_change, Some(store.state.revision()), "the gaps are limited");
    let skipped = ["vault/zz/d/", "vault/zz/e/"].map(|text| store.run(rollback(text, written[0])).skipped);
    assert_eq!(skipped, [1, 0]);
    store.verify();
}
