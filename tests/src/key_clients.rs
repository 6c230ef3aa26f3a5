//! Clients of keys and locks, which check what they observe. These are errors:
//!
//! - the history of a counter is not linearizable;
//! - a read or an event shows a part of a transaction;
//! - a watcher loses an event, or receives it twice;
//! - two holders rely on a lock at the same time;
//! - a holder has no higher fencing token than an earlier one, or writes with its token after a later one.
//!
//! Each write of the counter has a condition on the version before it, so the values give the only possible order. The
//! history is linearizable if each value has one writer, no refused value is visible, and no read is behind an
//! operation that had ended when the read began.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::{join_all, select};
use quorate_client::{
    Client, Reason,
    keys::{Keys, Lock, LockOptions},
};
use quorate_model::{
    NamespaceName, Revision,
    keys::{KeyEntry, KeyName, KeyPrefix, KeySelection, KeyVersion, Requires},
};
use tokio::time::sleep;

/// The pause between two steps of a client.
const INTERVAL: Duration = Duration::from_millis(200);

/// The steps for which a holder keeps the lock before it releases it.
const HOLDING_STEPS: u32 = 4;

/// Every so many acquisitions, the lock is broken instead of released.
const BROKEN_EVERY: u64 = 4;

/// The TTL of the leases that hold the lock.
const TTL: Duration = Duration::from_secs(2);

/// The counter is stored twice, as the value of these keys. Their flags identify the transaction.
const COUNTER_KEYS: [&str; 2] = ["counter/a", "counter/b"];

/// The observations of the clients. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct KeyClients(Arc<Mutex<Observations>>);

#[derive(Debug, Default)]
struct Observations {
    /// The highest value of the counter that an ended operation proves.
    proven: u64,
    /// The number of transactions that were sent.
    sent: u64,
    /// The transaction that wrote each value.
    writers: BTreeMap<u64, u64>,
    refused: BTreeSet<u64>,
    events: u64,
    acquisitions: u64,
    /// The token of the latest holder.
    token: Revision,
    problems: BTreeSet<String>,
}

fn name(text: &str) -> KeyName {
    text.parse().expect("the name is valid")
}

fn counter_prefix() -> KeyPrefix {
    "counter/".parse().expect("the prefix is valid")
}

// === impl KeyClients ===

impl KeyClients {
    /// Until `stop` is set, each client increases the counter, watches it, and contends for the lock.
    pub async fn run(self, clients: Vec<Client>, stop: Arc<AtomicBool>) {
        let stores: Vec<Keys> = clients.iter().map(|it| it.keys(NamespaceName::default())).collect();
        let counting = join_all(stores.iter().map(|keys| self.count(keys, &stop)));
        let watching = join_all(stores.iter().map(|keys| self.watch(keys)));
        let contending = join_all(stores.iter().map(|keys| self.contend(keys, &stop)));
        futures::join!(select(Box::pin(counting), Box::pin(watching)), Box::pin(contending));
    }

