//! Detects a node that has peers on other hosts, and that these cannot reach.

use std::net::{IpAddr, ToSocketAddrs as _};

use quorate_model::MemberAddress;

use super::Config;
use crate::connector::is_own_address;

/// Other hosts cannot connect to the peer port of the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unreachable {
    /// The problem, and what to set.
    pub message: String,
    /// False if the configuration may be intended: a proxy may forward to the port, or a name did not resolve.
    pub is_certain: bool,
}

// === impl Config ===

impl Config {
    /// Checks that the nodes in `peers` or `join` can connect to this node. Blocks while it looks up their names, which
    /// it does only if the node listens on a loopback address or advertises one.
    pub fn check_reachability(&self) -> Result<(), Unreachable> {
        let own = self.listeners.peer();
        let listen = own.listen();
        let advertise = own.advertise();
        // Other names may lead to a loopback address on this host only.
        let is_local_name = advertise
            .host()
            .host()
            .is_some_and(|name| name.eq_ignore_ascii_case("localhost"));
        let advertises_loopback = is_local_name || advertise.host().ip().is_some_and(|ip| ip.is_loopback());
        if !advertises_loopback && !listen.ip().is_loopback() {
            return Ok(());
        }
        let mut others = self.start_mode.other_nodes().iter().map(|peer| (peer, look_up(peer)));
        let Some((peer, ips)) = others.find(|(_, ips)| !ips.iter().copied().any(is_own_address)) else {
            return Ok(());
        };
        let problem = if listen.ip().is_loopback() {
            format!(
                "listen_peer is {listen}, a loopback address: set it, and listen_client, to an address of this host"
            )
        } else {
            format!("advertise_peer is {advertise}, a loopback address: set it to an address of this host")
        };
        Err(Unreachable {
            message: format!("{peer} cannot connect to this node from another host, because {problem}"),
            is_certain: advertises_loopback && !ips.is_empty(),
        })
    }
}

/// The IP addresses of a host; none if the lookup fails.
fn look_up(address: &MemberAddress) -> Vec<IpAddr> {
    let found = address.to_string().to_socket_addrs();
    found.into_iter().flatten().map(|address| address.ip()).collect()
}
