//! Flags of `snapshot`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand, value_parser};
use quorate_model::MemberAddress;
use quorate_server::StorageEngine;

use super::duration;

/// See [`Verb::Snapshot`](super::Verb::Snapshot).
#[derive(Debug, Args)]
pub(crate) struct SnapshotArgs {
    #[command(subcommand)]
    pub(crate) verb: SnapshotVerb,
}

/// The snapshot command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotVerb {
    /// Save the state of the whole cluster, including all namespaces, to a file.
    ///
    /// With `--data-dir`, save the state of a stopped member instead; no cluster is needed.
    /// Otherwise the snapshot has every write that was acknowledged before, and --timeout limits only the time until
    /// its first bytes. A snapshot of newer members may need their version for `inspect` and `restore`.
    Save(SaveArgs),
    /// Verify a snapshot file, and show its contents.
    ///
    /// Does not need a cluster. Exits with 1 if the file is damaged or not a snapshot.
    Inspect(InspectArgs),
    /// Create a data directory for a new cluster from a snapshot file.
    ///
    /// Does not need a cluster. The new cluster has one member, a new id and a new epoch. Start it with `quorate server
    /// --data-dir DIR`, then let other nodes join.
    Restore(RestoreArgs),
}

/// See [`SnapshotVerb::Save`].
#[derive(Debug, Args)]
pub(crate) struct SaveArgs {
    /// The file, created when the snapshot is complete, or `-` for standard output. With `--every`, a directory.
    pub(crate) file: PathBuf,
    /// Replace an existing file. A FIFO, a device or a link is written to instead.
    #[arg(long)]
    pub(crate) force: bool,
    /// Save the last committed state of a stopped member with this data directory, which is not changed.
    ///
    /// The raft log is first copied to a temporary directory (TMPDIR).
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Without a token or options for TLS, use the addresses and the secret of the member with this configuration.
    /// A schedule on its disk also leaves twice its `min_free_disk_bytes` free.
    #[arg(long, value_name = "FILE", conflicts_with = "data_dir")]
    pub(crate) config: Option<PathBuf>,
    /// Keep running, and save a snapshot to the directory FILE at this interval, such as `6h`.
    ///
    /// The directory must exist. A failure is logged, and retried after a minute.
    #[arg(long, value_name = "TIME", requires = "keep", conflicts_with_all = ["force", "data_dir"])]
    #[arg(value_parser = duration::parse_interval)]
    every: Option<Duration>,
    /// With `--every`: the number of snapshots to keep. Older ones are deleted.
    ///
    /// Only files named like `quorate-20261224T060000Z.snapshot` are deleted, and never the newest of a cluster.
    #[arg(long, value_name = "N", requires = "every", value_parser = value_parser!(u16).range(1..))]
    keep: Option<u16>,
}

// === impl SaveArgs ===

impl SaveArgs {
    /// The interval of scheduled snapshots, and the number to keep.
    pub(crate) fn schedule(&self) -> Option<(Duration, usize)> {
        self.every.zip(self.keep.map(usize::from))
    }
}

/// See [`SnapshotVerb::Inspect`].
#[derive(Debug, Args)]
pub(crate) struct InspectArgs {
    /// The snapshot file.
    pub(crate) file: PathBuf,
}

/// See [`SnapshotVerb::Restore`].
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The snapshot file, or the directory of `save --every` for its newest one.
    pub(crate) file: PathBuf,
    /// The data directory to create.
    ///
    /// It must be empty or missing, and not a mount point. If a restore was killed, delete `DIR.restoring`.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    /// The storage engine of the raft log: `sled` or `segments`.
    #[arg(long, value_name = "ENGINE", default_value_t)]
    pub(crate) storage_engine: StorageEngine,
    /// The address at which clients will connect to the node, as passed to `quorate server`: a host and a port.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7300", value_parser = MemberAddress::client_from_input)]
    pub(crate) advertise_client: MemberAddress,
    /// The address at which other members will connect to the node, as passed to `quorate server`: a host and a port.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7400", value_parser = MemberAddress::peer_from_input)]
    pub(crate) advertise_peer: MemberAddress,
}
