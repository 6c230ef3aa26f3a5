//! Reads snapshot files outside of a data directory: in order, each part checked before it is returned.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
};

use bytes::Bytes;

use super::{
    SnapshotName,
    frame::{self, FrameReader, HeaderError},
};

/// The format version of snapshot files that this version writes, and the newest that it can read.
pub const SNAPSHOT_FORMAT: u16 = frame::VERSION;

/// A snapshot in a file anywhere. Its calls block: it is for command line tools.
#[derive(Debug)]
pub struct SavedSnapshot {
    path: PathBuf,
    name: SnapshotName,
    len: u64,
    reader: FrameReader,
}

/// Error of reading a snapshot file.
#[derive(Debug, thiserror::Error)]
pub enum SavedSnapshotError {
    /// An error of the operating system.
    #[error("{} cannot be read: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file is of another kind.
    #[error("{} is not a snapshot of quorate", path.display())]
    Foreign {
        /// The file.
        path: PathBuf,
    },
    /// The file was written by a newer version.
    #[error("{} has snapshot format {found}, this version supports {SNAPSHOT_FORMAT}: use the newer version", path.display())]
    Version {
        /// The file.
        path: PathBuf,
        /// Its format number.
        found: u16,
    },
    /// All checksums match, but the content was written by a newer version.
    #[error("{} has valid checksums, but a newer version wrote it: use that version to read it", path.display())]
    Newer {
        /// The file.
        path: PathBuf,
    },
    /// The file is damaged or truncated: none of its content may be used.
    #[error("{} is damaged ({problem}): use another copy", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The problem.
        problem: String,
    },
}

// === impl SavedSnapshot ===

impl SavedSnapshot {
    /// Opens a file and checks its header.
    pub fn open(path: &Path) -> Result<Self, SavedSnapshotError> {
        let failed = |error| SavedSnapshotError::of(path, error);
        let file = File::open(path).map_err(failed)?;
        let len = file.metadata().map_err(failed)?.len();
        let opened = FrameReader::open_any(Box::new(file));
        let (reader, name) = opened.map_err(|error| match error {
            HeaderError::Io(error) => failed(error),
            HeaderError::Foreign => SavedSnapshotError::Foreign { path: path.into() },
            HeaderError::Version(found) => SavedSnapshotError::Version {
                path: path.into(),
                found,
            },
        })?;
        Ok(Self {
            path: path.into(),
            name,
            len,
            reader,
        })
    }

    /// Returns the name of the snapshot: the last log entry that it covers.
    pub fn name(&self) -> SnapshotName {
        self.name
    }

    /// Returns the length of the file in bytes.
    pub fn file_len(&self) -> u64 {
        self.len
    }

    /// Returns the next chunk with a valid checksum; `None` at the end of the file, which is verified too.
    ///
    /// After an error, the chunks that were read before must not be used.
    pub fn next_chunk(&mut self) -> Result<Option<Bytes>, SavedSnapshotError> {
        self.reader
            .next_chunk()
            .map_err(|error| SavedSnapshotError::of(&self.path, error))
    }

    /// Verifies the checksums of the rest of the file, without decoding its content.
    pub fn verify(mut self) -> Result<(), SavedSnapshotError> {
        while self.next_chunk()?.is_some() {}
        Ok(())
    }

    /// Returns an error about the content of the chunks.
    pub fn damaged(&self, problem: impl Into<String>) -> SavedSnapshotError {
        SavedSnapshotError::Damaged {
            path: self.path.clone(),
            problem: problem.into(),
        }
    }
}

// === impl SavedSnapshotError ===

impl SavedSnapshotError {
    fn of(path: &Path, error: io::Error) -> Self {
        let path = path.to_path_buf();
        let kind = error.kind();
        // The frame reader reports damage with `InvalidData`.
        if !matches!(kind, io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData) {
            return Self::Io { path, source: error };
        }
        let problem = if kind == io::ErrorKind::UnexpectedEof {
            "the file is truncated".to_owned()
        } else {
            error.to_string()
        };
        Self::Damaged { path, problem }
    }
}
