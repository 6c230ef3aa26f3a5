//! Flags of `lock`.

use std::{ffi::OsString, time::Duration};

use clap::{Args, Subcommand};
use quorate_model::{
    LeaseTtl,
    keys::{Comment, KeyName, KeyPrefix, LockDelay, Value},
};

use super::{ReadArgs, duration, lease_ttl};

/// See [`ClientVerb::Lock`](super::ClientVerb::Lock).
#[derive(Debug, Args)]
pub(crate) struct LockArgs {
    #[command(subcommand)]
    pub(crate) verb: LockVerb,
}

/// The lock command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum LockVerb {
    /// Acquire a lock, run a command, and release the lock.
    ///
    /// The command finds the fencing token in `QUORATE_LOCK_TOKEN`, and the key in `QUORATE_LOCK_KEY`. Exits with the
    /// code of the command, and ends its remaining children. If the lock is lost, ends the command too, and exits with 6.
    ///
    /// Signals are passed on, and the lock is held until the command and its children have stopped. Processes are ended
    /// with SIGTERM, and after 1 s with SIGKILL, even those under `setsid` or `nohup`. Other systems than Linux end
    /// only the command itself, and not if this process is killed or paused. The exit code is 128 plus the number of a
    /// signal that ends the command, 127 if it is missing, and 126 if it cannot run.
    ///
    /// A nested `quorate` inherits no flags, so select the cluster and the namespace with variables.
    Run(LockRunArgs),
    /// List the keys that are held.
    List(LockListArgs),
    /// End the lease that holds a lock.
    ///
    /// The lock can be acquired when its holder must have noticed that, after its TTL. Exits with 3 if the key is not
    /// held.
    Break(LockBreakArgs),
}

/// See [`LockVerb::Run`].
#[derive(Debug, Args)]
pub(crate) struct LockRunArgs {
    /// The key.
    pub(crate) key: KeyName,
    /// The lock is lost after this time without a renewal.
    #[arg(long, value_name = "TIME", value_parser = lease_ttl, default_value = "15s")]
    pub(crate) ttl: LeaseTtl,
    /// After a lapse, the lock cannot be acquired for this time: at most 60s.
    #[arg(long, value_name = "TIME", value_parser = lock_delay, default_value = "2s")]
    pub(crate) lock_delay: LockDelay,
    /// Set the value of the key, such as the address of the leader in an election.
    #[arg(long)]
    pub(crate) value: Option<Value>,
    /// Exit with 1 if the lock is still held after this time. By default, there is no limit.
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    wait_timeout: Option<Duration>,
    /// Exit with 1 if the lock is held.
    #[arg(long, conflicts_with = "wait_timeout")]
    no_wait: bool,
    /// The program and its arguments.
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}

/// See [`LockVerb::List`].
#[derive(Debug, Args)]
pub(crate) struct LockListArgs {
    /// The beginning of the keys. By default, all locks of the namespace.
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) prefix: KeyPrefix,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

/// See [`LockVerb::Break`].
#[derive(Debug, Args)]
pub(crate) struct LockBreakArgs {
    /// The key.
    pub(crate) key: KeyName,
    /// A comment for the history and for watchers.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) comment: Comment,
}

// === impl LockRunArgs ===

impl LockRunArgs {
    /// How long to wait for the lock; none for no limit.
    pub(crate) fn wait(&self) -> Option<Duration> {
        self.no_wait.then_some(Duration::ZERO).or(self.wait_timeout)
    }
}

fn lock_delay(text: &str) -> Result<LockDelay, String> {
    if matches!(text, "0" | "0s" | "0ms") {
        return Ok(LockDelay::default());
    }
    LockDelay::try_from(duration::parse(text)?).map_err(|problem| problem.to_string())
}
