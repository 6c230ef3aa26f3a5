//! The addresses and routes of this host. No function sends a packet.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
};

use nix::{ifaddrs::getifaddrs, net::if_::InterfaceFlags};
use tokio::task::spawn_blocking;

/// Whether this host has an address. Unlike `bind` alone, this test also works with `ip_nonlocal_bind`.
pub(crate) fn has(ip: IpAddr) -> bool {
    let target = SocketAddr::new(ip, 1);
    // The route to a secondary IPv4 address has the primary address as its source.
    let is_source = || ip.is_ipv4() && UdpSocket::bind((ip, 0)).and_then(|it| it.connect(target)).is_ok();
    // A lack of file descriptors is no loss of the address.
    source_of_route(target) == Some(ip) || is_source() || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).is_err()
}

/// The addresses whose interfaces are all down or without a carrier. Empty if a sandbox hides the interfaces.
pub(super) async fn without_link() -> BTreeSet<IpAddr> {
    let list = || {
        let mut running = BTreeSet::new();
        let mut down = BTreeSet::new();
        for interface in getifaddrs().into_iter().flatten() {
            let address = interface.address.as_ref();
            let v4 = address.and_then(|it| Some(IpAddr::V4(it.as_sockaddr_in()?.ip())));
            let ip = v4.or_else(|| Some(IpAddr::V6(address?.as_sockaddr_in6()?.ip())));
            if interface.flags.contains(InterfaceFlags::IFF_RUNNING) {
                running.extend(ip);
            } else {
                down.extend(ip);
            }
        }
        &down - &running
    };
    // The kernel holds this request while it changes an interface, which must not delay renewals.
    spawn_blocking(list).await.unwrap_or_default()
}

pub(super) fn source_of_route(target: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match target {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
