//! Golden files of the commands for keys and locks.

use quorate_model::{
    LeaseId, NamespaceName, Revision, TokenId,
    keys::{Author, Deletion, HistoryDepth, Key, KeyHolder, KeyPrefix, KeyScope, Stamp},
};

use super::{super::tests::*, watch::EventView, *};

fn entry(name: &str, value: &[u8], revision: u64) -> KeyEntry {
    let author = Author::Token(TokenId::from_random(10));
    let comment = "for the sale".parse().unwrap();
    let stamp = Stamp::new(Revision::new(revision), Some(1_760_000_000_000), Some(author), comment);
    let key = Key::new(NamespaceName::default(), name.parse().unwrap());
    KeyEntry::new(key, Value::new(value.to_vec()).unwrap(), stamp)
}

fn lock() -> Arc<KeyEntry> {
    let mut entry = entry("shop/leader", b"10.0.1.7:8080", 41);
    entry.holder = Some(KeyHolder::new(LeaseId::new(40), Revision::new(41), true));
    Arc::new(entry)
}

fn deletion(revision: u64) -> KeyVersion {
    let KeyEntry { key, stamp, .. } = entry("shop/pool", b"", revision);
    KeyVersion::Deleted(Arc::new(Deletion { key, stamp }))
}

#[test]
fn reads_print_keys_versions_and_locks() {
    let mut binary = entry("shop/logo", b"\xFF\x1B[2J", 30);
    binary.flags = u64::MAX;
    let binary = Arc::new(binary);
    check("key-get", &KeyView::from(&response(Arc::clone(&binary))));
    let long = Arc::new(entry("shop/two\nlines", "é\n".repeat(21).as_bytes(), 31));
    let header = response(()).header;
    let with_values = KeysView::of_keys(&header, &[(binary, 5), (long, 63)], true);
    check("key-list-values", &with_values);
    let keys = KeysView::of_keys(&header, &[(Arc::new(entry("shop/pool", b"", 32)), 2)], false);
    check("key-list", &keys);
    check_width(&keys);
    let mut abandoned = entry("shop/job", b"", 46);
    let holder = KeyHolder::new(LeaseId::new(45), Revision::new(46), false);
    abandoned.holder = Some(holder.of_session(7.try_into().unwrap(), true));
    let locks = KeysView::of_locks(&response(vec![Arc::new(abandoned), lock()]));
    check("lock-list", &locks);
    check_width(&locks);
    let versions = vec![deletion(33), KeyVersion::Put(Arc::new(entry("shop/pool", b"20", 32)))];
    let versions = VersionsView::from(&response(versions));
    check("key-history", &versions);
    check_width(&versions);
}

#[test]
fn diff_prints_changed_created_and_deleted_keys() {
    let old = [
        ("a", &b"1\n2\n"[..]),
        ("binary", b"\0"),
        ("deleted", b"1"),
        ("same", b"1"),
    ];
    let new = [
        ("a", &b"1\n3\n"[..]),
        ("binary", b"\0\0"),
        ("created", b""),
        ("same", b"1"),
    ];
    let old = old.map(|(name, value)| Arc::new(entry(name, value, 30)));
    let new = new.map(|(name, value)| Arc::new(entry(name, value, 40)));
    check("key-diff", &DiffView::new(&old, &response(new.to_vec())));
}

#[test]
fn writes_and_the_store_print_their_counts() {
    let header = || HeaderView::from(&response(()).header);
    let written = KeysWrittenView {
        header: header(),
        revision: 42,
        changed: 3,
        skipped: 1,
        token: 0,
        propagation: None,
        deleted: Some(2),
        change: KeyChange::RolledBack,
    };
    check("key-rollback", &written);
    let scope = KeyScope::new(NamespaceName::default(), "shop/".parse::<KeyPrefix>().unwrap());
    let store = KeyStoreView {
        prefixes: None,
        header: header(),
        keys: 12,
        locks: 1,
        bytes: 2_048,
        max_bytes: 256 << 20,
        versions: 30,
        history_bytes: 12_000,
        depths: vec![(&(scope, HistoryDepth::NONE)).into()],
    };
    check("key-store", &store);
}

#[test]
fn watch_prints_a_line_for_each_key() {
    let event = |revision, reason, entries| {
        Some(EventView {
            epoch: 1,
            revision,
            reason,
            entries,
        })
    };
    let (reset, batch) = (event(42, "new", vec![(&lock()).into()]), None);
    check("key-watch-reset", &KeyWatchView { reset, batch });
    let changes = [deletion(43), KeyVersion::Put(Arc::new(entry("shop/size", b"", 43)))];
    let (reset, batch) = (None, event(43, "", changes.iter().map(EntryView::from).collect()));
    check("key-watch-batch", &KeyWatchView { reset, batch });
}
