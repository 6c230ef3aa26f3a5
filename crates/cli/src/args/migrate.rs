//! Options of `migrate`.

use clap::{Args, Subcommand};

use super::mirror::{RemoteAddress, RemoteArgs};

/// See [`ClientVerb::Migrate`](super::ClientVerb::Migrate).
#[derive(Debug, Args)]
pub(crate) struct MigrateArgs {
    #[command(subcommand)]
    pub(crate) verb: MigrateVerb,
}

/// The migration command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum MigrateVerb {
    /// Report what moves unchanged, what needs a step, and what cannot move.
    ///
    /// Only reads Consul, and needs no cluster. Exits with 0 only if nothing blocks, and the token sees everything.
    ///
    /// The verdict `moves` needs no action, and `step` has advice to follow. `blocks` cannot move as it is. `unseen`
    /// means that the token may not see it, or that the address is no server. `-o wide` lists up to 1,000 names.
    Check(MigrateSource),
    /// Copy keys, prepared queries, policies as roles, and tokens with their secrets.
    ///
    /// Writes to the cluster of the global options, deletes nothing, and can be repeated. Exits with 0 only if nothing
    /// blocks, and the token sees everything.
    ///
    /// The verdicts are those of `check`, `copied`, and `present` for what was there. After `blocks`, the rest is still
    /// copied, unless the advice says otherwise. A token is skipped if it would gain what one of its rules denies. No
    /// key is written unless all fit, and a held key is copied without its lock. Needs feature level 4.
    ///
    /// Keys in the namespace `consul-migration` record the writes, so that later copies keep the changes, deletions and
    /// revocations in Quorate. Delete these keys to start afresh.
    Copy(MigrateCopyArgs),
}

/// The datacenter of Consul.
#[derive(Debug, Args)]
pub(crate) struct MigrateSource {
    /// A server of the datacenter: `consul://HOST:PORT` or `consul+https://HOST:PORT`.
    #[arg(value_parser = consul_address)]
    pub(crate) address: RemoteAddress,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// See [`MigrateVerb::Copy`].
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(crate) struct MigrateCopyArgs {
    /// Compare both sides, and write nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Replace queries and tokens that changed in Consul; with --prefix, all keys that differ or were deleted here.
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// Copy only the keys with this prefix, and no queries or tokens. Can be repeated.
    #[arg(long)]
    pub(crate) prefix: Vec<String>,
    /// Copy from a Consul with ACLs although the cluster does not enforce access.
    #[arg(long)]
    pub(crate) allow_open_access: bool,
    /// Also copy tokens that gain the rights which the report lists, such as the use of sessions.
    #[arg(long)]
    pub(crate) allow_implied_rights: bool,
    #[command(flatten)]
    pub(crate) source: MigrateSource,
}

fn consul_address(text: &str) -> Result<RemoteAddress, &'static str> {
    let address = RemoteAddress::parse(text).ok().filter(RemoteAddress::is_consul);
    address.ok_or("expected consul://HOST:PORT or consul+https://HOST:PORT")
}
