//! TLS connections to targets: trusted certificate authorities and handshakes.

use std::{sync::Arc, time::Duration};

use quorate_model::{Address, AddressKind, CaPem, Clock, Tls};
use rustls::{
    ClientConfig, DigitallySignedStruct, Error as TlsError, RootCertStore, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _},
    time_provider::TimeProvider,
};
use tokio_rustls::TlsConnector;

use crate::BoxIo;

/// The certificate authorities that a member trusts where a check has none of its own. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Trust {
    roots: Arc<RootCertStore>,
}

/// A text does not contain usable PEM certificates.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid PEM certificates: {problem}")]
pub struct InvalidCertificates {
    problem: String,
}

/// The reason why a TLS handshake failed. It becomes the output of the check.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error(transparent)]
    Certificates(#[from] InvalidCertificates),
    #[error("this member trusts no certificate authority: set one in the check, or skip the verification")]
    NoAuthority,
    #[error("TLS: {0}")]
    Tls(String),
}

/// Opens TLS sessions over existing connections.
#[derive(Debug, Clone)]
pub(crate) struct TlsClient {
    trust: Trust,
    provider: Arc<CryptoProvider>,
    time: Arc<WallTime>,
}

/// The wall clock of the member, which decides whether a certificate is valid.
#[derive(Debug)]
struct WallTime(Arc<dyn Clock>);

/// Accepts any certificate. The server must still prove that it has the private key.
#[derive(Debug)]
struct AnyCertificate(Arc<CryptoProvider>);

// === impl Trust ===

impl Trust {
    /// Trusts the certificates of a PEM text, which contains at least one.
    pub fn from_pem(pem: &str) -> Result<Self, InvalidCertificates> {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
            let added = certificate.map_err(|error| error.to_string());
            let added = added.and_then(|certificate| roots.add(certificate).map_err(|error| error.to_string()));
            added.map_err(|problem| InvalidCertificates { problem })?;
        }
        if roots.is_empty() {
            let problem = "the text contains none".to_owned();
            return Err(InvalidCertificates { problem });
        }
        Ok(Self { roots: Arc::new(roots) })
    }

    /// Trusts these certificates, such as those of the operating system. Skips invalid ones.
    pub fn from_der(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        Self { roots: Arc::new(roots) }
    }

    /// Trusts no authority. A check that uses TLS must then name its own authority or skip the verification.
    #[must_use]
    pub fn none() -> Self {
        Self {
            roots: Arc::new(RootCertStore::empty()),
        }
    }

    fn from_check(pem: &CaPem) -> Result<Self, InvalidCertificates> {
        Self::from_pem(pem.as_str())
    }
}

// === impl TlsClient ===

impl TlsClient {
    pub(crate) fn new(trust: Trust, clock: Arc<dyn Clock>) -> Self {
        Self {
            trust,
            #[expect(
                deprecated,
                reason = "the provider with post-quantum algorithms needs more than a C compiler"
            )]
            provider: Arc::new(ring::default_provider()),
            time: Arc::new(WallTime(clock)),
        }
    }

    /// Starts a TLS session on `io` with the settings of the check. `address` is the expected server name unless the
    /// settings contain another; `protocol` is offered through ALPN.
    pub(crate) async fn handshake(
        &self,
        io: BoxIo,
        tls: &Tls,
        address: &Address,
        protocol: &'static [u8],
    ) -> Result<BoxIo, HandshakeError> {
        let mut config = self.config(tls)?;
        config.alpn_protocols = vec![protocol.to_vec()];
        // With session resumption, a probe would not notice that full handshakes have begun to fail.
        config.resumption = rustls::client::Resumption::disabled();
        let name = server_name(tls.server_name.as_ref().unwrap_or(address))?;
        let connected = TlsConnector::from(Arc::new(config)).connect(name, io).await;
        match connected {
            Ok(io) => Ok(Box::pin(io) as BoxIo),
            Err(error) => Err(HandshakeError::Tls(error.to_string())),
        }
    }

    fn config(&self, tls: &Tls) -> Result<ClientConfig, HandshakeError> {
        let time: Arc<dyn TimeProvider> = Arc::<WallTime>::clone(&self.time);
        let config = ClientConfig::builder_with_details(Arc::clone(&self.provider), time)
            .with_safe_default_protocol_versions()
            .map_err(|error| HandshakeError::Tls(error.to_string()))?;
        if tls.skip_verify {
            let verifier = Arc::new(AnyCertificate(Arc::clone(&self.provider)));
            let config = config.dangerous().with_custom_certificate_verifier(verifier);
            return Ok(config.with_no_client_auth());
        }
        let trust = match &tls.ca_pem {
            Some(pem) => Trust::from_check(pem)?,
            None if self.trust.roots.is_empty() => return Err(HandshakeError::NoAuthority),
            None => self.trust.clone(),
        };
        Ok(config.with_root_certificates(trust.roots).with_no_client_auth())
    }
}

fn server_name(address: &Address) -> Result<ServerName<'static>, HandshakeError> {
    match address.kind() {
        AddressKind::Ip(ip) => Ok(ServerName::IpAddress((*ip).into())),
        AddressKind::Host(host) => {
            let name = ServerName::try_from(host.to_string());
            name.map_err(|_| HandshakeError::Tls(format!("{host} is not a valid server name")))
        }
    }
}

// === impl WallTime ===

impl TimeProvider for WallTime {
    fn current_time(&self) -> Option<UnixTime> {
        let since_epoch = Duration::from_millis(self.0.wall_ms());
        Some(UnixTime::since_unix_epoch(since_epoch))
    }
}

// === impl AnyCertificate ===

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls12_signature(
            message,
            certificate,
            signature,
            &self.0.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls13_signature(
            message,
            certificate,
            signature,
            &self.0.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
