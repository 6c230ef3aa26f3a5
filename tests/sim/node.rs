//! A simulated host, and the real node that runs on it.

use std::{
    future, io,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use quorate_consensus::runtime::{ClockRate, Gate, SimulationContext};
use quorate_model::{Clock, MemberId};
use quorate_registry::{BoxIo, Dial};
use quorate_server::{Config, ConfigOverrides, Disk, MemoryFiles, Node, Parts, Runtimes};
use quorate_storage::MemoryDisk;
use rand::{SeedableRng as _, rngs::StdRng};
use tokio::{runtime::Handle, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::{
    network::{CLIENT_PORT, PEER_PORT, SimConnector, SimListener, client_address, peer_address},
    plan::{Plan, SILENCE_MS},
    relay::Relay,
};

/// Interval at which a waiting host checks whether to start its node.
const START_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Free space of a disk that is not full.
pub(crate) const FREE_BYTES: u64 = 1 << 30;

/// A host: its disk, its clock, and how its node joins the cluster. Clones share the state.
#[derive(Debug, Clone)]
pub(crate) struct Host {
    /// Name on the network.
    pub(crate) name: Arc<str>,
    /// Survives restarts of the node.
    pub(crate) disk: MemoryDisk,
    /// The files of the timeline, which also survive restarts.
    pub(crate) timeline: MemoryFiles,
    /// Suspends the node.
    pub(crate) gate: Gate,
    pub(crate) instances: Arc<ProbedInstances>,
    seed: u64,
    rate: ClockRate,
    config_file: Arc<Path>,
    relay: Option<Arc<Relay>>,
    state: Arc<Mutex<State>>,
}

/// How a node with an empty disk joins the cluster.
#[derive(Debug, Clone)]
pub(crate) enum Start {
    /// It does not join yet: the host waits.
    NotStarted,
    /// It bootstraps the cluster.
    Bootstrap,
    /// It joins through this host as a spare.
    Spare(Arc<str>),
    /// It joins through these hosts.
    Join {
        hosts: Vec<Arc<str>>,
        /// Whether it joins as a learner.
        learner: bool,
        /// The member that it replaces.
        replace: Option<MemberId>,
    },
}

#[derive(Debug)]
struct State {
    start: Start,
    zone: Option<&'static str>,
    runs: u64,
    /// Whether the node is running.
    is_up: bool,
    /// Stops the running node gracefully.
    stop: CancellationToken,
    /// How the node exited, unless it crashed or runs.
    ended: Option<Result<(), String>>,
}

/// The clock of one run of a node.
#[derive(Debug)]
struct NodeClock {
    started_at: Instant,
    /// Its value when the node was started, different on each node.
    offset: Duration,
    rate: ClockRate,
}

/// The probed instances as one host reaches them. All of them accept connections.
#[derive(Debug, Default)]
pub(crate) struct ProbedInstances {
    is_disconnected: AtomicBool,
    lost_probes: AtomicU64,
}

// === impl ProbedInstances ===

impl ProbedInstances {
    /// Loses all probes from now on.
    pub(crate) fn disconnect(&self) {
        self.is_disconnected.store(true, Ordering::Relaxed);
    }

    /// Lets probes pass again, and returns the number of lost ones.
    pub(crate) fn reconnect(&self) -> u64 {
        self.is_disconnected.store(false, Ordering::Relaxed);
        self.lost_probes.load(Ordering::Relaxed)
    }
}

impl Dial for ProbedInstances {
    fn resolve(&self, _host: &str) -> BoxFuture<'static, io::Result<Vec<IpAddr>>> {
        Box::pin(future::ready(Err(io::ErrorKind::NotFound.into())))
    }

    fn connect(&self, _address: SocketAddr) -> BoxFuture<'static, io::Result<BoxIo>> {
        if self.is_disconnected.load(Ordering::Relaxed) {
            self.lost_probes.fetch_add(1, Ordering::Relaxed);
            return Box::pin(future::pending());
        }
        Box::pin(future::ready(Ok(Box::pin(tokio::io::empty()) as BoxIo)))
    }
}

