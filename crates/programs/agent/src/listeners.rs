//! Detects a port on which another process listened before the command was started.

use std::net::IpAddr;

use quorate_model::{Endpoint, Port};

/// The sockets that listened on a port before the command was started, by their inodes.
///
/// The owner of a new socket does not matter: with `docker run`, it is no descendant of the command.
#[derive(Debug)]
pub(crate) struct EarlierListeners(Vec<u64>);

// === impl EarlierListeners ===

impl EarlierListeners {
    /// Leaves out the sockets that the command inherits from this process.
    pub(crate) fn find(port: Port) -> Self {
        let inherited = own_sockets();
        let inodes = listeners(port).into_iter().map(|(_, inode)| inode);
        Self(inodes.filter(|inode| !inherited.contains(inode)).collect())
    }

    /// Whether a connection to the endpoint can only reach one of these sockets.
    pub(crate) fn hold(&self, endpoint: &Endpoint) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let target = endpoint.address.ip();
        let mut current = listeners(endpoint.port);
        current.retain(|(ip, _)| ip.is_unspecified() || target.is_none_or(|target| target == ip.to_canonical()));
        !current.is_empty() && current.iter().all(|(_, inode)| self.0.contains(inode))
    }
}

#[cfg(target_os = "linux")]
fn listeners(port: Port) -> Vec<(IpAddr, u64)> {
    use procfs::net::{TcpState, tcp, tcp6};

    let sockets = [tcp(), tcp6()].into_iter().flatten().flatten();
    sockets
        .filter(|socket| socket.state == TcpState::Listen && socket.local_address.port() == port.get())
        .map(|socket| (socket.local_address.ip(), socket.inode))
        .collect()
}

#[cfg(target_os = "linux")]
fn own_sockets() -> Vec<u64> {
    use procfs::process::{FDTarget, Process};

    let descriptors = Process::myself().and_then(|process| process.fd());
    let mut inodes = Vec::new();
    for descriptor in descriptors.into_iter().flatten().flatten() {
        if let FDTarget::Socket(inode) = descriptor.target {
            inodes.push(inode);
        }
    }
    inodes
}

#[cfg(not(target_os = "linux"))]
fn listeners(_port: Port) -> Vec<(IpAddr, u64)> {
    Vec::new()
}

#[cfg(not(target_os = "linux"))]
fn own_sockets() -> Vec<u64> {
    Vec::new()
}
