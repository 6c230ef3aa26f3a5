//! Clients that send every write several times, through random members, while leaders are killed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_model::Availability;
use quorate_proto::registry as pb;
use quorate_tests::{Cluster, READY_WITHIN, SETTLED_WITHIN, report_figure, seed};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use tokio::task::JoinSet;

use super::{WriteResult, final_result, grant, list_all, request_key, send, write, write::Write};

/// Concurrent writers, each with its own lease and instances.
const WRITERS: u64 = 4;

/// Writes of each writer.
const WRITES: u64 = 80;

/// Instances of each writer: few, so that a write that takes effect twice would undo another one.
const INSTANCES: u64 = 3;

/// Leaders that are killed meanwhile.
const KILLS: u32 = 2;

/// The expected state of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Expected {
    value: u64,
    availability: Availability,
}

struct Writer {
    cluster: Arc<Cluster>,
    number: u64,
    lease_id: u64,
    rng: SmallRng,
    expected: BTreeMap<String, Expected>,
    /// All writes so far, with their results.
    past: Vec<(Write, WriteResult)>,
    /// Number of requests sent.
    sent: usize,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: faults"]
async fn repeated_writes_take_effect_once_while_leaders_are_killed() {
    let cluster = Arc::new(Cluster::start(3).await);
    let seed = seed();
    let mut writers = JoinSet::new();
    for number in 0..WRITERS {
        let lease_id = grant(cluster.member(1), number + 1).await.lease_id;
        let writer = Writer {
            cluster: Arc::clone(&cluster),
            number,
            lease_id,
            rng: SmallRng::seed_from_u64(seed.wrapping_add(number)),
            expected: BTreeMap::new(),
            past: Vec::new(),
            sent: 0,
        };
        writers.spawn(writer.run());
    }
    let killing = async {
        for _ in 0..KILLS {
            let leader = cluster.leader().await;
            leader.kill();
            cluster.leader().await;
            leader.start();
            leader
                .wait_until("is ready", READY_WITHIN, |response| response.value.ready)
                .await;
        }
    };
    let ((), writers) = tokio::join!(killing, writers.join_all());
    let mut expected = BTreeMap::new();
    let mut sent = 0;
    for writer in writers {
        expected.extend(writer.expected);
        sent += writer.sent;
    }
    report_figure(format_args!("{} writes, sent {sent} times", WRITERS * WRITES));
    cluster.converge(SETTLED_WITHIN).await;

    let found = list_all(&cluster).await;
    let found: BTreeMap<_, _> = found
        .iter()
        .map(|found| {
            let (value, availability) = (write::written_value(found), found.availability());
            (found.key().id.to_string(), Expected { value, availability })
        })
        .collect();
    assert_eq!(found, expected);
}

// === impl Writer ===

impl Writer {
    async fn run(mut self) -> Self {
        for sequence in 1..=WRITES {
            let write = self.next_write(sequence);
            let result = self.send_until_final(&write).await;
            for _ in 0..self.rng.random_range(0..3) {
                let again = self.send_until_final(&write).await;
                assert_eq!(again, result, "{write:?}");
            }
            self.past.push((write, result));
            self.repeat_old_write().await;
        }
        self
    }

    /// Chooses a write of a random instance, and records its expected effect.
    fn next_write(&mut self, sequence: u64) -> Write {
        let key = request_key(self.lease_id, sequence, 1);
        let id = format!("{}-{}", self.number, self.rng.random_range(0..INSTANCES));
        let current = self.expected.get(&id).copied();
        let availability = current.map_or(Availability::Enabled, |current| current.availability);
        let value = sequence;
        match self.rng.random_range(0..5) {
            0 => {
                self.expected.remove(&id);
                Write::deregister(key, &id)
            }
            1 => {
                if current.is_some() {
                    self.expected.insert(id.clone(), Expected { value, availability });
                }
                Write::update(key, &id, value)
            }
            2 => {
                let availability = Availability::Draining;
                if let Some(current) = self.expected.get_mut(&id) {
                    current.availability = availability;
                }
                Write::set_availability(key, &id, pb::Availability::Draining)
            }
            3 => {
                // The same instance three times: the last write counts.
                let items = [
                    Write::register(None, &id, 0),
                    Write::deregister(None, &id),
                    Write::register(None, &id, value),
                ];
                let availability = Availability::Enabled;
                self.expected.insert(id, Expected { value, availability });
                let items = items.into_iter().map(Write::into_item).collect();
                Write::Batch(pb::WriteBatchRequest {
                    items,
                    key,
                    atomic: false,
                })
            }
            _ => {
                self.expected.insert(id.clone(), Expected { value, availability });
                Write::register(key, &id, value)
            }
        }
    }

    /// Sends a write through random members, sometimes through two at once, until it has a final result.
    async fn send_until_final(&mut self, write: &Write) -> WriteResult {
        let started = tokio::time::Instant::now();
        loop {
            let cluster = Arc::clone(&self.cluster);
            let mut member = || {
                let members: Vec<_> = cluster.members().iter().collect();
                *members.choose(&mut self.rng).expect("a cluster has members")
            };
            let (one, other) = (member(), member());
            let time = Duration::from_millis(self.rng.random_range(50..1_000));
            let result = if self.rng.random_range(0..4) == 0 {
                self.sent += 2;
                let (one, other) = tokio::join!(attempt(one, write, time), attempt(other, write, time));
                if let (Ok(one), Ok(other)) = (&one, &other) {
                    assert_eq!(one, other, "{write:?}");
                }
                one.or(other)
            } else {
                self.sent += 1;
                attempt(one, write, time).await
            };
            match result {
                Ok(result) => return result,
                Err(problem) => assert!(started.elapsed() < SETTLED_WITHIN, "{write:?}: {problem}"),
            }
        }
    }

    /// Repeats an old write, like a request that was delayed while many others were made.
    async fn repeat_old_write(&mut self) {
        let Some((write, result)) = self.past.choose(&mut self.rng).cloned() else {
            return;
        };
        let again = self.send_until_final(&write).await;
        assert_eq!(again, result, "{write:?}");
    }
}

async fn attempt(member: &quorate_tests::Member, write: &Write, time: Duration) -> Result<WriteResult, String> {
    if !member.is_started() {
        return Err("the member is down".to_owned());
    }
    final_result(send(member, write, time).await)
}
