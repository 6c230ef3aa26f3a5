//! Tracks plain-text connections to other members.

use std::{
    collections::HashMap,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use parking_lot::{Mutex, MutexGuard};
use quorate_consensus::BoxIo;
use quorate_model::MemberAddress;
use tokio::io::{AsyncRead, ReadBuf};

use crate::{throttle::Throttle, write_through::write_through};

/// The largest number of addresses that are remembered without an open connection, so that a line about them is not
/// repeated. More than the members of any cluster.
const CLOSED_MAX: usize = 1_024;

/// The addresses of peers with plain-text connections. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct PlainTextPeers(Arc<Mutex<HashMap<MemberAddress, Peer>>>);

#[derive(Debug, Default)]
struct Peer {
    connections: usize,
    /// Limits the log line about plain text.
    logged: Throttle,
}

/// A plain-text connection, which is counted while it exists.
struct PlainTextIo {
    io: BoxIo,
    address: MemberAddress,
    peers: PlainTextPeers,
}

// === impl PlainTextPeers ===

impl PlainTextPeers {
    /// Whether there is a plain-text connection to this address.
    pub(super) fn contains(&self, address: &MemberAddress) -> bool {
        self.lock().get(address).is_some_and(|peer| peer.connections > 0)
    }

    /// Counts the connection until it is dropped. `problem` is the reason why TLS is not used.
    pub(super) fn track(&self, io: BoxIo, address: MemberAddress, problem: &str) -> BoxIo {
        let mut peers = self.lock();
        if peers.len() > CLOSED_MAX {
            peers.retain(|_, peer| peer.connections > 0);
        }
        let peer = peers.entry(address.clone()).or_default();
        peer.connections += 1;
        if peer.logged.allows() {
            tracing::warn!(%address, problem, "using plain text for connections to a member");
        }
        drop(peers);
        Box::pin(PlainTextIo {
            io,
            address,
            peers: self.clone(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<MemberAddress, Peer>> {
        self.0.lock()
    }
}

// === impl PlainTextIo ===

impl Drop for PlainTextIo {
    fn drop(&mut self) {
        if let Some(peer) = self.peers.lock().get_mut(&self.address) {
            peer.connections -= 1;
        }
    }
}

impl AsyncRead for PlainTextIo {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_read(cx, buf)
    }
}

write_through!(PlainTextIo);
