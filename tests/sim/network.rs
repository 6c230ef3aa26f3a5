//! Listeners and connections of simulated nodes, on turmoil's network and behind the gate of the node.

mod filter;

use std::{
    fmt, io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::future::BoxFuture;
use quorate_consensus::{BoxIo, runtime::Gate};
use quorate_model::MemberAddress;
use quorate_server::Listener;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::TcpListener;

use crate::relay::Relay;
use filter::FilteredStream;
pub(crate) use filter::{Filter, Rule, set_filter};

/// Port of the client listener on every host.
pub(crate) const CLIENT_PORT: u16 = 7300;

/// Port of the peer listener on every host.
pub(crate) const PEER_PORT: u16 = 7400;

/// A listener on the simulated network.
pub(crate) struct SimListener {
    listener: TcpListener,
    gate: Gate,
}

/// Connects over the simulated network.
#[derive(Clone)]
pub(crate) struct SimConnector {
    gate: Gate,
    relay: Option<Arc<Relay>>,
    may_duplicate: bool,
}

/// A connection without progress while the gate of its node is closed.
struct GatedIo {
    stream: FilteredStream,
    gate: Gate,
}

/// Client address of a host.
pub(crate) fn client_address(host: &str) -> MemberAddress {
    address(host, CLIENT_PORT)
}

/// Peer address of a host.
pub(crate) fn peer_address(host: &str) -> MemberAddress {
    address(host, PEER_PORT)
}

fn address(host: &str, port: u16) -> MemberAddress {
    format!("{host}:{port}").parse().expect("a host's name and a port")
}

// === impl SimListener ===

impl SimListener {
    /// Binds a listener on the current host.
    pub(crate) async fn bind(port: u16, gate: &Gate) -> io::Result<Self> {
        let listener = TcpListener::bind((IpAddr::from(Ipv4Addr::UNSPECIFIED), port)).await?;
        Ok(Self {
            listener,
            gate: gate.clone(),
        })
    }
}

impl fmt::Debug for SimListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimListener")
    }
}

impl Listener for SimListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxIo, SocketAddr)>> {
        Box::pin(async {
            let (stream, address) = self.listener.accept().await?;
            let (stream, gate) = (FilteredStream::accepted(stream)?, self.gate.clone());
            Ok((Box::pin(GatedIo { stream, gate }) as BoxIo, address))
        })
    }
}

// === impl SimConnector ===

impl SimConnector {
    /// Creates a connector for a node behind `gate`. Its requests pass through `relay`, if there is one.
    pub(crate) fn new(gate: Gate, relay: Option<Arc<Relay>>) -> Self {
        Self {
            gate,
            relay,
            may_duplicate: true,
        }
    }

    /// Excludes the requests of this connector from duplication.
    pub(crate) fn without_duplicates(mut self) -> Self {
        self.may_duplicate = false;
        self
    }

    async fn open(self, address: MemberAddress) -> io::Result<BoxIo> {
        let stream = FilteredStream::connect(address.host().to_string(), address.port().get()).await?;
        let io = Box::pin(GatedIo {
            stream,
            gate: self.gate,
        }) as BoxIo;
        match self.relay {
            None => Ok(io),
            Some(relay) => {
                relay
                    .through(io, address.host().to_string().into(), self.may_duplicate)
                    .await
            }
        }
    }
}

impl fmt::Debug for SimConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimConnector")
    }
}

impl quorate_consensus::Connector for SimConnector {
    fn connect(&self, address: MemberAddress) -> BoxFuture<'static, io::Result<BoxIo>> {
        Box::pin(self.clone().open(address))
    }
}

impl quorate_client::Connector for SimConnector {
    fn connect(&self, address: &MemberAddress) -> quorate_client::Connecting {
        let opening = self.clone().open(address.clone());
        Box::pin(async move { Ok(Box::pin(opening.await?) as BoxIo) })
    }
}

// === impl GatedIo ===

impl AsyncRead for GatedIo {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.gate.pass(cx));
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for GatedIo {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.gate.pass(cx));
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.gate.pass(cx));
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
