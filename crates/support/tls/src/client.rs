//! Settings for the side that opens a connection.

use std::sync::Arc;

use rustls::{
    ClientConfig,
    pki_types::{DnsName, ServerName},
    version,
};

use crate::{Identity, PEER_NAME, Roots, TlsError, provider};

/// The protocol of requests, for ALPN.
const HTTP_2: &[u8] = b"h2";

/// The settings of a client that checks the member's certificate with `roots`, and presents `identity` if it has one.
pub fn client_config(roots: &Roots, identity: Option<&Identity>) -> Result<Arc<ClientConfig>, TlsError> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(Arc::clone(&roots.0));
    let mut config = match identity {
        Some(Identity { chain, key, .. }) => config.with_client_auth_cert(chain.clone(), key.clone_key())?,
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = vec![HTTP_2.to_vec()];
    Ok(Arc::new(config))
}

/// The settings of a member that connects to other members.
pub fn peer_client_config(roots: &Roots, identity: &Identity) -> Result<Arc<ClientConfig>, TlsError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&version::TLS13])?
        .with_root_certificates(Arc::clone(&roots.0))
        .with_client_auth_cert(identity.chain.clone(), identity.key.clone_key())?;
    config.alpn_protocols = vec![HTTP_2.to_vec()];
    Ok(Arc::new(config))
}

/// [`PEER_NAME`], as the expected name of other members.
#[expect(clippy::missing_panics_doc, reason = "the name is valid")]
pub fn peer_server_name() -> ServerName<'static> {
    ServerName::DnsName(DnsName::try_from(PEER_NAME).expect("the name is valid"))
}
