//! Random commands on a few keys. Small numbers in them are placeholders, which the naive model resolves.

use proptest::{collection, option, prelude::*, sample::select};
use quorate_model::{
    LeaseId, Revision,
    keys::{KeyName, KeyPrefix, KeyRange, Operation, Requires, TransactionParts, Value},
};
use quorate_state::{Command, KeyWrite};

use super::{depth, grant_strict, key_write, lapse, name, prefix, set_key_rules, set_store_size, transaction, value};
use crate::samples::{request_key, revoke};

pub(super) const NAMES: [&str; 5] = ["a", "a/1", "a/2", "b", "vault/k"];

/// A command, and the milliseconds that pass before it.
pub(super) type Step = (u64, Command);

fn any_name() -> impl Strategy<Value = KeyName> {
    select(NAMES.to_vec()).prop_map(name)
}

fn any_prefix() -> impl Strategy<Value = KeyPrefix> {
    select(vec!["", "a", "a/", "vault/"]).prop_map(prefix)
}

fn any_value() -> impl Strategy<Value = Value> {
    select(vec!["", "1", "2"]).prop_map(value)
}

fn range() -> impl Strategy<Value = KeyRange> {
    prop_oneof![
        any_name().prop_map(KeyRange::Key),
        any_prefix().prop_map(KeyRange::Prefix)
    ]
}

/// Stands for one of the leases that were granted last.
fn lease() -> impl Strategy<Value = LeaseId> {
    select(vec![0, 0, 0, 1, 1, 2]).prop_map(LeaseId::new)
}

/// 0 stands for the current revision or token of the key.
fn revision() -> impl Strategy<Value = Revision> {
    select(vec![0, 0, 0, 0, 6]).prop_map(Revision::new)
}

fn condition() -> impl Strategy<Value = (KeyName, Requires)> {
    let required = prop_oneof![
        Just(Requires::Absent),
        Just(Requires::Exists),
        revision().prop_map(Requires::Revision),
        revision().prop_map(Requires::Token),
        revision().prop_map(Requires::Token),
    ];
    (any_name(), required)
}

fn operation() -> BoxedStrategy<Operation> {
    let acquisition = (any_name(), lease(), option::of(any_value()), any::<bool>());
    let any_depth = option::of((0..3_u32).prop_map(depth));
    prop_oneof![
        8 => (any_name(), any_value(), 0..2_u64).prop_map(|(name, value, flags)| Operation::Put { name, value, flags }),
        2 => range().prop_map(Operation::Delete),
        // The number is that of the entries since the revision.
        4 => (range(), (0..12_u64).prop_map(Revision::new)).prop_map(|(range, to)| Operation::Rollback { range, to }),
        2 => range().prop_map(Operation::Purge),
        8 => acquisition.prop_map(|(name, lease, value, keep)| Operation::Acquire { name, lease, value, keep }),
        3 => (any_name(), lease(), revision()).prop_map(|(name, lease, token)| Operation::Release { name, lease, token }),
        1 => any_name().prop_map(Operation::Break),
        2 => (any_prefix(), any_depth).prop_map(|(prefix, depth)| Operation::SetHistoryDepth { prefix, depth }),
    ]
    .boxed()
}

fn any_write() -> impl Strategy<Value = KeyWrite> {
    let conditions = prop_oneof![5 => Just(Vec::new()), 1 => collection::vec(condition(), 1..3)];
    let operations = prop_oneof![collection::vec(operation(), 1), collection::vec(operation(), 0..5)];
    (conditions, operations, prop::bool::weighted(0.2)).prop_map(|(conditions, operations, force)| KeyWrite {
        transaction: TransactionParts {
            conditions,
            operations,
            force,
            ..TransactionParts::default()
        },
        ..key_write(transaction())
    })
}

pub(super) fn steps() -> impl Strategy<Value = Vec<Step>> {
    let command = prop_oneof![
        24 => any_write().prop_map(super::command),
        5 => select(vec![0, 500, 20_000]).prop_map(|lock_delay_ms| grant_strict(1, lock_delay_ms)),
        2 => lease().prop_map(lapse),
        2 => lease().prop_map(|lease| revoke(lease.get())),
    ];
    let pause_ms = select(vec![0, 0, 0, 1, 499, 500, 10_000]);
    collection::vec((pause_ms, command.boxed()), 20..60).prop_map(|mut steps| {
        steps.insert(0, (0, grant_strict(1, 0)));
        steps
    })
}

/// Commands of keys and all others, for the tests of decoders.
pub(crate) fn command_of_any_kind() -> impl Strategy<Value = Command> {
    let key = option::of((1..20_u64).prop_map(|lease| request_key(lease, 1, 1)));
    let write = (any_write(), key, option::of(any::<u32>()));
    prop_oneof![
        12 => crate::arbitrary::command().boxed(),
        5 => write.prop_map(|(write, key, step)| super::command(KeyWrite { key, step, ..write })),
        4 => super::consul::model::command().boxed(),
        1 => (1..3_u64, 0..60_000_u64).prop_map(|(incarnation, delay_ms)| grant_strict(incarnation, delay_ms)),
        1 => (1..2_048_u64).prop_map(|mib| set_store_size(mib << 20)),
        1 => Just(set_key_rules("a", &["key-read */*", "key-write default/a"])),
    ]
}
