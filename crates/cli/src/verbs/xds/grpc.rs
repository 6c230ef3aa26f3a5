//! The bootstrap file of a gRPC client without a proxy.

use std::{
    net::{IpAddr, Ipv4Addr, TcpStream},
    time::Duration,
};

use quorate_model::MemberAddress;
use quorate_xds::TOKEN_KEY;
use serde_json::{Value, json};

use super::bootstrap::{Connection, TlsFiles, node};
use crate::{
    args::{GlobalArgs, GrpcArgs, Language},
    failure::Failure,
    output,
};

/// A connection on this machine succeeds or fails at once, unless a firewall drops it.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

const FAILOVER_ADVICE: &str = "give --endpoints one host name that has the addresses of all members";

pub(super) fn run(global: &GlobalArgs, args: &GrpcArgs) -> Result<(), Failure> {
    let mut connection = Connection::new(global)?;
    if let Some(files) = &connection.tls {
        check_tls(files, args.language)?;
    }
    start_with_listening(&mut connection.endpoints);
    let mut node = node(&args.bootstrap, "grpc");
    if let Some(token) = &connection.token {
        node["metadata"][TOKEN_KEY] = token.as_str().into();
        output::print_message(
            "gRPC clients show the token in their logs and status pages, so members accept only one whose roles have \
             nothing but `read` rules",
        );
    }
    let credentials = connection.tls.as_ref().map_or_else(|| json!({"type": "insecure"}), tls);
    // The features that change how errors and deletions are handled have no use: members never delete a resource, and
    // a client should keep its endpoints while it cannot reach one.
    let server = |target| json!({"server_uri": target, "channel_creds": [credentials], "server_features": ["xds_v3"]});
    let mut servers: Vec<Value> = targets(&connection, args.language).into_iter().map(server).collect();
    if let Some(file) = &connection.jwt_file {
        output::print_message("gRPC sends the JWT only with GRPC_EXPERIMENTAL_XDS_BOOTSTRAP_CALL_CREDS=true");
        for server in &mut servers {
            server["call_creds"] = json!([{"type": "jwt_token_file", "config": {"jwt_token_file": file}}]);
        }
    }
    let bootstrap = json!({"node": node, "xds_servers": servers});
    connection.emit(&bootstrap, args.bootstrap.out.as_deref())
}

/// Reports the TLS options that a library cannot use.
fn check_tls(files: &TlsFiles, language: Option<Language>) -> Result<(), Failure> {
    let node = "gRPC for Node.js cannot use TLS to the members: call through Envoy (`quorate xds bootstrap envoy`)";
    match language {
        Some(Language::Node) => return Err(Failure::Usage(node.to_owned())),
        Some(Language::Python | Language::Go) => return Ok(()),
        Some(Language::Java) => {}
        None => output::print_message(node),
    }
    if files.ca.is_some() || files.identity.is_some() {
        output::print_message(
            "gRPC for Java ignores the TLS files, and sends no client certificate: give its JVM a trust store with \
             the CA of the members, see docs/guides/xds.md#grpc-java",
        );
    }
    Ok(())
}

/// Some libraries use only the first target, and `quorate dev` does not listen at the first default endpoint.
fn start_with_listening(endpoints: &mut [MemberAddress]) {
    let local = IpAddr::from(Ipv4Addr::LOCALHOST);
    let is_listening = |endpoint: &MemberAddress| {
        TcpStream::connect_timeout(&(local, endpoint.port().get()).into(), CONNECT_TIMEOUT).is_ok()
    };
    if endpoints.len() > 1 && endpoints.iter().all(|endpoint| endpoint.host().ip() == Some(local)) {
        let first = endpoints.iter().position(is_listening);
        endpoints.rotate_left(first.unwrap_or(0));
    }
}

/// The targets of the members. gRPC fails over only within a target: it uses a further one for resources that it lacks.
fn targets(connection: &Connection, language: Option<Language>) -> Vec<String> {
    let singles: Vec<String> = connection.endpoints.iter().map(ToString::to_string).collect();
    let [first, _, ..] = singles.as_slice() else {
        return singles;
    };
    // The C core would use a whole list as the name in the certificate.
    let can_list = |is_family: fn(&IpAddr) -> bool| {
        let mut addresses = connection.endpoints.iter().map(|endpoint| endpoint.host().ip());
        connection.tls.is_none() && addresses.all(|ip| ip.as_ref().is_some_and(is_family))
    };
    // It also sends the list as `:authority`, and members reject one with several ports or IPv6 addresses. `@` turns all
    // but the last address into user information, and only the C core ignores it after a port.
    let core_list = format!("ipv4:{}", singles.join("@,"));
    match language {
        Some(Language::Python) if can_list(IpAddr::is_ipv4) => vec![core_list],
        Some(Language::Node) if can_list(IpAddr::is_ipv4) => vec![format!("ipv4:{}", singles.join(","))],
        Some(Language::Node) if can_list(IpAddr::is_ipv6) => vec![format!("ipv6:{}", singles.join(","))],
        None if can_list(IpAddr::is_ipv4) => {
            output::print_message(format_args!(
                "with this file, only recent versions of gRPC for Python change to another member; for failover, add \
                 `--language python` or `--language node`, or for Go and Java, {FAILOVER_ADVICE}"
            ));
            // The first target has to work in libraries without fallback. They need no DNS server for an IP address,
            // and ignore this one. A recent C core rejects it for its missing port, and falls back to its list.
            vec![format!("dns://0.0.0.0/{first}"), core_list]
        }
        _ => {
            output::print_message(format_args!(
                "a gRPC client stays with one of these endpoints, and gets no updates while that member is down; for \
                 failover, {FAILOVER_ADVICE}"
            ));
            // grpc-go gets no more endpoints after it has returned from a further target to the first one.
            let may_be_go = matches!(language, None | Some(Language::Go));
            if may_be_go { vec![first.clone()] } else { singles }
        }
    }
}

fn tls(files: &TlsFiles) -> Value {
    let mut config = json!({});
    if let Some(ca) = &files.ca {
        config["ca_certificate_file"] = ca.as_str().into();
    }
    if let Some((certificate, key)) = &files.identity {
        config["certificate_file"] = certificate.as_str().into();
        config["private_key_file"] = key.as_str().into();
    }
    json!({"type": "tls", "config": config})
}
