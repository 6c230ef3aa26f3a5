//! The name and the address of this host, and its connection to the cluster.

use std::{
    future::pending,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use quorate_client::{Client, Error};
use quorate_model::{Address, Clock, MemberAddress};
use quorate_prober::{Dial, ProbeClient, ProbeConfig, ProbePolicy, Trust};
use tokio::{net::lookup_host, time::sleep};

use crate::service::to_name;

/// The interval between attempts to find the address.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between tests whether the host still has its address: a quarter of the shortest TTL.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);

/// The interval between searches for a better address than that of the loopback interface, which a process gets if it
/// starts before the network. Each search is a request to the member on this host.
const LOOPBACK_INTERVAL: Duration = Duration::from_secs(2);

/// The earlier addresses to which a process can return: more than a host has routes to the members.
const LOST_ADDRESSES_MAX: usize = 8;

/// The longest host name on Linux.
const NAME_LEN_MAX: usize = 64;

/// Prints a message for the operator.
pub type Log = fn(&str);

/// The environment of an agent or a wrapper.
#[derive(Debug, Clone)]
pub struct Host {
    /// The client of the cluster.
    pub client: Client,
    /// The configured addresses of members.
    pub endpoints: Vec<MemberAddress>,
    /// The address of instances. By default, the local one towards the cluster.
    pub address: Option<Address>,
    /// Opens the connections of checks.
    pub dial: Arc<dyn Dial>,
    /// Decides whether certificates are valid.
    pub clock: Arc<dyn Clock>,
    /// Receives all messages.
    pub log: Log,
}

// === impl Host ===

impl Host {
    /// The content of `/etc/machine-id`; empty without that file.
    pub(crate) fn machine_id() -> String {
        std::fs::read_to_string("/etc/machine-id").unwrap_or_default()
    }

    /// The host name, with only the characters that an id allows.
    pub fn name() -> String {
        to_name(&rustix::system::uname().nodename().to_string_lossy(), NAME_LEN_MAX)
    }

    /// Refuses no address: unlike on a member, only local users define the targets.
    pub(crate) fn prober(&self, trust: Trust) -> ProbeClient {
        let config = ProbeConfig {
            dial: Arc::clone(&self.dial),
            policy: ProbePolicy::new(Vec::new()).expect("an empty list is within the limit"),
            trust,
        };
        ProbeClient::new(config, Arc::clone(&self.clock))
    }

    /// Returns the address of instances. Waits while the network is down.
    pub(crate) async fn find_address(&self) -> Address {
        if let Some(address) = &self.address {
            return address.clone();
        }
        let mut is_reported = false;
        loop {
            match self.local_ip().await {
                Ok(ip) => return ip.into(),
                Err(problem) if !is_reported => (self.log)(&format!("cannot register yet, retrying: {problem}")),
                Err(_) => {}
            }
            is_reported = true;
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Waits until the host has lost a detected address, or has got one of the `lost` addresses back, and reaches a member
    /// from that address. A change of the routes alone does not count, so a host with several addresses keeps its choice.
    pub(crate) async fn next_address(&self, current: &Address, lost: &mut Vec<IpAddr>) -> Address {
        let Some(old) = current.ip().filter(|_| self.address.is_none()) else {
            return pending().await;
        };
        // At the start of a host, the route to the members may appear after the default route.
        let mut has_worked = false;
        loop {
            has_worked = has_worked || self.works_from(old).await;
            sleep(if old.is_loopback() {
                LOOPBACK_INTERVAL
            } else {
                FOLLOW_INTERVAL
            })
            .await;
            let is_lost = !has_worked || old.is_loopback() || !has(old);
            if (is_lost || lost.iter().copied().any(has))
                && let Ok(new) = self.local_ip().await
                && new != old
                && (is_lost || lost.contains(&new))
                && self.is_usable(new).await
            {
                (self.log)(&format!("the address of this host has changed from {old} to {new}"));
                lost.insert(0, old);
                lost.retain(|ip| !has(*ip));
                lost.truncate(LOST_ADDRESSES_MAX);
                return new.into();
            }
        }
    }

    /// Whether other hosts can use this address.
    async fn is_usable(&self, ip: IpAddr) -> bool {
        let is_link_local = match ip {
            IpAddr::V4(ip) => ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        if is_link_local || ip.is_loopback() {
            return false;
        }
        self.client.reconnect();
        self.works_from(ip).await
    }

    /// Whether the route to the members has this source address, and works.
    async fn works_from(&self, ip: IpAddr) -> bool {
        let responds = matches!(self.client.status().await, Ok(_) | Err(Error::AccessDenied { .. }));
        responds && self.local_ip().await == Ok(ip)
    }

    async fn local_ip(&self) -> Result<IpAddr, String> {
        let ip = source_towards(&self.endpoints).await;
        let ip = ip.ok_or("no endpoint has an address with a route")?;
        if !ip.is_loopback() {
            return Ok(ip);
        }
        // A member runs on this host. Other hosts cannot use the loopback address, so the advertised addresses decide.
        let members = match self.client.status().await {
            Ok(status) => status.value.members,
            Err(Error::AccessDenied { .. }) => Vec::new(),
            Err(error) => return Err(error.to_string()),
        };
        let advertised: Vec<_> = members.into_iter().map(|member| member.client_address).collect();
        Ok(source_towards(&advertised).await.unwrap_or(ip))
    }
}

/// Whether this host has an address. Unlike `bind`, this test also works with `ip_nonlocal_bind`.
pub(crate) fn has(ip: IpAddr) -> bool {
    // A lack of file descriptors is no loss of the address.
    source_of_route(SocketAddr::new(ip, 1)) == Some(ip) || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).is_err()
}

/// The source address of the route to the first of these members that has one. Sends no packet to the member.
async fn source_towards(members: &[MemberAddress]) -> Option<IpAddr> {
    for member in members {
        let found = lookup_host(member.to_string()).await;
        let mut targets: Vec<SocketAddr> = found.into_iter().flatten().collect();
        // More programs listen on IPv4.
        targets.sort_by_key(SocketAddr::is_ipv6);
        if let Some(ip) = targets.into_iter().find_map(source_of_route) {
            return Some(ip);
        }
    }
    None
}

fn source_of_route(target: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match target {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
