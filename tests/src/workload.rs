//! A random workload that records all requests and responses.
//!
//! Each [`Worker`] is one client with one request at a time. Some write in sessions, the others without. All of them
//! compete for a few instances, and each has some of its own. Random numbers come from a seed and times from the clock
//! of the [`Recorder`], so that simulated runs are reproducible.

pub(crate) mod generator;
mod read_client;
pub(crate) mod translate;
mod writer;

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_client::Builder;
use quorate_model::MemberAddress;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use crate::record::{Freshness, Outcome, Read, ReadTarget, Recorder};
use generator::{OperationGenerator, Step};
use read_client::ReadClient;
use writer::Writer;

/// Most attempts of a final read.
const FINAL_ATTEMPTS_MAX: usize = 50;

/// After this many writes of unknown outcome, new clients get long deadlines. A busy machine would cause hundreds of
/// such writes, with more possible orders than the checker can try.
const UNKNOWN_WRITES_WANTED: usize = 60;

/// Client number of the final reads in the record.
pub const FINAL_CLIENT: u32 = u32::MAX;

/// A client of the workload.
#[derive(Debug, Clone)]
pub struct Worker {
    /// Builds its clients, with endpoints, connector and other common options. The worker sets seed and deadline.
    pub builder: Builder,
    /// Client addresses of all members, for reads from a specific member.
    pub addresses: Vec<MemberAddress>,
    /// Number of the client in the record. Clients with odd numbers write in sessions.
    pub number: u32,
    /// Seed of its random choices, together with the number.
    pub seed: u64,
    /// Average delay between two operations.
    pub interval: Duration,
    /// Records the operations.
    pub recorder: Recorder,
    /// Set to stop it.
    pub stop: Arc<AtomicBool>,
}

/// A running worker.
struct WorkerRun {
    worker: Worker,
    rng: SmallRng,
    generator: OperationGenerator,
    writer: Writer,
    /// Uses any member.
    any_member: ReadClient,
    /// Each uses a single member.
    member_clients: Vec<ReadClient>,
}

// === impl Worker ===

impl Worker {
    /// Runs until it is stopped.
    pub async fn run(self) {
        let mut run = WorkerRun::begin(self);
        while !run.worker.stop.load(Ordering::Relaxed) {
            run.pause().await;
            run.step().await;
        }
        run.writer.close().await;
    }
}

// === impl WorkerRun ===

impl WorkerRun {
    fn begin(worker: Worker) -> Self {
        let seed = worker.seed ^ u64::from(worker.number).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let mut rng = SmallRng::seed_from_u64(seed);
        // Short enough that some requests time out.
        let deadline = Duration::from_millis(rng.random_range(1_000..=2_000));
        let record = worker.recorder.record();
        let unknown = record.writes().filter(|(_, write)| write.outcome == Outcome::Unknown);
        let patience = if unknown.count() > UNKNOWN_WRITES_WANTED { 10 } else { 1 };
        let builder = worker.builder.clone().deadline(deadline * patience);
        let any_member = ReadClient::new(builder.clone().seed(rng.random()));
        let member_clients = member_clients(&builder, &worker.addresses, &mut rng);
        let generator = OperationGenerator::new(worker.number, rng.random());
        let client = any_member.client().clone();
        let writer = if worker.number % 2 == 1 {
            Writer::with_sessions(client, generator.owner())
        } else {
            Writer::without_sessions(client)
        };
        Self {
            worker,
            rng,
            generator,
            writer,
            any_member,
            member_clients,
        }
    }

    async fn pause(&mut self) {
        let most = u64::try_from(self.worker.interval.as_micros()).unwrap_or(u64::MAX / 2) * 2;
        let pause = Duration::from_micros(self.rng.random_range(0..=most));
        tokio::time::sleep(pause).await;
    }

    async fn step(&mut self) {
        let (number, recorder) = (self.worker.number, &self.worker.recorder);
        match self.generator.draw() {
            Step::Read(target) => self.read(target, None).await,
            Step::Write(write) => {
                self.writer.write(number, recorder, &mut self.generator, write).await;
                // A linearizable read immediately after a write is the strictest check of it.
                if self.rng.random_range(0..3) == 0 {
                    self.read(ReadTarget::Instance(write.key), Some(Freshness::Linearizable))
                        .await;
                }
            }
            Step::Batch(writes) => {
                self.writer
                    .write_batch(number, recorder, &mut self.generator, writes)
                    .await;
            }
            Step::ReopenSession => self.writer.close().await,
        }
    }

    /// Reads from a random member, with a random consistency unless it is given.
    async fn read(&mut self, target: ReadTarget, freshness: Option<Freshness>) {
        let count = self.member_clients.len();
        let choice = self.rng.random_range(0..=2 * count);
        let client = self.member_clients.get_mut(choice).unwrap_or(&mut self.any_member);
        let freshness = freshness.or_else(|| self.generator.draw_freshness());
        let reading = client.read(&self.worker.recorder, self.worker.number, target, freshness, false);
        if let Some(result) = reading.await {
            self.generator.note_read(&result);
        }
    }
}

/// Creates a client for each member.
fn member_clients(builder: &Builder, addresses: &[MemberAddress], rng: &mut SmallRng) -> Vec<ReadClient> {
    let clients = addresses.iter().map(|address| {
        let builder = builder.clone().endpoints([address.clone()]).discover(false);
        ReadClient::new(builder.seed(rng.random()))
    });
    clients.collect()
}

/// Reads all written services from every member after the cluster has settled. The check of acknowledged writes needs
/// these reads.
///
/// # Errors
///
/// A read that failed in all attempts.
pub async fn final_reads(
    builder: &Builder,
    addresses: &[MemberAddress],
    seed: u64,
    pace: Duration,
    recorder: &Recorder,
) -> Result<(), String> {
    let services: BTreeSet<u32> = recorder.record().writes().map(|(write, _)| write.key.service).collect();
    let mut rng = SmallRng::seed_from_u64(seed);
    for (index, mut client) in member_clients(builder, addresses, &mut rng).into_iter().enumerate() {
        for service in &services {
            for target in [ReadTarget::Instances(*service), ReadTarget::Callable(*service)] {
                if !read_with_retries(&mut client, recorder, target, pace).await {
                    return Err(format!(
                        "{target:?} could not be read from member {index} of {addresses:?}"
                    ));
                }
            }
        }
    }
    Ok(())
}

async fn read_with_retries(client: &mut ReadClient, recorder: &Recorder, target: ReadTarget, pace: Duration) -> bool {
    for _ in 0..FINAL_ATTEMPTS_MAX {
        let freshness = Some(Freshness::Linearizable);
        let reading = client.read(recorder, FINAL_CLIENT, target, freshness, true);
        if reading.await.is_some() {
            return true;
        }
        tokio::time::sleep(pace).await;
    }
    false
}

impl Read {
    /// Creates a read request.
    pub(crate) const fn new(target: ReadTarget, freshness: Freshness, is_final: bool) -> Self {
        Self {
            target,
            freshness,
            is_final,
        }
    }
}
