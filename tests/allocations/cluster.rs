//! Three complete nodes with in-memory disks and an in-memory network, on one thread and in simulated time, which
//! advances only while all tasks are idle.

use std::{sync::Arc, time::Duration};

use quorate_client::Client;
use quorate_consensus::runtime::{ClockRate, Gate, SimulationContext};
use quorate_model::{Clock, MemberAddress};
use quorate_server::{Config, ConfigOverrides, Disk, MemoryFiles, Node, Parts, Runtimes, TcpDial};
use quorate_storage::MemoryDisk;
use quorate_tests::{READY_WITHIN, ensure, eventually};
use rand::{SeedableRng as _, rngs::StdRng};
use tokio::{
    runtime::{Builder, Runtime},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use crate::memory_network::MemoryNetwork;

/// Seed of all random numbers.
const SEED: u64 = 1;

const MEMBERS: u64 = 3;

/// A cluster with the first member as leader.
pub(crate) struct Cluster {
    runtime: Runtime,
    network: MemoryNetwork,
    _context: SimulationContext,
}

/// A clock that shows simulated time.
#[derive(Debug)]
struct SimulatedClock(Instant);

// === impl Cluster ===

impl Cluster {
    /// Starts a cluster and waits until all members are ready voters.
    pub(crate) fn start() -> Self {
        let mut builder = Builder::new_current_thread();
        builder.enable_time().start_paused(true);
        #[cfg(tokio_unstable)]
        builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&SEED.to_le_bytes()));
        let runtime = builder.build().expect("a runtime without sockets");
        let context = {
            let _entered = runtime.enter();
            SimulationContext::install(ClockRate::REAL_TIME, SEED, Gate::default())
        };
        let cluster = Self {
            runtime,
            network: MemoryNetwork::default(),
            _context: context,
        };
        for number in 1..=MEMBERS {
            cluster.run(cluster.add(number));
        }
        cluster
    }

    /// Runs `work` to its end. Time advances while it waits.
    pub(crate) fn run<T>(&self, work: impl Future<Output = T>) -> T {
        self.runtime.block_on(work)
    }

    /// A client that uses a single follower.
    pub(crate) fn follower_client(&self) -> Client {
        self.client(MEMBERS)
    }

    fn client(&self, number: u64) -> Client {
        let client = Client::builder()
            .endpoints([address(number, "client")])
            .connector(Arc::new(self.network.clone()))
            .discover(false)
            .seed(SEED);
        client.build().expect("a client with an endpoint")
    }

    /// Starts a member, and waits until it is a ready voter.
    async fn add(&self, number: u64) {
        let listener = Box::new(self.network.listen(address(number, "client")));
        let node = Node::build(config(number), listener, self.parts(number));
        let running = Box::pin(node.run_until(CancellationToken::new()));
        // The node runs until the runtime is dropped.
        drop(
            self.runtime
                .spawn(async { running.await.expect("the node keeps running") }),
        );
        let client = self.client(number);
        eventually(READY_WITHIN, "the member is ready and votes", async || {
            let status = client.status().await.map_err(|error| error.to_string())?.value;
            let voters = status.members.iter().filter(|member| member.voter).count() as u64;
            ensure(status.ready && voters == number, format!("{status:?}"))
        })
        .await;
    }

    fn parts(&self, number: u64) -> Parts {
        let handle = self.runtime.handle().clone();
        Parts {
            disk: Disk::Memory(MemoryDisk::new(), MemoryFiles::default()),
            dns_sockets: None,
            consul_listener: None,
            eureka_listener: None,
            peer_listener: Box::new(self.network.listen(address(number, "peer"))),
            connector: Arc::new(self.network.clone()),
            dial: Arc::new(TcpDial::default()),
            clock: Arc::new(SimulatedClock(Instant::now())),
            random: Box::new(StdRng::seed_from_u64(number)),
            usage: || None,
            audit: None,
            runtimes: Runtimes {
                raft: handle.clone(),
                main: handle,
            },
        }
    }
}

// === impl SimulatedClock ===

impl Clock for SimulatedClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }

    fn wall_ms(&self) -> u64 {
        u64::try_from(self.now().as_millis()).expect("a short time")
    }
}

fn config(number: u64) -> Config {
    let listen = |port: u16| Some(format!("0.0.0.0:{port}"));
    let overrides = ConfigOverrides {
        memory: Some(true),
        insecure: Some(true),
        listen_client: listen(7_300),
        listen_peer: listen(7_400),
        advertise_client: Some(address(number, "client").to_string()),
        advertise_peer: Some(address(number, "peer").to_string()),
        bootstrap: (number == 1).then_some(true),
        join: (number > 1).then(|| vec![address(1, "peer").to_string()]),
        ..ConfigOverrides::default()
    };
    Config::load(None, &overrides).expect("a valid configuration")
}

/// Address of a listener. All use the same port: the host name identifies member and listener.
fn address(number: u64, listener: &str) -> MemberAddress {
    format!("{listener}-{number}:7000").parse().expect("a name and a port")
}
