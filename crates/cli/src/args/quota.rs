//! Flags of `usage` and `quota`.

use bytesize::ByteSize;
use clap::{ArgGroup, Args, Subcommand, value_parser};
use quorate_model::keys::KeyPattern;

/// See [`ClientVerb::Usage`](super::ClientVerb::Usage).
#[derive(Debug, Args)]
pub(crate) struct UsageArgs {
    /// Count only the services and keys that match, such as `team-a/*` or `default/shop/*`.
    pub(crate) pattern: Option<KeyPattern>,
    /// The number of rows of each list.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u32).range(1..=1_000))]
    pub(crate) top: u32,
}

/// See [`ClientVerb::Quota`](super::ClientVerb::Quota).
#[derive(Debug, Args)]
pub(crate) struct QuotaArgs {
    #[command(subcommand)]
    pub(crate) verb: QuotaVerb,
}

/// The quota command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum QuotaVerb {
    /// Create a quota, or replace all its limits.
    ///
    /// A limit below the usage removes nothing, and refuses growth.
    Set(QuotaSetArgs),
    /// List the quotas with their usage.
    List,
    /// Remove a quota.
    ///
    /// Exits with 3 if the pattern has none.
    Clear {
        /// The exact pattern of the quota.
        pattern: KeyPattern,
    },
}

/// See [`QuotaVerb::Set`].
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("limits").required(true).multiple(true)))]
pub(crate) struct QuotaSetArgs {
    /// The services and keys that count together, such as `team-a/*`, `ci-*/*` or `default/shop*`.
    pub(crate) pattern: KeyPattern,
    /// The maximum number of instances.
    #[arg(long, value_name = "N", group = "limits")]
    pub(crate) instances: Option<u64>,
    /// The maximum number of keys, including those of locks.
    #[arg(long, value_name = "N", group = "limits")]
    pub(crate) keys: Option<u64>,
    /// The maximum size of all instances and keys, such as `32MiB`.
    #[arg(long, value_name = "SIZE", value_parser = size, group = "limits")]
    pub(crate) bytes: Option<u64>,
}

pub(crate) fn size(text: &str) -> Result<u64, &'static str> {
    let size: ByteSize = text.parse().map_err(|_| "expected a size such as 32MiB")?;
    Ok(size.as_u64())
}
