//! The defaults of `--standalone`: a cluster of one, with its secret in its data directory.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use figment::value::Dict;
use quorate_files::expand_home;
use quorate_storage::DataDir;

use super::{
    ConfigError, ConfigOverrides, ListenerConfigs, Origin, access::exposed_listener, environment::Environment,
    layers::Layers, settings::Settings,
};

/// The file in which a new standalone node needs a secret before its configuration is loaded.
///
/// A node with data gets none: its clients would be locked out, so its operator has to choose.
pub fn standalone_secret_to_create(file: Option<&Path>, overrides: &ConfigOverrides) -> Option<PathBuf> {
    let file = file.map(expand_home);
    let layers = Layers::read(file.as_deref(), &Environment::from_process(), overrides).ok()?;
    let settings = layers.settings().ok()?;
    let has_chosen = settings.secret_file.is_some() || settings.insecure || settings.enforce_access;
    if !overrides.standalone || !is_alone(&settings) || has_chosen {
        return None;
    }
    exposed_listener(&settings, &ListenerConfigs::parse(&settings, &layers).ok()?)?;
    let directory = Path::new(settings.data_dir.as_ref()?);
    DataDir::is_unused(directory).then(|| directory.join(DataDir::SECRET))
}

/// Replaces defaults with those of a cluster of one, unless other nodes are configured.
pub(super) fn with_defaults(layers: Layers) -> Result<Layers, ConfigError> {
    let settings = layers.settings()?;
    if !is_alone(&settings) {
        return Ok(layers);
    }
    let mut values = Dict::from([("bootstrap".to_owned(), true.into())]);
    if let Some(address) = loopback_instead_of_all(&settings.listen_client) {
        values.insert("advertise_client", address);
    }
    let secret_file = (settings.data_dir.as_ref()).map(|directory| Path::new(directory).join(DataDir::SECRET));
    if let Some(file) = secret_file.filter(|file| file.exists()) {
        values.insert("secret_file", file.to_string_lossy().as_ref());
    }
    values.retain(|key, _| layers.origin(key) == Origin::Default);
    // The image listens on all addresses. No other node can join unless this one advertises one of them.
    if let Some(address) = loopback_instead_of_all(&settings.listen_peer)
        && settings.advertise_peer.is_none()
    {
        values.insert("listen_peer", address);
    }
    Ok(layers.with_defaults(values))
}

fn is_alone(settings: &Settings) -> bool {
    settings.peers.is_empty() && settings.join.is_empty()
}

fn loopback_instead_of_all(listen: &str) -> Option<String> {
    let listen: SocketAddr = listen.trim().parse().ok()?;
    listen
        .ip()
        .is_unspecified()
        .then(|| format!("127.0.0.1:{}", listen.port()))
}
