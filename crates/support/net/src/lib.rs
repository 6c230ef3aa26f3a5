//! TCP connections to host names: DNS lookups that cannot block a caller, parallel connection attempts, and delays
//! between retries.

mod attempts;
mod backoff;
mod batched_writes;
mod poll_gate;
mod resolver;
mod stream;

use std::{io, net::IpAddr, sync::LazyLock};

use quorate_model::{AddressKind, MemberAddress};
use tokio::net::TcpStream;

pub use attempts::connect_first;
pub use backoff::Backoff;
pub use batched_writes::BatchedWrites;
pub use poll_gate::PollGate;
pub use resolver::Resolver;
pub use stream::{BoxIo, Io};

/// Returns the IP addresses of the host of `address`.
pub async fn resolve(address: &MemberAddress) -> io::Result<Vec<IpAddr>> {
    // Shared by the process: a name is looked up once at a time, however many connections need it.
    static RESOLVER: LazyLock<Resolver> = LazyLock::new(Resolver::default);
    match address.host().kind() {
        AddressKind::Ip(ip) => Ok(vec![*ip]),
        AddressKind::Host(host) => RESOLVER.resolve(host).await,
    }
}

/// Opens a TCP connection to the first IP address of `address` that accepts one, see [`connect_first`].
pub async fn connect(address: &MemberAddress) -> io::Result<TcpStream> {
    let ips = resolve(address).await?;
    let port = address.port().get();
    let connected = connect_first(ips, |ip| TcpStream::connect((ip, port))).await;
    connected.map_err(|error| {
        error.unwrap_or_else(|| {
            let message = format!("{} has no IP address", address.host());
            io::Error::new(io::ErrorKind::NotFound, message)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "the test is the server")]
    async fn connects_to_an_ip_address_and_to_a_host_name() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        for host in ["127.0.0.1", "localhost"] {
            let address = format!("{host}:{port}").parse().unwrap();
            let stream = connect(&address).await.unwrap();
            assert_eq!(stream.peer_addr().unwrap(), listener.local_addr().unwrap());
        }
    }
}
