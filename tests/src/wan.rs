//! Clusters in network namespaces, with a delay between them.
//!
//! Not every kernel has `tc netem`, so a [`Proxy`] in front of each member delays the connections from other sites.
//! Connections within a site, and those of the test itself, are direct.

use std::{
    net::SocketAddr,
    ops::RangeInclusive,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::{
    Cluster, Network, ProcessEnvironment, Program, Proxy, Release, SETTLED_WITHIN, TrafficMode, ensure, eventually,
    skip,
};

/// The delay between two sites, in each direction.
pub const WAN_DELAY: Duration = Duration::from_millis(100);

const CONSUL_PORT: u16 = 7_500;

const DNS_PORT: u16 = 7_600;

/// The network of several sites. Drop it after them.
#[derive(Debug)]
pub struct Wan {
    network: Network,
    hosts: u64,
    used_hosts: AtomicU64,
}

/// A cluster with a network namespace for each member.
#[derive(Debug)]
pub struct Site {
    /// The name, which is also the origin of its copies at other sites.
    pub name: &'static str,
    /// The cluster.
    pub cluster: Cluster,
    /// The proxy of each member, through which other sites reach it.
    pub relays: Vec<Proxy>,
    hosts: RangeInclusive<u64>,
}

// === impl Wan ===

impl Wan {
    /// Creates a network for this number of members in all sites together. Reports a skipped test if that fails.
    pub fn make(hosts: u64) -> Option<Self> {
        let network = Network::make(hosts).inspect_err(|problem| skip(problem)).ok()?;
        Some(Self {
            network,
            hosts,
            used_hosts: AtomicU64::new(0),
        })
    }

    /// Starts a site whose members also serve DNS and the Consul API.
    pub async fn site(&self, name: &'static str, members: u64) -> Site {
        self.start(name, members, None).await
    }

    /// Starts a site with one member of a released version.
    pub async fn site_of(&self, name: &'static str, release: &Release) -> Site {
        self.start(name, 1, Some(release)).await
    }

    /// Cuts the first member of a site off from the other ones, until [`heal`](Self::heal).
    pub fn isolate_first_member(&self, site: &Site) {
        let (first, others) = (*site.hosts.start(), site.hosts.clone().skip(1).collect::<Vec<_>>());
        self.network.deafen(first, &others);
        self.network.mute(first, &others);
    }

    /// Reconnects the members within each site.
    pub fn heal(&self) {
        self.network.heal();
    }

    async fn start(&self, name: &'static str, members: u64, release: Option<&Release>) -> Site {
        let first = self.used_hosts.fetch_add(members, Ordering::Relaxed) + 1;
        let hosts = first..=first + members - 1;
        assert!(*hosts.end() <= self.hosts, "the network has no host left for {name}");
        let (mut cluster, mut relays) = (Cluster::empty(), Vec::new());
        for host in hosts.clone() {
            let addresses = self.network.addresses(host);
            let mut flags = vec![if host == first {
                "--bootstrap".to_owned()
            } else {
                format!("--join={}", self.network.addresses(first).peer)
            }];
            if release.is_none() {
                flags.push(format!("--listen-consul={}:{CONSUL_PORT}", addresses.client.ip()));
                flags.push(format!("--listen-dns={}:{DNS_PORT}", addresses.client.ip()));
            }
            let environment = ProcessEnvironment {
                binary: release.map(|release| release.binary.clone()),
                ..self.network.environment(host)
            };
            cluster.add_with(environment, addresses, &flags).wait_ready().await;
            let others = (1..=self.hosts).filter(|other| !hosts.contains(other));
            relays.push(self.network.intercept(host, others));
        }
        let site = Site {
            name,
            cluster,
            relays,
            hosts,
        };
        site.reconnect();
        site
    }
}

// === impl Site ===

impl Site {
    /// The client addresses of its members, separated by commas.
    pub fn endpoints(&self) -> String {
        let addresses = self.cluster.present().map(|member| member.addresses().client);
        addresses
            .map(|address| address.to_string())
            .collect::<Vec<_>>()
            .join(",")
    }

    /// The address of the Consul API of its first member.
    pub fn consul(&self) -> SocketAddr {
        SocketAddr::new(self.cluster.member(1).addresses().client.ip(), CONSUL_PORT)
    }

    /// The address of the DNS server of its first member.
    pub fn dns(&self) -> SocketAddr {
        SocketAddr::new(self.cluster.member(1).addresses().client.ip(), DNS_PORT)
    }

    /// Holds back all data between other sites and its members, until [`reconnect`](Self::reconnect).
    pub fn partition(&self) {
        for relay in &self.relays {
            relay.set_both(TrafficMode::BlackHole);
        }
    }

    /// Lets other sites reach its members, with the delay.
    pub fn reconnect(&self) {
        for relay in &self.relays {
            relay.set_both(TrafficMode::Delayed(WAN_DELAY));
        }
    }

    /// Starts a client command of its cluster on the host of its first member. `name` is for the files of the output.
    pub fn spawn(&self, name: &str, arguments: &[&str]) -> Program {
        let environment = ProcessEnvironment {
            binary: None,
            ..self.cluster.member(1).environment()
        };
        let endpoints = format!("--endpoints={}", self.endpoints());
        let arguments = arguments.iter().copied().chain([endpoints.as_str()]);
        Program::start(&environment, self.cluster.files(), name, arguments)
    }

    /// Starts a mirror from `source` into this site, and waits until its copies are current.
    pub async fn mirror_from(&self, source: &Self, flags: &[&str]) -> Program {
        // A restarted mirror must not find the output of its predecessor.
        static STARTED: AtomicU64 = AtomicU64::new(0);
        let name = format!("mirror-{}-{}", source.name, STARTED.fetch_add(1, Ordering::Relaxed));
        let command = ["mirror", "run", source.name, "--from", &source.endpoints()];
        let delayed = || source.relays.iter().map(|relay| relay.stats().delayed).sum::<u64>();
        let (delayed_before, mut mirror) = (delayed(), self.spawn(&name, &[&command, flags].concat()));
        eventually(SETTLED_WITHIN, &format!("{name} is current"), async || {
            assert_eq!(mirror.process.exit_status(), None, "{name} has exited");
            ensure(mirror.process.output().contains(" current"), mirror.process.log())
        })
        .await;
        assert!(delayed() > delayed_before, "{name} has bypassed the delay");
        mirror
    }

    /// The last index of the log of its leader.
    pub async fn last_log_index(&self) -> u64 {
        let status = self.cluster.leader().await.status().await;
        status.expect("the leader responds").value.last_log_index.get()
    }
}
