//! Test harness: a cluster in one process. Its connections can be cut, and its members can crash.

mod network;

use std::{
    collections::BTreeMap,
    io,
    sync::Arc,
    time::{Duration, Instant, UNIX_EPOCH},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use quorate_consensus::{
    Addresses, Applicant, Applied, ChangeError, Consensus, ConsensusParts, JoinError, JoinHandler, MemberInfo,
    MemberList, MemberOutcome, MemberRequest, MembershipChange, MembershipHandler, Process, ProposeError, RaftLog,
    Retention, Role, StartError, TargetRole, Timing, peer_routes,
};
use quorate_model::{Clock, ClusterId, Epoch, Identity, JoinNonce, LogIndex, MemberAddress, MemberId, RunId};
use quorate_state::{Command, applied_entry::Author};
use quorate_storage::{MemoryDisk, OnFatal, Storage};
use quorate_watch::Hub;
use tokio::{sync::mpsc, task::JoinHandle};
use tokio_stream::{StreamExt as _, wrappers::UnboundedReceiverStream};

use self::network::{MemberConnector, Network};
use crate::observer::Observed;

/// Timeout of all operations, long enough for a busy machine.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

pub(crate) const CLUSTER: ClusterId = ClusterId::new(0xC1);

/// Delay between two attempts of a request.
const RETRY: Duration = Duration::from_millis(1);

/// Election timeouts that are longer than a test, so that no leader is replaced for its silence.
const NO_ELECTIONS: Timing = Timing {
    heartbeat: Duration::from_millis(100),
    election_min: Duration::from_secs(60),
    election_max: Duration::from_secs(120),
};

/// A running member.
pub(crate) struct Node {
    pub(crate) consensus: Consensus,
    pub(crate) disk: MemoryDisk,
    pub(crate) observed: Arc<Observed>,
    address: MemberAddress,
    tasks: Vec<JoinHandle<()>>,
}

/// A cluster of members, by id, and the network between them.
pub(crate) struct Cluster {
    pub(crate) network: Arc<Network>,
    pub(crate) nodes: BTreeMap<u64, Node>,
    config: Config,
}

/// Timing and log retention of the members.
#[derive(Debug, Clone, Copy)]
struct Config {
    timing: Timing,
    retention: Retention,
}

#[derive(Debug)]
pub(crate) struct RealClock(pub(crate) Instant);

impl Clock for RealClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }

    fn wall_ms(&self) -> u64 {
        UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
    }
}

/// Rejects all requests that the application would handle.
struct RejectAll;

impl MembershipHandler for RejectAll {
    fn change(
        &self,
        _request: MemberRequest,
        _author: Author,
        _time_left: Duration,
    ) -> BoxFuture<'static, Result<MemberOutcome, ChangeError>> {
        Box::pin(async { Err(ChangeError::Refused("closed".to_owned())) })
    }

    fn list(&self) -> Result<MemberList, Option<MemberId>> {
        Err(None)
    }

    fn is_removed(&self, _member_id: MemberId, _quota: u32) -> BoxFuture<'static, bool> {
        Box::pin(async { false })
    }
}

impl JoinHandler for RejectAll {
    fn admit(&self, _applicant: Applicant) -> BoxFuture<'static, Result<MemberId, JoinError>> {
        Box::pin(async { Err(JoinError::Refused("closed".to_owned())) })
    }
}

// === impl Node ===

impl Node {
    async fn start(id: u64, disk: MemoryDisk, network: &Arc<Network>, config: Config) -> Result<Self, StartError> {
        let address = address(id);
        let identity = Identity {
            cluster_id: CLUSTER,
            member_id: id.try_into().unwrap(),
        };
        let clock: Arc<dyn Clock> = Arc::new(RealClock(Instant::now()));
        // Called at the end of each test, because the task of the writer ends before the log.
        let on_fatal: OnFatal = Arc::new(|_| {});
        let Storage { log, writer, snapshots } = disk.open(identity, &clock, &on_fatal).unwrap();
        let writing = tokio::spawn(writer.run_in_task());
        let observed = Arc::<Observed>::default();
        let parts = ConsensusParts {
            observer: Some(observed.clone()),
            process: Process {
                name: "node".parse().unwrap(),
                zone: None,
                run_id: RunId::try_from(id).expect("not 0"),
                addresses: Addresses {
                    peer: address.clone(),
                    client: address.clone(),
                },
                is_peer_port_secure: false,
                refuses_open_access: false,
                configured_peers: Vec::new(),
            },
            identity,
            timing: config.timing,
            retention: config.retention,
            log: RaftLog::new(log),
            snapshots,
            connector: Arc::new(MemberConnector {
                network: Arc::clone(network),
                from: address.to_string(),
            }),
            hub: Hub::new(quorate_watch::Limits::default(), Arc::clone(&clock)),
            clock,
        };
        let consensus = Consensus::start(parts).await?;
        let (listener, connections) = mpsc::unbounded_channel();
        network.listeners.lock().unwrap().insert(address.to_string(), listener);
        let routes = peer_routes(consensus.clone(), Arc::new(RejectAll), Arc::new(RejectAll));
        let connections = UnboundedReceiverStream::new(connections).map(Ok::<_, io::Error>);
        let serving = tokio::spawn(async move {
            let serving = tonic::transport::Server::builder().add_routes(routes);
            serving.serve_with_incoming(connections).await.unwrap();
        });
        let keeping = tokio::spawn({
            let consensus = consensus.clone();
            async move { consensus.compaction().enforce_log_retention().await }
        });
        Ok(Self {
            consensus,
            disk,
            observed,
            address,
            tasks: vec![writing, serving, keeping],
        })
    }

