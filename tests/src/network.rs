//! An isolated network with a namespace and a firewall for each member, connected by a bridge.

use std::{
    fmt::Write as _,
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    process,
    sync::atomic::{AtomicU64, Ordering},
};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use crate::{
    MemberAddresses, ProcessEnvironment, Proxy, random,
    tools::{missing, run_tool},
};

/// Prefix of the namespaces, followed by the id of the process that created them.
const PREFIX: &str = "quorate";

/// Client port of all members. Each member has an address of its own.
const CLIENT_PORT: u16 = 7_300;

/// Peer port of all members.
const PEER_PORT: u16 = 7_400;

/// Last byte of the address of the bridge.
const BRIDGE_HOST: u8 = 1;

/// Last byte of the address before that of the first member.
const MEMBERS_START: u8 = 10;

/// Firewall chains of each member, for received and sent packets.
const TABLE: &str = "
    add table inet quorate
    add chain inet quorate in { type filter hook input priority 0 ; policy accept ; }
    add chain inet quorate out { type filter hook output priority 0 ; policy accept ; }
";

/// The chain that redirects connections to proxies. It has a table of its own, which [`Network::heal`] keeps.
const RELAY_TABLE: &str = "
    add table ip relays
    add chain ip relays out { type nat hook output priority -100 ; }
";

/// Network namespaces of members, numbered from 1. They are connected with each other and with the host, and removed
/// when this is dropped.
#[derive(Debug)]
pub struct Network {
    name: String,
    subnet: [u8; 3],
    members: u64,
}

// === impl Network ===

impl Network {
    /// Creates a network for `members` members. Returns the reason if that is not possible: it needs root, iproute2 and
    /// nftables.
    pub fn make(members: u64) -> Result<Self, String> {
        static CREATED: AtomicU64 = AtomicU64::new(0);
        if let Some(problem) = missing(&["ip", "nft"]) {
            return Err(problem);
        }
        remove_leftovers();
        let mut rng = SmallRng::seed_from_u64(random::entropy());
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        // If the rest fails, dropping this value removes everything that was created.
        let network = Self {
            name: format!("{}-{number}", process::id()),
            subnet: [10, rng.random_range(128..=254), rng.random_range(0..=254)],
            members,
        };
        network.build()?;
        Ok(network)
    }

    fn build(&self) -> Result<(), String> {
        let bridge = self.bridge();
        ip(&format!("link add {bridge} type bridge"))?;
        ip(&format!("addr add {}/24 dev {bridge}", self.address_of(BRIDGE_HOST)))?;
        ip(&format!("link set {bridge} up"))?;
        for number in 1..=self.members {
            let (namespace, veth) = (self.namespace(number), format!("q{}v{number}", self.name));
            ip(&format!("netns add {namespace}"))?;
            ip(&format!("link add {veth} type veth peer name eth0 netns {namespace}"))?;
            ip(&format!("link set {veth} master {bridge} up"))?;
            let address = self.address(number);
            ip(&format!("-n {namespace} addr add {address}/24 dev eth0"))?;
            ip(&format!("-n {namespace} link set lo up"))?;
            ip(&format!("-n {namespace} link set eth0 up"))?;
            self.nft(number, TABLE)?;
        }
        Ok(())
    }

    /// Addresses of the member with this number.
    pub fn addresses(&self, number: u64) -> MemberAddresses {
        let ip = self.address(number);
        MemberAddresses {
            client: SocketAddr::new(ip, CLIENT_PORT),
            peer: SocketAddr::new(ip, PEER_PORT),
        }
    }

    /// The address at which the members reach the process of the test.
    pub fn bridge_address(&self) -> IpAddr {
        self.address_of(BRIDGE_HOST)
    }

    /// Environment that starts a process in the namespace of this member.
    pub fn environment(&self, number: u64) -> ProcessEnvironment {
        let within = ["ip", "netns", "exec", &self.namespace(number)];
        ProcessEnvironment {
            wrapper: within.map(str::to_owned).to_vec(),
            ..ProcessEnvironment::default()
        }
    }

    /// Starts a proxy of the client port of `member`, and redirects the connections of `callers` to it. They cannot
    /// bypass it with an address that they discover.
    pub(crate) fn intercept(&self, member: u64, callers: impl IntoIterator<Item = u64>) -> Proxy {
        let server = self.addresses(member).client;
        let proxy = Proxy::start_at(self.address_of(BRIDGE_HOST), server);
        let (ip, relay) = (server.ip(), proxy.address());
        let rule = format!("add rule ip relays out ip daddr {ip} tcp dport {CLIENT_PORT} dnat to {relay}\n");
        for caller in callers {
            self.nft(caller, &[RELAY_TABLE, &rule].concat())
                .expect("the firewall translates addresses");
        }
        proxy
    }

    /// Drops all packets that `member` receives from `others`.
    pub fn deafen(&self, member: u64, others: &[u64]) {
        self.drop_packets(member, others, "in ip saddr", "");
    }

    /// Drops all packets that `member` sends to `others`.
    pub fn mute(&self, member: u64, others: &[u64]) {
        self.drop_packets(member, others, "out ip daddr", "");
    }

    /// Drops packets that `member` receives from `others` with this probability.
    pub fn lose(&self, member: u64, others: &[u64], percent: u64) {
        let probability = format!("numgen random mod 100 <= {}", percent.saturating_sub(1));
        self.drop_packets(member, others, "in ip saddr", &probability);
    }

