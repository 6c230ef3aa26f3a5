//! The protection of the member's connections, for its status.

use std::{fmt, time::Duration};

use quorate_model::{MemberAddress, MemberId};
use quorate_tls::TlsMode;

/// Reports the protection of the member's connections. Injected by the server, which has the listeners.
pub trait ConnectionSecurity: fmt::Debug + Send + Sync + 'static {
    /// The listener for clients.
    fn client_listener(&self) -> ListenerSecurity;

    /// The listener for other members.
    fn peer_listener(&self) -> ListenerSecurity;

    /// Whether the listener for clients has a configured certificate that is not valid for the host of this address.
    fn client_certificate_lacks(&self, address: &MemberAddress) -> bool;

    /// Whether this member has plain-text connections to the member at this peer address.
    fn uses_plain_text(&self, peer: &MemberAddress) -> bool;
}

/// The protection of the member's connections.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecurityStatus {
    /// Whether the member refuses requests without the necessary permission.
    pub access_enforced: bool,
    /// The listener for clients.
    pub client: ListenerSecurity,
    /// The listener for other members.
    pub peer: ListenerSecurity,
    /// The members to which this one has plain-text connections.
    pub plain_text_peers: Vec<MemberId>,
}

/// TLS on a listener.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListenerSecurity {
    /// Whether it accepts TLS, plain text, or both.
    pub mode: TlsMode,
    /// The time until its certificate expires: zero if it has expired, and absent without a certificate.
    pub certificate_expires_in: Option<Duration>,
    /// Why changed certificate files are not used, if so.
    pub problem: Option<String>,
    /// Connections that were closed because of TLS.
    pub handshakes_failed: u64,
    /// Its connections, and their data.
    pub traffic: Traffic,
}

/// The connections of a listener, and their data without the overhead of TLS.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Open connections.
    pub open: u64,
    /// Connections that were opened since the start.
    pub opened: u64,
    /// Received bytes since the start.
    pub received_bytes: u64,
    /// Sent bytes since the start.
    pub sent_bytes: u64,
}
