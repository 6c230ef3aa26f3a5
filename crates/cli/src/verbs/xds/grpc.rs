//! The bootstrap file of a gRPC client without a proxy.

use std::net::IpAddr;

use quorate_xds::TOKEN_KEY;
use serde_json::{Value, json};

use super::bootstrap::{Connection, TlsFiles, node};
use crate::{
    args::{BootstrapArgs, GlobalArgs},
    failure::Failure,
    output,
};

pub(super) fn run(global: &GlobalArgs, args: &BootstrapArgs) -> Result<(), Failure> {
    let connection = Connection::new(global)?;
    let mut node = node(args, "grpc");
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
    let servers: Value = targets(&connection).into_iter().map(server).collect();
    connection.emit(&json!({"node": node, "xds_servers": servers}), args.out.as_deref())
}

/// The targets of the members. Only the first one has failover: gRPC uses a further one only for resources that it lacks.
fn targets(connection: &Connection) -> Vec<String> {
    let mut targets: Vec<String> = connection.endpoints.iter().map(ToString::to_string).collect();
    if targets.len() == 1 {
        return targets;
    }
    let advice = "give --endpoints one host name that has the addresses of all members";
    let mut addresses = connection.endpoints.iter().map(|endpoint| endpoint.host().ip());
    // gRPC uses a whole list as the name in the certificate, and as `:authority`. Members reject an authority with
    // several ports or IPv6 addresses.
    if connection.tls.is_none() && addresses.all(|ip| matches!(ip, Some(IpAddr::V4(_)))) {
        // `@` turns all but the last address into user information, and the C core ignores it after a port. The single
        // addresses remain for libraries that cannot read the list.
        targets.insert(0, format!("ipv4:{}", targets.join("@,")));
        output::print_message(format_args!(
            "the list of addresses in this file is for gRPC's C core, as in Python; for Go, Java and Node.js, {advice}"
        ));
    } else {
        output::print_message(format_args!(
            "a gRPC client starts with the first of these endpoints that responds, and gets no updates while that \
             member is down; for failover, {advice}"
        ));
    }
    targets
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
