//! The settings of the gateway: proxies, and the host names that browsers use.

use quorate_gateway::Settings as GatewaySettings;
use quorate_model::Address;
use quorate_registry::parse_networks;
use quorate_tls::TlsMode;

use super::{ConfigError, Limits, TlsConfigs, layers::Layers, notation::networks, settings::Settings};

pub(super) fn parse(
    settings: &Settings,
    layers: &Layers,
    limits: Limits,
    tls: &TlsConfigs,
) -> Result<GatewaySettings, ConfigError> {
    let trusted_proxies = parse_networks(&networks(&settings.trusted_proxies))
        .map_err(|problem| layers.invalid_value("trusted_proxies", problem.to_string()))?;
    if let Some(name) = settings
        .allowed_hosts
        .iter()
        .find(|name| name.parse::<Address>().is_err())
    {
        let problem = format!(
            "{name:?} is not a host name such as registry.example.com, without scheme, port, wildcard or final dot"
        );
        return Err(layers.invalid_value("allowed_hosts", problem));
    }
    Ok(GatewaySettings {
        trusted_proxies,
        allowed_hosts: settings.allowed_hosts.clone(),
        is_tls_optional: tls.client().mode() == TlsMode::Optional,
        expects_certificates: settings.tls_client_ca_file.is_some() && tls.client().mode() == TlsMode::Required,
        // Over HTTP/1.1, each needs a connection. HTTP/2 allows no more than that.
        blocking_requests_max: limits.client_connections_max(),
    })
}
