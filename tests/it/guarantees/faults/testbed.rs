//! The cluster into which faults are injected, with the proxies or the network between its members.

use std::{collections::BTreeMap, net::SocketAddr};

use quorate_tests::{Cluster, Load, Member, MemberAddresses, Network, Proxy};
use tokio::time::Instant;

use super::kind::{ConnectionKind, NetworkSetup};

/// Concurrent writers: enough that some write is always in flight during a fault.
pub(super) const WRITERS: usize = 8;

/// Members of a cluster.
const MEMBERS: u64 = 3;

/// A cluster with its proxies or its network.
pub(super) struct Testbed {
    // Dropped in this order: processes before the network that they are in.
    pub(super) cluster: Cluster,
    /// The proxies of each member by its number. Empty if the members are in network namespaces.
    proxies: BTreeMap<u64, Proxies>,
    network: Option<Network>,
}

/// A proxy in front of each listener of a member.
struct Proxies {
    client: Proxy,
    peer: Proxy,
}

// === impl Testbed ===

impl Testbed {
    /// Starts a cluster with this network setup, and waits until all members are ready. Fails if the setup is not
    /// possible on this machine.
    pub(super) async fn prepare(setup: NetworkSetup) -> Result<Self, String> {
        let network = match setup {
            NetworkSetup::Host => None,
            NetworkSetup::Namespaces => Some(Network::make(MEMBERS)?),
        };
        let mut testbed = Self {
            cluster: Cluster::empty(),
            proxies: BTreeMap::new(),
            network,
        };
        testbed.add(&["--bootstrap".to_owned()]).wait_ready().await;
        for _ in 1..MEMBERS {
            let first = testbed.cluster.member(1).addresses().peer;
            testbed.add(&[format!("--join={first}")]).wait_ready().await;
        }
        Ok(testbed)
    }

    /// Starts another member, with the flags for joining or bootstrapping.
    pub(super) fn add(&mut self, flags: &[String]) -> &Member {
        let number = self.cluster.members().len() as u64 + 1;
        if let Some(network) = &self.network {
            let (environment, addresses) = (network.environment(number), network.addresses(number));
            return self.cluster.add_with(environment, addresses, flags);
        }
        let addresses = self.cluster.addresses(number);
        let proxies = Proxies::in_front_of(addresses);
        let advertised = format!("--advertise-peer={}", proxies.peer.address());
        self.proxies.insert(number, proxies);
        self.cluster.add_at(addresses, &[flags, &[advertised]].concat())
    }

    /// Removes a stopped member for good.
    pub(super) fn forget(&mut self, number: u64) {
        self.cluster.forget(number);
        self.proxies.remove(&number);
    }

    /// Starts writers, which use the proxies if there are any.
    pub(super) fn start_load(&self, name: &str, seed: u64) -> Load {
        Load::start_with(WRITERS, seed, name, |number| {
            let address = |member: &Member| self.client_address(member);
            self.cluster.client_builder_through(number, address)
        })
    }

    /// The address at which clients reach this member.
    pub(super) fn client_address(&self, member: &Member) -> SocketAddr {
        let proxies = self.proxies.get(&member.number());
        proxies.map_or(member.addresses().client, |proxies| proxies.client.address())
    }

    /// The addresses at which clients reach the members.
    pub(super) fn client_addresses(&self) -> Vec<SocketAddr> {
        self.cluster
            .present()
            .map(|member| self.client_address(member))
            .collect()
    }

    /// The proxies of all members for this kind of connection.
    pub(super) fn proxies(&self, kind: ConnectionKind) -> Vec<&Proxy> {
        self.proxies.values().map(|proxies| proxies.get(kind)).collect()
    }

    /// The proxy of a member for this kind of connection.
    pub(super) fn proxy(&self, kind: ConnectionKind, number: u64) -> &Proxy {
        let proxies = self.proxies.get(&number).expect("members on this host have proxies");
        proxies.get(kind)
    }

    /// The network with the members' namespaces.
    pub(super) fn network(&self) -> &Network {
        self.network.as_ref().expect("members are in namespaces")
    }

    /// The numbers of the members, starting with the leader.
    pub(super) async fn leader_first(&self) -> Vec<u64> {
        let leader = self.cluster.leader().await.number();
        let followers = self.cluster.followers().await;
        let followers = followers.into_iter().map(Member::number);
        [leader]
            .into_iter()
            .chain(followers.filter(|number| *number != leader))
            .collect()
    }

    /// Waits until all members are ready and vote, and returns how long that took.
    pub(super) async fn wait_ready(&self) -> std::time::Duration {
        let from = Instant::now();
        for member in self.cluster.members().iter().filter(|member| member.is_started()) {
            member.wait_ready().await;
        }
        from.elapsed()
    }
}

// === impl Proxies ===

impl Proxies {
    fn in_front_of(addresses: MemberAddresses) -> Self {
        Self {
            client: Proxy::start(addresses.client),
            peer: Proxy::start(addresses.peer),
        }
    }

    fn get(&self, kind: ConnectionKind) -> &Proxy {
        match kind {
            ConnectionKind::Peers => &self.peer,
            ConnectionKind::Clients => &self.client,
        }
    }
}
