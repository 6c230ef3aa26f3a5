//! Accepts connections from clients and members, and limits their number.

mod acceptor;
mod client_hello;
mod connection;
mod contact;
mod dns;
mod half_close;
mod handshakes;
mod replay;
mod send_queues;

use std::{
    convert::Infallible,
    fmt, io,
    net::{SocketAddr, TcpListener as BoundListener},
    sync::Arc,
};

use futures::{
    StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use quorate_consensus::BoxIo;
use quorate_registry::LimitReports;
use quorate_tls::TlsMode;
use tokio::{net::TcpListener, runtime::Handle, sync::mpsc};
use tokio_util::sync::CancellationToken;

use crate::tls::ListenerTls;
use acceptor::Acceptor;
pub(crate) use acceptor::SURPLUS_MAX;
pub(crate) use connection::Connection;
pub use dns::DnsSockets;
pub(crate) use dns::serve_dns_over_udp;
pub(crate) use half_close::{HalfClose, LastRequest, Pauses};
pub(crate) use handshakes::HANDSHAKES_MAX;
pub(crate) use send_queues::{QueuedBody, SendQueues};

/// The kernel closes a connection whose other end accepts no data for this time. HTTP/2 keepalive, which takes half as
/// long, cannot close a full socket, because it waits until its last frame is written.
#[cfg(target_os = "linux")]
const SEND_TIMEOUT_MS: u32 = 60_000;

/// The unsent bytes from which a socket takes no more. By default the kernel queues megabytes, behind which an HTTP/2
/// ping reaches a client on a slow network too late. Bytes in flight do not count, so the throughput stays.
#[cfg(target_os = "linux")]
const UNSENT_LEN_MAX: u32 = 32 << 10;

/// The connections that wait to be accepted, which is the default limit of Linux. With the 128 of the standard library,
/// a fleet that connects at once makes further clients repeat their attempts after a second or more.
#[cfg(target_os = "linux")]
const LISTEN_QUEUE_MAX: i32 = 4_096;

/// Accepts connections. Injected, so that a simulated node can use a simulated network.
pub trait Listener: fmt::Debug + Send + 'static {
    /// Waits for the next connection, and returns it with its source address. Cancel-safe: no connection is lost if the
    /// future is dropped.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxIo, SocketAddr)>>;

    /// The largest number of open connections, for example because file descriptors are limited.
    fn connections_max(&self) -> usize {
        usize::MAX
    }
}

/// A [`Listener`] for TCP.
#[derive(Debug)]
pub struct BoundTcpListener {
    listener: TcpListener,
    connections_max: usize,
}

/// A listen address cannot be bound. The message is one line and contains what to do.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {problem} ({flag})")]
pub struct BindError {
    /// The address.
    address: SocketAddr,
    /// The flag that sets it.
    flag: &'static str,
    /// The cause.
    problem: String,
}

// === impl BindError ===

impl BindError {
    fn new(address: SocketAddr, flag: &'static str, error: &io::Error) -> Self {
        Self {
            address,
            flag,
            problem: explain_bind_error(error),
        }
    }
}

// === impl BoundTcpListener ===

impl BoundTcpListener {
    /// Listens on `address`, with `runtime` for I/O events. `flag` is the flag that sets the address, for errors.
    pub fn bind(address: SocketAddr, flag: &'static str, runtime: &Handle) -> Result<Self, BindError> {
        let failed = |error| BindError::new(address, flag, &error);
        let listener = BoundListener::bind(address).map_err(failed)?;
        #[cfg(target_os = "linux")]
        (socket2::SockRef::from(&listener).listen(LISTEN_QUEUE_MAX)).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        // Tokio registers the socket with the current runtime.
        let _entered = runtime.enter();
        Ok(Self {
            listener: TcpListener::from_std(listener).map_err(failed)?,
            connections_max: usize::MAX,
        })
    }

    /// Limits the number of open connections.
    #[must_use]
    pub fn with_connections_max(self, connections_max: usize) -> Self {
        Self {
            connections_max,
            ..self
        }
    }

