//! Earlier versions, rollbacks and purges.

use quorate_model::{
    Revision,
    keys::{
        Requires, Value,
        limits::{DELETIONS_MAX, HISTORY_LEN_MAX, VALUE_LEN_MAX},
    },
};
use quorate_state::{KeyRejection, PastVersion, Rejection};

use super::{Store, depth, key, name, prefix, put, text_of, transaction, value};

impl Store {
    /// The value of a key at a revision, or the reason why there is none.
    pub(super) fn text_at(&self, name: &str, revision: Revision) -> &str {
        match self.state.keys().get_at(&key(name), revision) {
            PastVersion::Known(None) => "absent",
            PastVersion::Known(Some(entry)) => text_of(&entry).to_owned().leak(),
            PastVersion::Held(_) => "held",
            PastVersion::Gone => "gone",
        }
    }

    /// Writes a key more often than any test keeps it, and returns the number of its earlier versions.
    fn depth_of(&mut self, name: &str) -> usize {
        for number in 0..15 {
            self.put(name, &number.to_string());
        }
        self.versions(name).len() - 1
    }
}

pub(super) fn gone(name: &str) -> Rejection {
    KeyRejection::VersionGone(name.into()).into()
}

#[test]
fn key_keeps_ten_earlier_versions_including_deletions() {
    let mut store = Store::new();
    let before = store.state.revision();
    let revisions: Vec<_> = (0..10).map(|number| store.put("a", &number.to_string())).collect();
    let deleted = store.run(transaction().delete(name("a"))).revision;
    assert_eq!(store.text_at("a", revisions[0]), "0");
    let created = store.put("a", "new");
    assert_eq!(store.versions("a")[..3], ["a=new", "-a", "a=9"]);
    assert_eq!(store.versions("a").len(), 11);
    let found = [before, revisions[0], revisions[1], deleted, created].map(|at| store.text_at("a", at));
    assert_eq!(found, ["absent", "gone", "1", "absent", "new"]);
    assert_eq!(store.entry("a").unwrap().create_revision, created);
}

#[test]
fn longest_prefix_sets_the_depth() {
    let mut store = Store::new();
    for (text, versions) in [("", 5), ("a/", 2), ("a/b/", 12), ("c", 0)] {
        let outcome = store.run(transaction().set_history_depth(prefix(text), Some(depth(versions))));
        assert_eq!(outcome.changed, 1);
    }
    assert_eq!(
        ["x", "a/x", "a/b/x", "cx"].map(|key| store.depth_of(key)),
        [5, 2, 12, 0]
    );
    store.run(transaction().set_history_depth(prefix("a/b/"), None));
    assert_eq!(store.versions("a/b/x").len(), 13, "until its next change");
    assert_eq!(store.depth_of("a/b/x"), 2);
    store.verify();
}

#[test]
fn vault_has_no_history_unless_its_own_prefix_sets_one() {
    let mut store = Store::new();
    store.run(transaction().set_history_depth(prefix("v"), Some(depth(5))));
    assert_eq!(["vault/keyring", "vault"].map(|key| store.depth_of(key)), [0, 5]);
    store.run(transaction().delete(name("vault/keyring")));
    assert_eq!(store.versions("vault/keyring"), ["-vault/keyring"]);
    store.run(transaction().set_history_depth(prefix("vault/"), Some(depth(3))));
    assert_eq!(store.depth_of("vault/keyring"), 3);
}

#[test]
fn rollback_undoes_a_recursive_deletion_with_new_versions() {
    let mut store = Store::new();
    store.run(put("a/1", "1").put_with_flags(name("a/2"), value("2"), 7));
    store.run(put("a/same", "3").put(name("a/early"), value("4")));
    let wanted = store.run(put("b", "1").delete(name("a/early"))).revision;
    store.run(transaction().delete(prefix("a/")));
    store.run(
        put("a/new", "5")
            .put(name("a/same"), value("3"))
            .put(name("b"), value("2")),
    );

    let outcome = store.run(transaction().rollback(prefix("a/"), wanted));
    assert_eq!(store.changed(), ["a/1=1", "a/2=2", "-a/new"]);
    let entry = store.entry("a/2").unwrap();
    assert_eq!((entry.flags, entry.revision()), (7, outcome.revision));
    assert_eq!(store.versions("a/1"), ["a/1=1", "-a/1", "a/1=1"]);
    assert_eq!(store.run(transaction().rollback(prefix("a/"), wanted)).changed, 0);
}

