//! The data directory of a node: layout, lock and opening procedure.
//!
//! ```text
//! LOCK         locked by the process that uses the directory
//! FORMAT       the cluster id, member id and feature level; written last, so a directory with this file was
//!              initialized completely
//! JOIN         the nonce of a node that has no identity yet
//! REFUSED      the running member that a node without identity has given up replacing
//! STOPPED      what the next process needs to know about an orderly stop
//! watermark    the durable end of the log, stored apart from it
//! sled/        the raft log of the engine sled
//! segments/    the raft log of the engine segments
//! long/        the records of the raft log that are too long for its engine
//! snapshots/   snapshots of the state machine, and `timeline/` with the events
//! ballast      reserved space, released when the disk is full
//! REMOVED      marks that the member was removed from its cluster: no node starts from the directory again
//! former/      the data of a removed member, after its node has joined again
//! ```
//!
//! # Invariants
//! * Nothing in a directory is changed before its checks have passed: it is a data directory of Quorate, of a supported
//!   version, and of the expected identity.
//! * Data is never repaired by dropping parts of it: a log that may have lost an entry or a vote is rejected.
//! * Without FORMAT, a directory counts as new only if no data was ever stored in it, regardless of other files.

mod ballast;
mod copy;
mod draft;
mod error;
pub(crate) mod format;
mod former;
mod leftovers;
mod open;
mod permissions;

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

pub use ballast::Ballast;
pub use copy::DataDirCopy;
pub use draft::DataDirDraft;
pub use error::DataDirError;
pub use format::Format;
use quorate_model::{
    Identity, JoinNonce,
    envelope::{self, Kind},
};

use crate::{Clock, OnFatal, Storage, StorageEngine, files};

const LOCK: &str = "LOCK";
const FORMAT: &str = "FORMAT";
const JOIN: &str = "JOIN";
const REFUSED: &str = "REFUSED";
const STOPPED: &str = "STOPPED";
const WATERMARK: &str = "watermark";
const LONG_RECORDS: &str = "long";
const SNAPSHOTS: &str = "snapshots";
const BALLAST: &str = "ballast";
const REMOVED: &str = "REMOVED";
const FORMER: &str = "former";

/// Attempts to take the lock. A process that was just forked holds a copy of the lock until it executes its program.
const LOCK_ATTEMPTS: u32 = 20;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The names of our files, and the directory that a new file system contains.
const KNOWN_FILES: [&str; 15] = [
    LOCK,
    FORMAT,
    JOIN,
    REFUSED,
    STOPPED,
    WATERMARK,
    StorageEngine::Sled.name(),
    StorageEngine::Segments.name(),
    LONG_RECORDS,
    SNAPSHOTS,
    BALLAST,
    REMOVED,
    FORMER,
    DataDir::SECRET,
    "lost+found",
];

/// A data directory that this process has locked.
///
/// The lock is held until this value and the log that was opened from it are dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    lock: Arc<File>,
    format: Option<Format>,
    engine: StorageEngine,
}

// === impl DataDir ===

impl DataDir {
    /// The name of the file in which a standalone node keeps the cluster secret.
    pub const SECRET: &str = "quorate.secret";

    /// Whether there is no directory at `path`, or one in which no member has stored data. Changes nothing.
    pub fn is_unused(path: &Path) -> bool {
        !path.exists() || matches!(inspect(path), Ok(None))
    }

    /// Locks the directory at `path`, and creates it if it does not exist. Other users lose their access to it.
    ///
    /// A directory that is not ours, has a newer version, is locked by another process, or belongs to a removed member
    /// is rejected unchanged.
    pub fn lock(path: &Path) -> Result<Self, DataDirError> {
        let path = path.to_path_buf();
        if !path.exists() {
            create_dir(&path).map_err(|error| DataDirError::unwritable(&path, error))?;
        }
        inspect(&path)?;
        let lock = take_lock(&path)?;
        // Another process may have changed the directory before the lock was taken.
        let format = inspect(&path)?;
        permissions::make_private(&path);
        Ok(Self {
            path,
            lock: Arc::new(lock),
            format,
            engine: StorageEngine::default(),
        })
    }