// === impl Host ===

impl Host {
    /// Creates a host that waits until it is started. `number` counts the hosts.
    pub(crate) fn new(
        number: usize,
        seed: u64,
        rate: ClockRate,
        config_file: &Path,
        relay: Option<&Arc<Relay>>,
    ) -> Self {
        let disk = MemoryDisk::new();
        disk.set_free_bytes(FREE_BYTES);
        Self {
            name: format!("node-{number}").into(),
            disk,
            timeline: MemoryFiles::default(),
            gate: Gate::default(),
            instances: Arc::default(),
            seed: seed.wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_add(number as u64),
            rate,
            config_file: config_file.into(),
            relay: relay.cloned(),
            state: Arc::new(Mutex::new(State {
                start: Start::NotStarted,
                zone: None,
                runs: 0,
                is_up: false,
                stop: CancellationToken::new(),
                ended: None,
            })),
        }
    }

    /// Starts the node.
    pub(crate) fn start(&self, start: Start) {
        self.lock().start = start;
    }

    /// Sets the zone for the next start of the node.
    pub(crate) fn set_zone(&self, zone: &'static str) {
        self.lock().zone = Some(zone);
    }

    /// Whether the node was ever started.
    pub(crate) fn was_started(&self) -> bool {
        !matches!(self.lock().start, Start::NotStarted)
    }

    /// Id of the member, once it has joined.
    pub(crate) fn member(&self) -> Option<MemberId> {
        self.disk.identity().map(|identity| identity.member_id)
    }

    /// Stops the node gracefully, as SIGTERM does.
    pub(crate) fn terminate(&self) {
        self.lock().stop.cancel();
    }

    /// Records that turmoil has killed the node.
    pub(crate) fn record_crash(&self) {
        self.lock().is_up = false;
    }

    /// Whether a node is running on the host.
    pub(crate) fn is_up(&self) -> bool {
        self.lock().is_up
    }

    /// How the node exited since its last start, unless it crashed or runs.
    pub(crate) fn ended(&self) -> Option<Result<(), String>> {
        self.lock().ended.clone()
    }

    /// Runs the node from its start to its exit. Crashes are simulated by turmoil.
    pub(crate) async fn run(self) -> turmoil::Result {
        let (number, stop) = self.begin();
        let start = self.wait_for_start().await;
        let seed = self.seed.wrapping_add(number << 32);
        let _world = SimulationContext::install(self.rate, seed, self.gate.clone());
        let ended = self.run_node(&start, seed, stop).await;
        tracing::info!(host = %self.name, ?ended, "the node has exited");
        let mut state = self.lock();
        (state.ended, state.is_up) = (Some(ended), false);
        drop(state);
        Ok(())
    }

    fn begin(&self) -> (u64, CancellationToken) {
        let mut state = self.lock();
        state.runs += 1;
        state.is_up = true;
        state.ended = None;
        state.stop = CancellationToken::new();
        (state.runs, state.stop.clone())
    }

    async fn wait_for_start(&self) -> Start {
        loop {
            let start = self.lock().start.clone();
            if !matches!(start, Start::NotStarted) {
                return start;
            }
            tokio::time::sleep(START_CHECK_INTERVAL).await;
        }
    }

    async fn run_node(&self, start: &Start, seed: u64, stop: CancellationToken) -> Result<(), String> {
        let config = self.config(start)?;
        let parts = self.parts(seed).await.map_err(|error| error.to_string())?;
        let listener = SimListener::bind(CLIENT_PORT, &self.gate).await;
        let listener = Box::new(listener.map_err(|error| error.to_string())?);
        let node = Box::pin(Node::build(config, listener, parts).run_until(stop));
        node.await.map_err(|error| error.to_string())
    }

