//! The bootstrap file of Envoy: one listener that routes by the Host header, and the members as its xDS server.

use std::{collections::BTreeSet, env, net::SocketAddr, path::PathBuf};

use quorate_model::{Address, MemberAddress};
use quorate_xds::SERVICES_KEY;
use serde_json::{Value, json};

use super::bootstrap::{Connection, TlsFiles, node, pem_path};
use crate::{
    args::{EnvoyArgs, GlobalArgs},
    failure::Failure,
    output,
};

/// The cluster of the members. Envoy rejects a Host header with a slash, so that no request is routed to it.
const MEMBERS: &str = "quorate/xds";

const HTTP_OPTIONS: &str = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";

/// The certificate authorities of Debian and Alpine, Red Hat, SUSE, and macOS. Envoy has no default.
const SYSTEM_CA_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

pub(super) fn run(global: &GlobalArgs, args: &EnvoyArgs) -> Result<(), Failure> {
    let mut node = node(&args.bootstrap, "envoy");
    if let Some(patterns) = args.patterns(&global.namespace)? {
        node["metadata"][SERVICES_KEY] = patterns.iter().map(ToString::to_string).collect();
    }
    let connection = Connection::new(global)?;
    let mut bootstrap = json!({
        "node": node,
        "dynamic_resources": {"ads_config": ads(&connection)?, "cds_config": by_ads()},
        "static_resources": {"listeners": [listener(args.listen)], "clusters": [members(&connection)?]},
    });
    if let Some(admin) = args.admin {
        bootstrap["admin"]["address"] = socket_address(&admin.ip(), admin.port());
        if connection.token.is_some() {
            output::print_message(format_args!(
                "Envoy shows the token at http://{admin}/config_dump, without authentication"
            ));
        }
    }
    connection.emit(&bootstrap, args.bootstrap.out.as_deref())
}

fn ads(connection: &Connection) -> Result<Value, Failure> {
    let mut service = json!({"envoy_grpc": {
        "cluster_name": MEMBERS,
        // The default is the name of the cluster, which is not a valid authority.
        "authority": connection.endpoints.first().map(ToString::to_string),
        // Each attempt goes to the next member. By default, Envoy waits up to 30 s between them.
        "retry_policy": {"retry_back_off": {"base_interval": "0.1s", "max_interval": "1s"}},
    }});
    if let Some(token) = &connection.token {
        service["initial_metadata"] = json!([{"key": "authorization", "value": format!("Bearer {token}")}]);
    }
    if let (Some(file), Some(tls)) = (&connection.jwt_file, &connection.tls) {
        service = service_with_jwt(&connection.endpoints, tls, file)?;
    }
    Ok(json!({
        "api_type": "DELTA_GRPC",
        "transport_api_version": "V3",
        "set_node_on_first_message_only": true,
        "grpc_services": [service],
    }))
}

/// Only the other gRPC client of Envoy reads a token from a file, for each stream. It has one target.
fn service_with_jwt(endpoints: &[MemberAddress], tls: &TlsFiles, file: &str) -> Result<Value, Failure> {
    const PLUGIN: &str = "envoy.grpc_credentials.file_based_metadata";
    let [target] = endpoints else {
        let problem = "with a JWT, give --endpoints one host name that has the addresses of all members";
        return Err(Failure::Usage(problem.to_owned()));
    };
    let mut certificates = json!({"root_certs": {"filename": tls.ca.clone().map_or_else(system_ca_file, Ok)?}});
    if let Some((certificate, key)) = &tls.identity {
        certificates["cert_chain"] = json!({"filename": certificate});
        certificates["private_key"] = json!({"filename": key});
    }
    let plugin = json!({"name": PLUGIN, "typed_config": {
        "@type": type_url("envoy.config.grpc_credential.v3.FileBasedMetadataConfig"),
        "secret_data": {"filename": file},
        "header_prefix": "Bearer ",
    }});
    Ok(json!({"google_grpc": {
        "target_uri": target.to_string(),
        "stat_prefix": "quorate",
        "channel_credentials": {"ssl_credentials": certificates},
        "credentials_factory_name": PLUGIN,
        "call_credentials": [{"from_plugin": plugin}],
        "channel_args": {"args": {
            "grpc.keepalive_time_ms": {"int_value": 5_000},
            "grpc.keepalive_timeout_ms": {"int_value": 5_000},
            "grpc.max_reconnect_backoff_ms": {"int_value": 1_000},
            "grpc.max_receive_message_length": {"int_value": -1},
        }},
    }}))
}

fn by_ads() -> Value {
    json!({"ads": {}, "resource_api_version": "V3"})
}

