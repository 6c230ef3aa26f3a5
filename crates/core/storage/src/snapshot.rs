//! Stores snapshots of the state machine, as opaque chunks in files of their own.
//!
//! Storage does not interpret the chunks. It guarantees that a snapshot exists completely or not at all, that the two
//! newest intact ones are retained, and that a damaged one is never returned.

mod directory;
mod frame;
mod memory;
mod saved;

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use self::{
    directory::DirectoryFiles,
    frame::{FrameReader, FrameWriter},
    memory::MemoryFiles,
};
use crate::{engine::memory::MemoryDisk, files};

pub use self::{
    frame::SnapshotFramer,
    saved::{SNAPSHOT_FORMAT, SavedSnapshot, SavedSnapshotError},
};

/// Maximum length of a chunk, in bytes: that of the encoder in the state crate, and some space for a wrapper.
pub const CHUNK_LEN_MAX: usize = quorate_model::limits::SNAPSHOT_CHUNK_LEN_MAX + 1024;

/// Number of intact snapshots that are retained: the newest one, and the previous one in case the newest gets damaged.
pub const SNAPSHOTS_KEPT: usize = 2;

/// Identifies a snapshot by the last log entry that it covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotName {
    /// Index of the last entry that the snapshot covers.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
}

/// The snapshots of one node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct SnapshotStore {
    files: Arc<dyn SnapshotFiles>,
    /// Result of [`SnapshotStore::check_newest`] for the first call of [`SnapshotStore::latest`], so that a start reads
    /// the newest snapshot only once to check it.
    checked: Arc<Mutex<Option<SnapshotFile>>>,
}

/// The newest intact snapshot.
#[derive(Debug)]
pub(crate) struct NewestIntact {
    pub(crate) intact: Option<SnapshotFile>,
    /// Number of newer snapshots, which are damaged.
    pub(crate) damaged: usize,
}

/// A complete snapshot with verified checksums.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotFile {
    name: SnapshotName,
    chunks: u64,
    bytes: u64,
}

/// A snapshot that is being written. If it is dropped before [`SnapshotWriter::finish`], the file is deleted.
#[derive(Debug)]
pub struct SnapshotWriter {
    store: SnapshotStore,
    name: SnapshotName,
    /// `None` only while a blocking thread uses it, and after an error.
    writer: Option<FrameWriter>,
}

/// A complete, synced snapshot without its final file name. Dropping it before [`CompleteSnapshot::publish`] deletes
/// the file.
#[derive(Debug)]
pub struct CompleteSnapshot {
    store: SnapshotStore,
    snapshot: SnapshotFile,
    file: Box<dyn UnfinishedFile>,
}

/// Reads a snapshot chunk by chunk.
#[derive(Debug)]
pub struct SnapshotReader {
    store: SnapshotStore,
    name: SnapshotName,
    /// `None` only while a blocking thread uses it, and after an error.
    reader: Option<FrameReader>,
}

