//! Flags of `lease`.

use clap::{Args, Subcommand};
use quorate_model::LeaseId;

use super::ReadArgs;

/// See [`ClientVerb::Lease`](super::ClientVerb::Lease).
#[derive(Debug, Args)]
pub(crate) struct LeaseArgs {
    #[command(subcommand)]
    pub(crate) verb: LeaseVerb,
}

/// The lease command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum LeaseVerb {
    /// List the leases of all namespaces.
    List(LeaseListArgs),
    /// Show a lease with its instances and the number of its retained outcomes.
    ///
    /// Exits with 3 if the lease does not exist.
    Show(LeaseShowArgs),
}

/// See [`LeaseVerb::List`].
#[derive(Debug, Args)]
pub(crate) struct LeaseListArgs {
    /// List only lapsed leases.
    #[arg(long)]
    pub(crate) lapsed: bool,
    /// List only the leases that the token with this id has created.
    // A text, because the parser repeats invalid values in its error: this one may be a whole token.
    #[arg(long, value_name = "ID")]
    pub(crate) token_id: Option<String>,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

/// See [`LeaseVerb::Show`].
#[derive(Debug, Args)]
pub(crate) struct LeaseShowArgs {
    /// The lease id.
    pub(crate) id: LeaseId,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}
