//! Connections to peers, made by an injected connector.

use std::{error::Error, fmt, io, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use quorate_model::MemberAddress;
use quorate_net::{BatchedWrites, BoxIo};
use tonic::transport::{Channel, Endpoint};

/// How long a connection attempt may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// An idle connection is pinged after this interval, and closed if there is no response within the timeout. A half-open
/// connection is closed within the sum of the two.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Opens connections to peers. Injected, so that a simulated node connects over a simulated network.
pub trait Connector: fmt::Debug + Send + Sync + 'static {
    /// Opens a connection to the peer address of a node.
    fn connect(&self, address: MemberAddress) -> BoxFuture<'static, io::Result<BoxIo>>;

    /// Returns an address for each IP address of a host name that has several, as a name for all nodes does. Returns
    /// any other address as it is.
    fn resolve(&self, address: MemberAddress) -> BoxFuture<'static, Vec<MemberAddress>> {
        Box::pin(async move { vec![address] })
    }
}

/// A connection could not be opened: no part of the request reached the peer.
#[derive(Debug, thiserror::Error)]
#[error("cannot connect to {address}: {source}")]
struct ConnectFailed {
    address: MemberAddress,
    source: io::Error,
}

/// Returns a channel to the peer at `address`. It connects with the first request, and reconnects when necessary.
pub(crate) fn open(connector: &Arc<dyn Connector>, address: &MemberAddress) -> Channel {
    open_through(connector, address, true, |io| io)
}

/// Like [`open`], for many concurrent requests, which share writes to the socket.
pub(crate) fn open_for_requests(connector: &Arc<dyn Connector>, address: &MemberAddress, pings_idle: bool) -> Channel {
    open_through(connector, address, pings_idle, |io| Box::pin(BatchedWrites::http2(io)))
}

fn open_through(
    connector: &Arc<dyn Connector>,
    address: &MemberAddress,
    pings_idle: bool,
    wrap: fn(BoxIo) -> BoxIo,
) -> Channel {
    let endpoint = Endpoint::try_from(format!("http://{address}"))
        .expect("a peer address is a valid authority")
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(pings_idle);
    let connector = Arc::clone(connector);
    let address = address.clone();
    endpoint.connect_with_connector_lazy(tower::service_fn(move |_uri: http::Uri| {
        let connecting = connector.connect(address.clone());
        let address = address.clone();
        async move {
            // tonic's own connect timeout is not used: its error cannot be distinguished from that of a running call.
            let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
            match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(io) => Ok(TokioIo::new(wrap(io))),
                Err(source) => Err(ConnectFailed { address, source }),
            }
        }
    }))
}

/// Whether a call failed before a connection was open, so that the peer cannot have received it.
pub(crate) fn never_connected(status: &tonic::Status) -> bool {
    let mut cause: Option<&(dyn Error + 'static)> = status.source();
    while let Some(error) = cause {
        if error.is::<ConnectFailed>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Whether the peer has responded that it cannot execute a call at present. Errors of the connection have a source.
pub(crate) fn is_postponed(status: &tonic::Status) -> bool {
    status.code() == tonic::Code::Unavailable && status.source().is_none()
}

/// Returns the message of the innermost cause, which is the specific one.
pub fn describe(status: &tonic::Status) -> String {
    let mut cause: Option<&(dyn Error + 'static)> = status.source();
    let mut message = status.message().to_owned();
    while let Some(error) = cause {
        message = error.to_string();
        cause = error.source();
    }
    message
}
