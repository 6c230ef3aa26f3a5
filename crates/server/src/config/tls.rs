//! TLS on the listeners.

use std::path::{Path, PathBuf};

use quorate_tls::{TlsError, TlsMode};

use super::{ConfigError, ListenerConfigs, SecretConfig, layers::Layers, settings::Settings};
use crate::tls::Certificates;

/// TLS on both listeners.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsConfigs {
    client: TlsConfig,
    peer: TlsConfig,
    secret: Option<SecretConfig>,
}

/// TLS on a listener.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum TlsConfig {
    /// Only plain text.
    #[default]
    Off,
    /// TLS and plain text.
    Optional(TlsFiles),
    /// Only TLS.
    Required(TlsFiles),
    /// TLS in this mode, with a certificate that is derived from the cluster secret.
    Derived(TlsMode),
}

/// The certificate files of a listener, in PEM or DER.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate, with its intermediates.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
    /// The authorities of the other side's certificates.
    pub authorities: Authorities,
}

/// The certificate authorities that a listener trusts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Authorities {
    /// Clients need no certificate. Those of these authorities are accepted.
    Clients(Option<PathBuf>),
    /// Each member needs a certificate of these authorities.
    Peers(PathBuf),
}

/// The values of a listener, unparsed, with their keys.
struct Given<'a> {
    mode: (&'static str, Option<&'a str>),
    certificate: (&'static str, Option<&'a str>),
    key: (&'static str, Option<&'a str>),
    authorities: (&'static str, Option<&'a str>),
    is_peer: bool,
}

// === impl TlsConfigs ===

impl TlsConfigs {
    /// Parses the settings, and reads the files to check them.
    pub(super) fn parse(
        settings: &Settings,
        layers: &Layers,
        listeners: &ListenerConfigs,
    ) -> Result<Self, ConfigError> {
        let client = Given {
            mode: ("tls_mode", settings.tls_mode.as_deref()),
            certificate: ("tls_cert_file", settings.tls_cert_file.as_deref()),
            key: ("tls_key_file", settings.tls_key_file.as_deref()),
            authorities: ("tls_client_ca_file", settings.tls_client_ca_file.as_deref()),
            is_peer: false,
        };
        let peer = Given {
            mode: ("peer_tls_mode", settings.peer_tls_mode.as_deref()),
            certificate: ("peer_tls_cert_file", settings.peer_tls_cert_file.as_deref()),
            key: ("peer_tls_key_file", settings.peer_tls_key_file.as_deref()),
            authorities: ("peer_tls_client_ca_file", settings.peer_tls_client_ca_file.as_deref()),
            is_peer: true,
        };
        Ok(Self {
            secret: SecretConfig::parse(settings, layers, listeners)?,
            client: client.parse(settings, layers)?,
            peer: peer.parse(settings, layers)?,
        })
    }

    /// TLS only on the listener for clients.
    #[cfg(test)]
    pub(crate) fn of_clients(client: TlsConfig) -> Self {
        Self {
            client,
            ..Self::default()
        }
    }

    /// TLS on the listener for clients.
    pub fn client(&self) -> &TlsConfig {
        &self.client
    }

    /// TLS on the listener for other members, and on connections to them.
    pub fn peer(&self) -> &TlsConfig {
        &self.peer
    }

    /// The file with the cluster secret, if the member has it.
    pub fn secret_file(&self) -> Option<&Path> {
        self.secret.as_ref().map(SecretConfig::file)
    }

    pub(crate) fn secret(&self) -> Option<&SecretConfig> {
        self.secret.as_ref()
    }
}

// === impl TlsConfig ===

impl TlsConfig {
    /// Whether the listener accepts TLS, plain text, or both.
    pub fn mode(&self) -> TlsMode {
        match self {
            Self::Off => TlsMode::Off,
            Self::Optional(_) => TlsMode::Optional,
            Self::Required(_) => TlsMode::Required,
            Self::Derived(mode) => *mode,
        }
    }

    /// The configured certificate files.
    pub fn files(&self) -> Option<&TlsFiles> {
        match self {
            Self::Off | Self::Derived(_) => None,
            Self::Optional(files) | Self::Required(files) => Some(files),
        }
    }
}

// === impl Given ===

impl Given<'_> {
    fn parse(&self, settings: &Settings, layers: &Layers) -> Result<TlsConfig, ConfigError> {
        let has_secret = settings.secret_file.is_some();
        let (mode, reason) = match self.mode(layers)? {
            Some((TlsMode::Off, key)) if has_secret => {
                let problem = "a member with secret_file uses TLS: use \"optional\" to accept plain text as well";
                return Err(layers.invalid_value(key, problem));
            }
            None if has_secret && settings.insecure => (TlsMode::Optional, "secret_file"),
            None if has_secret => (TlsMode::Required, "secret_file"),
            Some((TlsMode::Off, _)) | None => return Ok(TlsConfig::Off),
            Some(given) => given,
        };
        if has_secret && self.first_file_key().is_none() {
            return Ok(TlsConfig::Derived(mode));
        }
        let path = |(key, value): (&str, Option<&str>)| {
            let missing =
                || ConfigError::Conflict(format!("{} requires {key}, which is not set", layers.describe(reason)));
            value.map(PathBuf::from).ok_or_else(missing)
        };
        let files = TlsFiles {
            certificate: path(self.certificate)?,
            key: path(self.key)?,
            authorities: if self.is_peer {
                Authorities::Peers(path(self.authorities)?)
            } else {
                Authorities::Clients(self.authorities.1.map(PathBuf::from))
            },
        };
        Certificates::read(&files)
            .map_err(|error| layers.invalid_value(self.key_of(&error, &files), error.to_string()))?;
        Ok(match mode {
            TlsMode::Off => TlsConfig::Off,
            TlsMode::Optional => TlsConfig::Optional(files),
            TlsMode::Required => TlsConfig::Required(files),
        })
    }

    /// The mode that the settings of this listener select, and the key that does.
    fn mode(&self, layers: &Layers) -> Result<Option<(TlsMode, &'static str)>, ConfigError> {
        let (key, text) = self.mode;
        if let Some(text) = text {
            let invalid = |error| layers.invalid_value(key, format!("{text:?} is not a mode: {error}"));
            let mode: TlsMode = text.parse().map_err(invalid)?;
            return Ok(Some((mode, key)));
        }
        // A key or authorities without a certificate are a mistake, and must not leave the port open.
        Ok(self.first_file_key().map(|key| (TlsMode::Required, key)))
    }

    fn first_file_key(&self) -> Option<&'static str> {
        let files = [self.certificate, self.key, self.authorities];
        files.into_iter().find_map(|(key, value)| value.and(Some(key)))
    }

    /// The configuration key of the file that `error` is about.
    fn key_of(&self, error: &TlsError, files: &TlsFiles) -> &'static str {
        let about = |file: &Path| matches!(error, TlsError::File { path, .. } if path == file);
        if about(&files.certificate) {
            self.certificate.0
        } else if about(&files.key) {
            self.key.0
        } else if files.authorities.path().is_some_and(about) {
            self.authorities.0
        } else {
            self.certificate.0
        }
    }
}

// === impl Authorities ===

impl Authorities {
    /// The file with the authorities, if there is one.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Clients(path) => path.as_deref(),
            Self::Peers(path) => Some(path),
        }
    }
}