    fn info(&self) -> MemberInfo {
        MemberInfo {
            name: None,
            zone: None,
            peer_address: self.address.clone(),
            client_address: self.address.clone(),
            target_role: TargetRole::Voter,
        }
    }
}

// === impl Cluster ===

impl Cluster {
    /// A cluster of `size` voters, bootstrapped by member 1.
    pub(crate) async fn of(size: u64, retention: Retention) -> Self {
        let timing = Timing::default();
        Self::with(size, Config { timing, retention }, Duration::ZERO).await
    }

    /// Like [`Cluster::of`], with a latency between the members.
    pub(crate) async fn distant(size: u64, latency: Duration) -> Self {
        let (timing, retention) = (Timing::default(), Retention::default());
        Self::with(size, Config { timing, retention }, latency).await
    }

    /// A cluster with a leader that is not replaced for its silence.
    pub(crate) async fn without_elections(size: u64) -> Self {
        let (timing, retention) = (NO_ELECTIONS, Retention::default());
        Self::with(size, Config { timing, retention }, Duration::ZERO).await
    }

    async fn with(size: u64, config: Config, latency: Duration) -> Self {
        let network = Arc::new(Network::with_latency(latency));
        let mut cluster = Self {
            network,
            nodes: BTreeMap::new(),
            config,
        };
        for id in 1..=size {
            cluster.start(id, MemoryDisk::new()).await;
        }
        let founder = &cluster.nodes[&1];
        founder
            .consensus
            .bootstrap(founder.info(), Epoch::new(7), false)
            .await
            .unwrap();
        for id in 2..=size {
            let (member_id, info) = (id.try_into().unwrap(), cluster.nodes[&id].info());
            founder
                .consensus
                .membership()
                .add_learner(member_id, info, DEADLINE)
                .await
                .unwrap();
            cluster.promote(member_id).await;
        }
        cluster
    }

