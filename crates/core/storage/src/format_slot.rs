//! Replaces FORMAT when the feature level of an open log is raised.

use std::{fmt, io, path::PathBuf};

use crate::files;

/// Storage for FORMAT, outside the engine: it determines which formats the engine may contain.
pub trait FormatSlot: fmt::Debug + Send + 'static {
    /// Replaces the content atomically. Durable on return.
    fn store(&mut self, format: &[u8]) -> io::Result<()>;
}

/// FORMAT in a file, which is replaced by rename.
#[derive(Debug)]
pub struct FileFormat {
    path: PathBuf,
}

// === impl FileFormat ===

impl FileFormat {
    /// Uses the file at `path`.
    pub fn new(path: PathBuf) -> Self {
        Self { path }
    }
}

impl FormatSlot for FileFormat {
    fn store(&mut self, format: &[u8]) -> io::Result<()> {
        files::replace(&self.path, format)
    }
}
