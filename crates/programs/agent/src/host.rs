//! The name and the address of this host, and its connection to the cluster.

mod addresses;

use std::{
    future::pending,
    mem,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use quorate_client::{Client, Error};
use quorate_model::{Address, Clock, MemberAddress};
use quorate_prober::{Dial, ProbeClient, ProbeConfig, ProbePolicy, Trust};
use tokio::{net::lookup_host, time::sleep};

pub(crate) use self::addresses::has;
use self::addresses::{source_of_route, without_link};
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

    /// Waits while the host lacks a detected address, or its interface is down and another one has the route.
    pub(crate) async fn wait_for(&self, address: &Address) {
        let Some(ip) = self.detected(address) else {
            return;
        };
        // A bridge without ports has no carrier, and still leads to a member on this host.
        while !has(ip) || (without_link().await.contains(&ip) && self.local_ip().await != Ok(ip)) {
            sleep(FOLLOW_INTERVAL).await;
        }
    }

    /// The IP address, unless a flag has set it.
    pub(crate) fn detected(&self, address: &Address) -> Option<IpAddr> {
        address.ip().filter(|_| self.address.is_none())
    }

    /// Waits until the host has lost a detected address or its link, or has got one of the `lost` addresses back, and
    /// reaches a member from another address. A change of the routes alone does not count, so a host with several
    /// addresses keeps its choice.
    pub(crate) async fn next_address(&self, current: &Address, lost: &mut Vec<IpAddr>) -> Address {
        let Some(old) = self.detected(current) else {
            return pending().await;
        };
        // At the start of a host, the route to the members may appear after the default route.
        let mut has_worked = false;
        let mut was_present = true;
        loop {
            has_worked = has_worked || self.works_from(old).await;
            sleep(if old.is_loopback() {
                LOOPBACK_INTERVAL
            } else {
                FOLLOW_INTERVAL
            })
            .await;
            let down = without_link().await;
            let is_present = has(old);
            if mem::replace(&mut was_present, is_present) && !is_present {
                (self.log)(&format!(
                    "this host has lost the address {old}, whose leases are not renewed"
                ));
            }
            let is_up = |ip: &IpAddr| has(*ip) && !down.contains(ip);
            let is_lost = !has_worked || old.is_loopback() || !is_up(&old);
            if (is_lost || lost.iter().any(is_up))
                && let Ok(new) = self.local_ip().await
                && new != old
                && (is_lost || lost.contains(&new))
                && self.is_usable(new).await
            {
                (self.log)(&format!("the address of this host has changed from {old} to {new}"));
                lost.insert(0, old);
                lost.retain(|ip| !is_up(ip));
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

/// The source address of the route to the first of these members that has one. Sends no packet to the member.
/// A loopback address comes last, because Debian resolves the name of the host itself to 127.0.1.1.
async fn source_towards(members: &[MemberAddress]) -> Option<IpAddr> {
    let mut loopback = None;
    for member in members {
        let found = lookup_host(member.to_string()).await;
        let mut targets: Vec<SocketAddr> = found.into_iter().flatten().collect();
        // More programs listen on IPv4.
        targets.sort_by_key(SocketAddr::is_ipv6);
        for ip in targets.into_iter().filter_map(source_of_route) {
            if !ip.is_loopback() {
                return Some(ip);
            }
            loopback = loopback.or(Some(ip));
        }
    }
    loopback
}