/// Error of writing or reading a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The snapshots could not be listed.
    #[error("the snapshots cannot be listed ({0}): check the disk")]
    List(#[source] io::Error),
    /// An error of the operating system.
    #[error("the snapshot {name} cannot be read or written ({source}): check the disk and its free space")]
    Io {
        /// The snapshot.
        name: SnapshotName,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The snapshot does not fit the disk.
    #[error("the snapshot {name} does not fit the disk: free some disk space")]
    NoSpace {
        /// The snapshot.
        name: SnapshotName,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The snapshot is damaged: none of its content may be used.
    #[error("the snapshot {name}, in the file {}, is damaged: {problem}", name.file_name())]
    Damaged {
        /// The snapshot.
        name: SnapshotName,
        /// The problem.
        problem: String,
    },
    /// A chunk is too long. The snapshot cannot be finished.
    #[error("a snapshot chunk of {len} bytes is over the limit of {CHUNK_LEN_MAX}: use smaller chunks")]
    ChunkTooLong {
        /// Length of the chunk, in bytes.
        len: usize,
    },
}

/// The file operations that a snapshot store needs. They block.
trait SnapshotFiles: fmt::Debug + Send + Sync {
    /// Lists all finished snapshots, in any order.
    fn list(&self) -> io::Result<Vec<SnapshotName>>;

    /// Creates an unfinished file.
    fn create(&self, name: SnapshotName) -> io::Result<Box<dyn UnfinishedFile>>;

    /// Opens a finished file.
    fn open(&self, name: SnapshotName) -> io::Result<Box<dyn io::Read + Send>>;

    /// Removes a finished file.
    fn remove(&self, name: SnapshotName) -> io::Result<()>;

    /// Whether calls may block on a disk.
    fn blocks(&self) -> bool;
}

/// A file that is deleted if it is dropped before it is published.
trait UnfinishedFile: io::Write + fmt::Debug + Send + Sync {
    /// Makes the content durable.
    fn sync(&mut self) -> io::Result<()>;

    /// Renames the file to its final name, durably. The content is durable already.
    fn publish(self: Box<Self>) -> io::Result<()>;
}

// === impl SnapshotName ===

impl SnapshotName {
    /// `<index, 20 digits>-<term>.snap`: the names sort in log order.
    fn file_name(self) -> String {
        format!("{:020}-{}.snap", self.index, self.term)
    }

    fn parse(file_name: &str) -> Option<Self> {
        let (index, term) = file_name.strip_suffix(".snap")?.split_once('-')?;
        let name = Self {
            index: index.parse().ok()?,
            term: term.parse().ok()?,
        };
        (name.file_name() == file_name).then_some(name)
    }

    fn io(self, source: io::Error) -> SnapshotError {
        // The frame reader reports damage with these kinds.
        if matches!(source.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) {
            return SnapshotError::Damaged {
                name: self,
                problem: source.to_string(),
            };
        }
        if files::is_full(&source) {
            return SnapshotError::NoSpace { name: self, source };
        }
        SnapshotError::Io { name: self, source }
    }
}

impl fmt::Display for SnapshotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at index {} of term {}", self.index, self.term)
    }
}

// === impl SnapshotFile ===

impl SnapshotFile {
    /// Returns the name of the snapshot: the last log entry that it covers.
    pub fn name(&self) -> SnapshotName {
        self.name
    }

    /// Returns the number of chunks.
    pub fn chunks(&self) -> u64 {
        self.chunks
    }

    /// Returns the total length of the chunks in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

// === impl SnapshotStore ===

impl SnapshotStore {
    /// Opens the snapshots in a directory, and creates the directory if it does not exist. Removes unfinished files,
    /// and checks that the directory is writable.
    pub fn directory(path: &Path) -> io::Result<Self> {
        Ok(Self::new(Arc::new(DirectoryFiles::open(PathBuf::from(path))?)))
    }

    /// Opens the snapshots on a disk in memory.
    pub fn memory(disk: &MemoryDisk) -> Self {
        Self::new(Arc::new(MemoryFiles::new(disk.clone())))
    }

    fn new(files: Arc<dyn SnapshotFiles>) -> Self {
        Self {
            files,
            checked: Arc::default(),
        }
    }

    /// Starts to write a snapshot.
    pub async fn create(&self, name: SnapshotName) -> Result<SnapshotWriter, SnapshotError> {
        let create = move |files: &dyn SnapshotFiles| FrameWriter::create(files.create(name)?, name);
        let writer = self.blocking(create).await.map_err(|error| name.io(error))?;
        Ok(SnapshotWriter {
            store: self.clone(),
            name,
            writer: Some(writer),
        })
    }

    /// Returns the newest intact snapshot. Reads it completely to check it.
    ///
    /// Damaged snapshots are logged and skipped. Whether an older one can be used depends on whether the log still
    /// contains the entries after it, which is checked when a data directory is opened.
    pub async fn latest(&self) -> Result<Option<SnapshotFile>, SnapshotError> {
        if let Some(checked) = self.checked().take() {
            return Ok(Some(checked));
        }
        let latest = self.blocking(|files| Ok(newest(files))).await;
        Ok(latest.map_err(SnapshotError::List)??.intact)
    }

