//! Receives and sends several datagrams with one system call, each with its local address.

use std::{
    io::{self, IoSlice, IoSliceMut},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::fd::AsRawFd as _,
};

use nix::{
    cmsg_space, libc,
    sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg, sendmmsg, setsockopt,
        sockopt,
    },
};
use quorate_dns::{Datagram, QUERY_LEN_MAX};
use tokio::net::UdpSocket;

use super::BATCH_LEN;

/// The buffers of the socket, as far as the system allows: bursts of a thousand queries, or several batches of the
/// longest responses.
const SOCKET_BUFFER_LEN: usize = 1 << 20;

/// Sets the options of a new socket.
pub(super) fn prepare(socket: &UdpSocket) -> io::Result<()> {
    setsockopt(socket, sockopt::RcvBuf, &SOCKET_BUFFER_LEN)?;
    setsockopt(socket, sockopt::SndBuf, &SOCKET_BUFFER_LEN)?;
    match socket.local_addr()?.ip() {
        ip if !ip.is_unspecified() => {}
        IpAddr::V4(_) => setsockopt(socket, sockopt::Ipv4PacketInfo, &true)?,
        IpAddr::V6(_) => setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)?,
    }
    Ok(())
}

/// Receives the datagrams that have arrived, as many as `buffer` has room for.
pub(super) fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<Vec<Datagram>> {
    let control = cmsg_space!(libc::in6_pktinfo);
    let mut headers = MultiHeaders::<SockaddrStorage>::preallocate(BATCH_LEN, Some(control));
    let parts = buffer.chunks_mut(QUERY_LEN_MAX.into());
    let mut slices: Vec<_> = parts.map(|part| [IoSliceMut::new(part)]).collect();
    let received = recvmmsg(socket.as_raw_fd(), &mut headers, &mut slices, MsgFlags::empty(), None)?;
    let datagrams = received.filter_map(|message| {
        let address = message.address?;
        let v4 = address.as_sockaddr_in().map(|address| SocketAddr::from(*address));
        Some(Datagram {
            client: v4.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::from(*address)))?,
            local: message.cmsgs().ok()?.find_map(|control| local_address(&control)),
            bytes: message.iovs().next()?.to_vec(),
        })
    });
    Ok(datagrams.collect())
}

fn local_address(control: &ControlMessageOwned) -> Option<IpAddr> {
    if let ControlMessageOwned::Ipv4PacketInfo(info) = control {
        Some(Ipv4Addr::from_bits(u32::from_be(info.ipi_spec_dst.s_addr)).into())
    } else if let ControlMessageOwned::Ipv6PacketInfo(info) = control {
        Some(info.ipi6_addr.s6_addr.into())
    } else {
        None
    }
}

/// Sends datagrams. Those that the system does not accept now are dropped: their clients ask again.
pub(super) fn send(socket: &UdpSocket, datagrams: &[Datagram]) {
    for mut rest in datagrams.chunk_by(|one, other| one.local == other.local) {
        while let Some(first) = rest.first() {
            // An error is that of the first datagram.
            let sent = send_from(socket, first.local, rest).unwrap_or(1);
            rest = &rest[sent.max(1)..];
        }
    }
}

/// Sends datagrams with the same local address, up to the first one that fails. Returns their number.
fn send_from(socket: &UdpSocket, local: Option<IpAddr>, datagrams: &[Datagram]) -> nix::Result<usize> {
    let (v4, v6);
    let (control, space) = match local {
        None => (None, None),
        Some(IpAddr::V4(local)) => {
            v4 = libc::in_pktinfo {
                ipi_ifindex: 0,
                ipi_spec_dst: libc::in_addr {
                    s_addr: local.to_bits().to_be(),
                },
                ipi_addr: libc::in_addr { s_addr: 0 },
            };
            (
                Some(ControlMessage::Ipv4PacketInfo(&v4)),
                Some(cmsg_space!(libc::in_pktinfo)),
            )
        }
        Some(IpAddr::V6(local)) => {
            v6 = libc::in6_pktinfo {
                ipi6_addr: libc::in6_addr {
                    s6_addr: local.octets(),
                },
                ipi6_ifindex: 0,
            };
            (
                Some(ControlMessage::Ipv6PacketInfo(&v6)),
                Some(cmsg_space!(libc::in6_pktinfo)),
            )
        }
    };
    let mut headers = MultiHeaders::<SockaddrStorage>::preallocate(datagrams.len(), space);
    let slices: Vec<_> = datagrams.iter().map(|one| [IoSlice::new(&one.bytes)]).collect();
    let clients: Vec<_> = datagrams.iter().map(|one| Some(one.client.into())).collect();
    let socket = socket.as_raw_fd();
    let control = control.as_slice();
    // The addresses are borrowed, because the headers point to them.
    Ok(sendmmsg(socket, &mut headers, &slices, &clients, control, MsgFlags::empty())?.count())
}
