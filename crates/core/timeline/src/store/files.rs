//! The directory of a store, on disk or in memory.

use std::{
    collections::BTreeMap,
    fmt,
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, FileExt},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;

/// The end of the names of all files, in all versions. The store ignores other files.
pub(super) const SUFFIX: &str = ".timeline";

/// A flat directory. Each method may block.
pub trait Files: fmt::Debug + Send + Sync {
    /// The names and sizes of all files.
    fn list(&self) -> io::Result<Vec<(String, u64)>>;

    /// Reads exactly `len` bytes.
    fn read(&self, name: &str, offset: u64, len: usize) -> io::Result<Vec<u8>>;

    /// Appends to a file of the size `offset`, without a sync. The offset 0 creates the file.
    fn append(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Creates or replaces a file atomically.
    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()>;

    /// Deletes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes the content of a file durable.
    fn sync(&self, _name: &str) -> io::Result<()> {
        Ok(())
    }
}

/// A directory on disk. No file stays open, so that a deletion is noticed and frees its space.
#[derive(Debug)]
pub struct DiskFiles(PathBuf);

/// A directory in memory. Clones share the content.
#[derive(Debug, Clone, Default)]
pub struct MemoryFiles {
    files: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
    is_failing: Arc<AtomicBool>,
}

// === impl DiskFiles ===

impl DiskFiles {
    /// The directory is created when a file is written. Its parent has to exist.
    pub fn new(directory: PathBuf) -> Self {
        Self(directory)
    }

    fn create(&self, name: &str) -> io::Result<File> {
        if !self.0.is_dir() {
            DirBuilder::new().mode(0o700).create(&self.0)?;
        }
        File::create(self.0.join(name))
    }
}

impl Files for DiskFiles {
    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        let entries = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut files = Vec::new();
        for entry in entries {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if metadata.is_file() {
                files.push((entry.file_name().to_string_lossy().into_owned(), metadata.len()));
            }
        }
        Ok(files)
    }

    fn read(&self, name: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len];
        File::open(self.0.join(name))?.read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }

    fn append(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut file = if offset == 0 {
            self.create(name)?
        } else {
            OpenOptions::new().append(true).open(self.0.join(name))?
        };
        check_size(file.metadata()?.len(), offset)?;
        file.write_all(bytes)
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let temporary = "new.tmp";
        let mut file = self.create(temporary)?;
        file.write_all(bytes)?;
        file.sync_data()?;
        fs::rename(self.0.join(temporary), self.0.join(name))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        File::open(self.0.join(name))?.sync_data()
    }
}

// === impl MemoryFiles ===

impl MemoryFiles {
    /// Makes writes fail as on a full disk, or succeed again.
    pub fn set_failing(&self, is_failing: bool) {
        self.is_failing.store(is_failing, Ordering::Relaxed);
    }

    fn check_writable(&self) -> io::Result<()> {
        if self.is_failing.load(Ordering::Relaxed) {
            return Err(ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

impl Files for MemoryFiles {
    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        let files = self.files.lock();
        Ok(files
            .iter()
            .map(|(name, bytes)| (name.clone(), bytes.len() as u64))
            .collect())
    }

    fn read(&self, name: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let files = self.files.lock();
        let file = files.get(name).ok_or(ErrorKind::NotFound)?;
        let bytes = usize::try_from(offset)
            .ok()
            .and_then(|start| file.get(start..)?.get(..len));
        Ok(bytes.ok_or(ErrorKind::UnexpectedEof)?.to_vec())
    }

    fn append(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.check_writable()?;
        let mut files = self.files.lock();
        let file = files.entry(name.to_owned()).or_default();
        check_size(file.len() as u64, offset)?;
        file.extend_from_slice(bytes);
        Ok(())
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.check_writable()?;
        self.files.lock().insert(name.to_owned(), bytes.to_vec());
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.files.lock().remove(name);
        Ok(())
    }
}

fn check_size(size: u64, expected: u64) -> io::Result<()> {
    if size == expected {
        return Ok(());
    }
    Err(io::Error::other("another program has changed the file"))
}
