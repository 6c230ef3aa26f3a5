//! Flags of `agent`.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use quorate_model::{Address, LeaseTtl};

use super::{duration, lease_ttl, register::destination};

/// See [`ClientVerb::Agent`](super::ClientVerb::Agent).
#[derive(Debug, Args)]
pub(crate) struct AgentArgs {
    /// The directory with the files `*.toml`, `*.json` and `*.hcl`.
    ///
    /// Subdirectories, hidden files and the backups of editors are skipped. A file may have 1 MiB, and not be empty.
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
    /// Only validate the files, and list their services. Exits with 1 if a file has an error.
    #[arg(long)]
    pub(crate) check: bool,
    /// Run script checks, from files that only root and the user of the agent can write.
    ///
    /// Scripts get no shell, input or `QUORATE_*` variables, but can read the token file. The same owners are required
    /// of the program, the script of an interpreter, and all directories on their paths, which excludes a file directly
    /// in `/tmp`. The process group of a script is killed at its timeout and at its exit.
    #[arg(long)]
    pub(crate) allow_scripts: bool,
    /// The address of services without one. By default, the local address towards the cluster.
    #[arg(long, value_name = "HOST", value_parser = destination)]
    pub(crate) address: Option<Address>,
    /// The instances lapse after this time without the agent. A restart may take two thirds of it.
    #[arg(long, value_name = "TIME", value_parser = lease_ttl, default_value = "30s")]
    pub(crate) ttl: LeaseTtl,
    /// Deregister the instances at SIGTERM and SIGINT. SIGQUIT keeps them, for a restart.
    ///
    /// The agent waits up to 80 s for the propagation, and exits with 1 if it cannot deregister an instance. This ends
    /// drains: use an override to keep an instance out across a reboot.
    #[arg(long)]
    pub(crate) deregister_on_stop: bool,
    /// The time from the deregistration to the exit: for running requests, and for clients that do not watch.
    #[arg(long, value_name = "TIME", value_parser = duration::parse, requires = "deregister_on_stop")]
    pub(crate) stop_delay: Option<Duration>,
}
