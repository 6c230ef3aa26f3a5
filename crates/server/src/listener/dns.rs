//! The sockets of the DNS server.

#[cfg_attr(target_os = "linux", path = "dns/batches.rs")]
#[cfg_attr(not(target_os = "linux"), path = "dns/single.rs")]
mod datagrams;

use std::{
    fmt,
    net::{SocketAddr, UdpSocket as BoundSocket},
    sync::Arc,
    time::Duration,
};

use futures::{Stream, StreamExt as _, stream, stream::BoxStream};
use quorate_dns::{Datagram, Dns, QUERY_LEN_MAX};
use quorate_registry::LimitReports;
use tokio::{io::Interest, net::UdpSocket, runtime::Handle, task::yield_now, time::sleep};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected as _;

use super::{BindError, BoundTcpListener, Connection, Listener, client_connections};
use crate::{open_files::OpenFiles, tls::ListenerTls};

/// The datagrams of one system call. More would save little, and delay the first response.
const BATCH_LEN: usize = 32;

/// The delay after an error of the socket, which may last.
const RETRY: Duration = Duration::from_millis(100);

/// The flag with the address.
const FLAG: &str = "--listen-dns";

/// The sockets of the DNS server.
pub struct DnsSockets {
    udp: UdpSocket,
    tcp: Box<dyn Listener>,
}

/// Answers queries over UDP. Never returns.
pub(crate) async fn serve_dns_over_udp(dns: Dns, socket: UdpSocket) {
    let responses = quorate_dns::answer_datagrams(&dns, queries(&socket));
    let mut responses = responses.ready_chunks(BATCH_LEN);
    while let Some(batch) = responses.next().await {
        datagrams::send(&socket, &batch);
        // Under a flood, the socket is always ready, and other tasks need the thread too.
        if batch.len() == BATCH_LEN {
            yield_now().await;
        }
    }
}

fn queries(socket: &UdpSocket) -> BoxStream<'_, Datagram> {
    let buffer = vec![0; BATCH_LEN * usize::from(QUERY_LEN_MAX)];
    let batches = stream::unfold(buffer, move |mut buffer| async move {
        let received = socket.async_io(Interest::READABLE, || datagrams::receive(socket, &mut buffer));
        let batch = received.await;
        if let Err(error) = &batch {
            tracing::debug!(%error, "cannot receive DNS queries");
            sleep(RETRY).await;
        }
        Some((stream::iter(batch.unwrap_or_default()), buffer))
    });
    batches.flatten().boxed()
}

// === impl DnsSockets ===

impl DnsSockets {
    /// Listens on `address`, with `runtime` for I/O events.
    pub fn bind(address: SocketAddr, runtime: &Handle) -> Result<Self, BindError> {
        // The backlog stays short: `HAProxy` leaks each connection that waits there during a pause of this member.
        let tcp = BoundTcpListener::bind(address, FLAG, runtime)?
            .with_connections_max(OpenFiles::raise().dns_connections_max());
        let failed = |error| BindError::new(address, FLAG, &error);
        let udp = BoundSocket::bind(address).map_err(failed)?;
        udp.set_nonblocking(true).map_err(failed)?;
        let _entered = runtime.enter();
        let udp = UdpSocket::from_std(udp).map_err(failed)?;
        datagrams::prepare(&udp).map_err(failed)?;
        Ok(Self {
            udp,
            tcp: Box::new(tcp),
        })
    }

    /// The connections that stay open: less than the share of one address, so that a new connection is always accepted.
    pub(crate) fn open_max(&self) -> usize {
        self.tcp.connections_max() / 8 * 5
    }

    /// The socket for UDP, and the connections over TCP, with the addresses of their clients. Connections above the limit
    /// or above the share of their address are closed. All connections are aborted when `abort` is cancelled.
    pub(crate) fn split(
        self,
        abort: CancellationToken,
        reports: Arc<LimitReports>,
    ) -> (UdpSocket, impl Stream<Item = (Connection, SocketAddr)>) {
        let accepted = client_connections(self.tcp, &ListenerTls::off("dns"), usize::MAX, abort, reports).served;
        let connections = accepted.filter_map(async |connection| {
            let Ok(connection) = connection;
            let address = connection.connect_info().address()?;
            Some((connection, address))
        });
        (self.udp, connections)
    }
}

impl fmt::Debug for DnsSockets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DnsSockets").finish_non_exhaustive()
    }
}