    /// The violations, and the numbers of checked items. A kind of item that never occurred is a violation.
    pub fn results(&self) -> (Vec<String>, [(&'static str, u64); 3]) {
        let seen = self.observations();
        let counts = [
            ("transactions of keys", seen.writers.len() as u64),
            ("events of keys", seen.events),
            ("acquisitions of a lock", seen.acquisitions),
        ];
        let missing = counts.iter().filter(|(_, count)| *count == 0);
        let missing = missing.map(|(what, _)| format!("there were no {what}"));
        let is_visible = |(_, writer): &(&u64, &u64)| seen.refused.contains(writer);
        let visible = seen.writers.iter().filter(is_visible);
        let visible =
            visible.map(|(value, _)| format!("keys are not linearizable: a refused transaction wrote {value}"));
        let problems = seen.problems.iter().cloned().chain(missing).chain(visible);
        (problems.collect(), counts)
    }

    async fn count(&self, keys: &Keys, stop: &AtomicBool) {
        while !stop.load(Ordering::Relaxed) {
            sleep(INTERVAL).await;
            let proven = self.observations().proven;
            let Ok(read) = keys.list(&counter_prefix(), KeySelection::default()).await else {
                continue;
            };
            let (value, number) = {
                let mut seen = self.observations();
                let value = seen.counter(&read.value);
                seen.check(value >= proven, || {
                    format!("keys are not linearizable: a read returned {value} after {proven}")
                });
                seen.proven = seen.proven.max(value);
                seen.sent += 1;
                (value + 1, seen.sent)
            };
            let before = read.value.first().map(|entry| entry.revision());
            let required = before.map_or(Requires::Absent, Requires::Revision);
            let mut transaction = keys.transaction().require(name(COUNTER_KEYS[0]), required);
            for key in COUNTER_KEYS {
                let text = value.to_string().parse().expect("the value is short");
                transaction = transaction.put_with_flags(name(key), text, number);
            }
            let result = keys.transact(transaction).await;
            let mut seen = self.observations();
            match result {
                Ok(_) => seen.record_writer(value, number),
                Err(error) if error.reason() == Some(Reason::StaleGeneration) => drop(seen.refused.insert(number)),
                Err(_) => continue,
            }
            seen.proven = seen.proven.max(value);
        }
    }

    async fn watch(&self, keys: &Keys) {
        loop {
            let (mut watcher, mut last) = (keys.watch(counter_prefix().into()), 0);
            while let Ok(event) = watcher.next().await {
                let entries: Vec<_> = event.changes.iter().filter_map(KeyVersion::entry).cloned().collect();
                if entries.is_empty() && event.reset.is_none() {
                    continue;
                }
                let mut seen = self.observations();
                let value = seen.counter(&entries);
                let follows = if event.reset.is_some() {
                    value >= last
                } else {
                    value == last + 1
                };
                seen.check(follows, || {
                    format!("an event of keys is lost or repeated: {value} follows {last}")
                });
                seen.events += 1;
                last = value;
            }
            sleep(INTERVAL).await;
        }
    }

    async fn contend(&self, keys: &Keys, stop: &AtomicBool) {
        while !stop.load(Ordering::Relaxed) {
            sleep(INTERVAL).await;
            let ttl = TTL.try_into().expect("the TTL is valid");
            let options = LockOptions::default().ttl(ttl).wait(Some(TTL));
            if let Ok(lock) = keys.lock(name("lock"), options).await {
                self.hold(keys, lock).await;
            }
        }
    }

    /// Relies on a lock for a while, and then releases it, or has it broken and relies on it until it is lost.
    async fn hold(&self, keys: &Keys, lock: Lock) {
        let Some(number) = self.observations().record_holder(&lock) else {
            return;
        };
        let fenced = || keys.transaction().require(name("lock"), Requires::Token(lock.token()));
        for step in 0.. {
            let latest = {
                let mut seen = self.observations();
                let (own, latest) = (lock.token(), seen.token);
                seen.check(own == latest || !lock.is_held(), || {
                    format!("the holders with the tokens {own} and {latest} overlap")
                });
                latest
            };
            let value = lock.token().to_string().parse().expect("the value is short");
            if step == 0 || !lock.is_held() {
                let is_accepted = keys.transact(fenced().put(name("fenced"), value)).await.is_ok();
                self.observations().check(!is_accepted || latest == lock.token(), || {
                    format!("a late write was accepted after the holder with the token {latest}")
                });
            }
            if !lock.is_held() || step >= HOLDING_STEPS && !number.is_multiple_of(BROKEN_EVERY) {
                break;
            }
            if step >= HOLDING_STEPS {
                drop(keys.transact(fenced().break_lock(name("lock"))).await);
            }
            sleep(INTERVAL).await;
        }
        drop(lock.release().await);
    }

    fn observations(&self) -> MutexGuard<'_, Observations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

// === impl Observations ===

impl Observations {
    /// The value of the counter in a read or an event.
    fn counter(&mut self, entries: &[Arc<KeyEntry>]) -> u64 {
        let number = |entry: &KeyEntry| String::from_utf8_lossy(&entry.value).parse().expect("a number");
        let copies: Vec<(u64, u64)> = entries.iter().map(|entry| (number(entry), entry.flags)).collect();
        let Some(&(value, writer)) = copies.first() else {
            return 0;
        };
        self.check(copies == [(value, writer); COUNTER_KEYS.len()], || {
            format!("a part of a transaction is visible: {copies:?}")
        });
        self.record_writer(value, writer);
        value
    }

    fn record_writer(&mut self, value: u64, writer: u64) {
        let first = *self.writers.entry(value).or_insert(writer);
        self.check(first == writer, || {
            format!("keys are not linearizable: two transactions wrote {value}")
        });
    }

    /// Returns the number of the acquisition, unless the lock was lost before its holder learned of it.
    fn record_holder(&mut self, lock: &Lock) -> Option<u64> {
        let (token, earlier) = (lock.is_held().then(|| lock.token())?, self.token);
        self.check(token > earlier, || {
            format!("fencing tokens do not grow: {token} follows {earlier}")
        });
        self.token = token;
        self.acquisitions += 1;
        Some(self.acquisitions)
    }

    fn check(&mut self, holds: bool, problem: impl FnOnce() -> String) {
        self.problems.extend((!holds).then(problem));
    }
}
