//! Certificates of a cluster: a certificate authority, and the certificates that it issues.
//!
//! All certificates have ECDSA keys on the curve P-256. Each function receives the current time, as the time since the
//! Unix epoch.
//!
//! # Invariants
//! * A command that fails leaves all files as they were.
//! * The key of an existing authority is never replaced.

mod authority;
mod certificate;
mod files;
mod issue;
mod names;

pub(crate) use authority::{authority_files, create_authority};
pub(crate) use certificate::{Certificate, Usage, read_certificates};
pub(crate) use files::{CertificateFiles, Existing, write_private};
pub(crate) use issue::{Purpose, issue};
pub(crate) use names::{ClientName, HostName};

use std::time::Duration;

use quorate_model::Clock as _;
use quorate_server::SystemClock;

/// A certificate that was created, with its files.
#[derive(Debug)]
pub(crate) struct NewCertificate {
    pub(crate) files: CertificateFiles,
    /// The host names and IP addresses for which it is valid.
    pub(crate) names: Vec<String>,
    pub(crate) expires_at: Duration,
}

/// The current time since the Unix epoch, in whole seconds as in certificates.
pub(crate) fn now() -> Duration {
    Duration::from_secs(SystemClock.wall_ms() / 1_000)
}

#[cfg(test)]
mod tests;
