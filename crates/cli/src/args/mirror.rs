//! Options of `mirror`.

use std::{fmt, net::SocketAddr, path::PathBuf};

use clap::{ArgGroup, Args, Subcommand};
use quorate_model::{InvalidValue, MemberAddress, MemberUrl, NamespaceName, OriginName, Port};

/// The schemes of Consul, each with its default port and whether it uses TLS.
const CONSUL_SCHEMES: [(&str, u16, bool); 2] = [("consul://", 8500, false), ("consul+https://", 8501, true)];

/// The help heading of the options for the registry of `--from`, `--to` or `migrate`.
const REMOTE: &str = "Options for the remote registry";

/// See [`ClientVerb::Mirror`](super::ClientVerb::Mirror).
#[derive(Debug, Args)]
pub(crate) struct MirrorArgs {
    #[command(subcommand)]
    pub(crate) verb: MirrorVerb,
}

/// The mirror command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum MirrorVerb {
    /// Keep copies of the available instances of one registry in another.
    ///
    /// One side is the cluster of the global options, and the other that of --from or --to. Runs until it is stopped,
    /// and then keeps the copies.
    /// Prints a line on stdout when the copies of a namespace are first current.
    Run(Box<MirrorRunArgs>),
    /// List the origins of the copies in the cluster, with the time since their last renewal.
    List,
}

/// See [`MirrorVerb::Run`].
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("direction").args(["from", "to", "remove"]).required(true).multiple(true))]
pub(crate) struct MirrorRunArgs {
    /// The origin of the copies, such as the name of the source: 1 to 32 of a-z, 0-9 and -.
    pub(crate) name: OriginName,
    /// Copy from this registry: endpoints of Quorate, `consul://HOST:PORT` or `consul+https://HOST:PORT`.
    ///
    /// The default ports of Consul are 8500, and 8501 with TLS.
    #[arg(long, value_name = "ADDRESS", value_parser = RemoteAddress::parse, conflicts_with = "to")]
    pub(crate) from: Option<RemoteAddress>,
    /// Copy to this registry, written as for --from.
    #[arg(long, value_name = "ADDRESS", value_parser = RemoteAddress::parse)]
    pub(crate) to: Option<RemoteAddress>,
    /// Clients get the copies only while their service has no live local instance.
    #[arg(long)]
    pub(crate) standby: bool,
    /// Active copies keep their traffic after 30 seconds as suspect.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) keep_suspect: Option<bool>,
    /// Also copy the copies that the mirror with this name has written to the Consul of --from.
    #[arg(long, value_name = "NAME")]
    pub(crate) include_origin: Option<OriginName>,
    /// The namespaces to copy, instead of that of --namespace. With Consul, exactly one.
    #[arg(long, value_name = "NS,…", value_delimiter = ',')]
    pub(crate) namespaces: Vec<NamespaceName>,
    /// Let a full comparison, as at the start, remove more than half of the copies, and a refused mirror take over
    /// when the other source stops.
    #[arg(long)]
    pub(crate) allow_removal: bool,
    /// Remove the copies of this origin from the target, and exit. With --from or --to, also try to tell the source.
    #[arg(long)]
    pub(crate) remove: bool,
    /// Serve /metrics, /livez and /readyz at this IP address and port, without authentication.
    #[arg(long, value_name = "ADDR")]
    pub(crate) listen: Option<SocketAddr>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// The token and the TLS options of the remote side. The global ones never apply to it.
#[derive(Debug, Args)]
pub(crate) struct RemoteArgs {
    /// A file with the token.
    #[arg(id = "remote_token_file", long = "remote-token-file", value_name = "FILE", help_heading = REMOTE)]
    pub(crate) token_file: Option<PathBuf>,
    /// A credentials file for a cluster, with its certificate authorities and the token.
    #[arg(id = "remote_credentials", long = "remote-credentials", value_name = "FILE", help_heading = REMOTE)]
    pub(crate) credentials: Option<PathBuf>,
    /// Use TLS, and trust the certificate authorities of this system.
    #[arg(id = "remote_tls", long = "remote-tls", help_heading = REMOTE)]
    pub(crate) tls: bool,
    /// Use TLS, and trust the certificate authorities in this PEM file instead.
    #[arg(long = "remote-ca", value_name = "FILE", help_heading = REMOTE)]
    pub(crate) ca: Option<PathBuf>,
    /// Use TLS, and present the certificate in this PEM file.
    #[arg(long = "remote-cert", value_name = "FILE", requires = "certificate_key", help_heading = REMOTE)]
    pub(crate) certificate: Option<PathBuf>,
    /// The private key of that certificate, in PEM format.
    #[arg(long = "remote-key", value_name = "FILE", requires = "certificate", help_heading = REMOTE)]
    pub(crate) certificate_key: Option<PathBuf>,
}

/// The value of `--from` or `--to`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RemoteAddress {
    Quorate(Vec<MemberUrl>),
    Consul { address: MemberAddress, uses_tls: bool },
}

// === impl RemoteAddress ===

impl RemoteAddress {
    pub(super) fn parse(text: &str) -> Result<Self, InvalidValue> {
        for (scheme, port, uses_tls) in CONSUL_SCHEMES {
            if let Some(rest) = text.trim().strip_prefix(scheme) {
                let address = MemberAddress::from_input_or(rest, Some(Port::try_from(port)?))?;
                return Ok(Self::Consul { address, uses_tls });
            }
        }
        MemberUrl::parse_list(text).map(Self::Quorate)
    }

    pub(crate) fn is_consul(&self) -> bool {
        matches!(self, Self::Consul { .. })
    }
}

impl fmt::Display for RemoteAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Quorate(urls) => f.write_str(&urls.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")),
            Self::Consul { address, uses_tls } => write!(f, "{}{address}", CONSUL_SCHEMES[usize::from(*uses_tls)].0),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::{super::Cli, *};

    #[test]
    fn remote_addresses_get_the_default_port_of_their_scheme() {
        for (text, expected) in [
            ("a,https://b:1", "a:7300,https://b:1"),
            ("consul://a", "consul://a:8500"),
            ("consul+https://a", "consul+https://a:8501"),
            ("consul://[::1]:1", "consul://[::1]:1"),
        ] {
            assert_eq!(RemoteAddress::parse(text).unwrap().to_string(), expected);
        }
    }

    #[test]
    fn run_needs_one_direction_unless_it_removes() {
        for (flags, is_valid) in [
            ("", false),
            ("--from a", true),
            ("--from a --to b", false),
            ("--remove", true),
            ("--to a --remove", true),
            ("--from a --remote-cert c", false),
        ] {
            let words = "quorate mirror run east".split(' ').chain(flags.split_whitespace());
            assert_eq!(Cli::try_parse_from(words).is_ok(), is_valid, "{flags}");
        }
    }
}
