//! Snapshots as files in a directory.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use super::{SnapshotFiles, SnapshotName, UnfinishedFile};
use crate::files;

/// Free space that a snapshot leaves for the log, which must never run out of space. It exceeds the 32 MiB below which
/// a node releases its ballast.
const RESERVED_BYTES: u64 = 64 << 20;

#[derive(Debug)]
pub(super) struct DirectoryFiles {
    path: PathBuf,
    /// Number of files that were created, for unique names.
    attempts: AtomicU64,
}

#[derive(Debug)]
struct Unfinished {
    file: File,
    /// Path while the file is being written.
    draft: PathBuf,
    /// Final path.
    path: PathBuf,
    published: bool,
    /// Writes fail if less free space than this would remain.
    free_bytes_min: u64,
}

// === impl DirectoryFiles ===

impl DirectoryFiles {
    pub(super) fn open(path: PathBuf) -> io::Result<Self> {
        if path.exists() && !path.is_dir() {
            return Err(io::Error::new(io::ErrorKind::NotADirectory, "it is not a directory"));
        }
        fs::create_dir_all(&path)?;
        files::remove_unfinished(&path)?;
        // Otherwise the next snapshot would fail, possibly hours later.
        files::check_writable(&path)?;
        files::sync_dir(&path)?;
        if let Some(parent) = path.parent() {
            files::sync_dir(parent)?;
        }
        let opened = Self {
            path,
            attempts: AtomicU64::new(0),
        };
        for name in opened.list()? {
            files::drop_cached_pages(&File::open(opened.file(name))?)?;
        }
        Ok(opened)
    }

    fn file(&self, name: SnapshotName) -> PathBuf {
        self.path.join(name.file_name())
    }
}

impl SnapshotFiles for DirectoryFiles {
    fn list(&self) -> io::Result<Vec<SnapshotName>> {
        let mut names = Vec::new();
        let entries = fs::read_dir(&self.path).map_err(|error| files::with_path(&self.path, &error))?;
        for entry in entries {
            names.extend(SnapshotName::parse(&entry?.file_name().to_string_lossy()));
        }
        Ok(names)
    }

    fn create(&self, name: SnapshotName) -> io::Result<Box<dyn UnfinishedFile>> {
        let path = self.file(name);
        // On a disk with less free space, a small snapshot is still written, so that the log can be purged.
        let free_bytes_min = RESERVED_BYTES.min(files::free_bytes(&self.path)? / 2);
        // The same snapshot may be started again while an earlier attempt is still being cancelled: each attempt has
        // its own file.
        let attempt = self.attempts.fetch_add(1, Ordering::Relaxed);
        let draft = files::unfinished(&path.with_extension(format!("{attempt}.snap")));
        let file = File::create_new(&draft).map_err(|error| files::with_path(&draft, &error))?;
        Ok(Box::new(Unfinished {
            file,
            draft,
            path,
            published: false,
            free_bytes_min,
        }))
    }

    fn open(&self, name: SnapshotName) -> io::Result<Box<dyn Read + Send>> {
        let path = self.file(name);
        let file = File::open(&path).map_err(|error| files::with_path(&path, &error))?;
        Ok(Box::new(file))
    }

    fn remove(&self, name: SnapshotName) -> io::Result<()> {
        match fs::remove_file(self.file(name)) {
            // Two snapshots that finish at the same time may both remove the same old one.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn blocks(&self) -> bool {
        true
    }
}

// === impl Unfinished ===

impl UnfinishedFile for Unfinished {
    fn sync(&mut self) -> io::Result<()> {
        self.file.sync_all()
    }

    fn publish(mut self: Box<Self>) -> io::Result<()> {
        files::publish(&self.draft, &self.path)?;
        self.published = true;
        Ok(())
    }
}

impl Write for Unfinished {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let directory = self.path.parent().unwrap_or(Path::new("."));
        if files::free_bytes(directory)? < self.free_bytes_min.saturating_add(bytes.len() as u64) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        if !self.published {
            // If this fails, the file is removed when the directory is opened next.
            drop(fs::remove_file(&self.draft));
        }
    }
}
