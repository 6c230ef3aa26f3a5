//! Answers the queries of the UDP socket, which the node provides.

use std::{
    net::{IpAddr, SocketAddr},
    panic::AssertUnwindSafe,
    sync::Arc,
};

use futures::{FutureExt as _, StreamExt as _, future::ready, stream::BoxStream};

use super::{
    Dns,
    forwarder::Wait,
    message::{Rejected, Request, Transport},
    overload::{Admission, Permits, RESERVED_QUERIES},
};

/// Queries over UDP that are answered at the same time. Each address has a share.
pub(crate) const CONCURRENT_QUERIES: usize = 2_048;

/// The limits under which a query runs.
#[derive(Debug)]
pub(crate) enum Place {
    Udp(Admission),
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
    // Each query that has not begun has a reference.
    let backlog = Arc::new(());
    // The recovery from a long pause is too long for a queue.
    let queries = dns.0.forwarder.short_pauses.queue(&*dns.1, queries);
    let responses = queries.map(move |(query, pending)| {
        let backlog = Arc::clone(&backlog);
        async move {
            let pattern = || dns.0.forwarder.pattern_of(&query.bytes);
            let (admission, _share) =
                dns.0
                    .overload
                    .enter(query.client.ip().into(), Arc::strong_count(&backlog), pattern)?;
            drop(backlog);
            // Boxed, so that a dropped query does not move the memory for it.
            let bytes = Box::pin(dns.respond(&query.bytes, query.client, Place::Udp(admission))).await?;
            drop(pending);
            Some(Datagram { bytes, ..query })
        }
    });
    responses
        .buffer_unordered(CONCURRENT_QUERIES + RESERVED_QUERIES)
        .filter_map(ready)
        .boxed()
}

// === impl Dns ===

impl Dns {
    /// The response to a message; none if it is not answered.
    pub(crate) async fn respond(&self, message: &[u8], source: SocketAddr, place: Place) -> Option<Vec<u8>> {
        let responding = async {
            let (transport, admission, wait) = match place {
                Place::Udp(admission) => (Transport::Udp, admission, None),
                Place::Tcp(wait) => (Transport::Tcp, Admission::Granted(Permits::default()), Some(wait)),
            };
            match Request::parse(message, transport) {
                Ok(request) => self.0.respond(&request, source, admission, wait).await,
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