    /// Returns the newest snapshot before `name`. Does not read it: when `name` was written, the snapshots beside it
    /// were checked.
    pub async fn before(&self, name: SnapshotName) -> Result<Option<SnapshotName>, SnapshotError> {
        let find = move |files: &dyn SnapshotFiles| {
            let names = newest_first(files)?;
            Ok(names.into_iter().find(|other| *other < name))
        };
        self.blocking(find).await.map_err(SnapshotError::List)
    }

    /// Returns the newest intact snapshot, and the number of newer damaged ones. Blocks.
    pub(crate) fn check_newest(&self) -> Result<NewestIntact, SnapshotError> {
        let newest = newest(self.files.as_ref())?;
        self.checked().clone_from(&newest.intact);
        Ok(newest)
    }

    fn checked(&self) -> MutexGuard<'_, Option<SnapshotFile>> {
        self.checked.lock()
    }

    /// Opens a snapshot for reading.
    pub async fn open(&self, name: SnapshotName) -> Result<SnapshotReader, SnapshotError> {
        let open = move |files: &dyn SnapshotFiles| FrameReader::open(files.open(name)?, name);
        let reader = self.blocking(open).await.map_err(|error| name.io(error))?;
        Ok(SnapshotReader {
            store: self.clone(),
            name,
            reader: Some(reader),
        })
    }

    /// Runs `work` on a thread where it may block.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn SnapshotFiles) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if !self.files.blocks() {
            return work(self.files.as_ref());
        }
        let files = Arc::clone(&self.files);
        let work = tokio::task::spawn_blocking(move || work(files.as_ref()));
        work.await.unwrap_or_else(|error| Err(io::Error::other(error)))
    }
}

fn newest_first(files: &dyn SnapshotFiles) -> io::Result<Vec<SnapshotName>> {
    let mut names = files.list()?;
    names.sort_unstable_by(|a, b| b.cmp(a));
    Ok(names)
}

