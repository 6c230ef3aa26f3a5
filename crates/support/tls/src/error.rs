//! Errors of certificates and keys, before a connection is opened.

use std::path::PathBuf;

use rustls::{Error, InconsistentKeys};

use crate::explain::certificate_problem;

/// Why a certificate, a key or a list of authorities cannot be used. The message is one line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    /// A file is unreadable, or has unexpected contents.
    #[error("{}: {problem}", quorate_files::display_path(path))]
    File {
        /// The file.
        path: PathBuf,
        /// The problem, and what to do.
        problem: String,
    },
    /// Certificates, a key or settings do not fit together.
    #[error("{0}")]
    Unusable(String),
}

// === impl TlsError ===

impl From<Error> for TlsError {
    fn from(error: Error) -> Self {
        Self::Unusable(match error {
            Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
                "the private key does not belong to the certificate".to_owned()
            }
            Error::InvalidCertificate(error) => format!("the certificate {}", certificate_problem(&error)),
            error => error.to_string(),
        })
    }
}
