//! The settings for access control.

use std::path::{Path, PathBuf};

use quorate_registry::AdminToken;
use quorate_tls::TlsMode;

use super::{ConfigError, DataLocation, TlsConfigs, layers::Layers, settings::Settings};
use crate::token_file::{self, FileToken};

/// The settings for access control.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessConfig {
    admin_token_file: Option<PathBuf>,
    audit_file: Option<PathBuf>,
    enforces_access: bool,
}

// === impl AccessConfig ===

impl AccessConfig {
    /// Parses the settings, and checks the files. Creates none.
    pub(super) fn parse(
        settings: &Settings,
        layers: &Layers,
        location: &DataLocation,
        tls: &TlsConfigs,
    ) -> Result<Self, ConfigError> {
        const AUDIT: &str = "audit_file";
        let admin_token = settings.admin_token_file.as_ref();
        let admin_token_file = parse_token_file::<AdminToken>("admin_token_file", admin_token, layers)?;
        let audit_file = settings.audit_file.as_ref().map(PathBuf::from);
        if let Some(path) = &audit_file {
            let refused = |problem| layers.invalid_value(AUDIT, format!("{}: {problem}", path.display()));
            check_audit_file(path, location).map_err(refused)?;
        }
        Ok(Self {
            admin_token_file,
            audit_file,
            enforces_access: parse_enforcement(settings, layers, tls)?,
        })
    }

    /// The file with the administrator token of the member.
    pub fn admin_token_file(&self) -> Option<&Path> {
        self.admin_token_file.as_deref()
    }

    /// Whether a cluster that this node creates enforces access.
    pub fn enforces_access(&self) -> bool {
        self.enforces_access
    }

    /// The file for audit records.
    pub fn audit_file(&self) -> Option<&Path> {
        self.audit_file.as_deref()
    }
}

/// Parses `enforce_access`, which has the conditions of `quorate access enforce`.
fn parse_enforcement(settings: &Settings, layers: &Layers, tls: &TlsConfigs) -> Result<bool, ConfigError> {
    let requirement = if !settings.enforce_access {
        return Ok(false);
    } else if settings.admin_token_file.is_none() {
        "admin_token_file: a new cluster has no other token"
    } else if tls.peer().mode() != TlsMode::Required && !settings.peer_network_is_private {
        "TLS on the peer port, to which access control does not apply: set peer_tls_cert_file, peer_tls_key_file and \
         peer_tls_client_ca_file with the mode \"required\", or set peer_network_is_private = true if only members can \
         reach this port"
    } else {
        return Ok(true);
    };
    let setting = layers.describe("enforce_access");
    Err(ConfigError::Conflict(format!("{setting} requires {requirement}")))
}

/// Parses the value of `key`, the path of a file with a token.
pub(super) fn parse_token_file<T: FileToken>(
    key: &str,
    path: Option<&String>,
    layers: &Layers,
) -> Result<Option<PathBuf>, ConfigError> {
    let path = path.map(PathBuf::from);
    if let Some(path) = &path {
        let refused = |error| layers.invalid_value(key, format!("{}: {error}", quorate_files::display_path(path)));
        token_file::read::<T>(path).map_err(refused)?;
    }
    Ok(path)
}

fn check_audit_file(path: &Path, location: &DataLocation) -> Result<(), &'static str> {
    let directory = match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => return Err("this is not the path of a file"),
    };
    if path.as_os_str().is_empty() || path.is_dir() {
        return Err("this is not the path of a file");
    }
    if matches!(location, DataLocation::Directory { path: data, .. } if path.starts_with(data)) {
        return Err("the data directory is only for the data of the member: use another directory");
    }
    if !directory.is_dir() {
        return Err("its directory does not exist: create it, writable for the user of the member");
    }
    Ok(())
}