#[test]
fn rollback_to_the_first_version_restores_it() {
    let mut store = Store::new();
    let first = store.put("a", "1");
    store.run(put("a", "2").put(name("ab"), value("2")));
    store.run(transaction().rollback(name("a"), first));
    assert_eq!(store.changed(), ["a=1"]);
}

#[test]
fn rollback_is_rejected_if_a_version_is_gone_or_the_revision_is_not_reached() {
    let mut store = Store::new();
    let first = store.run(put("a", "1").put(name("vault/b"), value("1"))).revision;
    store.run(put("a", "2").put(name("vault/b"), value("2")));
    assert_eq!(
        store.reject(transaction().rollback(name("vault/b"), first)),
        gone("vault/b")
    );
    store.run(transaction().purge(name("a")));
    assert_eq!(store.reject(transaction().rollback(prefix(""), first)), gone("a"));
    let future = store.reject(transaction().rollback(name("a"), Revision::new(u64::MAX)));
    assert!(matches!(future, Rejection::Invalid { .. }), "{future}");
}

#[test]
fn rollback_of_a_prefix_skips_changed_and_deleted_keys_without_history() {
    let mut store = Store::new();
    store.run(put("vault/changed", "1").put(name("vault/deleted"), value("1")));
    let first = store.put("a", "1");
    store.run(transaction().delete(prefix("")).put(name("vault/changed"), value("2")));
    let outcome = store.run(transaction().rollback(prefix(""), first));
    assert_eq!((store.changed(), outcome.skipped), (vec!["a=1".to_owned()], 2));
}

#[test]
fn rollback_skips_held_keys() {
    let mut store = Store::new();
    let lease = store.lease(0);
    let first = store.run(put("a", "1").put(name("b"), value("1"))).revision;
    store.run(put("a", "2").put(name("b"), value("2")));
    store.lock("b", lease);
    store.lock("c", lease);
    let outcome = store.run(transaction().rollback(prefix(""), first).force());
    assert_eq!((store.changed(), outcome.skipped), (vec!["a=1".to_owned()], 2));
    assert_eq!(["b", "c"].map(|key| store.holder(key)), [Some(lease); 2]);
}

#[test]
fn locks_do_not_prevent_the_rollback_of_a_recursive_deletion() {
    let mut store = Store::new();
    let lease = store.lease(0);
    store.run(put("a/config", "1").put(name("a/locked"), value("2")));
    store.lock("a/locked", lease);
    store.lock("a/ephemeral", lease);
    for text in ["3", "4"] {
        store.run(transaction().acquire(name("a/kept"), lease, Some(value(text)), true));
    }
    let wanted = store.state.revision();
    store.run(transaction().delete(prefix("a/")));
    store.run(transaction().rollback(prefix("a/"), wanted));
    assert_eq!(store.changed(), ["a/config=1", "a/locked=2"]);
    assert_eq!(store.state.keys().counts().locks, 0);
}

#[test]
fn versions_of_a_held_key_are_not_kept() {
    let mut store = Store::new();
    let lease = store.lease(0);
    let free = store.put("a", "1");
    let token = store.lock("a", lease);
    for text in ["2", "3"] {
        store.run(put("a", text).require(name("a"), Requires::Token(token)));
    }
    store.run(transaction().release(name("a"), lease, token));
    assert_eq!(store.versions("a"), ["a=3", "a=1"]);
    assert_eq!([free, token].map(|at| store.text_at("a", at)), ["1", "held"]);
}

