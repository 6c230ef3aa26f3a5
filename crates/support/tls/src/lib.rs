//! TLS settings of members and clients: certificates from files or the cluster [`secret`], configurations for both sides of a connection, and
//! errors that name their cause.
//!
//! Only TLS 1.2 and 1.3 are supported, and only TLS 1.3 between members. The cryptography is that of ring.
//!
//! Two kinds of certificates exist. The certificate of a *listener for clients* is valid for the names or addresses at
//! which clients connect. A *peer certificate* is valid for [`PEER_NAME`]: members authenticate each other by their
//! certificate authority and this name, because their addresses change.
//!
//! The first byte of a connection tells TLS from plain text, so a running cluster changes to TLS on the same ports.
//! While the mode is `optional`, an attacker between two members can force plain text. Certificates of clients grant no
//! permissions, so that tokens are the one place to revoke them.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "new versions of the libraries add variants, such as new alerts"
)]

mod client;
mod defects;
mod error;
mod explain;
mod files;
mod identity;
mod roots;
pub mod secret;
mod server;
mod stream;
mod validity;

pub use client::{client_config, peer_client_config, peer_server_name};
pub use defects::defects;
pub use error::TlsError;
pub use explain::{ExplainErrors, explain, is_unknown_authority};
pub use files::read_certificates;
pub use identity::{Identity, subject};
pub use roots::Roots;
pub use rustls::{ClientConfig, ServerConfig, pki_types::ServerName};
pub use server::{ClientCertificates, TlsMode, UnknownMode, server_config, with_cluster_certificate};
pub use stream::{AcceptedTls, ClientStream, ServerStream, accept, connect, wait_until_accepted};
pub use validity::Validity;

use std::sync::Arc;

use rustls::{
    CipherSuite,
    crypto::{CryptoProvider, ring},
};

#[cfg(test)]
mod tests;

/// The name for which the certificates of members are valid on the peer port.
pub const PEER_NAME: &str = "peer.quorate";

fn provider() -> Arc<CryptoProvider> {
    #[expect(
        deprecated,
        reason = "the provider with post-quantum algorithms needs more than a C compiler"
    )]
    let mut provider = ring::default_provider();
    // Most CPUs have instructions for SHA-256, but not for the SHA-384 of the default suite, on which a handshake
    // spends much of its time. The key exchange has a strength of 128 bits with either suite.
    let suites = &mut provider.cipher_suites;
    suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}
