//! The file with the cluster secret, and the names of the certificate that is derived from it.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use quorate_files::expand_home;
use quorate_model::{Address, MemberAddress};
use quorate_tls::secret::{CLUSTER_NAME, Secrets};

use super::{
    ConfigError, ConfigOverrides, ListenerConfigs, environment::Environment, layers::Layers, settings::Settings,
};

/// The maximum number of entries in `tls_names`. Every handshake transfers them.
const NAMES_MAX: usize = 100;

/// The cluster secret of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SecretConfig {
    file: PathBuf,
    names: BTreeSet<String>,
}

/// How a command on the host of a member reaches its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalAccess {
    /// The file with the cluster secret, if the member has one.
    pub secret_file: Option<PathBuf>,
    /// The client address of the member, and the same port at the hosts in `peers` and `join`.
    pub endpoints: Vec<MemberAddress>,
    /// The data directory, unless the data is in memory.
    pub data_dir: Option<PathBuf>,
    /// The space that the member needs on its disk.
    pub min_free_disk_bytes: u64,
}

// === impl LocalAccess ===

impl LocalAccess {
    /// Reads the configuration of a member, which need not be valid otherwise.
    pub fn read(file: &Path) -> Result<Self, ConfigError> {
        let layers = Layers::read(
            Some(&expand_home(file)),
            &Environment::default(),
            &ConfigOverrides::default(),
        )?;
        let settings = layers.settings()?;
        let own = ListenerConfigs::parse(&settings, &layers)?.client().advertise().clone();
        let others = settings.peers.iter().chain(&settings.join);
        let others = others.filter_map(|text| MemberAddress::peer_from_input(text).ok());
        let others = others.filter(|peer| peer.host() != own.host());
        let mut endpoints = vec![own.clone()];
        endpoints.extend(others.map(|peer| MemberAddress::new(peer.host().clone(), own.port())));
        Ok(Self {
            secret_file: settings.secret_file.as_ref().map(PathBuf::from),
            endpoints,
            data_dir: settings.data_dir.as_ref().map(PathBuf::from),
            min_free_disk_bytes: settings.min_free_disk_bytes,
        })
    }
}

// === impl SecretConfig ===

impl SecretConfig {
    /// Parses the settings, and reads the file to check it.
    pub(super) fn parse(
        settings: &Settings,
        layers: &Layers,
        listeners: &ListenerConfigs,
    ) -> Result<Option<Self>, ConfigError> {
        let Some(file) = settings.secret_file.as_ref().map(PathBuf::from) else {
            return Ok(None);
        };
        Secrets::read(&file).map_err(|error| layers.invalid_value("secret_file", error.to_string()))?;
        if settings.tls_names.len() > NAMES_MAX {
            return Err(layers.invalid_value("tls_names", format!("it has more than {NAMES_MAX} names")));
        }
        let mut names = BTreeSet::from([CLUSTER_NAME, "localhost", "127.0.0.1", "::1"].map(str::to_owned));
        for name in &settings.tls_names {
            let problem = || format!("{name:?} is not a host name or an IP address, without scheme, port or wildcard");
            let address = Address::from_input(name).map_err(|_| layers.invalid_value("tls_names", problem()))?;
            names.insert(certificate_name(&address));
        }
        for listener in [listeners.client(), listeners.peer()] {
            names.insert(certificate_name(listener.advertise().host()));
        }
        let others = [&settings.listen_consul, &settings.listen_eureka].into_iter().flatten();
        let others = others.filter_map(|text| text.trim().parse::<SocketAddr>().ok());
        let listening = others.chain([listeners.client().listen()]).map(|address| address.ip());
        names.extend(listening.filter(|ip| !ip.is_unspecified()).map(|ip| ip.to_string()));
        Ok(Some(Self { file, names }))
    }

    pub(crate) fn file(&self) -> &Path {
        &self.file
    }

    /// The host names and IP addresses of the certificate for clients.
    pub(crate) fn names(&self) -> Vec<String> {
        self.names.iter().cloned().collect()
    }
}

fn certificate_name(address: &Address) -> String {
    match address.ip() {
        Some(ip) => ip.to_string(),
        None => address.to_string().trim_end_matches('.').to_owned(),
    }
}
