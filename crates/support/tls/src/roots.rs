//! Trusted certificate authorities.

use std::{path::Path, sync::Arc};

use rustls::RootCertStore;

use crate::{
    TlsError,
    files::{certificates, file_error, read_certificates},
};

/// Trusted certificate authorities. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Roots(pub(crate) Arc<RootCertStore>);

// === impl Roots ===

impl Roots {
    /// The authorities in a file. There may be several, for example while one replaces another.
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        let certificates = read_certificates(path)?;
        Self::new(certificates).map_err(|problem| file_error(path, problem))
    }

    /// The authorities in a PEM text.
    pub fn from_pem(text: &str) -> Result<Self, TlsError> {
        certificates(text).and_then(Self::new).map_err(TlsError::Unusable)
    }

    /// The authorities that the operating system trusts.
    pub fn system() -> Result<Self, TlsError> {
        let found = rustls_native_certs::load_native_certs();
        let mut roots = RootCertStore::empty();
        // Systems contain some certificates that rustls does not support.
        let (added, _ignored) = roots.add_parsable_certificates(found.certs);
        if added == 0 {
            let advice = "install ca-certificates, or name a file with certificate authorities";
            return Err(TlsError::Unusable(format!(
                "this system has no trusted certificate authorities: {advice}"
            )));
        }
        Ok(Self(Arc::new(roots)))
    }

    fn new(certificates: Vec<rustls::pki_types::CertificateDer<'static>>) -> Result<Self, String> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates {
            roots
                .add(certificate)
                .map_err(|error| format!("a certificate authority is malformed: {error}"))?;
        }
        Ok(Self(Arc::new(roots)))
    }
}
