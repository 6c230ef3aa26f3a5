//! The settings that result from the certificate of a listener.

use std::{fmt, sync::Arc, time::Duration};

use quorate_tls::{
    ClientCertificates, ClientConfig, Identity, Roots, ServerConfig, TlsError, Validity, peer_client_config,
    secret::{Port, Secrets},
    server_config,
};

use crate::{Authorities, TlsFiles};

/// The settings that result from the certificate of a listener.
#[derive(Clone)]
pub(crate) struct Certificates {
    /// For accepted connections.
    pub(super) server: Arc<ServerConfig>,
    /// For connections to other members, if the files are those of the peer port.
    pub(super) peer_client: Option<Arc<ClientConfig>>,
    /// The time in which the certificate, its intermediates and the authorities are valid.
    pub(super) validity: Validity,
    /// Why members and the clients of Quorate refuse the certificate. Other programs may accept it.
    pub(super) defects: Vec<String>,
    pub(super) identity: Arc<Identity>,
}

// === impl Certificates ===

impl Certificates {
    /// Reads the files. The error names one of them.
    pub(crate) fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        let identity = Identity::read(&files.certificate, &files.key)?;
        let roots = files.authorities.path().map(Roots::read).transpose()?;
        let certificates = match (&files.authorities, &roots) {
            (Authorities::Peers(_), Some(roots)) => ClientCertificates::Peer(roots),
            (Authorities::Clients(_), Some(roots)) => ClientCertificates::Optional(roots),
            (_, None) => ClientCertificates::Ignored,
        };
        let unusable = |error: TlsError| match error {
            TlsError::Unusable(problem) => TlsError::File {
                path: files.certificate.clone(),
                problem: format!("{problem} (key: {})", files.key.display()),
            },
            error @ TlsError::File { .. } => error,
        };
        let peer_client = match certificates {
            ClientCertificates::Peer(roots) => Some(peer_client_config(roots, &identity).map_err(unusable)?),
            ClientCertificates::Optional(_) | ClientCertificates::Ignored => None,
        };
        Ok(Self {
            server: server_config(&identity, certificates).map_err(unusable)?,
            peer_client,
            validity: match files.authorities.path() {
                Some(authorities) => identity.validity_with(authorities)?,
                None => identity.validity().clone(),
            },
            defects: identity.defects(),
            identity: Arc::new(identity),
        })
    }

    /// Issues a certificate for `names` with the cluster secret.
    pub(super) fn derive(secrets: &Secrets, port: Port, names: Vec<String>, now: Duration) -> Result<Self, TlsError> {
        let identity = secrets.issue(port, names, now)?;
        let peer_roots = (port == Port::Peer).then(|| secrets.roots(port)).transpose()?;
        let peer_client = peer_roots.as_ref().map(|roots| peer_client_config(roots, &identity));
        let certificates = peer_roots
            .as_ref()
            .map_or(ClientCertificates::Ignored, ClientCertificates::Peer);
        Ok(Self {
            server: server_config(&identity, certificates)?,
            peer_client: peer_client.transpose()?,
            validity: identity.validity().clone(),
            defects: Vec::new(),
            identity: Arc::new(identity),
        })
    }
}

/// Hides the keys.
impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates")
            .field("validity", &self.validity)
            .finish_non_exhaustive()
    }
}
