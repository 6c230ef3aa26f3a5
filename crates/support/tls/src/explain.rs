//! Explains failed handshakes.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};

use rustls::{AlertDescription, CertificateError, Error, PeerIncompatible, pki_types::ServerName};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::defects::{AUTHORITY_AS_ENDPOINT, OLD_VERSION, SUPPORTED_KEYS, SUPPORTED_SIGNATURES};

/// Explains why a handshake failed, for the log or the user of either side. Other errors keep their message.
pub fn explain(error: &io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    match inner {
        Some(error) => explain_tls(error),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the other side closed the connection during the TLS handshake: check whether it uses TLS".to_owned()
        }
        None => error.to_string(),
    }
}

/// Whether a handshake failed because one side does not trust the authority of the other.
pub fn is_unknown_authority(error: &io::Error) -> bool {
    matches!(
        error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()),
        Some(
            Error::InvalidCertificate(CertificateError::UnknownIssuer)
                | Error::AlertReceived(AlertDescription::UnknownCA)
        )
    )
}

fn explain_tls(error: &Error) -> String {
    match error {
        Error::InvalidMessage(_) => "the other side does not use TLS on this port".to_owned(),
        Error::NoCertificatesPresented => {
            "the other side presented no certificate, and this port requires one".to_owned()
        }
        Error::InvalidCertificate(error) => format!("the certificate of the other side {}", certificate_problem(error)),
        Error::AlertReceived(alert) => explain_alert(*alert),
        Error::PeerIncompatible(
            PeerIncompatible::NoSignatureSchemesInCommon
            | PeerIncompatible::NoCipherSuitesInCommon
            | PeerIncompatible::NoKxGroupsInCommon,
        ) => format!("the other side supports no common algorithm for keys or encryption: {error}"),
        Error::PeerIncompatible(_) => format!("the other side does not support TLS 1.2 or 1.3 as needed: {error}"),
        error => error.to_string(),
    }
}

/// The rest of a sentence that begins with "the certificate".
pub(crate) fn certificate_problem(error: &CertificateError) -> String {
    let problem = match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "has expired, or an intermediate has: renew it, and check the clocks"
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet: check the clocks"
        }
        CertificateError::UnknownIssuer => {
            "is of an unknown certificate authority, or self-signed: check the configured authorities, and that its \
             file has all intermediates"
        }
        CertificateError::BadSignature => {
            "is of another certificate authority with the same name: check the configured authorities"
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            return format!("has an unsupported signature algorithm: {SUPPORTED_SIGNATURES}");
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "is not meant for this purpose: servers need serverAuth, clients clientAuth, and peers both"
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let expected = ServerName::to_str(expected);
            if presented.is_empty() {
                return format!(
                    "is not valid for {expected}: it has no subjectAltName, and its subject does not count"
                );
            }
            // rustls formats them as `DnsName("a")` and `IpAddress(::1)`.
            let names = presented
                .iter()
                .map(|name| name.split_once('(').map_or(&**name, |(_, name)| name));
            let names: Vec<&str> = names.map(|name| name.trim_matches(['"', ')'])).collect();
            return format!("is not valid for {expected}, only for {}", names.join(", "));
        }
        // rustls passes these errors of its verifier on without a type of its own.
        CertificateError::Other(other) if other.to_string().contains("CaUsedAsEndEntity") => AUTHORITY_AS_ENDPOINT,
        CertificateError::Other(other) if other.to_string().contains("UnsupportedCertVersion") => OLD_VERSION,
        error => return format!("is invalid: {error}"),
    };
    problem.to_owned()
}

/// An alert tells how the other side judged the certificate or the settings of this side.
fn explain_alert(alert: AlertDescription) -> String {
    let problem = match alert {
        AlertDescription::CertificateRequired => "it requires a certificate, and this side has presented none",
        AlertDescription::UnknownCA => "it does not know the certificate authority of this side's certificate",
        AlertDescription::CertificateExpired => "this side's certificate has expired, or is not valid yet",
        AlertDescription::BadCertificate => "this side's certificate is not valid for this purpose or name",
        AlertDescription::UnsupportedCertificate => "this side's certificate is not meant for this purpose",
        AlertDescription::DecryptError => {
            "this side's certificate has an unsupported signature, or is of another authority with the same name"
        }
        AlertDescription::CertificateUnknown => {
            "it cannot use this side's certificate, which may be self-signed: check the file with `quorate tls show`"
        }
        AlertDescription::HandshakeFailure => {
            return format!(
                "the other side refused the TLS connection: it supports no common algorithm, or requires a \
                 certificate; for its key, {SUPPORTED_KEYS}"
            );
        }
        AlertDescription::ProtocolVersion => "it does not use TLS on this port, or supports no common version of TLS",
        AlertDescription::NoApplicationProtocol => "it does not serve HTTP/2 on this port",
        alert => return format!("the other side refused the TLS connection: {alert:?}"),
    };
    format!("the other side refused the TLS connection: {problem}")
}

/// A TLS stream that explains its errors. With TLS 1.3, a client learns only while reading that the server has
/// refused its certificate.
#[derive(Debug)]
pub struct ExplainErrors<S>(pub S);

// === impl ExplainErrors ===

fn explained(error: io::Error) -> io::Error {
    let is_tls = error
        .get_ref()
        .is_some_and(<dyn std::error::Error + Send + Sync>::is::<Error>);
    if is_tls {
        io::Error::new(error.kind(), explain(&error))
    } else {
        error
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ExplainErrors<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer).map_err(explained)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ExplainErrors<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes).map_err(explained)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0)
            .poll_write_vectored(context, pieces)
            .map_err(explained)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context).map_err(explained)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context).map_err(explained)
    }
}
