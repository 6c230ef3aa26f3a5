//! Tests of the limits.

use std::{pin::pin, time::Duration};

use futures::FutureExt as _;
use quorate_model::{
    Endpoints, InstanceKey, InstanceSpec, NamespaceName, Revision, SpecParts, Takeover,
    keys::{KeyName, KeyPrefix, Transaction},
};
use quorate_state::{KeyWrite, Mutation};

use super::*;
use crate::testing::deadline;

const CALLER: CallerKey = CallerKey::Unknown;

const LONG: Duration = Duration::from_secs(10);

fn key(id: usize) -> InstanceKey {
    InstanceKey {
        namespace: "default".parse().unwrap(),
        service: "web".parse().unwrap(),
        id: format!("web-{id}").parse().unwrap(),
    }
}

fn register(id: usize) -> Command {
    let endpoint = quorate_model::Endpoint {
        address: "10.0.0.1".parse().unwrap(),
        port: "80".parse().unwrap(),
        protocol: None,
    };
    let endpoints = Endpoints::try_from(vec![endpoint]).unwrap();
    Command::Mutate(Mutation::Register {
        key: key(id),
        spec: InstanceSpec::new(SpecParts::new(endpoints)).unwrap(),
        takeover: Takeover::Forbidden,
        lifetime: quorate_model::Lifetime::Persistent,
        registered_at_ms: 0,
    })
}

fn write_keys(transaction: Transaction) -> Command {
    Command::WriteKeys(Box::new(KeyWrite {
        transaction: transaction.into_parts(),
        key: None,
        step: None,
        written_at_ms: 0,
    }))
}