    /// The local address, with the assigned port if it was bound to port 0.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl Listener for BoundTcpListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxIo, SocketAddr)>> {
        Box::pin(async {
            let (stream, address) = self.listener.accept().await?;
            // Without TCP_NODELAY, a response waits for the acknowledgement of the previous one: ten times fewer reads
            // per second.
            stream.set_nodelay(true)?;
            // Some sandboxes lack these options.
            #[cfg(target_os = "linux")]
            let _unsupported = rustix::net::sockopt::set_tcp_user_timeout(&stream, SEND_TIMEOUT_MS);
            #[cfg(target_os = "linux")]
            let _unsupported = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_LEN_MAX);
            Ok((Box::pin(stream) as BoxIo, address))
        })
    }

    fn connections_max(&self) -> usize {
        self.connections_max
    }
}

/// Connections for one server.
pub(crate) type Connections = BoxStream<'static, Result<Connection, Infallible>>;

/// The accepted connections of a listener, for several servers. They arrive only while `served` is polled.
pub(crate) struct Incoming {
    /// The connections within the limit.
    pub(crate) served: Connections,
    /// Some of the connections above the limit, on which clients are redirected to other members.
    pub(crate) surplus: Option<Connections>,
    /// Plain-text connections, if the listener requires TLS. All requests are refused.
    pub(crate) plain_text: Option<Connections>,
}

/// Accepts connections of peers. At most `connections_max`, or the limit of the listener, are open at a time; further
/// ones wait until one is closed. All are aborted when `abort` is cancelled.
pub(crate) fn peer_connections(
    listener: Box<dyn Listener>,
    tls: &Arc<ListenerTls>,
    connections_max: usize,
    abort: CancellationToken,
) -> Incoming {
    Incoming::new(Acceptor::new(listener, tls, connections_max, abort), tls.mode(), None)
}

/// Accepts connections of clients with the same limits, which addresses share. Connections above the limit are passed
/// on.
pub(crate) fn client_connections(
    listener: Box<dyn Listener>,
    tls: &Arc<ListenerTls>,
    connections_max: usize,
    abort: CancellationToken,
    reports: Arc<LimitReports>,
) -> Incoming {
    let mut acceptor = Acceptor::new(listener, tls, connections_max, abort);
    let surplus = acceptor.pass_on_surplus(reports);
    Incoming::new(acceptor, tls.mode(), Some(surplus))
}

// === impl Incoming ===

impl Incoming {
    fn new(mut acceptor: Acceptor, mode: TlsMode, surplus: Option<mpsc::UnboundedReceiver<Connection>>) -> Self {
        let plain_text = (mode == TlsMode::Required).then(|| acceptor.pass_on_plain_text());
        let served = stream::unfold(acceptor, |mut acceptor| async move {
            let connection = acceptor.next().await;
            Some((Ok(connection), acceptor))
        });
        Self {
            served: served.boxed(),
            surplus: surplus.map(passed_on),
            plain_text: plain_text.map(passed_on),
        }
    }
}

fn passed_on(mut connections: mpsc::UnboundedReceiver<Connection>) -> Connections {
    stream::poll_fn(move |context| connections.poll_recv(context).map(|connection| connection.map(Ok))).boxed()
}

