//! Settings for the side that accepts connections.

use std::{fmt, str::FromStr, sync::Arc};

use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme, SupportedProtocolVersion,
    client::{danger::HandshakeSignatureValid, verify_server_name},
    pki_types::{CertificateDer, UnixTime},
    server::{
        ClientHello, ParsedCertificate, ResolvesServerCert, StoresServerSessions, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
    version,
};

use crate::{Identity, Roots, TlsError, peer_server_name, provider, secret::CLUSTER_NAME};

/// Whether a listener accepts TLS, plain text, or both.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TlsMode {
    /// Only plain text.
    #[default]
    Off,
    /// Both, so that a running cluster can change from one to the other.
    Optional,
    /// Only TLS.
    Required,
}

/// The name of a mode does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("use off, optional or required")]
pub struct UnknownMode;

/// Which certificates a listener requests from clients.
#[derive(Debug, Clone, Copy)]
pub enum ClientCertificates<'a> {
    /// None.
    Ignored,
    /// One of these authorities. A client may also connect without a certificate.
    Optional(&'a Roots),
    /// One of these authorities, valid for [`PEER_NAME`](crate::PEER_NAME). For the peer port.
    Peer(&'a Roots),
}

/// Accepts only certificates that are valid for [`PEER_NAME`](crate::PEER_NAME).
#[derive(Debug)]
struct PeerVerifier(Arc<dyn ClientCertVerifier>);

/// Issues session tickets, but resumes no session. Resumption verifies no certificate and issues new tickets, so an
/// expired certificate would stay usable. [`wait_until_accepted`](crate::wait_until_accepted) needs the tickets.
#[derive(Debug)]
struct NoResumption;

/// Selects a certificate by the name that the client has asked for.
#[derive(Debug)]
struct ByName {
    for_cluster_name: Arc<dyn ResolvesServerCert>,
    for_others: Arc<dyn ResolvesServerCert>,
}

/// The settings of a listener. They negotiate `h2`, and `http/1.1` with clients.
pub fn server_config(identity: &Identity, clients: ClientCertificates<'_>) -> Result<Arc<ServerConfig>, TlsError> {
    const BOTH: &[&SupportedProtocolVersion] = &[&version::TLS13, &version::TLS12];
    const NEWEST: &[&SupportedProtocolVersion] = &[&version::TLS13];
    let is_peer = matches!(clients, ClientCertificates::Peer(_));
    let config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(if is_peer { NEWEST } else { BOTH })?
        .with_client_cert_verifier(verifier(clients)?);
    let mut config = config.with_single_cert(identity.chain.clone(), identity.key.clone_key())?;
    if !matches!(clients, ClientCertificates::Ignored) {
        config.session_storage = Arc::new(NoResumption);
    }
    config.alpn_protocols = if is_peer {
        vec![b"h2".to_vec()]
    } else {
        vec![b"h2".to_vec(), b"http/1.1".to_vec()]
    };
    Ok(Arc::new(config))
}

/// The settings `configured`, with the certificate of `derived` for clients that ask for [`CLUSTER_NAME`].
pub fn with_cluster_certificate(configured: &ServerConfig, derived: &ServerConfig) -> Arc<ServerConfig> {
    let mut config = configured.clone();
    config.cert_resolver = Arc::new(ByName {
        for_cluster_name: Arc::clone(&derived.cert_resolver),
        for_others: Arc::clone(&configured.cert_resolver),
    });
    Arc::new(config)
}

fn verifier(clients: ClientCertificates<'_>) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let builder = |roots: &Roots| WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots.0), provider());
    let unusable = |error: rustls::server::VerifierBuilderError| TlsError::Unusable(error.to_string());
    Ok(match clients {
        ClientCertificates::Ignored => WebPkiClientVerifier::no_client_auth(),
        ClientCertificates::Optional(roots) => builder(roots).allow_unauthenticated().build().map_err(unusable)?,
        ClientCertificates::Peer(roots) => Arc::new(PeerVerifier(builder(roots).build().map_err(unusable)?)),
    })
}

// === impl TlsMode ===

impl TlsMode {
    /// The name in configurations.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Optional => "optional",
            Self::Required => "required",
        }
    }
}

impl FromStr for TlsMode {
    type Err = UnknownMode;

    fn from_str(text: &str) -> Result<Self, UnknownMode> {
        let all = [Self::Off, Self::Optional, Self::Required];
        all.into_iter().find(|mode| mode.as_str() == text).ok_or(UnknownMode)
    }
}

impl fmt::Display for TlsMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

// === impl ByName ===

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if hello.server_name() == Some(CLUSTER_NAME) {
            self.for_cluster_name.resolve(hello)
        } else {
            self.for_others.resolve(hello)
        }
    }
}

// === impl NoResumption ===

impl StoresServerSessions for NoResumption {
    fn put(&self, _key: Vec<u8>, _value: Vec<u8>) -> bool {
        true
    }

    fn get(&self, _key: &[u8]) -> Option<Vec<u8>> {
        None
    }

    fn take(&self, _key: &[u8]) -> Option<Vec<u8>> {
        None
    }

    fn can_cache(&self) -> bool {
        false
    }
}

// === impl PeerVerifier ===

impl ClientCertVerifier for PeerVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.0.verify_client_cert(certificate, intermediates, now)?;
        verify_server_name(&ParsedCertificate::try_from(certificate)?, &peer_server_name())?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
