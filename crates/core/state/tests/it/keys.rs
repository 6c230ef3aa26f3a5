//! Keys: transactions, their history, locks, access and limits.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
pub(crate) mod arbitrary;
pub(crate) mod consul;
mod history;
mod limits;
mod locks;
mod naive;
pub(crate) mod properties;
mod steps;
mod tokens;
mod transactions;
mod undo;

use std::sync::Arc;

use quorate_model::{
    FeatureLevel, LeaseId, LogTime, NamespaceName, RemoveAfter, Revision, RuleKind,
    keys::{HistoryDepth, Key, KeyEntry, KeyName, KeyPrefix, KeyVersion, LockDelay, Transaction, Value},
    old_rules,
};
use quorate_state::{
    Command, EntryPosition, KeyWrite, LeaseGrant, MutationOutcome, Outcome, Rejection, State, TransactionOutcome,
};

use crate::samples::{self, Node, position, request_key, role, snapshot_round_trip, ttl};

/// The TTL of all strict leases, and the delay of the keys that are taken from one.
const TTL_MS: u64 = 10_000;
const TAKEN_DELAY_MS: u64 = 10_500;

pub(crate) fn name(text: &str) -> KeyName {
    text.parse().unwrap()
}

pub(crate) fn prefix(text: &str) -> KeyPrefix {
    text.parse().unwrap()
}

pub(crate) fn value(text: &str) -> Value {
    text.parse().unwrap()
}

pub(crate) fn depth(versions: u32) -> HistoryDepth {
    versions.try_into().unwrap()
}

fn key(text: &str) -> Key {
    Key::new(NamespaceName::default(), name(text))
}

pub(crate) fn transaction() -> Transaction {
    Transaction::new(NamespaceName::default())
}

pub(crate) fn put(key: &str, text: &str) -> Transaction {
    transaction().put(name(key), value(text))
}

/// Acquires a key, which is ephemeral unless it exists.
pub(crate) fn acquire(key: &str, lease: LeaseId) -> Transaction {
    transaction().acquire(name(key), lease, None, false)
}

fn key_write(transaction: Transaction) -> KeyWrite {
    KeyWrite {
        transaction: transaction.into_parts(),
        key: None,
        step: None,
        written_at_ms: 1_000,
    }
}

fn command(write: KeyWrite) -> Command {
    Command::WriteKeys(Box::new(write))
}

pub(crate) fn write(transaction: Transaction) -> Command {
    command(key_write(transaction))
}

/// A write with a request key, which acknowledges nothing.
pub(crate) fn keyed(transaction: Transaction, lease: LeaseId, sequence: u64) -> Command {
    command(KeyWrite {
        key: Some(request_key(lease.get(), sequence, 1)),
        ..key_write(transaction)
    })
}

/// Grants a strict lease to an incarnation of the owner `locker`.
pub(crate) fn grant_strict(incarnation: u64, lock_delay_ms: u64) -> Command {
    let grant = LeaseGrant {
        owner: Some("locker".parse().unwrap()),
        incarnation: incarnation.try_into().unwrap(),
        ttl: ttl(TTL_MS),
        remove_after: RemoveAfter::default_for(ttl(TTL_MS)),
        granted_at_ms: 1_000,
    };
    Command::GrantStrictLease(grant, LockDelay::from_ms(lock_delay_ms).unwrap())
}

pub(crate) fn set_store_size(bytes: u64) -> Command {
    Command::SetStoreSize(bytes.try_into().unwrap())
}

/// Sets a role that has only rules for keys.
pub(crate) fn set_key_rules(name: &str, rules: &[&str]) -> Command {
    let rules = rules.iter().map(|rule| rule.parse().unwrap());
    let role = role(name, &[]).with_rules(RuleKind::Keys, rules.collect()).unwrap();
    Command::SetRole { role }
}

fn lapse(lease: LeaseId) -> Command {
    samples::lapse(&[(lease.get(), lease.get())])
}

fn transacted(outcome: Outcome) -> Result<TransactionOutcome, Rejection> {
    if let Outcome::Rejected(rejection) = outcome {
        return Err(rejection);
    }
    let Outcome::Mutated(MutationOutcome::Transacted(outcome)) = outcome else {
        panic!("not the outcome of a transaction: {outcome:?}");
    };
    Ok(outcome)
}

fn text_of(entry: &KeyEntry) -> &str {
    std::str::from_utf8(&entry.value).unwrap()
}