fn explain_bind_error(error: &io::Error) -> String {
    let known = [
        (
            io::ErrorKind::AddrInUse,
            "the port is in use; stop the process that uses it, or choose another port",
        ),
        (
            io::ErrorKind::AddrNotAvailable,
            "this host does not have this address; use one of its addresses",
        ),
        (
            io::ErrorKind::PermissionDenied,
            "this user may not listen on this port; use one above 1023",
        ),
    ];
    let known = known.into_iter().find(|(kind, _)| *kind == error.kind());
    known.map_or_else(|| error.to_string(), |(_, problem)| problem.to_owned())
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpStream,
    };

    use super::*;

    fn bound_listener() -> (BoundTcpListener, SocketAddr) {
        let listener =
            BoundTcpListener::bind("127.0.0.1:0".parse().unwrap(), "--listen-client", &Handle::current()).unwrap();
        let address = listener.address().unwrap();
        (listener, address)
    }

    #[tokio::test]
    async fn port_in_use_is_reported_with_its_address_and_flag() {
        let (_listener, address) = bound_listener();
        let error = BoundTcpListener::bind(address, "--listen-peer", &Handle::current()).unwrap_err();
        let expected = format!(
            "cannot listen on {address}: the port is in use; stop the process that uses it, or choose another port \
             (--listen-peer)"
        );
        assert_eq!(error.to_string(), expected);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn burst_of_connections_is_established_before_any_is_accepted() {
        let (_listener, address) = bound_listener();
        for number in 0..500 {
            // A closed connection keeps its place in the queue.
            let connected = std::net::TcpStream::connect_timeout(&address, std::time::Duration::from_secs(10));
            assert!(connected.is_ok(), "connection {number}: {connected:?}");
        }
    }

    #[tokio::test]
    async fn address_of_another_host_is_reported() {
        // An address from a block that is reserved for documentation, so no host has it.
        let error = BoundTcpListener::bind("192.0.2.1:7300".parse().unwrap(), "--listen-client", &Handle::current());
        assert!(
            error
                .unwrap_err()
                .to_string()
                .contains("this host does not have this address")
        );
    }

    #[tokio::test]
    async fn connection_above_the_limit_waits_until_another_is_closed() {
        let (listener, address) = bound_listener();
        let tls = ListenerTls::off("peer");
        let mut incoming = peer_connections(Box::new(listener), &tls, 1, CancellationToken::new()).served;
        let mut first = TcpStream::connect(address).await.unwrap();
        let mut second = TcpStream::connect(address).await.unwrap();
        first.write_all(b"1").await.unwrap();
        second.write_all(b"2").await.unwrap();

        let mut accepted = incoming.next().await.unwrap().unwrap();
        assert_eq!(accepted.read_u8().await.unwrap(), b'1');
        assert!(futures::poll!(incoming.next()).is_pending());
        drop(accepted);
        let mut accepted = incoming.next().await.unwrap().unwrap();
        assert_eq!(accepted.read_u8().await.unwrap(), b'2');
    }

    #[tokio::test]
    async fn surplus_client_connections_are_passed_on() {
        let (listener, address) = bound_listener();
        let listener = Box::new(listener.with_connections_max(1));
        let tls = ListenerTls::off("client");
        let incoming = client_connections(listener, &tls, 10, CancellationToken::new(), Arc::default());
        let (mut served, mut surplus) = (incoming.served, incoming.surplus.unwrap());
        let _first = TcpStream::connect(address).await.unwrap();
        let accepted = served.next().await.unwrap().unwrap();
        let mut second = TcpStream::connect(address).await.unwrap();
        second.write_all(b"2").await.unwrap();
        let mut passed_on = tokio::select! {
            _ = served.next() => panic!("the limit of the listener is one connection"),
            passed_on = surplus.next() => passed_on.unwrap().unwrap(),
        };
        assert_eq!(passed_on.read_u8().await.unwrap(), b'2');

        drop(accepted);
        let _third = TcpStream::connect(address).await.unwrap();
        served.next().await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn address_that_has_reached_its_share_does_not_occupy_all_connections() {
        let (listener, address) = bound_listener();
        let reports = Arc::new(LimitReports::default());
        let abort = CancellationToken::new();
        let tls = ListenerTls::off("client");
        let incoming = client_connections(Box::new(listener), &tls, 4, abort, Arc::clone(&reports));
        let (mut served, mut surplus) = (incoming.served, incoming.surplus.unwrap());
        let mut open = Vec::new();
        for _ in 0..3 {
            let client = TcpStream::connect(address).await.unwrap();
            open.push((client, served.next().await.unwrap().unwrap()));
        }
        let _fourth = TcpStream::connect(address).await.unwrap();
        tokio::select! {
            _ = served.next() => panic!("the address has reached its share"),
            passed_on = surplus.next() => drop(passed_on.unwrap().unwrap()),
        }
        assert!(reports.counts().any(|(_, count)| count == 1));
        open.pop();
        let _fifth = TcpStream::connect(address).await.unwrap();
        served.next().await.unwrap().unwrap();
    }
}