fn listener(address: SocketAddr) -> Value {
    // Callers have their own deadlines. Envoy's defaults would end a stream after 15 s, or after 5 idle minutes.
    let route = json!({"cluster_header": ":authority", "timeout": "0s"});
    let host = json!({"name": "services", "domains": ["*"], "routes": [{"match": {"prefix": "/"}, "route": route}]});
    let manager = json!({
        "@type": type_url("envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager"),
        "stat_prefix": "services",
        "stream_idle_timeout": "0s",
        // Otherwise each port would have a cluster of its own.
        "strip_any_host_port": true,
        // For callers that use Envoy as their HTTP proxy.
        "http_protocol_options": {"allow_absolute_url": true},
        "upgrade_configs": [{"upgrade_type": "websocket"}],
        "route_config": {"virtual_hosts": [host]},
        "http_filters": [
            {
                "name": "envoy.filters.http.on_demand",
                "typed_config": {
                    "@type": type_url("envoy.extensions.filters.http.on_demand.v3.OnDemand"),
                    "odcds": {"source": by_ads(), "timeout": "5s"},
                },
            },
            {
                "name": "envoy.filters.http.router",
                "typed_config": {"@type": type_url("envoy.extensions.filters.http.router.v3.Router")},
            },
        ],
    });
    let filter = json!({"name": "envoy.filters.network.http_connection_manager", "typed_config": manager});
    json!({
        "name": "services",
        "address": socket_address(&address.ip(), address.port()),
        "filter_chains": [{"filters": [filter]}],
    })
}

fn members(connection: &Connection) -> Result<Value, Failure> {
    let endpoint = |address: &MemberAddress| {
        let mut endpoint =
            json!({"endpoint": {"address": socket_address(&host(address.host()), address.port().get())}});
        if connection.tls.is_some() {
            endpoint["metadata"]["filter_metadata"]["envoy.transport_socket_match"] = selector(address.host());
        }
        endpoint
    };
    let endpoints: Value = connection.endpoints.iter().map(endpoint).collect();
    // Detects a member that hangs, and a host that has lost power.
    let keepalive = json!({"interval": "5s", "timeout": "5s"});
    let mut cluster = json!({
        "name": MEMBERS,
        "type": "STATIC",
        "connect_timeout": "1s",
        "load_assignment": {"cluster_name": MEMBERS, "endpoints": [{"lb_endpoints": endpoints}]},
        "typed_extension_protocol_options": {HTTP_OPTIONS: {
            "@type": type_url(HTTP_OPTIONS),
            "explicit_http_config": {"http2_protocol_options": {"connection_keepalive": keepalive}},
        }},
    });
    let hosts: BTreeSet<&Address> = connection.endpoints.iter().map(MemberAddress::host).collect();
    if hosts.iter().any(|host| host.ip().is_none()) {
        cluster["type"] = "STRICT_DNS".into();
        // By default, Envoy ignores the IPv4 addresses of a name that also has IPv6 addresses.
        cluster["dns_lookup_family"] = "ALL".into();
    }
    if let Some(tls) = &connection.tls {
        let ca = tls.ca.clone().map_or_else(system_ca_file, Ok)?;
        let sockets = hosts.into_iter().map(|address| {
            json!({"name": host(address), "match": selector(address), "transport_socket": tls_socket(address, &ca, tls)})
        });
        cluster["transport_socket_matches"] = sockets.collect();
    }
    Ok(cluster)
}

/// TLS for the members at one host. Envoy would accept a certificate for any name unless the file has the expected one.
fn tls_socket(address: &Address, ca: &str, tls: &TlsFiles) -> Value {
    let san_type = if address.ip().is_some() { "IP_ADDRESS" } else { "DNS" };
    let name = host(address).trim_end_matches('.').to_owned();
    let mut common = json!({
        "alpn_protocols": ["h2"],
        "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},
        "validation_context": {
            "trusted_ca": {"filename": ca},
            "match_typed_subject_alt_names": [{"san_type": san_type, "matcher": {"exact": name}}],
        },
    });
    if let Some((certificate, key)) = &tls.identity {
        common["tls_certificates"] =
            json!([{"certificate_chain": {"filename": certificate}, "private_key": {"filename": key}}]);
    }
    let mut context = json!({
        "@type": type_url("envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext"),
        "common_tls_context": common,
    });
    if address.ip().is_none() {
        context["sni"] = name.into();
    }
    json!({"name": "envoy.transport_sockets.tls", "typed_config": context})
}

fn system_ca_file() -> Result<String, Failure> {
    let variable = env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let mut files = variable.into_iter().chain(SYSTEM_CA_FILES.map(PathBuf::from));
    let file = files.find(|file| file.is_file()).ok_or_else(|| {
        Failure::Usage("this system has no file with certificate authorities; name one with --tls-ca-file".to_owned())
    })?;
    pem_path(&file)
}

/// Assigns the TLS settings of a host to its endpoints.
fn selector(address: &Address) -> Value {
    json!({"host": host(address)})
}

/// The host name, or the IP address without brackets.
fn host(address: &Address) -> String {
    address.ip().map_or_else(|| address.to_string(), |ip| ip.to_string())
}

fn socket_address(host: &impl ToString, port: u16) -> Value {
    json!({"socket_address": {"address": host.to_string(), "port_value": port}})
}

fn type_url(name: &str) -> String {
    format!("type.googleapis.com/{name}")
}
