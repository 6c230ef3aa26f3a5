//! The command line.

use std::{path::PathBuf, time::Duration};

use clap::{
    Args, Parser, Subcommand,
    builder::{PossibleValuesParser, TypedValueParser as _},
    value_parser,
};
use quorate_bench::{HoldPlan, LoadPlan, WatchPlan, Workload};
use quorate_model::{LeaseTtl, MemberAddress, limits::INSTANCES_PER_CLUSTER_MAX};

use crate::{
    Peer,
    compare::{CLIENTS_STEP, ComparePlan, Stage},
};

/// The longest measurement: one day. A larger value is probably a mistake in the unit.
const SECONDS_MAX: u64 = 86_400;

/// The most instances that can be registered beforehand: the limit of a cluster.
const LOADED_MAX: u64 = INSTANCES_PER_CLUSTER_MAX as u64;

/// The largest fleet. Each of its services has a role, and Quorate allows 1,000.
const CLIENTS_MAX: u32 = 20_000;

/// Compares Quorate with other systems.
#[derive(Debug, Parser)]
#[command(name = "quorate-compare")]
pub(crate) enum Verb {
    /// Compare Quorate with other systems in local clusters.
    ///
    /// The other systems are etcd, ZooKeeper and Consul.
    /// Results are stored in --data-dir, so that an interrupted run can be continued.
    Run(RunArgs),
    /// Measure a running etcd cluster as `quorate bench` measures Quorate, and print the figures as JSON.
    Etcd(EtcdArgs),
}

/// See [`Verb::Run`].
#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// The systems to compare.
    #[arg(long, value_name = "PEER,…", value_delimiter = ',', value_parser = peer, default_values = peer_names())]
    peers: Vec<Peer>,
    /// The stages to run; by default all but `partial-…`, which need root, `fleet`, `learners-…` and `churn`.
    #[arg(long, value_name = "STAGE,…", value_delimiter = ',', value_parser = stage, default_values = default_stage_names(), hide_default_value = true)]
    stages: Vec<Stage>,
    /// The duration of each measurement in seconds, and of each phase of a fleet.
    #[arg(long, value_name = "S", default_value = "10", value_parser = seconds)]
    seconds: Duration,
    /// The number of repetitions. Results are medians.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    repeats: u32,
    /// The number of members of each cluster.
    #[arg(long, value_name = "N", default_value = "3", value_parser = PossibleValuesParser::new(["3", "5", "7"]).try_map(|count| count.parse::<u16>()))]
    members: u16,
    /// The number of idle instances that are registered before the measurement.
    ///
    /// A cluster of Quorate can hold 1,000,000. With --loaded 1000000, 100,000 fewer are loaded, to leave capacity for
    /// the measurement. The stage that restarts a killed member uses between 10,000 and 100,000 instances.
    #[arg(long, value_name = "I", default_value_t = 0, value_parser = value_parser!(u64).range(..=LOADED_MAX))]
    loaded: u64,
    /// The number of clients in the stages `fleet` and `learners-…`, and of instances in `churn`.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clients)]
    clients: u32,
    /// The storage engine of the raft logs of Quorate.
    #[arg(long, value_name = "ENGINE", default_value = "sled", value_parser = ["sled", "segments"])]
    storage_engine: String,
    /// The directory for data, logs and results.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The binary of Quorate.
    #[arg(long, value_name = "PATH", default_value = "quorate")]
    quorate: PathBuf,
    /// Print JSON instead of a table.
    #[arg(long)]
    pub(crate) json: bool,
}

/// See [`Verb::Etcd`].
#[derive(Debug, Args)]
pub(crate) struct EtcdArgs {
    /// The client addresses of all members.
    #[arg(long, required = true, value_name = "ADDR,…", value_delimiter = ',', value_parser = MemberAddress::from_input)]
    pub(crate) endpoints: Vec<MemberAddress>,
    #[command(subcommand)]
    pub(crate) verb: EtcdVerb,
}

/// The benchmark to run against etcd.
#[derive(Debug, Subcommand)]
pub(crate) enum EtcdVerb {
    /// Measure throughput and latency of requests.
    Load(LoadArgs),
    /// Hold many leases with a TTL of 15 s.
    Hold(HoldArgs),
    /// Measure the delivery of a change every 100 ms to many watchers.
    Watch(WatchArgs),
}

