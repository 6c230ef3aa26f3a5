//! The measurements of a comparison.

use quorate_bench::Workload;

use crate::{
    Peer,
    targets::{KeyCall, VALUE_LEN},
};

/// Instances that a restarted member has to serve, unless the plan preloads some.
const RESTARTED_WITH: u64 = 10_000;

/// Most of these instances: each repetition registers them one at a time.
const RESTARTED_WITH_MAX: u64 = 100_000;

const REGISTRIES: &[Peer] = &[Peer::Quorate, Peer::Etcd, Peer::ZooKeeper];
const WITH_CONSUL: &[Peer] = &[Peer::Quorate, Peer::Etcd, Peer::ZooKeeper, Peer::Consul];
const ALL_REGISTRIES: &[Peer] = &[
    Peer::Quorate,
    Peer::QuorateSegments,
    Peer::Etcd,
    Peer::ZooKeeper,
    Peer::Consul,
];
const WITH_SEGMENTS: &[Peer] = &[Peer::Quorate, Peer::QuorateSegments, Peer::Etcd, Peer::ZooKeeper];
const WITH_LEASES: &[Peer] = &[Peer::Quorate, Peer::Etcd];
const WITH_KEYS: &[Peer] = &[Peer::Quorate, Peer::QuorateSegments, Peer::Etcd];

const PUT: KeyCall = KeyCall::Put { len: VALUE_LEN };

/// One kind of measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stage(&'static Entry);

/// A row of the table of stages.
#[derive(Debug, PartialEq, Eq)]
struct Entry {
    name: &'static str,
    work: Measurement,
    peers: &'static [Peer],
}

/// What a stage measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Measurement {
    /// Throughput and latency of calls.
    Calls {
        workload: Workload,
        callers: usize,
        instances: usize,
        at: CallTarget,
    },
    /// Processor time of servers without clients, in each second.
    Idle,
    /// Time until watchers receive a change.
    Watch { watchers: usize },
    /// Memory of the servers with leased instances.
    Memory { leases: usize },
    /// Time without writes after the leader has failed.
    Failover(Failure),
    /// Longest time without writes while a fault lasts.
    Partial(Fault),
    /// Time until a killed follower serves again.
    Restart(WriteTime),
    /// Throughput and latency of puts or gets, at all servers.
    KeyCalls { call: KeyCall, callers: usize },
    /// Time until watchers receive the change of a key.
    KeyWatch { watchers: usize },
    /// Memory of the servers with keys.
    KeyMemory { keys: u64 },
    /// Latency of registrations while large values are written.
    BesideLargeValues,
    /// Memory and disk of the servers while few keys are overwritten.
    Overwrites { puts: u64 },
    /// Memory and disk of the servers while keys and instances change at constant rates.
    Churn,
    /// Servers with TLS and tokens, and a fleet of clients; with learners, the load on the leader.
    Fleet { learners: Option<u16> },
}

/// How the leader fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// SIGKILL: its host closes and refuses connections.
    Kill,
    /// SIGSTOP: its host keeps all connections, but no response arrives.
    Stop,
    /// All packets from and to it are dropped.
    Drop,
}

/// A partial failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// A firewall closes the ports of the leader.
    ClosedPorts,
    /// Packets above 1,400 bytes to and from the leader vanish.
    SmallMtu,
    /// 20 % of the packets to and from the leader vanish.
    Loss,
    /// The link between the leader and one follower is cut.
    CutLink,
    /// Each sync takes 1 s on all members.
    SlowDisks,
    /// The syncs of the leader hang.
    HangingDisk,
    /// The leader is killed, and the election needs a voter whose syncs take 1 s.
    DeathBesideSlowVoter,
}

/// When the instances are registered that the restarted member has to serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteTime {
    /// Before the kill: the member has them on its disk.
    BeforeKill,
    /// While the member is down: it has to receive them from the others.
    WhileDown,
}

/// Servers that are called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CallTarget {
    /// All servers.
    All,
    /// A single follower.
    Follower,
    /// The leader.
    Leader,
}

/// Unit of a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    /// Operations a second: more is better.
    PerSecond,
    /// Milliseconds: less is better.
    Ms,
    /// MiB of all servers together: less is better.
    Mib,
}

