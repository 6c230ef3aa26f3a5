//! The certificates of a cluster that uses TLS. They are in its data directory, and are used again in later runs.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_tls::{ClientCertificates, Identity, TlsMode, server_config};

use crate::{
    failure::Failure,
    tls::{self, CertificateFiles, Existing, Purpose},
};

/// How long certificates of members are valid.
const VALIDITY: Duration = Duration::from_hours(365 * 24);

/// How long the authority is valid.
const AUTHORITY_VALIDITY: Duration = Duration::from_secs(10 * VALIDITY.as_secs());

/// Certificates that expire earlier are renewed, because a cluster may run for some time.
const VALIDITY_LEFT_MIN: Duration = Duration::from_hours(30 * 24);

/// The files of the authority and of the certificates that all members share.
#[derive(Debug)]
pub(super) struct Certificates {
    authority: PathBuf,
    server: CertificateFiles,
    peer: CertificateFiles,
}

// === impl Certificates ===

impl Certificates {
    /// Creates the files in `directory` that are missing, and renews those that expire soon.
    pub(super) fn prepare(directory: &Path, now: Duration) -> Result<Self, Failure> {
        let unusable = |error| Failure::Failed(format!("cannot use {}: {error}", directory.display()));
        // The path of the authority is printed, for use in other directories.
        let directory = std::path::absolute(directory).map_err(unusable)?;
        let authority = tls::authority_files(&directory);
        let is_new = !authority.certificate.exists();
        if is_new {
            tls::create_authority(&directory, AUTHORITY_VALIDITY, now)?;
        }
        let host = "localhost".parse().expect("the host name is valid");
        let server = Purpose::Server(vec![host]);
        let peer = Purpose::Peer;
        for purpose in [&server, &peer] {
            if is_new || !is_valid(&purpose.files(&directory), now) {
                // The file may be damaged, and has no names to keep.
                let _ = std::fs::remove_file(purpose.files(&directory).certificate);
                tls::issue(&directory, purpose, Existing::Replace, VALIDITY, now)?;
            }
        }
        Ok(Self {
            server: server.files(&directory),
            peer: peer.files(&directory),
            authority: authority.certificate,
        })
    }

    /// The file with the authority, for clients.
    pub(super) fn authority(&self) -> &Path {
        &self.authority
    }

    /// The environment variables with the TLS settings of each member.
    pub(super) fn environment(&self) -> Vec<(&'static str, String)> {
        let files = [
            ("QUORATE_TLS_CERT_FILE", &self.server.certificate),
            ("QUORATE_TLS_KEY_FILE", &self.server.key),
            ("QUORATE_PEER_TLS_CERT_FILE", &self.peer.certificate),
            ("QUORATE_PEER_TLS_KEY_FILE", &self.peer.key),
            ("QUORATE_PEER_TLS_CLIENT_CA_FILE", &self.authority),
        ];
        let modes = ["QUORATE_TLS_MODE", "QUORATE_PEER_TLS_MODE"].map(|name| (name, TlsMode::Required.to_string()));
        let files = files.map(|(name, path)| (name, path.display().to_string()));
        modes.into_iter().chain(files).collect()
    }
}

/// Whether the certificate matches its key, and is valid for long enough.
fn is_valid(files: &CertificateFiles, now: Duration) -> bool {
    let identity = Identity::read(&files.certificate, &files.key);
    identity.is_ok_and(|identity| {
        identity.validity().expires_at() > now + VALIDITY_LEFT_MIN
            && server_config(&identity, ClientCertificates::Ignored).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const NOW: Duration = Duration::from_hours(20_809 * 24);

    fn server_certificate(certificates: &Certificates) -> String {
        fs::read_to_string(&certificates.server.certificate).unwrap()
    }

    #[test]
    fn certificates_are_reused_until_they_expire_soon() {
        let directory = tempfile::tempdir().unwrap();
        let prepare = |now| Certificates::prepare(directory.path(), now).unwrap();
        let first = server_certificate(&prepare(NOW));
        let authority = fs::read(directory.path().join("ca.pem")).unwrap();
        assert_eq!(server_certificate(&prepare(NOW + VALIDITY / 2)), first);
        let renewed = server_certificate(&prepare(NOW + VALIDITY * 12 / 13));
        assert_ne!(renewed, first);
        assert_eq!(fs::read(directory.path().join("ca.pem")).unwrap(), authority);
    }

    #[test]
    fn certificate_with_another_key_is_renewed() {
        let directory = tempfile::tempdir().unwrap();
        let certificates = Certificates::prepare(directory.path(), NOW).unwrap();
        let first = server_certificate(&certificates);
        fs::copy(&certificates.peer.key, &certificates.server.key).unwrap();
        let certificates = Certificates::prepare(directory.path(), NOW).unwrap();
        assert_ne!(server_certificate(&certificates), first);
        assert!(is_valid(&certificates.server, NOW));
    }
}
