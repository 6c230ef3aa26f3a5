//! Loses packets below TCP, which sends them again.
//!
//! A partition of turmoil refuses new connections at once, and affects all packets between two hosts. This filter
//! drops packets silently, and selects them by their size or by the host that has accepted the connection.

use std::{
    cell::RefCell,
    collections::VecDeque,
    io,
    net::IpAddr,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf as _, BytesMut};
use rand::{RngExt as _, rngs::SmallRng};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};
use turmoil::net::TcpStream;

/// Largest write that passes [`Rule::LargePackets`].
const PACKET_LEN_MAX: usize = 1_400;

/// First retransmission timeouts of Linux, for data and for the handshake. They double with each loss.
const DATA_TIMEOUT: Duration = Duration::from_millis(200);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);

thread_local! {
    /// Like turmoil's network, the filter belongs to the thread of the simulation.
    static FILTER: RefCell<Option<Filter>> = const { RefCell::new(None) };
}

/// Drops packets between hosts and their peers.
#[derive(Debug)]
pub(crate) struct Filter {
    pub(crate) hosts: Vec<IpAddr>,
    pub(crate) peers: Vec<IpAddr>,
    pub(crate) rule: Rule,
}

/// Selects the packets to drop, in both directions.
#[derive(Debug)]
pub(crate) enum Rule {
    All,
    /// Packets of connections to the host. Those that it opens itself work.
    Inbound,
    LargePackets,
    /// This share of the packets, at random.
    Loss(f64, SmallRng),
}

/// The ends of a connection.
#[derive(Debug, Clone, Copy)]
struct Route {
    client: IpAddr,
    server: IpAddr,
}

/// A connection on which a lost write delays all later ones.
pub(super) struct FilteredStream {
    /// Present until it is dropped.
    stream: Option<TcpStream>,
    route: Route,
    /// The flow control of HTTP/2 limits this queue.
    unsent: VecDeque<Packet>,
}

struct Packet {
    bytes: BytesMut,
    next_attempt: Pin<Box<Sleep>>,
    timeout: Duration,
}

/// Replaces the filter of the network.
pub(crate) fn set_filter(filter: Option<Filter>) {
    FILTER.set(filter);
}

// === impl Route ===

impl Route {
    fn loses(self, len: usize) -> bool {
        FILTER.with_borrow_mut(|filter| {
            let Some(Filter { hosts, peers, rule }) = filter else {
                return false;
            };
            let is_inbound = hosts.contains(&self.server) && peers.contains(&self.client);
            let is_outbound = hosts.contains(&self.client) && peers.contains(&self.server);
            (is_inbound || is_outbound)
                && match rule {
                    Rule::All => true,
                    Rule::Inbound => is_inbound,
                    Rule::LargePackets => len > PACKET_LEN_MAX,
                    Rule::Loss(share, rng) => rng.random_bool(*share),
                }
        })
    }
}

// === impl FilteredStream ===

impl FilteredStream {
    pub(super) async fn connect(host: String, port: u16) -> io::Result<Self> {
        // turmoil reveals the own address only on a connection. The server sees an idle one in the meantime.
        let stream = TcpStream::connect((host, port)).await?;
        let (client, server) = (stream.local_addr()?.ip(), stream.peer_addr()?.ip());
        let (route, mut timeout) = (Route { client, server }, HANDSHAKE_TIMEOUT);
        while route.loses(0) {
            sleep(timeout).await;
            timeout *= 2;
        }
        Ok(Self::new(stream, route))
    }

    pub(super) fn accepted(stream: TcpStream) -> io::Result<Self> {
        let (client, server) = (stream.peer_addr()?.ip(), stream.local_addr()?.ip());
        Ok(Self::new(stream, Route { client, server }))
    }

    fn new(stream: TcpStream, route: Route) -> Self {
        Self {
            stream: Some(stream),
            route,
            unsent: VecDeque::new(),
        }
    }

    fn stream(&mut self) -> Pin<&mut TcpStream> {
        Pin::new(self.stream.as_mut().expect("only `drop` takes the stream"))
    }

    /// Sends the packets that are due, in their order.
    fn poll_unsent(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let (Some(packet), Some(stream)) = (self.unsent.front_mut(), &mut self.stream) {
            ready!(packet.next_attempt.as_mut().poll(cx));
            if self.route.loses(packet.bytes.len()) {
                let next = packet.next_attempt.deadline() + packet.timeout;
                packet.next_attempt.as_mut().reset(next);
                packet.timeout *= 2;
                continue;
            }
            let sent = ready!(Pin::new(stream).poll_write(cx, &packet.bytes))?;
            packet.bytes.advance(sent);
            if packet.bytes.is_empty() {
                self.unsent.pop_front();
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Whether the other end does not learn that the connection is closed.
    fn loses_close(&self) -> bool {
        !self.unsent.is_empty() || self.route.loses(0)
    }
}

impl AsyncRead for FilteredStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // The task of an HTTP/2 connection always reads, so it can drive the retransmissions.
        let _ = self.poll_unsent(cx)?;
        self.stream().poll_read(cx, buffer)
    }
}

impl AsyncWrite for FilteredStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        // TCP combines the writes that wait behind a lost packet.
        if let Some(waiting) = self.unsent.get_mut(1) {
            waiting.bytes.extend_from_slice(bytes);
            return Poll::Ready(Ok(bytes.len()));
        }
        let (delay, timeout) = if !self.unsent.is_empty() {
            (Duration::ZERO, DATA_TIMEOUT)
        } else if self.route.loses(bytes.len()) {
            (DATA_TIMEOUT, 2 * DATA_TIMEOUT)
        } else {
            return self.stream().poll_write(cx, bytes);
        };
        self.unsent.push_back(Packet {
            bytes: bytes.into(),
            next_attempt: Box::pin(sleep(delay)),
            timeout,
        });
        let _ = self.poll_unsent(cx)?;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.loses_close() {
            return Poll::Ready(Ok(()));
        }
        self.stream().poll_shutdown(cx)
    }
}

impl Drop for FilteredStream {
    fn drop(&mut self) {
        if self.loses_close() {
            // turmoil would notify the other end.
            std::mem::forget(self.stream.take());
        }
    }
}
