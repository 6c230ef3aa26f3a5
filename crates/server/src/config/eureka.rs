//! The listener for the Eureka API.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{
    ConfigError, access::parse_token_file, layers::Layers, listeners::parse_listen_address, settings::Settings,
};

/// The Eureka API of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EurekaConfig {
    listen: SocketAddr,
    token_file: Option<PathBuf>,
}

impl EurekaConfig {
    /// Parses the settings; none without an address to listen on.
    pub(super) fn parse(settings: &Settings, layers: &Layers) -> Result<Option<Self>, ConfigError> {
        let token_file =
            parse_token_file::<Arc<str>>("eureka_token_file", settings.eureka_token_file.as_ref(), layers)?;
        let Some(listen) = &settings.listen_eureka else {
            return Ok(None);
        };
        let listen = parse_listen_address("listen_eureka", listen, "127.0.0.1:8761 or 0.0.0.0:8761", layers)?;
        Ok(Some(Self { listen, token_file }))
    }

    /// The local address to listen on.
    pub fn listen(&self) -> SocketAddr {
        self.listen
    }

    /// The file with the token of clients that send none.
    pub fn token_file(&self) -> Option<&Path> {
        self.token_file.as_deref()
    }
}
