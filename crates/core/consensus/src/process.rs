//! The properties of the process around a raft node.

use quorate_model::{MemberAddress, MemberName, RunId, ZoneName};

use crate::network::Addresses;

/// The process that a raft node runs in.
#[derive(Debug, Clone)]
pub struct Process {
    /// Distinguishes this process from another one with the same data.
    pub run_id: RunId,
    /// The name in its configuration.
    pub name: MemberName,
    /// The zone in its configuration.
    pub zone: Option<ZoneName>,
    /// The addresses that the process advertises.
    pub addresses: Addresses,
    /// Whether its peer port accepts only members with a valid certificate.
    pub is_peer_port_secure: bool,
    /// Whether it serves clients only while access is enforced.
    pub refuses_open_access: bool,
    /// The peer addresses of other nodes in the configuration. Members that do not respond at their recorded addresses
    /// may be at one of these.
    pub configured_peers: Vec<MemberAddress>,
}