    /// Sets the engine for a new log. An existing log keeps its engine.
    #[must_use]
    pub fn with_engine(self, engine: StorageEngine) -> Self {
        Self { engine, ..self }
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the identity of the member that owns the directory; `None` if it was never opened completely.
    pub fn identity(&self) -> Option<Identity> {
        self.format.map(|format| format.identity)
    }

    /// Records that the owner of the directory was removed from its cluster: the directory is rejected from now on.
    /// Durable on return.
    pub fn mark_removed(&self) -> Result<(), DataDirError> {
        files::replace(&self.path.join(REMOVED), b"").map_err(|error| self.unwritable(REMOVED, error))
    }

    /// Returns the nonce saved by [`DataDir::save_join_nonce`].
    pub fn join_nonce(&self) -> Result<Option<JoinNonce>, DataDirError> {
        let bytes = files::read_if_present(&self.path.join(JOIN)).map_err(|error| self.unreadable(JOIN, error))?;
        let Some(bytes) = bytes else {
            return Ok(None);
        };
        let nonce = envelope::open(Kind::JoinNonce, &bytes).and_then(|envelope| envelope.decode());
        match nonce {
            Ok(nonce) => Ok(Some(JoinNonce::new(nonce))),
            Err(error) => Err(self.damaged(format!("{JOIN}: {error}"))),
        }
    }

    /// Saves the nonce of the join requests of this node, so that all of them get the same member id. Durable on
    /// return; removed when the directory gets its identity.
    pub fn save_join_nonce(&self, nonce: JoinNonce) -> Result<(), DataDirError> {
        files::replace(&self.path.join(JOIN), &seal_nonce(nonce)).map_err(|error| self.unwritable(JOIN, error))
    }

    /// Returns the path of the file that [`DataDir::save_refusal`] writes.
    pub fn refusal_path(&self) -> PathBuf {
        self.path.join(REFUSED)
    }

    /// Whether this node has given up replacing `member`.
    pub fn has_refusal(&self, member: &str) -> Result<bool, DataDirError> {
        let bytes = files::read_if_present(&self.refusal_path()).map_err(|error| self.unreadable(REFUSED, error))?;
        Ok(bytes.is_some_and(|bytes| bytes == member.as_bytes()))
    }

    /// Records that this node has given up replacing `member`. Durable on return; removed when the directory gets its
    /// identity.
    pub fn save_refusal(&self, member: &str) -> Result<(), DataDirError> {
        files::replace(&self.refusal_path(), member.as_bytes()).map_err(|error| self.unwritable(REFUSED, error))
    }

    /// Leaves a record of an orderly stop for the next process.
    pub fn save_stop(&self, record: &[u8]) -> Result<(), DataDirError> {
        files::replace(&self.path.join(STOPPED), record).map_err(|error| self.unwritable(STOPPED, error))
    }

    /// Removes and returns the record of an orderly stop, so that it cannot outlast a crash of this process.
    pub fn take_stop(&self) -> Option<Vec<u8>> {
        let path = self.path.join(STOPPED);
        let record = fs::read(&path).ok()?;
        fs::remove_file(path).ok()?;
        files::sync_dir(&self.path).ok()?;
        Some(record)
    }

    /// Returns the free space of the file system for this process, in bytes.
    pub fn free_bytes(&self) -> io::Result<u64> {
        files::free_bytes(&self.path)
    }

    /// Returns the free inodes of the file system, if it has a fixed number of them.
    pub fn free_inodes(&self) -> io::Result<Option<u64>> {
        files::free_inodes(&self.path)
    }

    /// Returns the ballast of the directory, with `len` bytes. Reserves nothing yet.
    pub fn ballast(&self, len: u64) -> Ballast {
        Ballast::new(self.path.join(BALLAST), len)
    }

    /// Opens the log and the snapshots of `identity`, or creates them in a new directory. Reads the whole log and
    /// blocks.
    pub fn open(
        &mut self,
        identity: Identity,
        clock: &Arc<dyn Clock>,
        on_fatal: &OnFatal,
    ) -> Result<Storage, DataDirError> {
        // A log that was opened earlier from this value may have raised the feature level.
        self.format = inspect(&self.path)?;
        match self.format {
            Some(format) if format.identity != identity => Err(DataDirError::OtherIdentity {
                path: self.path.clone(),
                found: format.identity,
                expected: identity,
            }),
            Some(format) => open::open(self, format, clock, on_fatal),
            None => {
                let format = Format::new(identity);
                let storage = open::create(self, format, clock, on_fatal)?;
                self.format = Some(format);
                Ok(storage)
            }
        }
    }

    fn damaged(&self, problem: impl Into<String>) -> DataDirError {
        let member = self.identity().map(|identity| identity.member_id);
        DataDirError::damaged(&self.path, member, problem)
    }

    /// An error about the file or subdirectory `name`.
    fn unreadable(&self, name: &str, error: io::Error) -> DataDirError {
        DataDirError::unreadable(&self.path.join(name), error)
    }

    fn unwritable(&self, name: &str, error: io::Error) -> DataDirError {
        DataDirError::unwritable(&self.path.join(name), error)
    }
}

fn seal_nonce(nonce: JoinNonce) -> Vec<u8> {
    envelope::seal(Kind::JoinNonce, 1, &nonce.get()).expect("a number fits an envelope")
}

fn create_dir(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    // The new entry is in the parent directory. A relative path with one component has the empty path as its parent.
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => files::sync_dir(parent),
        Some(_) | None => files::sync_dir(Path::new(".")),
    }
}