/// All stages, in the order of measurement.
const TABLE: &[Entry] = &[
    writing("register-1", Workload::Register, 1, WITH_SEGMENTS),
    writing("register-64", Workload::Register, 64, WITH_SEGMENTS),
    writing("register-256", Workload::Register, 256, WITH_SEGMENTS),
    writing(
        "register-persistent-64",
        Workload::RegisterPersistent,
        64,
        ALL_REGISTRIES,
    ),
    writing(
        "register-persistent-256",
        Workload::RegisterPersistent,
        256,
        ALL_REGISTRIES,
    ),
    writing("register-batch", Workload::RegisterBatch, 16, WITH_SEGMENTS),
    writing("reregister-64", Workload::Reregister, 64, REGISTRIES),
    writing("deregister-64", Workload::Deregister, 64, WITH_CONSUL),
    reading("resolve-10", Workload::Resolve, 10, WITH_CONSUL),
    reading("resolve-100", Workload::Resolve, 100, WITH_CONSUL),
    reading(
        "resolve-linearizable-10",
        Workload::ResolveLinearizable,
        10,
        WITH_CONSUL,
    ),
    reading("pick", Workload::Pick, 10, &[Peer::Quorate]),
    Entry {
        name: "mixed",
        work: Measurement::Calls {
            workload: Workload::Mixed,
            callers: 64,
            instances: 10,
            at: CallTarget::All,
        },
        peers: REGISTRIES,
    },
    with_keys("idle", Measurement::Idle),
    renewing("renew", Workload::Renew, 64),
    renewing("renew-each", Workload::RenewEach, 64),
    renewing("renew-one-1", Workload::RenewOne, 1),
    renewing("renew-one-64", Workload::RenewOne, 64),
    watching("watch-1", 1),
    watching("watch-100", 100),
    watching("watch-1000", 1_000),
    watching("watch-10000", 10_000),
    with_keys("put-1", Measurement::KeyCalls { call: PUT, callers: 1 }),
    with_keys("put-64", Measurement::KeyCalls { call: PUT, callers: 64 }),
    with_keys(
        "put-256",
        Measurement::KeyCalls {
            call: PUT,
            callers: 256,
        },
    ),
    getting("get", false),
    getting("get-linearizable", true),
    with_keys("watch-key-1000", Measurement::KeyWatch { watchers: 1_000 }),
    with_keys("memory-keys-500000", Measurement::KeyMemory { keys: 500_000 }),
    with_keys("large-values", Measurement::BesideLargeValues),
    with_keys("overwrites", Measurement::Overwrites { puts: 1_000_000 }),
    Entry {
        name: "memory-100000",
        work: Measurement::Memory { leases: 100_000 },
        peers: WITH_LEASES,
    },
    // Without etcd: it takes minutes to grant this number of leases.
    Entry {
        name: "memory-1000000",
        work: Measurement::Memory { leases: 1_000_000 },
        peers: &[Peer::Quorate],
    },
    failing("failover", Failure::Kill),
    failing("failover-stop", Failure::Stop),
    failing("failover-drop", Failure::Drop),
    with_keys("partial-ports", Measurement::Partial(Fault::ClosedPorts)),
    with_keys("partial-mtu", Measurement::Partial(Fault::SmallMtu)),
    with_keys("partial-loss", Measurement::Partial(Fault::Loss)),
    with_keys("partial-link", Measurement::Partial(Fault::CutLink)),
    with_keys("partial-slow-disks", Measurement::Partial(Fault::SlowDisks)),
    with_keys("partial-hanging-disk", Measurement::Partial(Fault::HangingDisk)),
    with_keys("partial-slow-voter", Measurement::Partial(Fault::DeathBesideSlowVoter)),
    Entry {
        name: "restart",
        work: Measurement::Restart(WriteTime::BeforeKill),
        peers: REGISTRIES,
    },
    Entry {
        name: "catch-up",
        work: Measurement::Restart(WriteTime::WhileDown),
        peers: REGISTRIES,
    },
    with_keys("fleet", Measurement::Fleet { learners: None }),
    only_quorate("learners-0", Measurement::Fleet { learners: Some(0) }),
    only_quorate("learners-1", Measurement::Fleet { learners: Some(1) }),
    only_quorate("learners-4", Measurement::Fleet { learners: Some(4) }),
    only_quorate("learners-16", Measurement::Fleet { learners: Some(16) }),
    only_quorate("churn", Measurement::Churn),
];

const fn only_quorate(name: &'static str, work: Measurement) -> Entry {
    Entry {
        name,
        work,
        peers: &[Peer::Quorate, Peer::QuorateSegments],
    }
}

const fn writing(name: &'static str, workload: Workload, callers: usize, peers: &'static [Peer]) -> Entry {
    Entry {
        name,
        work: Measurement::Calls {
            workload,
            callers,
            instances: 0,
            at: CallTarget::All,
        },
        peers,
    }
}

const fn reading(name: &'static str, workload: Workload, instances: usize, peers: &'static [Peer]) -> Entry {
    Entry {
        name,
        work: Measurement::Calls {
            workload,
            callers: 64,
            instances,
            at: CallTarget::Follower,
        },
        peers,
    }
}

/// At the leader, because the followers of etcd forward each renewal with a request of its own.
const fn renewing(name: &'static str, workload: Workload, callers: usize) -> Entry {
    Entry {
        name,
        work: Measurement::Calls {
            workload,
            callers,
            instances: 0,
            at: CallTarget::Leader,
        },
        peers: WITH_LEASES,
    }
}

