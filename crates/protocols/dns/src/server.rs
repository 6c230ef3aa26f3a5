//! Answers the queries of the UDP socket, which the node provides.

use std::{
    net::{IpAddr, SocketAddr},
    panic::AssertUnwindSafe,
    sync::Arc,
};

use futures::{FutureExt as _, StreamExt as _, future::ready, stream::BoxStream};

use super::{
    Dns,
    forwarder::{Room, Wait},
    message::{Rejected, Request, Transport},
};

/// Queries over UDP that are answered at the same time. Each address has a share.
pub(crate) const CONCURRENT_QUERIES: usize = 2_048;

/// The queries beyond the share of their address, which may be the resolver of many teams. Teams, services and invented
/// names have shares of this reserve. Further queries are dropped: in the buffer of the socket, they would delay all
/// addresses.
pub(crate) const RESERVED_QUERIES: usize = 512;

/// With more datagrams that are received but not parsed, the reserve is closed: dropping a query is faster than finding
/// its team, and the socket must not overflow.
const BACKLOG_MAX: usize = 1_024;

/// The datagrams in memory: 16 MiB of the longest queries.
const DATAGRAMS_MAX: usize = CONCURRENT_QUERIES + RESERVED_QUERIES + BACKLOG_MAX * 3 / 2;

/// The limit under which a query runs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Place {
    UdpShare,
    UdpReserve,
    Tcp(Wait),
}

/// A query or a response over UDP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Datagram {
    /// The message.
    pub bytes: Vec<u8>,
    /// The address of the client.
    pub client: SocketAddr,
    /// The address that the client has asked, if the socket has several. Clients ignore responses from other ones.
    pub local: Option<IpAddr>,
}

/// The responses to queries over UDP, in the order in which they are ready.
///
/// The caller must not wait for a client between two responses: other queries are in progress meanwhile.
pub fn answer_datagrams<'a>(dns: &'a Dns, queries: BoxStream<'a, Datagram>) -> BoxStream<'a, Datagram> {
    // Each datagram that is not yet parsed has a reference.
    let backlog = Arc::new(());
    let responses = queries.map(move |query| {
        let backlog = Arc::clone(&backlog);
        async move {
            let share = dns.0.datagrams.acquire(query.client.ip().into(), 1);
            let place = match share {
                Ok(_) => Place::UdpShare,
                Err(_) if Arc::strong_count(&backlog) <= BACKLOG_MAX => Place::UdpReserve,
                Err(_) => return None,
            };
            drop(backlog);
            let bytes = dns.respond(&query.bytes, query.client, place).await?;
            Some(Datagram { bytes, ..query })
        }
    });
    responses.buffer_unordered(DATAGRAMS_MAX).filter_map(ready).boxed()
}

// === impl Place ===

impl Place {
    fn transport(self) -> Transport {
        match self {
            Self::UdpShare | Self::UdpReserve => Transport::Udp,
            Self::Tcp(_) => Transport::Tcp,
        }
    }

    pub(crate) fn wait(self) -> Wait {
        match self {
            Self::UdpShare | Self::UdpReserve => Wait::begin(Room::Ample),
            Self::Tcp(wait) => wait,
        }
    }
}

// === impl Dns ===

impl Dns {
    /// The response to a message; none if it is not answered.
    pub(crate) async fn respond(&self, message: &[u8], source: SocketAddr, place: Place) -> Option<Vec<u8>> {
        let responding = async {
            match Request::parse(message, place.transport()) {
                Ok(request) => self.0.respond(&request, source, place).await,
                Err(Rejected::Response(response)) => Some(response),
                Err(Rejected::Silence) => None,
            }
        };
        // All queries share one task, which a fault in one of them must not end.
        AssertUnwindSafe(responding).catch_unwind().await.unwrap_or_else(|_| {
            tracing::error!(%source, "a DNS query caused a panic");
            None
        })
    }
}
