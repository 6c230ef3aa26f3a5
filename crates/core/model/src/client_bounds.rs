//! How long each kind of client can keep using an old state after its last contact with a member.
//!
//! A write that waits for its propagation waits so long for a client that does not acknowledge it. For DNS, the bound
//! is the TTL of the records.

use std::time::Duration;

/// A watching library or Envoy notices the loss of its member, and resumes at another one.
pub const WATCHER: Duration = Duration::from_secs(15);

/// Spring's load balancer caches a read of the Consul API for 35 s.
pub const CONSUL: Duration = Duration::from_secs(40);

/// The copies of a mirror lapse within 20 s, by their TTL of 15 s, and lose their traffic 30 s later.
pub const MIRROR: Duration = Duration::from_secs(50);

/// A client of Eureka fetches every 30 s, and Spring's load balancer caches that for 35 s.
pub const EUREKA: Duration = Duration::from_secs(70);

/// gRPC's xDS client pings its member every 5 minutes, and has no setting for that.
pub const GRPC_XDS: Duration = Duration::from_secs(360);
