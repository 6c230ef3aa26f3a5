//! Flags of `xds`.

use std::{net::SocketAddr, path::PathBuf};

use clap::{ArgGroup, Args, Subcommand, ValueEnum, builder::NonEmptyStringValueParser};
use quorate_model::{NamespaceName, RegionName, ServicePattern, ZoneName, limits::RULES_PER_ROLE_MAX};

use crate::failure::Failure;

/// See [`Verb::Xds`](super::Verb::Xds).
#[derive(Debug, Args)]
pub(crate) struct XdsArgs {
    #[command(subcommand)]
    pub(crate) verb: XdsVerb,
}

/// The xDS command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum XdsVerb {
    /// Print the bootstrap file with which Envoy or a gRPC client finds services.
    ///
    /// The file contains the endpoints, the TLS options and the token of this command. Does not need a cluster.
    #[command(subcommand)]
    Bootstrap(Box<BootstrapVerb>),
    /// List the xDS clients of all members.
    ///
    /// Exits with 4 after the list if a member did not respond.
    Clients,
}

/// The program that reads the bootstrap file.
#[derive(Debug, Subcommand)]
pub(crate) enum BootstrapVerb {
    /// For `envoy -c FILE`: a proxy that sends each request to the service in its Host header.
    Envoy(EnvoyArgs),
    /// For the variable `GRPC_XDS_BOOTSTRAP` of a gRPC client, which then calls targets such as `xds:///payments`.
    Grpc(GrpcArgs),
}

/// Options of all bootstrap files.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("locality").multiple(true))]
pub(crate) struct BootstrapArgs {
    /// The name of the client in `quorate xds clients`. The default is the host name.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) node_id: Option<String>,
    /// The group of the client, such as its application. The default is `envoy` or `grpc`.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) node_cluster: Option<String>,
    /// The zone of the client.
    #[arg(long, group = "locality")]
    pub(crate) zone: Option<ZoneName>,
    /// The region of the client.
    #[arg(long, group = "locality")]
    pub(crate) region: Option<RegionName>,
    /// Call the instances in the zone of the client; if there are none, those in its region; otherwise all.
    #[arg(long, requires = "locality")]
    pub(crate) prefer_zone: bool,
    /// Write to this file instead of stdout. It is replaced, and only its owner can read it.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

/// See [`BootstrapVerb::Envoy`].
#[derive(Debug, Args)]
pub(crate) struct EnvoyArgs {
    /// The IP address and port at which Envoy accepts requests.
    ///
    /// Envoy does not authenticate them, and sets no time limit for them.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:10000")]
    pub(crate) listen: SocketAddr,
    /// The IP address and port of Envoy's admin interface. By default it has none.
    ///
    /// It shows the token in `/config_dump`, without authentication.
    #[arg(long, value_name = "ADDR")]
    pub(crate) admin: Option<SocketAddr>,
    /// Load only these services in advance, such as `pay*` or `shop/*`; may be repeated.
    ///
    /// Envoy loads any other service at its first request. The default is all services that the token may read.
    #[arg(long, value_name = "PATTERN,…", value_delimiter = ',')]
    services: Vec<String>,
    /// Load no service in advance.
    #[arg(long, conflicts_with = "services")]
    on_demand_only: bool,
    #[command(flatten)]
    pub(crate) bootstrap: BootstrapArgs,
}

/// See [`BootstrapVerb::Grpc`].
#[derive(Debug, Args)]
pub(crate) struct GrpcArgs {
    /// The language of the client, for the best failover between members. The default file works in all of them.
    #[arg(long)]
    pub(crate) language: Option<Language>,
    #[command(flatten)]
    pub(crate) bootstrap: BootstrapArgs,
}

/// A gRPC library.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Language {
    /// The C core; also as `cpp`, `ruby` or `php`.
    #[value(aliases = ["cpp", "ruby", "php"])]
    Python,
    /// grpc-js.
    #[value(aliases = ["nodejs", "javascript"])]
    Node,
    /// grpc-go.
    Go,
    /// grpc-java.
    Java,
}

// === impl EnvoyArgs ===

impl EnvoyArgs {
    /// The services to load in advance; absent for all. `namespace` is that of patterns without one.
    pub(crate) fn patterns(&self, namespace: &NamespaceName) -> Result<Option<Vec<ServicePattern>>, Failure> {
        if self.services.len() > RULES_PER_ROLE_MAX {
            return Err(Failure::Usage(format!(
                "--services: there are more than {RULES_PER_ROLE_MAX} patterns; combine some with *"
            )));
        }
        let parse = |text: &String| match text.trim() {
            text if text.contains('/') => text.parse(),
            text => format!("{namespace}/{text}").parse(),
        };
        let patterns: Result<Vec<_>, _> = self.services.iter().map(parse).collect();
        let patterns = patterns.map_err(|problem| Failure::invalid_flag("--services", &problem))?;
        Ok((self.on_demand_only || !patterns.is_empty()).then_some(patterns))
    }
}
