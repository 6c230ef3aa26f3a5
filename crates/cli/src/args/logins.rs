//! Options of `login`, `issuer`, `apply` and `export`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use quorate_model::{IssuerName, SourceName, Subject};

use super::duration;

/// See [`ClientVerb::Login`](super::ClientVerb::Login).
#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// The issuer, if the cluster has several for people.
    pub(crate) issuer: Option<IssuerName>,
    /// Log in with a browser on another device, such as over SSH.
    #[arg(long)]
    pub(crate) device: bool,
}

/// See [`ClientVerb::Issuer`](super::ClientVerb::Issuer).
#[derive(Debug, Args)]
pub(crate) struct IssuerArgs {
    #[command(subcommand)]
    pub(crate) verb: IssuerVerb,
}

/// The issuer command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum IssuerVerb {
    /// List the issuers, with the state of their keys and their blocked subjects.
    List,
    /// Refuse a subject, and end its streams.
    Block(BlockArgs),
    /// Admit a blocked subject again.
    ///
    /// Exits with 3 if it is not blocked.
    Unblock(SubjectArgs),
    /// Delete an issuer. Members refuse its JWTs, and end their streams.
    ///
    /// Exits with 3 if the issuer does not exist.
    Delete {
        /// The name of the issuer.
        issuer: IssuerName,
    },
}

/// Identifies a subject.
#[derive(Debug, Args)]
pub(crate) struct SubjectArgs {
    /// The name of the issuer.
    pub(crate) issuer: IssuerName,
    /// The subject, as `quorate events` shows it. The cluster cannot tell whether it exists.
    subject: Subject,
}

impl SubjectArgs {
    /// The subject without the name of its issuer, which follows it in all output.
    pub(crate) fn subject(&self) -> Subject {
        let bare = self.subject.as_str().strip_suffix(&format!(" ({})", self.issuer));
        bare.and_then(|it| it.parse().ok())
            .unwrap_or_else(|| self.subject.clone())
    }
}

/// See [`IssuerVerb::Block`].
#[derive(Debug, Args)]
pub(crate) struct BlockArgs {
    #[command(flatten)]
    pub(crate) subject: SubjectArgs,
    /// Wait until every member refuses the subject.
    ///
    /// If some members do not respond in time, they are listed, and the command exits with 4.
    #[arg(long)]
    pub(crate) wait: bool,
    /// The timeout of --wait, in addition to --timeout.
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "10s", requires = "wait")]
    pub(crate) wait_timeout: Duration,
}

/// See [`ClientVerb::Apply`](super::ClientVerb::Apply).
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// The directory with the `.toml` files, which may be in subdirectories.
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
    /// Only show the plan.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Remove the objects that the source of these files has created, and that they no longer have.
    #[arg(long)]
    pub(crate) prune: bool,
    /// Take over the objects in the files that exist without a source.
    #[arg(long)]
    pub(crate) adopt: bool,
    /// Take over those that this other source has created.
    #[arg(long, value_name = "SOURCE")]
    pub(crate) adopt_from: Option<SourceName>,
}

/// See [`ClientVerb::Export`](super::ClientVerb::Export).
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// A new or empty directory.
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
    /// The name of the source in the files. By default, a new one.
    #[arg(long, value_name = "NAME")]
    pub(crate) source: Option<SourceName>,
}