/// See [`EtcdVerb::Load`].
#[derive(Debug, Args)]
pub(crate) struct LoadArgs {
    /// The request that each caller repeats.
    workload: Workload,
    /// The number of concurrent callers.
    #[arg(long, value_name = "N", default_value_t = 64)]
    callers: usize,
    /// The duration of the measurement in seconds.
    #[arg(long, value_name = "S", default_value = "4", value_parser = seconds)]
    seconds: Duration,
    /// Start this many requests per second, regardless of responses.
    #[arg(long, value_name = "N")]
    rate: Option<u32>,
}

/// See [`EtcdVerb::Hold`].
#[derive(Debug, Args)]
pub(crate) struct HoldArgs {
    /// The number of leases.
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    leases: usize,
    /// The duration of the measurement in seconds.
    #[arg(long, value_name = "S", default_value = "60", value_parser = seconds)]
    seconds: Duration,
    /// Double the number of leases until some lapse or are renewed late.
    #[arg(long)]
    pub(crate) find_max: bool,
    /// The largest number of leases to try.
    #[arg(long, value_name = "N", default_value_t = 1_000_000, requires = "find_max")]
    pub(crate) most: usize,
}

/// See [`EtcdVerb::Watch`].
#[derive(Debug, Args)]
pub(crate) struct WatchArgs {
    /// The number of watchers, each with its own stream.
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    watchers: usize,
    /// The number of additional watchers that never read their stream.
    #[arg(long, value_name = "F", default_value_t = 0)]
    frozen: usize,
    /// The duration of the measurement in seconds.
    #[arg(long, value_name = "S", default_value = "60", value_parser = seconds)]
    seconds: Duration,
}

impl RunArgs {
    pub(crate) fn plan(&self) -> ComparePlan {
        ComparePlan {
            peers: self.peers.clone(),
            stages: self.stages.clone(),
            window: self.seconds,
            repeats: self.repeats,
            members: self.members,
            loaded: self.loaded,
            clients: self.clients,
            storage_engine: self.storage_engine.clone(),
            directory: self.data_dir.clone(),
            program: self.quorate.clone(),
        }
    }
}

impl LoadArgs {
    pub(crate) fn plan(&self, endpoints: Vec<MemberAddress>) -> LoadPlan {
        LoadPlan {
            endpoints,
            workload: self.workload,
            callers: self.callers,
            connections: None,
            rate: self.rate,
            instances: 10,
            time: self.seconds,
            pids: Vec::new(),
        }
    }
}

impl HoldArgs {
    pub(crate) fn plan(&self, endpoints: Vec<MemberAddress>) -> HoldPlan {
        HoldPlan {
            endpoints,
            leases: self.leases,
            ttl: LeaseTtl::try_from(Duration::from_secs(15)).expect("it is less than a day"),
            time: self.seconds,
            register: false,
            pids: Vec::new(),
        }
    }
}

impl WatchArgs {
    pub(crate) fn plan(&self, endpoints: Vec<MemberAddress>) -> WatchPlan {
        WatchPlan {
            endpoints,
            at: Vec::new(),
            watchers: self.watchers,
            frozen: self.frozen,
            connections: None,
            instances: 1,
            time: self.seconds,
            interval: Duration::from_millis(100),
            unrelated: 0,
            pids: Vec::new(),
        }
    }
}

fn seconds(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().ok().filter(|seconds| (1..=SECONDS_MAX).contains(seconds));
    seconds
        .map(Duration::from_secs)
        .ok_or_else(|| format!("expected a number from 1 to {SECONDS_MAX}"))
}

fn clients(text: &str) -> Result<u32, String> {
    let is_valid = |count: &u32| (1..=CLIENTS_MAX).contains(count) && count.is_multiple_of(CLIENTS_STEP);
    let count = text.parse().ok().filter(is_valid);
    count.ok_or_else(|| format!("expected a multiple of {CLIENTS_STEP} from {CLIENTS_STEP} to {CLIENTS_MAX}"))
}

fn peer_names() -> [&'static str; Peer::ALL.len()] {
    Peer::ALL.map(Peer::name)
}

fn peer(name: &str) -> Result<Peer, String> {
    let found = Peer::ALL.into_iter().find(|peer| peer.name() == name);
    found.ok_or_else(|| format!("expected one of {}", peer_names().join(", ")))
}

fn stage_names() -> Vec<&'static str> {
    Stage::all().map(Stage::name).collect()
}

fn default_stage_names() -> impl Iterator<Item = &'static str> {
    Stage::all()
        .filter(|stage| !stage.is_partial() && !stage.has_clients())
        .map(Stage::name)
}

fn stage(name: &str) -> Result<Stage, String> {
    let found = Stage::all().find(|stage| stage.name() == name);
    found.ok_or_else(|| format!("expected one of {}", stage_names().join(", ")))
}
