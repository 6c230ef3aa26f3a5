//! Processes on Linux, from `/proc`.

use std::{
    collections::{BTreeSet, HashSet},
    net::{IpAddr, SocketAddr},
};

use procfs::{
    ProcError,
    net::{TcpState, tcp, tcp6},
    process::{FDTarget, Process, all_processes},
};

use super::Stat;
use crate::Error;

/// Reads the processor time and the memory of a process.
pub(super) fn stat(pid: u32) -> Result<Stat, Error> {
    // The kernel has signed process ids.
    let signed = i32::try_from(pid).map_err(|error| ProcError::Other(error.to_string()));
    let stat = signed.and_then(Process::new).and_then(|process| process.stat());
    let stat = stat.map_err(|error| Error::Process {
        pid,
        problem: error.to_string(),
    })?;
    #[expect(clippy::cast_precision_loss, reason = "a rounded result")]
    let seconds = (stat.utime + stat.stime) as f64 / procfs::ticks_per_second() as f64;
    Ok(Stat {
        processor_seconds: seconds,
        resident_bytes: stat.rss * procfs::page_size(),
    })
}

/// Returns the processes that listen at these addresses. Processes of other users may be missing.
pub(super) fn listening_at(addresses: &HashSet<SocketAddr>) -> Vec<u32> {
    let sockets = sockets_at(addresses);
    let processes = all_processes().into_iter().flatten().flatten();
    let listening = processes.filter(|process| {
        let files = process.fd().into_iter().flatten().flatten();
        let mut sockets_of = files.filter_map(|file| match file.target {
            FDTarget::Socket(inode) => Some(inode),
            FDTarget::Path(_)
            | FDTarget::Net(_)
            | FDTarget::Pipe(_)
            | FDTarget::AnonInode(_)
            | FDTarget::MemFD(_)
            | FDTarget::Other(..)
            | FDTarget::Unknown(..) => None,
        });
        sockets_of.any(|inode| sockets.contains(&inode))
    });
    listening
        .filter_map(|process| u32::try_from(process.pid).ok())
        .collect()
}

/// Inodes of the sockets that listen at these addresses.
fn sockets_at(addresses: &HashSet<SocketAddr>) -> BTreeSet<u64> {
    let entries = tcp().into_iter().chain(tcp6()).flatten();
    let listening = entries.filter(|entry| entry.state == TcpState::Listen);
    let at_addresses = listening.filter(|entry| addresses.iter().any(|address| accepts(entry.local_address, *address)));
    at_addresses.map(|entry| entry.inode).collect()
}

/// Whether a listener at `at` accepts connections to `address`.
fn accepts(at: SocketAddr, address: SocketAddr) -> bool {
    let any = |ip: IpAddr| ip.is_unspecified();
    at.port() == address.port() && (at.ip() == address.ip() || any(at.ip()) && address.ip().is_loopback())
}
