//! Tests of the limits.

use std::{pin::pin, time::Duration};

use futures::FutureExt as _;
use quorate_model::{
    Endpoints, InstanceKey, InstanceSpec, NamespaceName, SpecParts, Takeover,
    keys::{KeyPrefix, Transaction},
};
use quorate_state::{KeyWrite, Mutation};
use tokio::time::Instant;

use super::*;
use crate::testing::deadline;

const CALLER: CallerKey = CallerKey::Unknown;

const OTHER: CallerKey = CallerKey::Administrator;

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

fn cost(gate: &Gate, caller: CallerKey, command: &Command) -> Cost {
    let prepared = gate.prepare(caller, command, Authorization::default(), &State::default());
    prepared.unwrap().1
}

fn delete_prefix() -> Command {
    let prefix: KeyPrefix = "app/".parse().unwrap();
    write_keys(Transaction::new(NamespaceName::default()).delete(prefix))
}

/// Admits a command as often as that needs no wait.
fn fill(gate: &Gate, caller: CallerKey, command: &Command) -> Vec<Admission> {
    let limit = deadline(LONG);
    let cost = cost(gate, caller, command);
    let admit = || tokio::task::unconstrained(gate.admit(cost, &limit)).now_or_never();
    std::iter::from_fn(admit).map(Result::unwrap).collect()
}

#[tokio::test(start_paused = true)]
async fn write_beyond_the_limit_is_rejected_after_a_short_wait() {
    let limits = Limits::default();
    let gate = Gate::new(limits);
    let mut admitted = fill(&gate, CALLER, &register(0));
    assert_eq!(admitted.len(), limits.writes_in_flight_max);

    let started = Instant::now();
    let cost = cost(&gate, CALLER, &register(0));
    let refused = gate.admit(cost, &deadline(LONG)).await;
    assert!(matches!(refused, Err(Error::Overloaded { .. })), "{refused:?}");
    assert_eq!(started.elapsed(), limits.write_wait);

    admitted.pop();
    gate.admit(cost, &deadline(LONG)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn few_costly_writes_are_in_flight_and_only_one_beside_another_caller() {
    let gate = Gate::new(Limits::default());
    assert_eq!(fill(&gate, CALLER, &delete_prefix()).len(), 16);
    let _other = gate.admit(cost(&gate, OTHER, &register(0)), &deadline(LONG)).await;
    assert_eq!(fill(&gate, CALLER, &delete_prefix()).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn costly_write_waits_until_its_deadline() {
    let gate = Gate::new(Limits::default());
    let admitted = fill(&gate, CALLER, &delete_prefix());
    let limit = deadline(LONG);
    let mut waiting = pin!(gate.admit(cost(&gate, CALLER, &delete_prefix()), &limit));
    assert!(waiting.as_mut().now_or_never().is_none());
    tokio::time::advance(LONG / 2).await;
    assert!(waiting.as_mut().now_or_never().is_none());
    tokio::time::advance(LONG / 2).await;
    drop(admitted);
    assert_eq!(waiting.await.unwrap_err(), Error::DeadlineExceeded);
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
