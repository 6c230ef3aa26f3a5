//! Flags of `tls`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};

use super::duration;
use crate::tls::{ClientName, HostName};

/// See [`Verb::Tls`](super::Verb::Tls).
#[derive(Debug, Args)]
pub(crate) struct TlsArgs {
    #[command(subcommand)]
    pub(crate) verb: TlsVerb,
}

/// The TLS command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum TlsVerb {
    /// Create a certificate authority: `ca.pem` and `ca-key.pem`.
    ///
    /// Only `tls issue` needs `ca-key.pem`. Keep it off the servers. Existing files are never replaced.
    Ca(TlsCaArgs),
    /// Issue a certificate by the authority that `tls ca` has created.
    ///
    /// Writes the key beside it, as `NAME-key.pem`. The authority may come from another tool, with a PKCS#8 key without
    /// a password.
    Issue(TlsIssueArgs),
    /// Show names, issuer, usage and expiry of the certificates in a file.
    Show(TlsShowArgs),
}

/// See [`TlsVerb::Ca`].
#[derive(Debug, Args)]
pub(crate) struct TlsCaArgs {
    /// The directory for the files. It is created if it is missing.
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub(crate) dir: PathBuf,
    /// How long the authority is valid, such as `90d` or `10y`. Certificates expire with it at the latest.
    #[arg(long, value_name = "TIME", value_parser = duration::parse_validity, default_value = "10y")]
    pub(crate) valid_for: Duration,
}

/// See [`TlsVerb::Issue`].
#[derive(Debug, Args)]
pub(crate) struct TlsIssueArgs {
    // These options are global, so that they are accepted after the purpose as well.
    /// The directory of the authority, in which the new files are created.
    #[arg(long, global = true, value_name = "DIR", default_value = ".")]
    pub(crate) dir: PathBuf,
    /// How long the certificate is valid, such as `90d` or `1y`.
    #[arg(long, global = true, value_name = "TIME", value_parser = duration::parse_validity, default_value = "1y")]
    pub(crate) valid_for: Duration,
    /// Replace an existing certificate and its key.
    #[arg(long, global = true)]
    pub(crate) renew: bool,
    #[command(subcommand)]
    pub(crate) purpose: TlsPurpose,
}

/// The purpose of a certificate.
#[derive(Debug, Subcommand)]
pub(crate) enum TlsPurpose {
    /// For connections between members: `peer.pem`. All members can use the same one.
    Peer,
    /// For the client listeners of members: `server.pem`. All members can use the same one.
    Server(TlsServerArgs),
    /// For a client that authenticates itself: `client-NAME.pem`.
    Client(TlsClientArgs),
}

/// See [`TlsPurpose::Server`].
#[derive(Debug, Args)]
pub(crate) struct TlsServerArgs {
    /// The host names and IP addresses at which clients connect to the members.
    ///
    /// A port or `https://` is ignored. `localhost`, 127.0.0.1 and `::1` are always included. With `--renew`, they
    /// are added to the names of the existing certificate. To drop a name, delete its two files first.
    #[arg(value_name = "HOST", value_delimiter = ',')]
    pub(crate) hosts: Vec<HostName>,
}

/// See [`TlsPurpose::Client`].
#[derive(Debug, Args)]
pub(crate) struct TlsClientArgs {
    /// The name of the client.
    pub(crate) name: ClientName,
}

/// See [`TlsVerb::Show`].
#[derive(Debug, Args)]
pub(crate) struct TlsShowArgs {
    /// A PEM file with certificates.
    pub(crate) file: PathBuf,
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::{
        super::{Cli, Verb},
        *,
    };

    fn parse(line: &str) -> Result<TlsIssueArgs, String> {
        let words = ["quorate", "tls", "issue"].into_iter().chain(line.split_whitespace());
        match Cli::try_parse_from(words).map_err(|error| error.to_string())?.verb {
            Verb::Tls(TlsArgs {
                verb: TlsVerb::Issue(args),
            }) => Ok(args),
            verb @ (Verb::Server(_)
            | Verb::Dev(_)
            | Verb::Client(_)
            | Verb::Secret(_)
            | Verb::Snapshot(_)
            | Verb::Tls(_)
            | Verb::Xds(_)
            | Verb::Bench(_)
            | Verb::Context(_)
            | Verb::Completion(_)
            | Verb::Manual(_)
            | Verb::Version) => panic!("{verb:?}"),
        }
    }

    #[test]
    fn options_are_accepted_before_and_after_the_purpose() {
        for line in [
            "--dir tls --valid-for 90d --renew peer",
            "peer --dir tls --valid-for 90d --renew",
        ] {
            let args = parse(line).unwrap();
            assert_eq!(args.dir, PathBuf::from("tls"));
            assert_eq!(args.valid_for, Duration::from_hours(90 * 24));
            assert!(args.renew);
        }
        let args = parse("peer").unwrap();
        assert_eq!(args.valid_for, Duration::from_hours(365 * 24));
        assert!(!args.renew);
    }

    #[test]
    fn hosts_are_separated_by_spaces_or_commas() {
        let TlsPurpose::Server(server) = parse("server node-1:7300,https://node-2 ::1").unwrap().purpose else {
            panic!("not a server")
        };
        let hosts: Vec<_> = server.hosts.iter().map(ToString::to_string).collect();
        assert_eq!(hosts, ["node-1", "node-2", "::1"]);
        for (line, part) in [("server node-1:x", "port"), ("client a/b", "a/b"), ("", "Usage")] {
            let error = parse(line).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }
}
