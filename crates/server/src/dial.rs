//! TCP connections to the instances that this member checks.

use std::{
    io,
    net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::Arc,
};

use futures::future::BoxFuture;
use quorate_net::Resolver;
use quorate_registry::{BoxIo, Dial};
use tokio::net::TcpStream;

/// Resolves host names as the operating system does, and connects over TCP.
#[derive(Debug, Clone)]
pub struct TcpDial {
    /// Separate from the resolver for connections to members, so that slow lookups for instances do not delay those.
    resolver: Arc<Resolver>,
    team: Option<u64>,
}

// === impl TcpDial ===

impl Default for TcpDial {
    fn default() -> Self {
        let resolver = Arc::new(Resolver::with_pools());
        Self { resolver, team: None }
    }
}

impl Dial for TcpDial {
    fn resolve(&self, host: &str) -> BoxFuture<'static, io::Result<Vec<IpAddr>>> {
        let resolver = Arc::clone(&self.resolver);
        let host = host.to_owned();
        let team = self.team;
        Box::pin(async move { resolver.resolve_for(team, &host).await })
    }

    /// Asks the routing table through a UDP socket, so that addresses count as soon as an interface has them.
    fn is_own(&self, ip: IpAddr) -> io::Result<bool> {
        /// Any port will do, because nothing is sent.
        const PORT: u16 = 9;
        let ip = ip.to_canonical();
        // Binding alone proves nothing on a host with `ip_nonlocal_bind`. IPv4 has routes only from own addresses, and
        // IPv6 chooses an own destination as the source.
        let source = if ip.is_ipv4() { ip } else { Ipv6Addr::UNSPECIFIED.into() };
        match UdpSocket::bind((source, 0)) {
            Ok(socket) => Ok(socket.connect((ip, PORT)).is_ok() && socket.local_addr()?.ip() == ip),
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn for_team(&self, team: u64) -> Option<Arc<dyn Dial>> {
        let resolver = Arc::clone(&self.resolver);
        let team = Some(team);
        Some(Arc::new(Self { resolver, team }))
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<BoxIo>> {
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            // The messages of a check are small, and each waits for a response.
            stream.set_nodelay(true)?;
            Ok(Box::pin(stream) as BoxIo)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[test]
    fn loopback_addresses_are_own_and_addresses_for_documentation_are_not() {
        for (ip, expected) in [
            ("127.0.0.1", true),
            ("127.0.0.2", true),
            ("::ffff:127.0.0.1", true),
            ("203.0.113.77", false),
        ] {
            assert_eq!(
                TcpDial::default().is_own(ip.parse().unwrap()).unwrap(),
                expected,
                "{ip}"
            );
        }
    }

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "the test is the server")]
    async fn connection_transmits_bytes() {
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let connect = TcpDial::default().connect(listener.local_addr().unwrap());
        let (near, far) = tokio::join!(connect, listener.accept());
        near.unwrap().write_all(b"hello").await.unwrap();
        let mut read = String::new();
        far.unwrap().0.read_to_string(&mut read).await.unwrap();
        assert_eq!(read, "hello");
    }
}
