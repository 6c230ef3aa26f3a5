//! The commands, outcomes and objects of keys, which were added with feature level 3.

use quorate_model::{
    LeaseId, Revision, StateHash,
    keys::{Requires, Transaction},
    old_rules,
};
use quorate_state::{
    Command, KeyRejection, KeyWrite, Limit, MutationOutcome, Outcome, Rejection, Sender, TransactionOutcome,
    snapshot::{Encoder, RaftMeta},
};

use crate::{
    keys::{
        acquire, depth, grant_strict, keyed, name, prefix, put, set_key_rules, set_store_size, transaction, value,
        write,
    },
    samples::{LEADERSHIP, Node, bearer, create_token, request_key, revoke, set_role},
};

/// The number of the kind of all objects of the store.
const KEYS: u8 = 21;

/// Sorted by action and pattern, and not by text.
const KEY_RULES: [&str; 3] = ["key-write default/*", "key-read shop/my key", "key-read */app/*"];

/// A transaction with all kinds of conditions and operations.
fn full_transaction() -> Transaction {
    let (revision, lease) = (Revision::new(300), LeaseId::new(301));
    Transaction::new("shop".parse().expect("valid"))
        .comment("für CI".parse().expect("valid"))
        .force()
        .require(name("a"), Requires::Absent)
        .require(name("b"), Requires::Exists)
        .require(name("c"), Requires::Revision(revision))
        .require(name("d"), Requires::Token(revision))
        .put_with_flags(name("a"), value("1"), u64::MAX)
        .delete(name("a"))
        .delete(prefix("a/"))
        .rollback(prefix(""), revision)
        .purge(name("a"))
        .acquire(name("a"), lease, None, false)
        .acquire(name("a"), lease, Some(value("1")), true)
        .release(name("a"), lease, revision)
        .break_lock(name("a"))
        .set_history_depth(prefix("a/"), Some(depth(100)))
        .set_history_depth(prefix("a/"), None)
}

pub(super) fn commands() -> Vec<Command> {
    vec![
        write(transaction()),
        Command::WriteKeys(Box::new(KeyWrite {
            transaction: full_transaction().into_parts(),
            key: Some(request_key(300, 5, 2)),
            step: Some(300),
            written_at_ms: 1_000,
        })),
        grant_strict(9, 60_000),
        set_store_size(2 << 30),
        set_key_rules("none", &[]),
        set_key_rules("all", &KEY_RULES),
    ]
}

pub(super) fn outcomes() -> Vec<Outcome> {
    let transacted = MutationOutcome::Transacted(TransactionOutcome {
        revision: Revision::new(300),
        changed: 5,
        skipped: 6,
        deleted: None,
        token: Revision::new(7),
        has_more: true,
    });
    let (key, lease, remaining_ms) = (|| "a".into(), LeaseId::new(300), 300);
    let of_keys = [
        KeyRejection::NotFound(key()),
        KeyRejection::ConditionFailed {
            index: 5,
            key: key(),
            current: Some(Revision::new(7)),
        },
        KeyRejection::Held { key: key(), lease },
        KeyRejection::Delayed {
            key: key(),
            remaining_ms,
        },
        KeyRejection::VersionGone(key()),
        KeyRejection::Full(1 << 20),
        KeyRejection::LockLost(key()),
        KeyRejection::Restored { remaining_ms },
    ];
    let limits = [
        Limit::Keys,
        Limit::KeysPerTransaction,
        Limit::ExaminedKeys,
        Limit::KeysPerLease,
        Limit::LockDelays,
        Limit::HistoryDepths,
        Limit::LocksPerGroup,
        Limit::HistoryDepthsPerGroup,
    ];
    let over = limits.map(|limit| Rejection::LimitExceeded { limit });
    let rejections = of_keys.into_iter().map(Rejection::Keys).chain(over);
    let mut outcomes = vec![Outcome::Mutated(transacted), Outcome::Batch(vec![Ok(transacted)])];
    outcomes.extend(rejections.map(Outcome::Rejected));
    outcomes
}

/// All objects but the pieces of long values.
pub(super) fn snapshot() -> Vec<bytes::Bytes> {
    let mut node = Node::at_level(old_rules::ACCESS);
    node.apply_stamped(300, &set_role("backup", &["cluster-read", "read */*"]));
    node.apply(&create_token(4, &["backup"], 0));
    node.apply(&Command::RaiseFeatureLevel {
        by: LEADERSHIP,
        level: old_rules::KEYS,
    });
    node.apply(&set_key_rules("all", &KEY_RULES));
    node.apply(&create_token(5, &["all"], 0));
    node.apply_from(bearer(5), &grant_strict(1, 500));
    node.apply(&grant_strict(2, 0));
    let (live, ended) = (LeaseId::new(7), LeaseId::new(8));
    let first = transaction().put_with_flags(name("a"), value("1"), u64::MAX);
    node.apply_from(bearer(5), &write(first.comment("why".parse().expect("valid"))));
    node.apply_from(Sender::Administrator, &write(transaction().delete(name("a"))));
    for command in [
        keyed(put("a", "2").put(name("b"), value("3")), live, 1),
        keyed(put("a", "4").require(name("a"), Requires::Absent), live, 2),
        write(transaction().delete(name("b"))),
        write(acquire("a", live).acquire(name("c"), live, None, false)),
        write(acquire("d", ended)),
        revoke(ended.get()),
        write(transaction().set_history_depth(prefix("a/"), Some(depth(3)))),
        set_store_size(1 << 20),
    ] {
        node.apply(&command);
    }
    Encoder::new(&node.state, RaftMeta::default())
        .expect("no membership")
        .collect()
}

/// The golden file would be too long, so this compares the hash, which covers the bytes of all objects.
#[test]
fn long_value_is_stored_in_pieces_of_16_kib() {
    let mut node = Node::at_level(old_rules::KEYS);
    let before = node.state.hash();
    node.apply(&write(put(
        "a",
        &format!("{}{}z", "x".repeat(1 << 14), "y".repeat(1 << 14)),
    )));
    let piece = |byte| [&[KEYS, 2, 251, 0, 0x40][..], &vec![byte; 1 << 14]].concat();
    // The key; the latest version since revision 2; the stamp; the end of the value, the flags, the creation, no
    // holder and no acquisitions.
    let rest = [0, 2, 2, 1, 251, 0xE8, 3, 0, 0, 1, 1, b'z', 0, 2, 0, 0];
    let version = [&[KEYS, 3][..], b"\x07default\x01a", &rest].concat();
    let hashes = [piece(b'x'), piece(b'y'), version].map(|object| xxhash_rust::xxh3::xxh3_128(&object));
    assert_eq!(node.state.hash(), hashes.into_iter().fold(before, StateHash::plus));
}
