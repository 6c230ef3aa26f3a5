//! Admits queries, and answers those of the UDP socket, which the node provides.

use std::{
    future::ready,
    net::{IpAddr, SocketAddr},
    panic::AssertUnwindSafe,
    sync::Arc,
};

use futures::{FutureExt as _, StreamExt as _, stream::BoxStream};
use quorate_gateway::{ClientConnection, Credentials, Gateway};
use quorate_registry::CallerLimit;
use rand::rngs::StdRng;

use crate::CONCURRENT_QUERIES;
use crate::{
    Hosts, QUERY, REVERSE_QUERY, Settings,
    forwarder::Forwarder,
    message::{Rejected, Request, Transport},
    name::reverse_address,
    resolver::{Resolver, TIMEOUT, failure},
};

/// The parts of the front end that come from the node.
#[derive(Debug)]
pub struct Parts {
    /// Admits the queries. DNS clients have no tokens: all of them have its default token.
    pub gateway: Gateway,
    /// The settings of this member.
    pub settings: Settings,
    /// Determines the order of answers.
    pub random: StdRng,
}

/// Answers DNS queries. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Dns {
    pub(crate) gateway: Gateway,
    resolver: Arc<Resolver>,
    forwarder: Arc<Forwarder>,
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
    let shares = dns.gateway.new_limit(CallerLimit::Requests, CONCURRENT_QUERIES);
    let responses = queries.map(move |query| {
        let shares = Arc::clone(&shares);
        async move {
            let _share = shares.acquire(query.client.ip().into(), 1).ok()?;
            // Boxed, so that a dropped query does not move the memory for it.
            let bytes = Box::pin(dns.respond(&query.bytes, query.client, Transport::Udp)).await?;
            Some(Datagram { bytes, ..query })
        }
    });
    responses.buffer_unordered(CONCURRENT_QUERIES).filter_map(ready).boxed()
}

// === impl Dns ===

impl Dns {
    /// Creates the front end.
    pub fn new(mut parts: Parts, hosts: Hosts) -> Self {
        Self {
            gateway: parts.gateway,
            forwarder: Arc::new(Forwarder::new(parts.settings.clone())),
            resolver: Arc::new(Resolver::new(parts.settings, hosts, &mut parts.random)),
        }
    }

    /// The response to a message; none if it is not answered.
    pub(crate) async fn respond(&self, message: &[u8], source: SocketAddr, transport: Transport) -> Option<Vec<u8>> {
        let responding = async {
            match Request::parse(message, transport) {
                Ok(request) => Some(self.respond_to_request(&request, source).await),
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

    async fn respond_to_request(&self, request: &Request<'_>, source: SocketAddr) -> Vec<u8> {
        let connection = ClientConnection::from(source);
        let credentials = Credentials::of_connection(&connection);
        let operation = reverse_address(request.query.name()).map_or(QUERY, |_| REVERSE_QUERY);
        let call = match self.gateway.admit(operation, credentials, Some(TIMEOUT)).await {
            Ok(call) => call,
            Err(error) => return request.respond(&failure(&error), 0),
        };
        let handler = async {
            // Boxed, so that the usual query does not move the memory for it.
            if !call.registry().is_ready()
                && let Some(response) = Box::pin(self.forwarder.ask(&call, request, source)).await
            {
                return Ok(response);
            }
            self.resolver.respond(&call, request).await
        };
        let response = call.run(handler).await;
        response.unwrap_or_else(|error| request.respond(&failure(&error), 0))
    }
}