/// Reads snapshots, starting with the newest, until one is intact.
fn newest(files: &dyn SnapshotFiles) -> Result<NewestIntact, SnapshotError> {
    let mut damaged = 0;
    for name in newest_first(files).map_err(SnapshotError::List)? {
        match check(files, name) {
            Ok(file) => {
                let intact = Some(file);
                return Ok(NewestIntact { intact, damaged });
            }
            Err(error @ SnapshotError::Damaged { .. }) => {
                tracing::error!(%error, "skipping a damaged snapshot");
                damaged += 1;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(NewestIntact { intact: None, damaged })
}

/// Removes all but the newest intact snapshots. `written` is one of them: it was just written and synced.
///
/// The others are read before older ones are removed in their favor, because the disk may have damaged them. Normally
/// that is one snapshot, and reading it takes no longer than writing the new one.
fn remove_superseded(files: &dyn SnapshotFiles, written: SnapshotName) -> io::Result<()> {
    let names = newest_first(files)?;
    if names.len() <= SNAPSHOTS_KEPT {
        return Ok(());
    }
    let mut intact = 0;
    for name in names {
        if intact == SNAPSHOTS_KEPT {
            files.remove(name)?;
            continue;
        }
        let checked = if name == written {
            Ok(())
        } else {
            check(files, name).map(drop)
        };
        match checked {
            Ok(()) => intact += 1,
            Err(error @ SnapshotError::Damaged { .. }) => {
                tracing::error!(%error, "removing a damaged snapshot");
                files.remove(name)?;
            }
            // It may be intact: it stays, and an older one is retained as well.
            Err(error) => tracing::warn!(%error, "cannot check a snapshot"),
        }
    }
    Ok(())
}

/// Reads a whole snapshot to verify its checksums.
fn check(files: &dyn SnapshotFiles, name: SnapshotName) -> Result<SnapshotFile, SnapshotError> {
    let read = || {
        let mut reader = FrameReader::open(files.open(name)?, name)?;
        while reader.next_chunk()?.is_some() {}
        Ok(SnapshotFile {
            name,
            chunks: reader.chunks(),
            bytes: reader.bytes(),
        })
    };
    read().map_err(|error| name.io(error))
}

// === impl SnapshotWriter ===

impl SnapshotWriter {
    /// Adds a chunk.
    pub async fn write_chunk(&mut self, chunk: Bytes) -> Result<(), SnapshotError> {
        if chunk.len() > CHUNK_LEN_MAX {
            return Err(SnapshotError::ChunkTooLong { len: chunk.len() });
        }
        let mut writer = self.take()?;
        let write = move |_: &dyn SnapshotFiles| writer.write_chunk(&chunk).map(|()| writer);
        // After an error the writer is dropped, which deletes the file.
        let writer = self.store.blocking(write).await.map_err(|error| self.name.io(error))?;
        self.writer = Some(writer);
        Ok(())
    }

    /// Makes the snapshot durable and publishes it.
    pub async fn finish(self) -> Result<SnapshotFile, SnapshotError> {
        self.complete().await?.publish().await
    }

    /// Makes the content durable. Publishing the snapshot needs no further disk space.
    pub async fn complete(mut self) -> Result<CompleteSnapshot, SnapshotError> {
        let name = self.name;
        let writer = self.take()?;
        let snapshot = SnapshotFile {
            name,
            chunks: writer.chunks(),
            bytes: writer.bytes(),
        };
        let complete = move |_: &dyn SnapshotFiles| writer.complete();
        let file = self.store.blocking(complete).await.map_err(|error| name.io(error))?;
        Ok(CompleteSnapshot {
            store: self.store,
            snapshot,
            file,
        })
    }

    fn take(&mut self) -> Result<FrameWriter, SnapshotError> {
        let failed = || self.name.io(io::Error::other("an earlier chunk could not be written"));
        self.writer.take().ok_or_else(failed)
    }
}

// === impl CompleteSnapshot ===

impl CompleteSnapshot {
    /// Renames the snapshot to its final name. Then removes damaged and superseded ones.
    pub async fn publish(self) -> Result<SnapshotFile, SnapshotError> {
        let Self { store, snapshot, file } = self;
        let name = snapshot.name;
        // The checked snapshot is no longer the newest.
        store.checked().take();
        let publish = move |files: &dyn SnapshotFiles| {
            file.publish()?;
            remove_superseded(files, name)
        };
        store.blocking(publish).await.map_err(|error| name.io(error))?;
        Ok(snapshot)
    }
}

// === impl SnapshotError ===

impl From<SnapshotError> for io::Error {
    /// Keeps [`io::ErrorKind::StorageFull`]: a snapshot that does not fit is postponed, other errors end the process.
    fn from(error: SnapshotError) -> Self {
        let kind = match &error {
            SnapshotError::NoSpace { .. } => io::ErrorKind::StorageFull,
            SnapshotError::Damaged { .. } => io::ErrorKind::InvalidData,
            SnapshotError::List(_) | SnapshotError::Io { .. } | SnapshotError::ChunkTooLong { .. } => {
                io::ErrorKind::Other
            }
        };
        io::Error::new(kind, error)
    }
}

// === impl SnapshotReader ===

impl SnapshotReader {
    /// Returns the name of the snapshot: the last log entry that it covers.
    pub fn name(&self) -> SnapshotName {
        self.name
    }

    /// Returns the next chunk with a valid checksum; `None` at the end of the file, which is verified too.
    ///
    /// After an error, the chunks that were read before must not be used.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        let failed = || self.name.io(io::Error::other("an earlier chunk could not be read"));
        let mut reader = self.reader.take().ok_or_else(failed)?;
        let read = move |_: &dyn SnapshotFiles| Ok((reader.next_chunk()?, reader));
        let (chunk, reader) = self.store.blocking(read).await.map_err(|error| self.name.io(error))?;
        self.reader = Some(reader);
        Ok(chunk)
    }
}
