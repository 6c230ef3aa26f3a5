//! The DNS front end: services as SRV, A, AAAA and PTR records.
//!
//! The gateway admits each query. The records of a service are encoded once, and used until it changes. There is no
//! recursion: other names are refused.
//!
//! - Members read the sockets themselves: `hickory-server` has no limits for its tasks and connections.
//! - A service without available instances exists, and so do the names above it: by RFC 8020, `NXDOMAIN` would deny all
//!   names below.
//! - Names match in any case, because some resolvers change the case of queries at random.
//! - A response over TCP never has the truncation flag, because resolvers drop such a response.
//! - Each address has a share of the UDP queries in progress. Its further queries are dropped: in the buffer of the
//!   socket, they would delay all addresses.

mod directory;
mod forwarder;
mod hosts;
mod message;
mod name;
mod peers;
mod reader;
mod records;
mod remote_waits;
mod resolver;
mod server;
mod service_hosts;
mod settings;
mod tcp;
mod templates;

pub use hosts::{HostLookups, Hosts};
pub use peers::serve_peers;
pub use resolver::{QUERY, REVERSE_QUERY};
pub use server::{Datagram, Dns, Parts, answer_datagrams};
pub use service_hosts::ServiceHosts;
pub use settings::{Settings, TimesToLive};
pub use tcp::serve_tcp;

/// The longest query that is accepted. Queries consist of one name and options.
pub const QUERY_LEN_MAX: u16 = 4_096;

/// Queries over UDP that are answered at the same time. Each address has a share, and its further queries are dropped:
/// in the buffer of the socket, they would delay all addresses.
const CONCURRENT_QUERIES: usize = 2_048;