    fn config(&self, start: &Start) -> Result<Config, String> {
        let listen = |port: u16| Some(format!("0.0.0.0:{port}"));
        let mut overrides = ConfigOverrides {
            name: Some(self.name.to_string()),
            zone: self.lock().zone.map(str::to_owned),
            memory: Some(true),
            insecure: Some(true),
            listen_client: listen(CLIENT_PORT),
            listen_peer: listen(PEER_PORT),
            advertise_client: Some(client_address(&self.name).to_string()),
            advertise_peer: Some(peer_address(&self.name).to_string()),
            ..ConfigOverrides::default()
        };
        match start {
            Start::NotStarted => {}
            Start::Bootstrap => overrides.bootstrap = Some(true),
            Start::Spare(host) => {
                overrides.join = Some(vec![peer_address(host).to_string()]);
                overrides.spare = Some(true);
            }
            Start::Join {
                hosts,
                learner,
                replace,
            } => {
                overrides.join = Some(hosts.iter().map(|host| peer_address(host).to_string()).collect());
                overrides.learner = Some(*learner);
                overrides.replace = replace.map(|id| id.to_string());
            }
        }
        Config::load(Some(&self.config_file), &overrides).map_err(|error| error.to_string())
    }

    async fn parts(&self, seed: u64) -> io::Result<Parts> {
        let handle = Handle::current();
        Ok(Parts {
            disk: Disk::Memory(self.disk.clone(), self.timeline.clone()),
            dns_sockets: None,
            consul_listener: None,
            eureka_listener: None,
            peer_listener: Box::new(SimListener::bind(PEER_PORT, &self.gate).await?),
            connector: Arc::new(SimConnector::new(self.gate.clone(), self.relay.clone())),
            dial: Arc::<ProbedInstances>::clone(&self.instances),
            clock: Arc::new(NodeClock {
                started_at: Instant::now(),
                offset: Duration::from_secs(self.seed % 100_000),
                rate: self.rate,
            }),
            random: Box::new(StdRng::seed_from_u64(seed)),
            usage: || None,
            audit: None,
            runtimes: Runtimes {
                raft: handle.clone(),
                main: handle,
            },
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

// === impl NodeClock ===

impl Clock for NodeClock {
    fn now(&self) -> Duration {
        self.offset + self.rate.clock_duration(self.started_at.elapsed())
    }

    fn wall_ms(&self) -> u64 {
        // Differs between nodes and jumps with each restart, because no decision may depend on wall clocks.
        let millis = self.now().as_millis().wrapping_mul(7);
        u64::try_from(millis).unwrap_or(u64::MAX)
    }
}

// === impl ClientClock ===

/// The simulated time of a client. It starts with its first reading, because clients are built outside the simulation.
#[derive(Debug, Default)]
pub(crate) struct ClientClock(std::sync::OnceLock<Instant>);

impl Clock for ClientClock {
    fn now(&self) -> Duration {
        self.0.get_or_init(Instant::now).elapsed()
    }

    fn wall_ms(&self) -> u64 {
        0
    }
}

/// Writes the configuration that all nodes of a run share.
pub(crate) fn write_config(directory: &Path, hosts: &[Arc<str>], plan: &Plan) -> io::Result<PathBuf> {
    let path = directory.join("quorate.toml");
    let peers: Vec<String> = hosts.iter().map(|host| format!("\"{}\"", peer_address(host))).collect();
    // Retain a short log, so that members that were away need snapshots. Wall clocks differ by more than a week.
    let text = format!(
        "peers = [{}]\nsnapshot_every_entries = 100\nlog_keep_entries = {}\nwatch_ring_changes_max = {}\n\
         disk_ballast_bytes = 0\ntimeline_age_ms = \"365d\"\n",
        peers.join(", "),
        plan.keep_entries,
        plan.retained_changes
    );
    let timing = format!(
        "heartbeat_ms = 150\nelection_timeout_max_ms = {}\nreplace_after = \"{SILENCE_MS}ms\"\n",
        SILENCE_MS / 2
    );
    std::fs::write(&path, if plan.has_spares { text + &timing } else { text })?;
    Ok(path)
}
