//! The files that provide both the trusted authorities and the token of a client.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use quorate_files::display_path;
use quorate_tls::secret::{CLUSTER_NAME, Secrets};

use crate::CredentialsFile;

/// A file with the authorities and the token of a client.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum AccessFile {
    Credentials(PathBuf),
    Secret(PathBuf),
}

/// How a client recognizes the members.
#[derive(Debug, Default)]
pub(crate) struct Trust {
    /// The authorities in PEM, instead of those of the TLS options.
    pub(crate) ca: Option<String>,
    /// The name in their certificates, instead of that of the TLS options.
    pub(crate) server_name: Option<String>,
}

// === impl AccessFile ===

impl AccessFile {
    pub(crate) fn path(&self) -> &Path {
        let (Self::Credentials(path) | Self::Secret(path)) = self;
        path
    }

    pub(crate) fn trust(&self) -> Result<Trust, String> {
        Ok(match self {
            Self::Credentials(path) => {
                let CredentialsFile { ca, server_name, .. } = CredentialsFile::read_or_explain(path)?;
                Trust { ca, server_name }
            }
            Self::Secret(path) => Trust {
                ca: Some(read_secrets(path)?.client_authorities()),
                server_name: Some(CLUSTER_NAME.to_owned()),
            },
        })
    }

    /// The token for a client that was built with or without TLS.
    pub(crate) fn token(&self, has_tls: bool) -> Result<String, String> {
        match self {
            Self::Credentials(path) => {
                let file = CredentialsFile::read_or_explain(path)?;
                if file.uses_tls() && !has_tls {
                    return Err(format!("{} has turned on TLS: restart the program", display_path(path)));
                }
                Ok(file.token)
            }
            Self::Secret(path) => read_secrets(path).map(|secrets| secrets.admin_token()),
        }
    }

    /// The error for a member whose certificate is of another authority.
    pub(crate) fn explain_unknown_authority(&self) -> String {
        let path = display_path(self.path());
        match self {
            Self::Credentials(_) => format!(
                "the credentials file {path} does not have the authority of this member: it is for another cluster, \
                 or needs `quorate secret refresh` after a rotation"
            ),
            Self::Secret(_) => format!("this member does not have the secret in {path}: copy the file of the members"),
        }
    }
}

/// Hides a secret that was given instead of its path.
impl fmt::Debug for AccessFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AccessFile").field(&display_path(self.path())).finish()
    }
}

fn read_secrets(path: &Path) -> Result<Secrets, String> {
    Secrets::read(path).map_err(|error| format!("the secret file {error}"))
}
