//! The settings for access control.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use quorate_registry::{AccessPolicy, AdminToken};
use quorate_tls::TlsMode;

use super::{ConfigError, DataLocation, ListenerConfigs, TlsConfigs, layers::Layers, settings::Settings};
use crate::token_file::{self, FileToken};

/// The settings for access control.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessConfig {
    admin_token_file: Option<PathBuf>,
    audit_file: Option<PathBuf>,
    policy: AccessPolicy,
    is_exposed: bool,
    is_peer_port_closed: bool,
}

// === impl AccessConfig ===

impl AccessConfig {
    /// Parses the settings, and checks the files. Creates none.
    pub(super) fn parse(
        settings: &Settings,
        layers: &Layers,
        location: &DataLocation,
        tls: &TlsConfigs,
        listeners: &ListenerConfigs,
    ) -> Result<Self, ConfigError> {
        const AUDIT: &str = "audit_file";
        let admin_token = settings.admin_token_file.as_ref();
        let admin_token_file = parse_token_file::<AdminToken>("admin_token_file", admin_token, layers)?;
        let audit_file = settings.audit_file.as_ref().map(PathBuf::from);
        if let Some(path) = &audit_file {
            let refused = |problem| layers.invalid_value(AUDIT, format!("{}: {problem}", path.display()));
            check_audit_file(path, location).map_err(refused)?;
        }
        let exposed = exposed_listener(settings, listeners);
        Ok(Self {
            admin_token_file,
            audit_file,
            policy: parse_policy(settings, layers, tls, exposed)?,
            is_exposed: exposed.is_some(),
            is_peer_port_closed: is_peer_port_closed(settings, tls),
        })
    }

    /// The file with the administrator token of the member.
    pub fn admin_token_file(&self) -> Option<&Path> {
        self.admin_token_file.as_deref()
    }

    /// What the member does while access is open.
    pub fn policy(&self) -> AccessPolicy {
        self.policy
    }

    /// Whether the member listens beyond loopback.
    pub fn is_exposed(&self) -> bool {
        self.is_exposed
    }

    /// Whether only members can use the peer port.
    pub fn is_peer_port_closed(&self) -> bool {
        self.is_peer_port_closed
    }

    /// The file for audit records.
    pub fn audit_file(&self) -> Option<&Path> {
        self.audit_file.as_deref()
    }
}

/// The key and the address of the first listener that other hosts can connect to.
pub(super) fn exposed_listener(settings: &Settings, listeners: &ListenerConfigs) -> Option<(&'static str, SocketAddr)> {
    let optional = |text: &Option<String>| text.as_ref()?.trim().parse().ok();
    let all = [
        ("listen_peer", Some(listeners.peer().listen())),
        ("listen_client", Some(listeners.client().listen())),
        ("listen_dns", optional(&settings.listen_dns)),
        ("listen_consul", optional(&settings.listen_consul)),
        ("listen_eureka", optional(&settings.listen_eureka)),
    ];
    let mut listening = all.into_iter().filter_map(|(key, address)| Some((key, address?)));
    listening.find(|(_, address)| !address.ip().to_canonical().is_loopback())
}

fn is_peer_port_closed(settings: &Settings, tls: &TlsConfigs) -> bool {
    tls.peer().mode() == TlsMode::Required || settings.peer_network_is_private
}

/// Decides what the member does while access is open, and refuses a peer port that would bypass access control.
fn parse_policy(
    settings: &Settings,
    layers: &Layers,
    tls: &TlsConfigs,
    exposed: Option<(&str, SocketAddr)>,
) -> Result<AccessPolicy, ConfigError> {
    let has_secret = tls.secret().is_some();
    let is_peer_port_closed = is_peer_port_closed(settings, tls);
    let conflict = |key, problem: &str| Err(ConfigError::Conflict(format!("{} {problem}", layers.describe(key))));
    if settings.enforce_access && settings.admin_token_file.is_none() && !has_secret {
        return conflict(
            "enforce_access",
            "requires secret_file or admin_token_file: a new cluster has no other token",
        );
    }
    if settings.enforce_access && !is_peer_port_closed {
        return conflict(
            "enforce_access",
            "requires TLS on the peer port, to which access control does not apply: set secret_file without insecure, \
             or peer_tls_cert_file with the mode \"required\", or peer_network_is_private = true if only members can \
             reach this port",
        );
    }
    match exposed {
        _ if settings.enforce_access => Ok(AccessPolicy::Enforce),
        _ if settings.insecure => Ok(AccessPolicy::Open),
        Some(_) if !is_peer_port_closed && tls.peer().mode() == TlsMode::Optional => conflict(
            "peer_tls_mode",
            "lets any program join the cluster: remove it, or set insecure while members change to TLS",
        ),
        Some((key, address)) if !is_peer_port_closed => conflict(
            key,
            &format!(
                "is {address}, so other hosts could read and change everything. Choose: --secret-file (secret_file) \
                 with the secret of the cluster, or a first one from `quorate secret create`, closes it; --insecure \
                 (insecure) leaves it open. For a running cluster, see docs/operate/upgrades.md#close-an-open-cluster"
            ),
        ),
        _ if has_secret => Ok(AccessPolicy::Enforce),
        Some(_) => Ok(AccessPolicy::Undecided),
        None => Ok(AccessPolicy::Open),
    }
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
