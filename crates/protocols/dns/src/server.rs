//! Answers the queries of the UDP socket, which the node provides.

use std::{
    net::{IpAddr, SocketAddr},
    panic::AssertUnwindSafe,
};

use futures::{FutureExt as _, StreamExt as _, future::ready, stream::BoxStream};

use super::{
    Dns,
    forwarder::Wait,
    message::{Rejected, Request, Transport},
};

/// Queries over UDP that are answered at the same time. Those beyond the share of their address are dropped: in the
/// buffer of the socket, they would delay the queries of others.
pub(crate) const CONCURRENT_QUERIES: usize = 2_048;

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
    let responses = queries.map(move |query| async move {
        let _share = dns.0.datagrams.acquire(query.client.ip().into(), 1).ok()?;
        let bytes = dns.respond(&query.bytes, Transport::Udp, query.client, None).await?;
        Some(Datagram { bytes, ..query })
    });
    responses.buffer_unordered(CONCURRENT_QUERIES).filter_map(ready).boxed()
}

// === impl Dns ===

impl Dns {
    /// The response to a message; none if it is not answered.
    pub(crate) async fn respond(
        &self,
        message: &[u8],
        transport: Transport,
        source: SocketAddr,
        wait: Option<Wait>,
    ) -> Option<Vec<u8>> {
        let responding = async {
            match Request::parse(message, transport) {
                Ok(request) => Some(self.0.respond(&request, source, wait).await),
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