#[test]
fn purge_erases_earlier_versions_including_those_of_its_transaction() {
    let mut store = Store::new();
    let all = |text| {
        put("a/1", text)
            .put(name("a/2"), value(text))
            .put(name("b"), value(text))
    };
    let first = store.run(all("secret")).revision;
    store.run(all("other secret"));
    let outcome = store.run(put("a/1", "public").purge(prefix("a/")).delete(name("a/2")));
    assert_eq!(outcome.changed, 2 + 4);
    assert_eq!(
        [store.versions("a/1"), store.versions("a/2")],
        [["a/1=public"], ["-a/2"]]
    );
    assert_eq!(
        ["a/1", "a/2", "b"].map(|key| store.text_at(key, first)),
        ["gone", "gone", "secret"]
    );
    store.verify();
}

#[test]
fn history_over_its_budget_drops_the_versions_of_the_largest_prefix_that_were_replaced_first() {
    let mut store = Store::new();
    let other = store.put("other/a", "1");
    store.put("other/a", "2");
    let oldest = store.put("long/late", "1");
    let early = store.put("long/early", "1");
    store.put("long/early", "2");
    store.run(transaction().set_history_depth(prefix("long/"), Some(depth(100))));
    let count = HISTORY_LEN_MAX / VALUE_LEN_MAX as u64;
    let long = Value::new(vec![0; VALUE_LEN_MAX]).unwrap();
    for flags in 0..count + 4 {
        if flags == count / 2 {
            store.put("long/late", "2");
        }
        store.run(transaction().put_with_flags(name(&format!("long/{}", flags % 2)), long.clone(), flags));
        assert!(store.state.keys().counts().history_bytes <= HISTORY_LEN_MAX);
    }
    assert_eq!(store.state.keys().counts().versions as u64, count + 1);
    assert_eq!(store.text_at("other/a", other), "1");
    assert_eq!(store.text_at("long/early", early), "gone");
    assert_eq!(store.text_at("long/late", oldest), "1");
}

#[test]
#[ignore = "long: routes"]
fn deletion_of_a_large_store_leaves_the_history_below_twice_its_budget() {
    let mut store = Store::new();
    // These are dropped first, and use up the work of the entry.
    store.fill("long/small/", 10_000);
    let filled = store.state.revision();
    store.run(transaction().delete(prefix("long/small/")));
    store.run(transaction().rollback(prefix("long/small/"), filled));
    let long = Value::new(vec![0; VALUE_LEN_MAX]).unwrap();
    for number in 0..300 {
        store.run(transaction().put(name(&format!("long/large/{number}")), long.clone()));
    }
    store.run(transaction().delete(prefix("long/large/")));
    let bytes = store.state.keys().counts().history_bytes;
    assert!(bytes <= 2 * HISTORY_LEN_MAX + (1 << 20), "{bytes} bytes");
    store.run(transaction());
    assert!(store.state.keys().counts().history_bytes <= HISTORY_LEN_MAX);
}

#[test]
#[ignore = "long: routes"]
fn forgotten_deletion_prevents_rollbacks_to_earlier_revisions() {
    let mut store = Store::new();
    store.run(transaction().set_history_depth(prefix("many/"), Some(depth(0))));
    let before = store.run(put("a/1", "1").put(name("b"), value("1"))).revision;
    let deleted = store.run(put("b", "2").delete(name("a/1"))).revision;
    for batch in 0..DELETIONS_MAX / 1_000 {
        assert_eq!(store.text_at("a/1", before), "1", "after {batch} batches");
        store.fill(&format!("many/{batch}/"), 1_000);
        store.run(transaction().delete(prefix("many/")));
    }
    assert_eq!(store.versions("a/1"), [""; 0]);
    assert_eq!([before, deleted].map(|at| store.text_at("a/1", at)), ["gone", "absent"]);
    assert_eq!(store.reject(transaction().rollback(prefix("a/"), before)), gone("a/"));
    assert_eq!(store.reject(transaction().rollback(name("a/1"), before)), gone("a/1"));
    assert_eq!(store.run(transaction().rollback(prefix("a/"), deleted)).changed, 0);
    store.run(transaction().rollback(name("b"), before));
    assert_eq!(store.changed(), ["b=1"]);
    store.verify();
}
