//! Copies the data directory of a stopped member. Engines write when they open a log, and the original must not change.

use std::{
    fs::{self, File},
    io, os,
    path::{Path, PathBuf},
};

use quorate_model::Identity;

use super::{DataDir, DataDirError, FORMAT, LOCK, LONG_RECORDS, SNAPSHOTS, WATERMARK, inspect, lock_file};
use crate::StorageEngine;

/// A copy of the data directory of a stopped member, which can be opened without changing the original.
///
/// The original stays locked until this value is dropped, because the copy links to its snapshots.
#[derive(Debug)]
pub struct DataDirCopy {
    /// The copy.
    pub dir: DataDir,
    /// The member that it belongs to.
    pub identity: Identity,
    _lock: Option<File>,
}

// === impl DataDirCopy ===

impl DataDirCopy {
    /// Copies the directory at `source` into the empty directory `target`. Rejects a directory that is in use.
    pub fn make(source: &Path, target: &Path) -> Result<Self, DataDirError> {
        let Some(format) = inspect(source)? else {
            return Err(DataDirError::foreign(source, &format!("it contains no {FORMAT}")));
        };
        let lock = lock_for_reading(source)?;
        for name in [FORMAT, WATERMARK, LONG_RECORDS]
            .into_iter()
            .chain(StorageEngine::ALL.map(StorageEngine::name))
        {
            copy(&source.join(name), &target.join(name))?;
        }
        link_files(&source.join(SNAPSHOTS), &target.join(SNAPSHOTS))?;
        let dir = DataDir::lock(target)?;
        Ok(Self {
            dir,
            identity: format.identity,
            _lock: lock,
        })
    }
}

/// Locks the directory through a read-only file handle, so that this also works on a read-only file system.
fn lock_for_reading(source: &Path) -> Result<Option<File>, DataDirError> {
    let path = source.join(LOCK);
    match File::open(&path) {
        Ok(file) => lock_file(source, &path, &file, File::try_lock_shared).map(|()| Some(file)),
        // A copy without LOCK: no process uses this directory.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(DataDirError::unreadable(&path, error)),
    }
}

/// Copies a file or a directory with its content. Does nothing if the source does not exist.
fn copy(source: &Path, target: &Path) -> Result<(), DataDirError> {
    if !source.is_dir() {
        return match fs::copy(source, target) {
            Ok(_) => Ok(()),
            Err(_) if !source.exists() => Ok(()),
            Err(error) => Err(copy_error(source, target, error)),
        };
    }
    fs::create_dir(target).map_err(|error| DataDirError::unwritable(target, error))?;
    for path in entries(source)? {
        let name = path.file_name().expect("an entry of a directory has a name");
        copy(&path, &target.join(name))?;
    }
    Ok(())
}

/// Creates a directory with links to the files of `source`: snapshots are only read, and may be large.
fn link_files(source: &Path, target: &Path) -> Result<(), DataDirError> {
    let unwritable = |error| DataDirError::unwritable(target, error);
    fs::create_dir(target).map_err(unwritable)?;
    if !source.exists() {
        return Ok(());
    }
    let source = source
        .canonicalize()
        .map_err(|error| DataDirError::unreadable(source, error))?;
    for path in entries(&source)? {
        let name = path.file_name().expect("an entry of a directory has a name");
        os::unix::fs::symlink(&path, target.join(name)).map_err(unwritable)?;
    }
    Ok(())
}

fn entries(directory: &Path) -> Result<Vec<PathBuf>, DataDirError> {
    let entries = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    entries.map_err(|error| DataDirError::unreadable(directory, error))
}

/// Returns the error of the file that caused it: `fs::copy` does not report which of the two it was.
fn copy_error(source: &Path, target: &Path, error: io::Error) -> DataDirError {
    match File::open(source) {
        Ok(_) => DataDirError::unwritable(target, error),
        Err(error) => DataDirError::unreadable(source, error),
    }
}
