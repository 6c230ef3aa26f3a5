//! Answers the queries of UDP and TCP sockets, which the node provides.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    panic::AssertUnwindSafe,
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use futures::{FutureExt as _, Stream, StreamExt as _, future::ready, stream::BoxStream};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    time::{Instant, timeout},
};

use super::{
    Dns, QUERY_LEN_MAX,
    message::{Rejected, Request, Transport},
};

/// Queries over UDP that are answered at the same time. Those beyond the share of their address are dropped: in the
/// buffer of the socket, they would delay the queries of others.
pub(crate) const CONCURRENT_QUERIES: usize = 2_048;

/// The time without a query after which a connection is closed, and the time for sending a response.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The buffer of a connection: enough for a usual query.
const READ_BUFFER_LEN: usize = 256;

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

/// Answers queries over TCP. `connections` contains open connections with the addresses of the clients, and limits their
/// number.
pub async fn serve_tcp<C>(dns: Dns, connections: impl Stream<Item = (C, SocketAddr)>)
where
    C: AsyncRead + AsyncWrite + Unpin,
{
    let served = connections.for_each_concurrent(None, async |(connection, source)| {
        let (mut connection, mut busy_since) = (BufReader::with_capacity(READ_BUFFER_LEN, connection), None);
        while let Ok(Some(query)) = timeout(IDLE_MAX, read_query(&mut connection)).await {
            let arrived_at = busy_since.unwrap_or_else(Instant::now);
            let Some(response) = dns.respond_over_tcp(&query, source, arrived_at).await else {
                return;
            };
            // Pipelined queries share one wait for another member.
            busy_since = connection.fill_buf().now_or_never().map(|_| arrived_at);
            let sent = timeout(IDLE_MAX, send_response(&mut connection, &response)).await;
            if !matches!(sent, Ok(Ok(()))) {
                return;
            }
        }
    });
    served.await;
}

/// Reads a query; none if the client has closed the connection, or sends something else.
async fn read_query(connection: &mut (impl AsyncRead + Unpin)) -> Option<Vec<u8>> {
    let len = connection.read_u16().await.ok()?;
    if len > QUERY_LEN_MAX {
        return None;
    }
    let mut query = vec![0; len.into()];
    connection.read_exact(&mut query).await.ok()?;
    Some(query)
}

async fn send_response(connection: &mut (impl AsyncWrite + Unpin), response: &[u8]) -> io::Result<()> {
    let len = u16::try_from(response.len()).expect("the length of responses is limited");
    let message = [&len.to_be_bytes(), response].concat();
    connection.write_all(&message).await?;
    connection.flush().await
}

// === impl Dns ===

impl Dns {
    #[boxed]
    async fn respond_over_tcp(&self, message: &[u8], source: SocketAddr, arrived_at: Instant) -> Option<Vec<u8>> {
        self.respond(message, Transport::Tcp, source, Some(arrived_at)).await
    }

    /// The response to a message; none if it is not answered.
    async fn respond(
        &self,
        message: &[u8],
        transport: Transport,
        source: SocketAddr,
        arrived_at: Option<Instant>,
    ) -> Option<Vec<u8>> {
        let responding = async {
            match Request::parse(message, transport) {
                Ok(request) => Some(self.0.respond(&request, source, arrived_at).await),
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