/// A change or a version as `KEY=VALUE`, or as `-KEY` for a deletion.
fn describe(version: &KeyVersion) -> String {
    match version {
        KeyVersion::Put(entry) => format!("{}={}", entry.key.name, text_of(entry)),
        KeyVersion::Deleted(deletion) => format!("-{}", deletion.key.name),
    }
}

/// A state at the level of keys, to which encoded commands are applied.
#[derive(Debug, Clone)]
struct Store {
    state: State,
    /// The timestamp of the next entries.
    now_ms: u64,
    /// The changes of the last entry.
    changes: Vec<KeyVersion>,
}

impl Store {
    fn new() -> Self {
        Self {
            state: Node::at_level(old_rules::KEYS).state,
            now_ms: 0,
            changes: Vec::new(),
        }
    }

    fn at_level(level: FeatureLevel) -> Self {
        Self {
            state: Node::at_level(level).state,
            ..Self::new()
        }
    }

    fn apply(&mut self, command: &Command) -> Outcome {
        let at = EntryPosition {
            time: LogTime::from_ms(self.now_ms),
            ..position(self.state.applied().get() + 1)
        };
        let (outcome, _, changes) = self.state.apply_with_changes(at, &command.encode().unwrap()).unwrap();
        self.changes = changes.versions;
        outcome
    }

    fn try_run(&mut self, transaction: Transaction) -> Result<TransactionOutcome, Rejection> {
        transacted(self.apply(&write(transaction)))
    }

    #[track_caller]
    fn run(&mut self, transaction: Transaction) -> TransactionOutcome {
        self.try_run(transaction).unwrap()
    }

    /// Runs a step of a transaction.
    #[track_caller]
    fn step(&mut self, transaction: &Transaction, step: u32) -> TransactionOutcome {
        let write = KeyWrite {
            step: Some(step),
            ..key_write(transaction.clone())
        };
        transacted(self.apply(&command(write))).unwrap()
    }

    /// Returns the rejection of a transaction, and checks that it changes nothing.
    #[track_caller]
    fn reject(&mut self, transaction: Transaction) -> Rejection {
        // Any transaction moves the log time, and removes past delays.
        self.run(self::transaction());
        let before = self.state.hash();
        let rejection = self.try_run(transaction).unwrap_err();
        assert_eq!((self.state.hash(), self.changes.len()), (before, 0), "{rejection}");
        rejection
    }

    #[track_caller]
    fn put(&mut self, key: &str, text: &str) -> Revision {
        self.run(put(key, text)).revision
    }

    /// Creates keys with a prefix and a number.
    fn fill(&mut self, prefix: &str, count: usize) {
        let names: Vec<_> = (0..count).map(|number| name(&format!("{prefix}{number:06}"))).collect();
        for names in names.chunks(1_000) {
            self.run(
                names
                    .iter()
                    .fold(transaction(), |all, name| all.put(name.clone(), value("v"))),
            );
        }
    }

    /// Grants a strict lease.
    fn lease(&mut self, lock_delay_ms: u64) -> LeaseId {
        let outcome = self.apply(&grant_strict(self.state.revision().get(), lock_delay_ms));
        let Outcome::LeaseGranted { id, .. } = outcome else {
            panic!("no lease: {outcome:?}");
        };
        id
    }

    /// Returns the fencing token.
    #[track_caller]
    fn lock(&mut self, key: &str, lease: LeaseId) -> Revision {
        self.run(acquire(key, lease)).token
    }

    fn entry(&self, name: &str) -> Option<Arc<KeyEntry>> {
        self.state.keys().entry(&key(name))
    }

    fn text(&self, name: &str) -> Option<&str> {
        Some(str::from_utf8(self.state.keys().get(&key(name))?.value()).unwrap())
    }

    fn holder(&self, name: &str) -> Option<LeaseId> {
        Some(self.entry(name)?.holder?.lease)
    }

    fn changed(&self) -> Vec<String> {
        self.changes.iter().map(describe).collect()
    }

    /// The versions of a key, the newest first.
    fn versions(&self, name: &str) -> Vec<String> {
        self.state.keys().versions(&key(name)).iter().map(describe).collect()
    }

    /// Checks the hash, and that a snapshot restores all indexes and counts.
    #[track_caller]
    fn verify(&self) {
        assert_eq!(self.state.hash(), self.state.recomputed_hash());
        let is_same = snapshot_round_trip(&self.state) == self.state;
        assert!(is_same, "the snapshot of revision {} differs", self.state.revision());
    }
}
