//! A continuous write load.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorate_client::{Builder, Client, ClusterResponse, Error, Reason};
use quorate_model::InstanceKey;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::{
    Cluster, eventually,
    history::{Action, History, Operation, Outcome},
    key, parts, registration,
};

/// Instances that each writer changes repeatedly.
const REUSED: u64 = 4;

/// One in this many writes to such an instance deregisters it.
const DEREGISTER_ONE_IN: u64 = 5;

/// The time for which a member catches up under the full load, and the pause of each writer afterwards.
const FULL_LOAD_FOR: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(500);

/// Writers that run until they are stopped, each with one request at a time. Every other write registers a new instance
/// that is never changed. The others change a few instances repeatedly.
#[derive(Debug)]
pub struct Load {
    shared: Arc<Shared>,
    writers: JoinSet<Vec<Operation>>,
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    is_slowed: AtomicBool,
    acknowledged: AtomicUsize,
}

struct Writer {
    /// Prefix of its services.
    name: String,
    client: Client,
    rng: SmallRng,
    shared: Arc<Shared>,
}

// === impl Load ===

impl Load {
    /// Starts `writers` writers on the members of `cluster`.
    pub fn start(cluster: &Cluster, writers: usize, seed: u64) -> Self {
        Self::start_from(cluster, writers, seed, 0)
    }

    /// Starts writers whose values begin at `first_value`, which must be even and above those of earlier loads.
    pub fn start_from(cluster: &Cluster, writers: usize, seed: u64, first_value: u64) -> Self {
        Self::begin(writers, seed, "", first_value, |number| cluster.client_builder(number))
    }

    /// Starts writers, each with a client from `builder`. Loads with different names write to different instances.
    pub fn start_with(writers: usize, seed: u64, name: &str, builder: impl Fn(usize) -> Builder) -> Self {
        Self::begin(writers, seed, name, 0, builder)
    }

    fn begin(writers: usize, seed: u64, name: &str, first_value: u64, builder: impl Fn(usize) -> Builder) -> Self {
        let mut load = Self {
            shared: Arc::default(),
            writers: JoinSet::new(),
        };
        for number in 0..writers {
            let seed = seed.wrapping_add(number as u64);
            let client = builder(number).seed(seed).build();
            let writer = Writer {
                name: format!("{name}{number}"),
                client: client.expect("a cluster with members"),
                rng: SmallRng::seed_from_u64(seed),
                shared: Arc::clone(&load.shared),
            };
            load.writers.spawn(writer.run(first_value));
        }
        load
    }

    /// Number of acknowledged writes.
    pub fn acknowledged(&self) -> usize {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits until `count` more writes are acknowledged.
    pub async fn wait_for_acknowledged(&self, count: usize, within: Duration) {
        let acknowledged = || self.acknowledged();
        let target = acknowledged() + count;
        let what = format!("{count} writes are acknowledged");
        eventually(within, &what, async || {
            let now = acknowledged();
            crate::ensure(now >= target, format!("{now} of {target}"))
        })
        .await;
    }

    /// Waits for a member that catches up, and slows the writers if that takes long. A quorum of released binaries is
    /// optimized, and can commit entries faster than an unoptimized member on a busy machine applies them.
    pub async fn let_catch_up<T>(&self, catch_up: impl Future<Output = T>) -> T {
        let mut catch_up = pin!(catch_up);
        if let Ok(result) = timeout(FULL_LOAD_FOR, &mut catch_up).await {
            return result;
        }
        self.shared.is_slowed.store(true, Ordering::Relaxed);
        let result = catch_up.await;
        self.shared.is_slowed.store(false, Ordering::Relaxed);
        result
    }

    /// Stops each writer after its current write, and returns the history.
    pub async fn stop(self) -> History {
        self.shared.stop.store(true, Ordering::Relaxed);
        let operations = self.writers.join_all().await;
        History::from(operations.concat())
    }
}

// === impl Writer ===

impl Writer {
    async fn run(mut self, first_value: u64) -> Vec<Operation> {
        let mut operations = Vec::new();
        for value in first_value.. {
            if self.shared.stop.load(Ordering::Relaxed) {
                break;
            }
            let (key, action) = self.draw(value);
            let operation = self.execute(key, action).await;
            if operation.is_acknowledged() {
                self.shared.acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            operations.push(operation);
            if self.shared.is_slowed.load(Ordering::Relaxed) {
                sleep(PAUSE).await;
            }
        }
        operations
    }

    fn draw(&mut self, value: u64) -> (InstanceKey, Action) {
        let name = &self.name;
        if value.is_multiple_of(2) {
            return (
                key(&format!("fresh-{name}"), &value.to_string()),
                Action::Register(value),
            );
        }
        let reused = self.rng.random_range(0..REUSED).to_string();
        let action = if self.rng.random_range(0..DEREGISTER_ONE_IN) == 0 {
            Action::Deregister
        } else {
            Action::Register(value)
        };
        (key(&format!("reused-{name}"), &reused), action)
    }

    async fn execute(&self, key: InstanceKey, action: Action) -> Operation {
        let started = Instant::now();
        let outcome = match action {
            Action::Register(value) => {
                let mut parts = parts(80);
                parts.metadata = History::metadata(value);
                outcome(self.client.register(&key.service, &key.id, registration(parts)).await)
            }
            Action::Deregister => outcome(self.client.deregister(&key.service, &key.id, None).await),
        };
        Operation {
            key,
            action,
            started,
            ended: Instant::now(),
            outcome,
        }
    }
}

fn outcome<T>(response: Result<ClusterResponse<T>, Error>) -> Outcome {
    match response {
        Ok(response) => Outcome::Acknowledged(response.header.revision),
        Err(Error::Unavailable { .. }) => Outcome::NotApplied,
        // After an internal error, the write may have taken effect.
        Err(
            Error::OutcomeUnknown { .. }
            | Error::Refused {
                reason: Reason::Internal,
                ..
            },
        ) => Outcome::Unknown,
        Err(error) => panic!("a valid write was rejected: {error}"),
    }
}