#[tokio::test(start_paused = true)]
async fn write_beyond_the_limit_is_rejected_after_a_short_wait() {
    let gate = Gate::new(Limits {
        writes_in_flight_max: 2,
        ..Limits::default()
    });
    let first = gate.enter(CALLER, 1, &deadline(LONG)).await.unwrap();
    let _second = gate.enter(CALLER, 1, &deadline(LONG)).await.unwrap();

    let started = tokio::time::Instant::now();
    let refused = gate.enter(CALLER, 1, &deadline(LONG)).await.unwrap_err();
    assert_eq!(refused, gate.overloaded());
    assert_eq!(started.elapsed(), Limits::default().write_wait);

    drop(first);
    let _third = gate.enter(CALLER, 1, &deadline(LONG)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn write_waits_for_another_one_to_end() {
    let gate = Gate::new(Limits {
        writes_in_flight_max: 1,
        ..Limits::default()
    });
    let first = gate.enter(CALLER, 1, &deadline(LONG)).await.unwrap();
    let ends = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        drop(first);
    };
    let limit = deadline(LONG);
    let (entered, ()) = tokio::join!(gate.enter(CALLER, 1, &limit), ends);
    let _permit = entered.unwrap();
}

#[tokio::test]
async fn write_without_time_is_rejected() {
    let gate = Gate::new(Limits::default());
    assert_eq!(
        gate.enter(CALLER, 1, &deadline(Duration::ZERO)).await.unwrap_err(),
        Error::DeadlineExceeded
    );
}

#[tokio::test(start_paused = true)]
async fn batch_counts_by_its_log_entries() {
    let gate = Gate::new(Limits {
        writes_in_flight_max: 3,
        ..Limits::default()
    });
    let batch = gate.enter(CALLER, 2, &deadline(LONG)).await.unwrap();
    assert_eq!(
        gate.enter(CALLER, 2, &deadline(LONG)).await.unwrap_err(),
        gate.overloaded()
    );
    let single = gate.enter(CALLER, 1, &deadline(LONG)).await.unwrap();
    drop((batch, single));
    // A batch that exceeds the limit is admitted alone.
    let _all = gate.enter(CALLER, 4, &deadline(LONG)).await.unwrap();
    assert_eq!(
        gate.enter(CALLER, 1, &deadline(LONG)).await.unwrap_err(),
        gate.overloaded()
    );
}

#[tokio::test(start_paused = true)]
async fn short_command_passes_while_long_ones_of_batches_wait() {
    let gate = Gate::new(Limits {
        batches_in_flight_len_max: 100 << 10,
        ..Limits::default()
    });
    let limit = deadline(LONG);
    let (long, short) = (Bytes::from(vec![0; 64 << 10]), Bytes::from(vec![0; 4 << 10]));
    let first = gate.enter_batch(CALLER, &long, 1, &limit).await.unwrap();
    let mut second = pin!(gate.enter_batch(CALLER, &long, 1, &limit));
    assert!(second.as_mut().now_or_never().is_none());
    let passed = gate.enter_batch(CALLER, &short, 8, &limit).now_or_never();
    assert!(passed.expect("it must not wait").unwrap().is_none());
    drop(first);
    assert!(second.await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn short_items_count_as_whole_registrations() {
    let (gate, limit) = (Gate::new(Limits::default()), deadline(LONG));
    for (items, count) in [(1_000, 2), (100, 20), (20, 102)] {
        let command = Bytes::from(vec![0; 8 * items]);
        let attempts = (0..1_000).filter_map(|_| gate.enter_batch(CALLER, &command, items, &limit).now_or_never());
        let permits: Vec<_> = attempts.collect();
        assert_eq!(permits.len(), count, "{items} items");
    }
}

#[tokio::test(start_paused = true)]
async fn deletions_of_prefixes_are_admitted_few_at_a_time() {
    let (gate, limit) = (Gate::new(Limits::default()), deadline(LONG));
    let transaction = || Transaction::new(NamespaceName::default());
    let name: KeyName = "a".parse().unwrap();
    for (transaction, count) in [
        (transaction().delete(KeyPrefix::default()), SCANS_MAX),
        (transaction().purge(KeyPrefix::default()), SCANS_MAX),
        (transaction().delete(name), 9),
    ] {
        let command = write_keys(transaction);
        let attempts = (0..9).filter_map(|_| gate.enter_costly(CALLER, &command, &limit).now_or_never());
        let permits: Vec<_> = attempts.collect();
        assert_eq!(permits.len(), count, "{command:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn rollbacks_of_prefixes_are_admitted_one_at_a_time() {
    let (gate, limit) = (Gate::new(Limits::default()), deadline(LONG));
    let transaction = Transaction::new(NamespaceName::default()).rollback(KeyPrefix::default(), Revision::new(1));
    let rollback = write_keys(transaction);
    let first = gate.enter_costly(CALLER, &rollback, &limit).await.unwrap();
    let mut second = pin!(gate.enter_costly(CALLER, &rollback, &limit));
    assert!(second.as_mut().now_or_never().is_none());
    assert!(gate.enter_costly(CALLER, &register(0), &limit).await.unwrap().is_none());
    drop(first);
    assert!(second.await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn verbs_on_trees_are_admitted_few_at_a_time() {
    use quorate_state::{ConsulCommand, Verb};

    let (gate, limit, all) = (Gate::new(Limits::default()), deadline(LONG), KeyPrefix::default);
    for (verb, count) in [(Verb::DeleteTree(all()), 1), (Verb::GetTree(all()), READING_WRITES_MAX)] {
        let command = Command::Consul(Box::new(ConsulCommand::Write(Verbs {
            verbs: vec![verb],
            is_transaction: true,
            written_at_ms: 0,
        })));
        let attempts = (0..9).filter_map(|_| gate.enter_costly(CALLER, &command, &limit).now_or_never());
        let permits: Vec<_> = attempts.collect();
        assert_eq!(permits.len(), count);
    }
}

#[test]
fn command_length_limit_is_exact() {
    let command = register(0);
    let len = command.encode().unwrap().len();
    let gate = |command_len_max| {
        Gate::new(Limits {
            command_len_max,
            ..Limits::default()
        })
    };
    assert_eq!(gate(len).encode(&command, Authorization::default()).unwrap().len(), len);
    let max = len - 1;
    assert_eq!(
        gate(max).encode(&command, Authorization::default()),
        Err(Error::TooLarge { len, max })
    );
}

#[tokio::test(start_paused = true)]
async fn costly_command_overtakes_the_backlog_of_another_caller() {
    use quorate_state::{ConsulCommand, Verb};

    let (gate, limit) = (Gate::new(Limits::default()), deadline(LONG));
    let command = Command::Consul(Box::new(ConsulCommand::Write(Verbs {
        verbs: vec![Verb::DeleteTree(KeyPrefix::default())],
        is_transaction: true,
        written_at_ms: 0,
    })));
    let running = gate.enter_costly(CALLER, &command, &limit).await.unwrap();
    let mut backlog = pin!(gate.enter_costly(CALLER, &command, &limit));
    let mut other = pin!(gate.enter_costly(CallerKey::Administrator, &command, &limit));
    assert!(backlog.as_mut().now_or_never().is_none() && other.as_mut().now_or_never().is_none());
    drop(running);
    assert!(other.await.unwrap().is_some());
}
