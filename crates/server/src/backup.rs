//! Operations on snapshot files without a running cluster: summaries, new data directories, and snapshots of stopped
//! members.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use quorate_consensus::{
    Capture, MemberInfo, NewCluster, SavedError, SavedState, SnapshotPieces, SnapshotSummary, TargetRole,
};
use quorate_model::{Clock, ClusterId, Epoch, MemberAddress};
use quorate_storage::{
    DataDirCopy, DataDirDraft, DataDirError, Log, OnFatal, RaftLog, SavedSnapshot, Storage, StorageEngine,
    WRITER_THREAD, Writer,
};
use rand::{Rng, RngExt as _};
use tokio::runtime::Builder;

use crate::{SystemClock, process::seeded_rng};

/// The addresses of the first member of a restored cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredAddresses {
    /// Its client address.
    pub client: MemberAddress,
    /// Its peer address.
    pub peer: MemberAddress,
}

/// Why a snapshot could not be inspected, restored or created.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not a valid snapshot.
    #[error(transparent)]
    File(#[from] SavedError),
    /// The data directory cannot be created.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// Writing the data directory failed.
    #[error("cannot restore the snapshot: {0}; no data directory was created; check the disk and its free space")]
    Io(#[from] io::Error),
    /// The directory is not the data directory of a member.
    #[error("{} is not the data directory of a member: {problem}", path.display())]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// What was found instead.
        problem: String,
    },
    /// The state of a stopped member cannot be read.
    #[error("cannot read the state in {}: {problem}; the directory was not changed", path.display())]
    Unreadable {
        /// The directory.
        path: PathBuf,
        /// The cause.
        problem: io::Error,
    },
}

/// Verifies the snapshot file at `path` and returns its summary. Blocks.
pub fn inspect_snapshot(path: &Path) -> Result<SnapshotSummary, BackupError> {
    Ok(SavedState::read(path)?.summary())
}

/// Like [`inspect_snapshot`], but accepts the snapshot of a newer version if its checksums match. It has no summary.
pub fn verify_snapshot(path: &Path) -> Result<Option<SnapshotSummary>, BackupError> {
    match SavedState::read(path) {
        Ok(saved) => Ok(Some(saved.summary())),
        Err(SavedError::Newer { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The cluster of the snapshot file at `path`, which is not verified. None if it cannot be read. Blocks.
pub fn snapshot_cluster(path: &Path) -> Option<ClusterId> {
    SavedState::cluster_id(path)
}

/// Verifies only the checksums of the snapshot file at `path`, which needs little memory. Blocks.
pub fn verify_snapshot_checksums(path: &Path) -> Result<(), BackupError> {
    Ok(SavedSnapshot::open(path)?.verify()?)
}

/// Creates the data directory `target` for a new cluster from the snapshot file at `path`, and returns the summary of
/// the new state. `engine` stores its raft log. Blocks.
///
/// The new cluster has one member with the addresses `addresses`. Its cluster id and epoch are new each time, so that
/// nodes of the old cluster are never mistaken for its members.
pub fn restore_snapshot(
    path: &Path,
    target: &Path,
    engine: StorageEngine,
    addresses: RestoredAddresses,
) -> Result<SnapshotSummary, BackupError> {
    let mut draft = DataDirDraft::begin(target, engine)?;
    let saved = SavedState::read(path)?;
    let new = new_cluster(&saved, addresses, &mut seeded_rng());
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    // Errors are also returned to the tasks that wait for the log, and nothing else has to be stopped.
    let on_fatal: OnFatal = Arc::new(|_| ());
    let storage = draft.create(new.identity(), &clock, &on_fatal)?;
    let summary = restore_into(storage, saved, &new)?;
    draft.publish()?;
    Ok(summary)
}

/// Returns a snapshot file of the last committed state of a stopped member, in pieces. Blocks.
///
/// The data directory is not changed: the log is copied to `scratch`, an empty directory, and opened there.
pub fn stopped_snapshot(path: &Path, scratch: &Path) -> Result<SnapshotPieces, BackupError> {
    let unreadable = |problem| BackupError::Unreadable {
        path: path.to_path_buf(),
        problem,
    };
    let mut copy = DataDirCopy::make(path, scratch).map_err(foreign_directory)?;
    let identity = copy.identity;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let on_fatal: OnFatal = Arc::new(|_| ());
    let Storage { log, writer, snapshots } = copy
        .dir
        .open(identity, &clock, &on_fatal)
        .map_err(|error| unreadable(io::Error::other(error)))?;
    let capturing = Capture::from_stopped_member(identity, RaftLog::new(log.clone()), snapshots, clock);
    let captured = with_writer(&log, writer, capturing).map_err(unreadable)?;
    Ok(captured.into_pieces())
}

/// Removes the advice of [`DataDirError::Foreign`], which is meant for a node that starts.
fn foreign_directory(error: DataDirError) -> BackupError {
    let DataDirError::Foreign { path, problem } = error else {
        return error.into();
    };
    BackupError::Foreign { path, problem }
}

/// Describes the cluster that continues from `saved`, with a new id and epoch.
fn new_cluster(saved: &SavedState, addresses: RestoredAddresses, random: &mut impl Rng) -> NewCluster {
    let old = saved.summary().epoch;
    // Limited to the integers that a JSON number represents exactly.
    let epochs = std::iter::repeat_with(|| Epoch::new(random.random_range(1..1 << 53)));
    let epoch = epochs.into_iter().find(|epoch| *epoch != old);
    NewCluster {
        epoch: epoch.expect("a different number is drawn eventually"),
        cluster_id: ClusterId::new(random.random()),
        wall_ms: SystemClock.wall_ms(),
        member: MemberInfo {
            // The member records its name when it starts.
            name: None,
            zone: None,
            peer_address: addresses.peer,
            client_address: addresses.client,
            target_role: TargetRole::Voter,
        },
    }
}

/// Writes the state of the new cluster to `storage`.
fn restore_into(storage: Storage, saved: SavedState, new: &NewCluster) -> Result<SnapshotSummary, BackupError> {
    let Storage { log, writer, snapshots } = storage;
    Ok(with_writer(&log, writer, saved.restore(new, &log, &snapshots))?)
}

/// Runs `work` while a thread runs the writer of `log`.
fn with_writer<T>(log: &Log, writer: Writer, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let runtime = Builder::new_current_thread().build()?;
    let writing = thread::Builder::new()
        .name(WRITER_THREAD.to_owned())
        .spawn(move || writer.run())?;
    let done = runtime.block_on(work);
    if done.is_err() {
        // Otherwise the writer would keep waiting for work.
        log.fail("the operation failed");
    }
    let written = writing.join().map_err(|_| io::Error::other("the writer panicked"));
    let done = done?;
    written?;
    Ok(done)
}
