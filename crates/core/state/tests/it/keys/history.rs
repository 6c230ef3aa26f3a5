//! Earlier versions, rollbacks and purges.

use quorate_model::{
    Revision,
    keys::{
        Value,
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
#[ignore = "long: limits"]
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
#[ignore = "long: limits"]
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
