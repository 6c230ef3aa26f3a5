//! Clusters of each product, started for a comparison and killed at its end.

use std::{
    fs, io, iter,
    net::{Ipv4Addr, TcpListener},
    ops::Range,
    path::{Path, PathBuf},
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use quorate_bench::{Error, LoadFigures, LoadPlan, Workload};
use quorate_model::MemberAddress;
use serde_json::json;
use tokio::{
    process::Child,
    time::{Instant, sleep},
};

use super::{
    ComparePlan, Stage, fleet,
    member::{Member, command},
    network::{Firewall, GROUPS_START},
    preload::PreloadHandle,
    security,
};
use crate::{
    Peer,
    targets::{leader_address, load},
};

/// How long servers may take until they answer. Those on a JVM are slow to start on a busy machine.
pub(super) const READY_WITHIN: Duration = Duration::from_secs(120);

/// Delay between two readiness checks.
const READY_INTERVAL: Duration = Duration::from_millis(200);

/// Servers are idle if each uses at most one tick of processor time, which is 10 ms, in this time.
const IDLE_FOR: Duration = Duration::from_millis(100);

/// Longest wait for servers to become idle.
const IDLE_WITHIN: Duration = Duration::from_secs(10);

/// Ports of the servers: below the ephemeral range.
const PORTS: Range<u16> = 10_000..30_000;

/// Distance between the first ports of two concurrent comparisons: more than a cluster of each product needs.
const PORTS_STEP: usize = 100;

/// Command that starts ZooKeeper from the classes of its Debian package.
const ZOOKEEPER: [&str; 4] = [
    "java",
    "-cp",
    "/etc/zookeeper/conf:/usr/share/java/zookeeper.jar",
    "org.apache.zookeeper.server.quorum.QuorumPeerMain",
];

/// A running cluster. Its servers are killed when it is dropped.
pub(super) struct Cluster {
    peer: Peer,
    directory: PathBuf,
    addresses: Vec<MemberAddress>,
    version: String,
    command: String,
    members: u16,
    preloaded: u64,
    servers: Vec<Child>,
    firewall: Option<Firewall>,
    /// Instances that stay registered during all measurements.
    preloads: Vec<PreloadHandle>,
}

/// How to start the servers of a cluster.
struct LaunchPlan {
    addresses: Vec<MemberAddress>,
    /// Command line of each server. Without servers: a single description of the setup.
    commands: Vec<Vec<String>>,
}

// === impl Cluster ===

impl Cluster {
    /// Starts a cluster on free ports with empty data directories, and waits until every server answers.
    pub(super) async fn start(
        peer: Peer,
        plan: &ComparePlan,
        stage: Stage,
        firewall: Option<Firewall>,
    ) -> Result<Self, Error> {
        let directory = plan.directory.join(peer.name());
        let refused = |error: io::Error| Error::Target(format!("{} cannot be started: {error}", peer.name()));
        if directory.exists() {
            fs::remove_dir_all(&directory).map_err(refused)?;
        }
        fs::create_dir_all(&directory).map_err(refused)?;
        if stage.is_secure() {
            security::write_files(&directory).map_err(refused)?;
        }
        let LaunchPlan { addresses, commands } = LaunchPlan::of(peer, plan, stage, &directory).map_err(refused)?;
        let started = if addresses.is_empty() { &[][..] } else { &commands };
        let mut cluster = Self {
            peer,
            directory,
            addresses,
            version: String::new(),
            command: commands[0].join(" "),
            members: plan.members,
            preloaded: plan.loaded,
            servers: Vec::new(),
            firewall,
            preloads: Vec::new(),
        };
        for (number, arguments) in (1..).zip(started) {
            let log = cluster.directory.join(format!("server-{number}.log"));
            let mut server = command(arguments, &log).map_err(refused)?;
            if cluster.firewall.is_some() {
                server.gid(GROUPS_START + number);
            }
            cluster.servers.push(server.spawn().map_err(refused)?);
        }
        cluster.version = cluster.wait_until_ready(stage).await?;
        Ok(cluster)
    }

    /// Kills all servers, waits until they have exited, and removes their data.
    pub(super) async fn remove(self) -> Result<(), Error> {
        for address in &self.addresses {
            // The stage may have killed the member.
            if let Ok(member) = Member::at(address).await {
                member.kill()?;
                member.wait_for_exit().await?;
            }
        }
        let removed = fs::remove_dir_all(&self.directory);
        removed.map_err(|error| Error::Target(format!("{} cannot be removed: {error}", self.directory.display())))
    }

    /// The processes of all members.
    pub(super) async fn processes(&self) -> Result<Vec<Member>, Error> {
        let mut members = Vec::new();
        for address in &self.addresses {
            members.push(Member::at(address).await?);
        }
        Ok(members)
    }

    /// Waits until the servers have finished the work that a window has left, such as a snapshot or a garbage
    /// collection. Returns false if they stay busy.
    pub(super) async fn wait_until_idle(&self) -> Result<bool, Error> {
        let members = self.processes().await?;
        let ticks = || -> Result<u64, Error> {
            let stats = members.iter().map(Member::stat);
            stats.map(|stat| stat.map(|stat| stat.utime + stat.stime)).sum()
        };
        let until = Instant::now() + IDLE_WITHIN;
        while Instant::now() < until {
            let before = ticks()?;
            sleep(IDLE_FOR).await;
            if ticks()? - before <= members.len() as u64 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Restarts a member that was killed.
    pub(super) fn restart_member(&mut self, member: &Member) -> Result<(), Error> {
        let started = member.start(&self.directory.join(format!("started-again-{}.log", member.id())));
        let refused = |error| Error::Target(format!("a member of {} cannot be restarted: {error}", self.peer.name()));
        self.servers.push(started.map_err(refused)?);
        Ok(())
    }

    /// Kills these members, starts them again when all have exited, and returns the new processes.
    pub(super) async fn restart_all(&mut self, members: &[Member]) -> Result<Vec<Member>, Error> {
        members.iter().try_for_each(Member::kill)?;
        for member in members {
            member.wait_for_exit().await?;
        }
        let first = self.servers.len();
        members.iter().try_for_each(|member| self.restart_member(member))?;
        self.servers[first..]
            .iter()
            .filter_map(Child::id)
            .map(Member::of)
            .collect()
    }

    pub(super) fn firewall(&self) -> Option<&Firewall> {
        self.firewall.as_ref()
    }

    pub(super) fn peer(&self) -> Peer {
        self.peer
    }

    /// The directory with the data and the logs of all servers.
    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn addresses(&self) -> &[MemberAddress] {
        &self.addresses
    }

    /// Addresses of the leader and of all other members.
    pub(super) async fn leader_and_followers(&self) -> Result<(MemberAddress, Vec<MemberAddress>), Error> {
        let leader = leader_address(self.peer, &self.addresses).await?;
        let others = self
            .addresses
            .iter()
            .filter(|address| **address != leader)
            .cloned()
            .collect();
        Ok((leader, others))
    }

    pub(super) fn version(&self) -> &str {
        &self.version
    }

    /// Keeps preloaded instances registered for as long as the cluster runs.
    pub(super) fn keep_preload(&mut self, preload: PreloadHandle) {
        self.preloads.push(preload);
    }

    /// Command that started the first server.
    pub(super) fn command(&self) -> &str {
        &self.command
    }

    pub(super) fn members(&self) -> u16 {
        self.members
    }

    pub(super) fn preloaded(&self) -> u64 {
        self.preloaded
    }

    /// Runs a load against the servers.
    pub(super) async fn run_load(&self, plan: &LoadPlan) -> Result<LoadFigures, Error> {
        load(self.peer, plan).await
    }

    /// Returns the version of the servers, or an error unless all answer the calls that are measured.
    async fn probe(&self, stage: Stage) -> Result<String, Error> {
        if stage.is_secure() {
            return fleet::version(self).await;
        }
        let workload = match self.peer {
            Peer::Quorate | Peer::QuorateSegments | Peer::Etcd | Peer::ZooKeeper => Workload::Register,
            Peer::Consul => Workload::RegisterPersistent,
        };
        let plan = LoadPlan {
            endpoints: self.addresses.clone(),
            workload,
            callers: self.addresses.len().max(1),
            connections: None,
            rate: None,
            instances: 1,
            time: Duration::from_secs(1),
            pids: Vec::new(),
        };
        match self.run_load(&plan).await? {
            figures if figures.calls > 0 && figures.failed == 0 => Ok(figures.version),
            figures => Err(Error::Target(figures.notes.join("; "))),
        }
    }

    /// Waits until all servers are ready, and returns their version.
    async fn wait_until_ready(&mut self, stage: Stage) -> Result<String, Error> {
        let until = Instant::now() + READY_WITHIN;
        loop {
            let problem = match self.probe(stage).await {
                Ok(version) => return Ok(version),
                Err(error @ Error::Plan(_)) => return Err(error),
                Err(error) => error.to_string(),
            };
            let name = self.peer.name();
            if self
                .servers
                .iter_mut()
                .any(|server| !matches!(server.try_wait(), Ok(None)))
            {
                return Err(Error::Plan(format!(
                    "a server of {name} has exited, see its log; if {name} is not installed, run deploy/bench/install"
                )));
            }
            if Instant::now() > until {
                return Err(Error::Target(format!(
                    "{name} did not become ready: {problem}; see its logs"
                )));
            }
            sleep(READY_INTERVAL).await;
        }
    }
}

// === impl LaunchPlan ===

impl LaunchPlan {
    fn of(peer: Peer, plan: &ComparePlan, stage: Stage, directory: &Path) -> io::Result<Self> {
        let members = &plan.members;
        match peer {
            Peer::Quorate => Self::quorate(plan, stage, &plan.storage_engine, directory),
            Peer::QuorateSegments => Self::quorate(plan, stage, "segments", directory),
            Peer::Etcd => Self::etcd(directory, *members, stage.is_secure()),
            Peer::ZooKeeper => Self::zookeeper(directory, *members),
            Peer::Consul => Self::consul(directory, *members),
        }
    }

    /// Starts Quorate with its defaults: the first member bootstraps the cluster, and the others join it.
    fn quorate(plan: &ComparePlan, stage: Stage, storage_engine: &str, directory: &Path) -> io::Result<Self> {
        let count = plan.members + stage.learners();
        let (clients, peers) = (free_ports(count)?, free_ports(count)?);
        let command = |(number, (client, peer)): (usize, (&u16, &u16))| {
            let mut words = vec!["env".to_owned(), format!("QUORATE_STORAGE_ENGINE={storage_engine}")];
            if stage.is_secure() {
                words.extend(security::quorate_variables(directory));
            }
            words.extend([
                plan.program.display().to_string(),
                "server".to_owned(),
                format!("--name=member-{number}"),
                format!("--data-dir={}", directory.join(format!("member-{number}")).display()),
                format!("--listen-client={}", address(*client)),
                format!("--listen-peer={}", address(*peer)),
                match number {
                    1 => "--bootstrap".to_owned(),
                    _ => format!("--join={}", address(peers[0])),
                },
            ]);
            words.extend((number > plan.members.into()).then(|| "--learner".to_owned()));
            words
        };
        Ok(Self {
            addresses: clients.iter().copied().map(address).collect(),
            commands: (1..).zip(clients.iter().zip(&peers)).map(command).collect(),
        })
    }

    /// <https://etcd.io/docs/v3.4/op-guide/clustering/#static>, with defaults for all else.
    fn etcd(directory: &Path, members: u16, is_secure: bool) -> io::Result<Self> {
        let (clients, peers, http) = (free_ports(members)?, free_ports(members)?, free_ports(members)?);
        let scheme = if is_secure { "https" } else { "http" };
        let name = |number: usize| format!("member-{}", number + 1);
        let url = |port: u16| format!("{scheme}://127.0.0.1:{port}");
        let members = peers.iter().enumerate();
        let members: Vec<String> = members
            .map(|(number, port)| format!("{}={}", name(number), url(*port)))
            .collect();
        let command = |(number, (client, peer)): (usize, (&u16, &u16))| {
            let mut words = Vec::new();
            if is_secure {
                words.push("env".to_owned());
                words.extend(security::etcd_variables(directory, http[number]));
            }
            words.extend([
                "etcd".to_owned(),
                format!("--name={}", name(number)),
                format!("--data-dir={}", directory.join(name(number)).display()),
                format!("--listen-client-urls={}", url(*client)),
                format!("--advertise-client-urls={}", url(*client)),
                format!("--listen-peer-urls={}", url(*peer)),
                format!("--initial-advertise-peer-urls={}", url(*peer)),
                format!("--initial-cluster={}", members.join(",")),
            ]);
            words
        };
        Ok(Self {
            addresses: clients.iter().copied().map(address).collect(),
            commands: clients.iter().zip(&peers).enumerate().map(command).collect(),
        })
    }

    /// <https://zookeeper.apache.org/doc/r3.8.0/zookeeperStarted.html#sc_RunningReplicatedZooKeeper>, without a limit
    /// of connections, and with the command `srvr`, which reports the leader.
    fn zookeeper(directory: &Path, members: u16) -> io::Result<Self> {
        let (clients, followers, elections) = (free_ports(members)?, free_ports(members)?, free_ports(members)?);
        let servers = (1..).zip(followers.iter().zip(&elections));
        let servers =
            servers.map(|(id, (follower, election))| format!("server.{id}=127.0.0.1:{follower}:{election}\n"));
        let servers: String = servers.collect();
        let mut commands = Vec::new();
        for (id, client) in (1..).zip(&clients) {
            let data = directory.join(format!("server-{id}"));
            fs::create_dir_all(&data)?;
            fs::write(data.join("myid"), format!("{id}\n"))?;
            let configuration = data.join("zoo.cfg");
            let text = format!(
                "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir={}\nclientPort={client}\nmaxClientCnxns=0\n\
                 admin.enableServer=false\n4lw.commands.whitelist=srvr\n{servers}",
                data.display()
            );
            fs::write(&configuration, text)?;
            let arguments = ZOOKEEPER.iter().map(|word| (*word).to_owned());
            commands.push(arguments.chain([configuration.display().to_string()]).collect());
        }
        Ok(Self {
            addresses: clients.iter().copied().map(address).collect(),
            commands,
        })
    }

    /// Servers with their defaults, but with more connections for a client, and without DNS, WAN gossip and update checks.
    fn consul(directory: &Path, members: u16) -> io::Result<Self> {
        let (clients, peers, gossip) = (free_ports(members)?, free_ports(members)?, free_ports(members)?);
        let join: Vec<String> = gossip.iter().map(|port| address(*port).to_string()).collect();
        let mut commands = Vec::new();
        for (number, client) in clients.iter().enumerate() {
            let name = format!("server-{}", number + 1);
            let settings = json!({
                "server": true, "bootstrap_expect": members, "node_name": name, "data_dir": directory.join(&name),
                "bind_addr": "127.0.0.1", "client_addr": "127.0.0.1", "retry_join": join, "retry_interval": "1s",
                "ports": { "http": client, "server": peers[number], "serf_lan": gossip[number], "serf_wan": -1, "dns": -1 },
                "limits": { "http_max_conns_per_client": 4_000 }, "disable_update_check": true,
            });
            let file = directory.join(format!("{name}.json"));
            fs::write(&file, settings.to_string())?;
            let file = format!("-config-file={}", file.display());
            commands.push(vec!["consul".to_owned(), "agent".to_owned(), file]);
        }
        Ok(Self {
            addresses: clients.iter().copied().map(address).collect(),
            commands,
        })
    }
}

fn address(port: u16) -> MemberAddress {
    let address = format!("127.0.0.1:{port}");
    address.parse().expect("a valid address")
}

/// Returns ports that are free now and that no other call in this process returns.
///
/// They are below the ephemeral range, so that no outgoing connection can take the port of a killed server before its
/// restart.
fn free_ports(count: u16) -> io::Result<Vec<u16>> {
    static TRIED: AtomicUsize = AtomicUsize::new(0);
    let ports: Vec<u16> = PORTS.collect();
    let first = start_index(ports.len() / PORTS_STEP) * PORTS_STEP;
    let next = || ports[(first + TRIED.fetch_add(1, Ordering::Relaxed)) % ports.len()];
    let tried = iter::repeat_with(next).take(ports.len());
    let free: Vec<u16> = tried.filter(|port| is_free(*port)).take(count.into()).collect();
    if free.len() < count.into() {
        return Err(none_free());
    }
    Ok(free)
}

/// Index to begin the search with. Concurrent comparisons begin at different ones.
fn start_index(places: usize) -> usize {
    std::process::id() as usize % places
}

fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

fn none_free() -> io::Error {
    io::Error::new(io::ErrorKind::AddrInUse, "no free ports")
}
