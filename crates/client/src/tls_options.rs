//! TLS settings of a client.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use quorate_files::{display_path, expand_home};

use crate::access_file::AccessFile;

/// Settings for connections with TLS, see [`Builder::tls`](crate::Builder::tls). By default, members need a certificate
/// of an authority that the operating system trusts.
///
/// All files are in PEM or DER, and their paths may begin with `~/`. They are read when the client is built, and again for
/// a new connection if they have changed. If the new version is unusable or has expired, the client
/// logs a warning and keeps the previous one.
///
/// ```no_run
/// use quorate_client::{Client, TlsOptions};
///
/// # fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::builder()
///     .endpoints(["node-1.example.com:7300".parse()?])
///     .tls(TlsOptions::default().ca_file("/etc/quorate/ca.crt"))
///     .token_file("/etc/quorate/payments.token")
///     .build()?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsOptions {
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) client_certificate: Option<CertificateFiles>,
    pub(crate) server_name: Option<String>,
    /// What this file has takes precedence.
    pub(crate) access_file: Option<AccessFile>,
}

/// The files of a certificate and its key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct CertificateFiles {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

// === impl CertificateFiles ===

/// Hides a key that was given instead of its path.
impl fmt::Debug for CertificateFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateFiles")
            .field("certificate", &display_path(&self.certificate))
            .field("key", &display_path(&self.key))
            .finish()
    }
}

// === impl TlsOptions ===

impl TlsOptions {
    /// Trusts the certificate authorities in this file, instead of those of the operating system.
    #[must_use]
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.ca_file = Some(expand_home(path));
        self
    }

    /// Presents the certificate in the first file, with its intermediates. The second file has its private key.
    #[must_use]
    pub fn client_certificate(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.client_certificate = Some(CertificateFiles {
            certificate: expand_home(certificate),
            key: expand_home(key),
        });
        self
    }

    /// Expects certificates for this DNS name or IP address, instead of the address of each member. For
    /// clusters with one certificate for all members.
    #[must_use]
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// All configured files.
    pub(crate) fn files(&self) -> impl Iterator<Item = &Path> {
        let certificate = self.client_certificate.iter();
        let certificate = certificate.flat_map(|files| [files.certificate.as_path(), files.key.as_path()]);
        let authorities = self.ca_file.as_deref().into_iter();
        authorities
            .chain(self.access_file.as_ref().map(AccessFile::path))
            .chain(certificate)
    }
}