    /// Drops the packets that `member` receives from any other host, if they meet a condition of nftables.
    pub fn drop_received(&self, member: u64, condition: &str) {
        let rule = format!("add rule inet quorate in iif eth0 {condition} counter drop");
        self.nft(member, &rule).expect("the condition is valid");
    }

    /// Drops the packets that `member` receives from `others`, if they meet a condition of nftables.
    pub fn drop_received_from(&self, member: u64, others: &[u64], condition: &str) {
        self.drop_packets(member, others, "in ip saddr", condition);
    }

    /// Responds with a reset to the connections that `member` opens to this port.
    pub fn reject_connections(&self, member: u64, port: u16) {
        let rule = format!("add rule inet quorate out tcp dport {port} counter reject with tcp reset");
        self.nft(member, &rule).expect("the namespace has a firewall");
    }

    fn drop_packets(&self, member: u64, others: &[u64], which: &str, condition: &str) {
        let rules = others.iter().fold(String::new(), |mut rules, other| {
            let address = self.address(*other);
            let _ = writeln!(
                rules,
                "add rule inet quorate {which} {address} {condition} counter drop"
            );
            rules
        });
        self.nft(member, &rules).expect("the namespace has a firewall");
    }

    /// Number of packets that the firewall of `member` has dropped since the last [`heal`](Self::heal).
    pub fn dropped(&self, member: u64) -> u64 {
        let listed = self.nft(member, "list table inet quorate");
        let listed = listed.expect("the namespace has a firewall");
        // The output contains `… counter packets 12 bytes 720 drop`.
        let counts = listed.split("counter packets ").skip(1);
        let counts = counts.filter_map(|rest| rest.split(' ').next()?.parse::<u64>().ok());
        counts.sum()
    }

    /// Removes all rules that drop packets.
    pub fn heal(&self) {
        for number in 1..=self.members {
            self.nft(number, "flush table inet quorate")
                .expect("the namespace has a firewall");
        }
    }

    fn nft(&self, member: u64, script: &str) -> Result<String, String> {
        let namespace = self.namespace(member);
        run_tool(&["ip", "netns", "exec", &namespace, "nft", "-f", "-"], script)
    }

    fn address(&self, number: u64) -> IpAddr {
        let number = u8::try_from(number).expect("a small number");
        self.address_of(MEMBERS_START + number)
    }

    fn address_of(&self, last: u8) -> IpAddr {
        let [a, b, c] = self.subnet;
        Ipv4Addr::new(a, b, c, last).into()
    }

    fn namespace(&self, number: u64) -> String {
        format!("{PREFIX}-{}-{number}", self.name)
    }

    fn bridge(&self) -> String {
        format!("q{}", self.name)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Ignore errors: some parts may not exist.
        for number in 1..=self.members {
            let _ = ip(&format!("netns delete {}", self.namespace(number)));
            let _ = ip(&format!("link delete q{}v{number}", self.name));
        }
        let _ = ip(&format!("link delete {}", self.bridge()));
    }
}

fn ip(arguments: &str) -> Result<String, String> {
    let arguments: Vec<&str> = ["ip"].into_iter().chain(arguments.split(' ')).collect();
    run_tool(&arguments, "")
}

/// Removes the networks of processes that were killed.
fn remove_leftovers() {
    let has_exited =
        |process: &str| process.parse::<u32>().is_ok() && fs::metadata(format!("/proc/{process}")).is_err();
    for (directory, prefix, remove) in [
        ("/run/netns", "quorate-", "netns delete"),
        ("/sys/class/net", "q", "link delete"),
    ] {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        for name in names {
            let process = name.strip_prefix(prefix).and_then(|rest| rest.split_once('-'));
            if process.is_some_and(|(process, _)| has_exited(process)) {
                let _ = ip(&format!("{remove} {name}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::skip;

    /// Whether a packet from one member reaches the other.
    fn reaches(network: &Network, from: u64, to: u64) -> bool {
        let address = network.address(to);
        let namespace = network.namespace(from);
        // Nothing listens at this port: the packet arrived if the connection is refused.
        let script = format!("exec 3<>/dev/tcp/{address}/9");
        let arguments = [
            "ip", "netns", "exec", &namespace, "timeout", "0.5", "bash", "-c", &script,
        ];
        run_tool(&arguments, "").is_err_and(|problem| problem.contains("refused"))
    }

    #[test]
    fn partitions_drop_packets_and_the_network_is_removed() {
        let network = match Network::make(2) {
            Ok(network) => network,
            Err(problem) => return skip(&format!("no network can be created: {problem}")),
        };
        assert!(reaches(&network, 1, 2) && reaches(&network, 2, 1));
        assert_eq!(network.dropped(1) + network.dropped(2), 0);

        for cut in [Network::deafen, Network::mute] {
            cut(&network, 1, &[2]);
            assert!(!reaches(&network, 1, 2) && !reaches(&network, 2, 1));
            assert!(network.dropped(1) > 0);
            network.heal();
            assert!(reaches(&network, 1, 2) && reaches(&network, 2, 1));
        }
        network.lose(2, &[1], 100);
        assert!(!reaches(&network, 1, 2));
        assert!(network.dropped(2) > 0 && network.dropped(1) == 0);

        let (namespace, bridge) = (network.namespace(1), network.bridge());
        drop(network);
        assert!(!ip("netns list").unwrap().contains(&namespace));
        assert!(ip(&format!("link show {bridge}")).is_err());
    }
}
