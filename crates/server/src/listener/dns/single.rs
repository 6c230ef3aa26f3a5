//! Receives and sends one datagram at a time, on other systems than Linux.

use std::io;

use quorate_dns::Datagram;
use tokio::net::UdpSocket;

/// Checks a new socket. It needs no options.
pub(super) fn prepare(socket: &UdpSocket) -> io::Result<()> {
    socket.local_addr().map(drop)
}

/// Receives a datagram that has arrived.
pub(super) fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<Vec<Datagram>> {
    let (len, client) = socket.try_recv_from(buffer)?;
    let bytes = buffer[..len].to_vec();
    let local = None;
    Ok(vec![Datagram { bytes, client, local }])
}

/// Sends datagrams. Those that the system does not accept now are dropped: their clients ask again.
pub(super) fn send(socket: &UdpSocket, datagrams: &[Datagram]) {
    for datagram in datagrams {
        let _ = socket.try_send_to(&datagram.bytes, datagram.client);
    }
}
