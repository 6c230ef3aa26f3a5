//! The addresses for clients and for other members.

use std::net::SocketAddr;

use quorate_model::{Address, MemberAddress, Port};

use super::{ConfigError, layers::Layers, settings::Settings};

/// The addresses of a listener: the local one, and the one that others connect to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerConfig {
    listen: SocketAddr,
    advertise: MemberAddress,
}

/// The listeners of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerConfigs {
    client: ListenerConfig,
    peer: ListenerConfig,
}

/// The configuration keys of a listener.
struct ListenerKeys {
    listen: &'static str,
    advertise: &'static str,
    example: &'static str,
    default_port: Port,
}

const CLIENT: ListenerKeys = ListenerKeys {
    listen: "listen_client",
    advertise: "advertise_client",
    example: "127.0.0.1:7300 or 0.0.0.0:7300",
    default_port: MemberAddress::CLIENT_PORT,
};
const PEER: ListenerKeys = ListenerKeys {
    listen: "listen_peer",
    advertise: "advertise_peer",
    example: "127.0.0.1:7400 or 0.0.0.0:7400",
    default_port: MemberAddress::PEER_PORT,
};

// === impl ListenerConfigs ===

impl ListenerConfigs {
    pub(super) fn parse(settings: &Settings, layers: &Layers) -> Result<Self, ConfigError> {
        let client = ListenerConfig::parse(
            &CLIENT,
            &settings.listen_client,
            settings.advertise_client.as_deref(),
            layers,
        )?;
        let peer = ListenerConfig::parse(&PEER, &settings.listen_peer, settings.advertise_peer.as_deref(), layers)?;
        let same = |advice: &str, one: &str, other: &str, address: String| {
            let one = layers.describe(one);
            let other = layers.describe(other);
            Err(ConfigError::Conflict(format!(
                "{one} and {other} are both {address}: {advice}"
            )))
        };
        if client.listen == peer.listen {
            let advice = "use a different port for each";
            return same(advice, CLIENT.listen, PEER.listen, client.listen.to_string());
        }
        if client.advertise == peer.advertise {
            let advice = "use a different address for each";
            return same(advice, CLIENT.advertise, PEER.advertise, client.advertise.to_string());
        }
        Ok(Self { client, peer })
    }

    /// The listener for clients.
    pub fn client(&self) -> &ListenerConfig {
        &self.client
    }

    /// The listener for other members.
    pub fn peer(&self) -> &ListenerConfig {
        &self.peer
    }
}

// === impl ListenerConfig ===

impl ListenerConfig {
    /// The local address to listen on.
    pub fn listen(&self) -> SocketAddr {
        self.listen
    }

    /// The address that others connect to.
    pub fn advertise(&self) -> &MemberAddress {
        &self.advertise
    }

    fn parse(keys: &ListenerKeys, listen: &str, advertise: Option<&str>, layers: &Layers) -> Result<Self, ConfigError> {
        // IPv6 addresses need brackets, because their last group could be meant as the port.
        let is_only_host = !listen.contains(':') || listen.trim().ends_with(']');
        let address = match Address::from_input(listen).ok().and_then(|host| host.ip()) {
            Some(ip) if is_only_host => SocketAddr::new(ip, keys.default_port.get()),
            Some(_) | None => parse_listen_address(keys.listen, listen, keys.example, layers)?,
        };
        let reachable = MemberAddress::try_from(address)
            .map_err(|error| layers.invalid_value(keys.listen, format!("{listen:?}: {}", error.problem())))?;
        let advertise = match advertise {
            Some(text) => parse_destination(keys.advertise, text, reachable.port(), layers)?,
            None if address.ip().is_unspecified() => {
                return Err(layers.invalid_value(
                    keys.listen,
                    format!(
                        "{listen} stands for all addresses of this host, which others cannot connect to: set {}",
                        flag(keys.advertise)
                    ),
                ));
            }
            None => reachable,
        };
        Ok(Self {
            listen: address,
            advertise,
        })
    }
}

/// Parses the local address in the value of `key`.
pub(super) fn parse_listen_address(
    key: &str,
    text: &str,
    example: &str,
    layers: &Layers,
) -> Result<SocketAddr, ConfigError> {
    text.trim().parse().map_err(|_| {
        let problem = format!("{text:?} is not an IP address and a port, such as {example}");
        layers.invalid_value(key, problem)
    })
}

/// Parses the peer address of a node in the value of `key`.
pub(super) fn parse_member_address(key: &str, text: &str, layers: &Layers) -> Result<MemberAddress, ConfigError> {
    parse_destination(key, text, MemberAddress::PEER_PORT, layers)
}

/// Parses a client or peer address in the value of `key`. Others must be able to connect to it.
fn parse_destination(key: &str, text: &str, default_port: Port, layers: &Layers) -> Result<MemberAddress, ConfigError> {
    let parsed = MemberAddress::from_input_or(text, Some(default_port));
    let reachable = parsed.and_then(|address| address.host().check_destination().map(|()| address));
    reachable.map_err(|error| layers.invalid_value(key, error.problem()))
}

fn flag(key: &str) -> String {
    format!("--{}", key.replace('_', "-"))
}