/// Checks that the directory is ours or empty, and reads FORMAT. Changes nothing.
fn inspect(path: &Path) -> Result<Option<Format>, DataDirError> {
    let unreadable = |error| DataDirError::unreadable(path, error);
    if !path.is_dir() {
        return Err(DataDirError::foreign(path, "it is not a directory"));
    }
    let names = fs::read_dir(path).and_then(names).map_err(unreadable)?;
    let format_path = path.join(FORMAT);
    let format = files::read_if_present(&format_path).map_err(|error| DataDirError::unreadable(&format_path, error))?;
    let Some(bytes) = format else {
        return refuse_used(path, &names).map(|()| None);
    };
    let format = Format::open(path, &bytes)?;
    if names.iter().any(|name| name == REMOVED) {
        return Err(DataDirError::Removed {
            path: path.to_path_buf(),
            identity: format.identity,
        });
    }
    // Opening the engine writes to it, so everything that can be checked without it is checked first.
    if !names.iter().any(|name| name == WATERMARK) {
        let member = Some(format.identity.member_id);
        return Err(DataDirError::damaged(path, member, format!("{WATERMARK} is missing")));
    }
    Ok(Some(format))
}

/// Rejects a directory without FORMAT, unless it is empty or contains only the leftovers of a first start that was
/// interrupted before it stored data.
fn refuse_used(path: &Path, names: &[String]) -> Result<(), DataDirError> {
    let foreign = |name: &String| DataDirError::foreign(path, &format!("it contains {name:?} but no {FORMAT}"));
    // REMOVED is written only to directories with FORMAT.
    if let Some(name) = names.iter().find(|name| !is_known_file(name) || *name == REMOVED) {
        return Err(foreign(name));
    }
    if let Some(data) = leftovers::find_data(path)? {
        let problem = format!("{FORMAT} is missing, and {data}");
        return Err(DataDirError::damaged(path, None, problem));
    }
    // LOCK is the first file that we create: a directory without it was never ours.
    let ours = names.iter().any(|name| name == LOCK);
    match names
        .iter()
        .find(|name| !ours && *name != "lost+found" && *name != DataDir::SECRET)
    {
        Some(name) => Err(foreign(name)),
        None => Ok(()),
    }
}

fn names(dir: fs::ReadDir) -> io::Result<Vec<String>> {
    dir.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect()
}

fn is_known_file(name: &str) -> bool {
    KNOWN_FILES.contains(&name.strip_suffix(files::UNFINISHED).unwrap_or(name))
}

fn take_lock(path: &Path) -> Result<File, DataDirError> {
    let lock_path = path.join(LOCK);
    let unwritable = |error| DataDirError::unwritable(&lock_path, error);
    let new = !lock_path.exists();
    let options = File::options().create(true).truncate(false).write(true).clone();
    let lock = options.open(&lock_path).map_err(unwritable)?;
    lock_file(path, &lock_path, &lock, File::try_lock)?;
    if new {
        // LOCK marks an unfinished directory as ours, so it must survive a power loss.
        lock.sync_all()
            .and_then(|()| files::sync_dir(path))
            .map_err(unwritable)?;
    }
    Ok(lock)
}

/// Locks the open file `lock` of the directory at `path`. Another process may hold the lock for a moment.
fn lock_file(
    path: &Path,
    lock_path: &Path,
    lock: &File,
    try_lock: impl Fn(&File) -> Result<(), TryLockError>,
) -> Result<(), DataDirError> {
    for _ in 0..LOCK_ATTEMPTS {
        match try_lock(lock) {
            Ok(()) => return Ok(()),
            Err(TryLockError::WouldBlock) => thread::sleep(LOCK_RETRY_DELAY),
            Err(TryLockError::Error(error)) => return Err(DataDirError::unwritable(lock_path, error)),
        }
    }
    Err(DataDirError::Locked {
        path: path.to_path_buf(),
    })
}