    async fn promote(&self, id: MemberId) {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let leader = self.node(self.leader().await);
            match leader
                .membership()
                .change_membership(MembershipChange::Promote(id), DEADLINE)
                .await
            {
                Ok(()) => return,
                // On a busy machine a leader may lose contact with its followers for a moment.
                Err(error) if Instant::now() > deadline => panic!("member {id} is not promoted: {error}"),
                Err(_) => tokio::time::sleep(RETRY).await,
            }
        }
    }

    async fn start(&mut self, id: u64, disk: MemoryDisk) {
        self.try_start(id, disk).await.unwrap();
    }

    async fn try_start(&mut self, id: u64, disk: MemoryDisk) -> Result<(), StartError> {
        let node = Node::start(id, disk, &self.network, self.config).await?;
        self.nodes.insert(id, node);
        Ok(())
    }

    /// Simulates a power loss of a member: unsynced data is lost.
    pub(crate) async fn crash(&mut self, id: u64) -> MemoryDisk {
        let node = self.nodes.remove(&id).unwrap();
        self.network.isolate(id);
        node.tasks.iter().for_each(JoinHandle::abort);
        node.disk.power_loss();
        node.consensus.shutdown().await;
        node.disk
    }

    /// Ends the process of a member. Its disk stays intact.
    pub(crate) async fn kill(&mut self, id: u64) {
        let node = self.nodes.remove(&id).unwrap();
        self.network.close(id);
        node.tasks.iter().for_each(JoinHandle::abort);
        node.consensus.shutdown().await;
    }

    /// Starts leader failover on all members, and waits until each watches the leader.
    pub(crate) async fn start_leader_failover(&mut self, leader: u64) {
        // The last member may have been promoted before it has received any entry.
        self.converge().await;
        let followers = || (1..).take(self.nodes.len()).filter(|id| *id != leader);
        let before: Vec<usize> = followers().map(|id| self.network.connections(id, leader)).collect();
        let watched = followers().collect::<Vec<u64>>();
        for node in self.nodes.values_mut() {
            let consensus = node.consensus.clone();
            node.tasks.push(tokio::spawn(async move {
                consensus.succession().run_leader_failover().await;
            }));
        }
        eventually("connections of all members to the leader", || {
            let mut connected = watched.iter().zip(&before);
            let all = connected.all(|(id, before)| self.network.connections(*id, leader) > *before);
            all.then_some(())
        })
        .await;
    }

    pub(crate) async fn restart(&mut self, id: u64, disk: MemoryDisk) {
        self.try_restart(id, disk).await.unwrap();
    }

    pub(crate) async fn try_restart(&mut self, id: u64, disk: MemoryDisk) -> Result<(), StartError> {
        self.network.heal();
        self.try_start(id, disk).await
    }

    /// Starts a member that is isolated until it runs.
    pub(crate) async fn restart_alone(&mut self, id: u64, disk: MemoryDisk) {
        self.network.isolate(id);
        self.start(id, disk).await;
        self.network.heal();
    }

    /// A connection to the peer address of a member.
    pub(crate) fn channel(&self, to: u64) -> tonic::transport::Channel {
        let (network, to) = (Arc::clone(&self.network), address(to).to_string());
        let connect = move |_: http::Uri| {
            let connected = network.connect("client", &to).map(TokioIo::new);
            async move { connected }
        };
        let endpoint = tonic::transport::Endpoint::from_static("http://peer");
        endpoint.connect_with_connector_lazy(tower::service_fn(connect))
    }

    pub(crate) fn node(&self, id: u64) -> &Consensus {
        &self.nodes[&id].consensus
    }

    /// Waits for a leader that a majority, including itself, follows.
    pub(crate) async fn leader(&self) -> u64 {
        eventually("a leader", || {
            let leads = |id: &&u64| self.node(**id).status().role == Role::Leader && self.followers_of(**id) > 1;
            self.nodes.keys().find(leads).copied()
        })
        .await
    }

    fn followers_of(&self, leader: u64) -> usize {
        let follows = |node: &&Node| node.consensus.leader().map(MemberId::get) == Some(leader);
        self.nodes.values().filter(follows).count()
    }

    /// Commits a command that the state records by its nonce.
    pub(crate) async fn write(&self, via: u64, nonce: u128) -> Applied {
        self.commit(via, allocate(nonce)).await
    }

    /// Commits a command through the member `via`, which forwards it to the leader.
    pub(crate) async fn commit(&self, via: u64, command: Bytes) -> Applied {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let node = self.node(via);
            node.wait_leader().await;
            let Some(leader) = node.leader() else { continue };
            match node.propose(leader, command.clone(), DEADLINE).await {
                Ok(applied) => return applied,
                Err(ProposeError::NotLeader(_)) if Instant::now() < deadline => tokio::time::sleep(RETRY).await,
                Err(error) => panic!("a write through member {via}: {error}"),
            }
        }
    }

    /// Requests a read index through the member `via`, which forwards the request to the leader.
    pub(crate) async fn read_index(&self, via: u64) -> LogIndex {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let node = self.node(via);
            node.wait_leader().await;
            let Some(leader) = node.leader() else { continue };
            match node.read_index(leader, DEADLINE).await {
                Ok(index) => return index,
                Err(error) if Instant::now() > deadline => panic!("a read through member {via}: {error}"),
                Err(_) => tokio::time::sleep(RETRY).await,
            }
        }
    }

    /// Waits until all members have applied the same entries, and compares their states.
    pub(crate) async fn converge(&self) {
        eventually("common state of all members", || {
            let views: Vec<_> = self.nodes.values().map(|node| node.consensus.view()).collect();
            let applied = views.iter().all(|view| view.applied() == views[0].applied());
            applied.then(|| assert!(views.iter().all(|view| view.hash() == views[0].hash())))
        })
        .await;
    }
}

/// The metadata with which a member identifies itself in each call.
pub(crate) fn identity_metadata(from: u64, to: u64) -> [(&'static str, String); 3] {
    [
        ("quorate-cluster", CLUSTER.to_string()),
        ("quorate-from", from.to_string()),
        ("quorate-to", to.to_string()),
    ]
}

/// A command that the state records by its nonce.
pub(crate) fn allocate(nonce: u128) -> Bytes {
    Command::AllocateMember {
        nonce: JoinNonce::new(nonce),
    }
    .encode()
    .unwrap()
}

fn address(id: u64) -> MemberAddress {
    format!("10.0.0.{id}:7400").parse().unwrap()
}

/// Polls `poll` until it returns a value.
pub(crate) async fn eventually<T>(expected: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let polling = async {
        let mut interval = tokio::time::interval(Duration::from_millis(5));
        loop {
            interval.tick().await;
            if let Some(value) = poll() {
                return value;
            }
        }
    };
    tokio::time::timeout(DEADLINE, polling)
        .await
        .unwrap_or_else(|_| panic!("no {expected} within {DEADLINE:?}"))
}
