//! TCP connections to the instances that this member checks.

use std::{
    io,
    net::{IpAddr, SocketAddr},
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
        let (resolver, host, team) = (Arc::clone(&self.resolver), host.to_owned(), self.team);
        Box::pin(async move { resolver.resolve_for(team, &host).await })
    }

    fn for_team(&self, team: u64) -> Option<Arc<dyn Dial>> {
        let (resolver, team) = (Arc::clone(&self.resolver), Some(team));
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