const fn watching(name: &'static str, watchers: usize) -> Entry {
    Entry {
        name,
        work: Measurement::Watch { watchers },
        peers: &[Peer::Quorate, Peer::Etcd, Peer::Consul],
    }
}

const fn failing(name: &'static str, failure: Failure) -> Entry {
    Entry {
        name,
        work: Measurement::Failover(failure),
        peers: ALL_REGISTRIES,
    }
}

const fn with_keys(name: &'static str, work: Measurement) -> Entry {
    Entry {
        name,
        work,
        peers: WITH_KEYS,
    }
}

const fn getting(name: &'static str, is_linearizable: bool) -> Entry {
    let call = KeyCall::Get { is_linearizable };
    with_keys(name, Measurement::KeyCalls { call, callers: 64 })
}

// === impl Stage ===

impl Stage {
    /// All stages, in the order of measurement.
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        TABLE.iter().map(Self)
    }

    /// Name in flags and output.
    pub(crate) fn name(self) -> &'static str {
        self.0.name
    }

    /// Unit of the results.
    pub(crate) fn unit(self) -> Unit {
        match self.0.work {
            Measurement::Calls { .. } | Measurement::KeyCalls { .. } => Unit::PerSecond,
            Measurement::Idle
            | Measurement::Watch { .. }
            | Measurement::Failover(_)
            | Measurement::Partial(_)
            | Measurement::Restart(_)
            | Measurement::KeyWatch { .. }
            | Measurement::BesideLargeValues
            | Measurement::Fleet { .. } => Unit::Ms,
            Measurement::Memory { .. }
            | Measurement::KeyMemory { .. }
            | Measurement::Overwrites { .. }
            | Measurement::Churn => Unit::Mib,
        }
    }

    /// Number of idle instances in this stage if the plan preloads `loaded`.
    pub(super) fn preloaded(self, loaded: u64) -> u64 {
        match (self.0.work, loaded) {
            (Measurement::Restart(_), 0) => RESTARTED_WITH,
            (Measurement::Restart(_), _) => loaded.min(RESTARTED_WITH_MAX),
            _ => loaded,
        }
    }

    /// Whether the product supports the measurement.
    pub(super) fn is_for(self, peer: Peer) -> bool {
        self.0.peers.contains(&peer)
    }

    /// Whether the stage needs a network namespace for its firewall rules.
    pub(crate) fn drops_packets(self) -> bool {
        self.0.work == Measurement::Failover(Failure::Drop) || self.is_partial()
    }

    /// Whether the stage measures a partial failure, which needs root.
    pub(crate) fn is_partial(self) -> bool {
        matches!(self.0.work, Measurement::Partial(_))
    }

    /// Whether the size of the stage is the number of clients in the plan.
    pub(crate) fn has_clients(self) -> bool {
        matches!(self.0.work, Measurement::Fleet { .. } | Measurement::Churn)
    }

    /// Whether the servers require TLS and tokens.
    pub(super) fn is_secure(self) -> bool {
        matches!(self.0.work, Measurement::Fleet { .. })
    }

    /// Servers without a vote, in addition to the members of the plan.
    pub(super) fn learners(self) -> u16 {
        match self.0.work {
            Measurement::Fleet { learners: Some(count) } => count,
            _ => 0,
        }
    }

    /// Whether all windows use the same clusters. Otherwise each window starts a fresh cluster.
    pub(super) fn shares_clusters(self) -> bool {
        match self.0.work {
            Measurement::Calls { .. }
            | Measurement::Watch { .. }
            | Measurement::KeyCalls { .. }
            | Measurement::KeyWatch { .. } => true,
            Measurement::Idle
            | Measurement::Memory { .. }
            | Measurement::Failover(_)
            | Measurement::Partial(_)
            | Measurement::Restart(_)
            | Measurement::KeyMemory { .. }
            | Measurement::BesideLargeValues
            | Measurement::Overwrites { .. }
            | Measurement::Churn
            | Measurement::Fleet { .. } => false,
        }
    }

    pub(super) fn measurement(self) -> Measurement {
        self.0.work
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_quorate_supports_all_stages() {
        let names: BTreeSet<_> = Stage::all().map(Stage::name).collect();
        assert_eq!(names.len(), TABLE.len());
        assert!(Stage::all().all(|stage| stage.is_for(Peer::Quorate)));
    }

    #[test]
    fn restart_stages_always_have_instances() {
        let loaded = |name: &str, loaded| {
            let stage = Stage::all().find(|stage| stage.name() == name);
            stage.expect("a known stage").preloaded(loaded)
        };
        assert_eq!(
            [0, 500, 1_000_000].map(|preloaded| loaded("restart", preloaded)),
            [10_000, 500, 100_000]
        );
        assert_eq!(
            [0, 500, 1_000_000].map(|preloaded| loaded("register-1", preloaded)),
            [0, 500, 1_000_000]
        );
    }
}
