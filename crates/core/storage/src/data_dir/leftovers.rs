//! Distinguishes the leftovers of an interrupted first start from data, and removes them.
//!
//! A first start writes FORMAT last. If it is interrupted, it leaves a log that contains only the identity of its
//! owner, a watermark at the beginning, and no snapshot. Anything else is data of a directory that lost its FORMAT.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::{DataDirError, LONG_RECORDS, SNAPSHOTS, WATERMARK};
use crate::{StorageEngine, engine, files, watermark::LogEnd};

/// Describes the data in `dir`, if there is any. Reads no more than necessary, and changes nothing.
pub(super) fn find_data(dir: &Path) -> Result<Option<String>, DataDirError> {
    let found = |path: PathBuf, check: fn(&Path) -> io::Result<bool>| match check(&path) {
        Ok(has_data) => Ok(has_data),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(DataDirError::unreadable(&path, error)),
    };
    for engine in StorageEngine::ALL {
        if found(dir.join(engine.name()), engine::data_check(engine))? {
            return Ok(Some(format!("{engine} contains a raft log with data")));
        }
    }
    for name in [SNAPSHOTS, LONG_RECORDS] {
        if found(dir.join(name), has_files)? {
            return Ok(Some(format!("{name} contains files")));
        }
    }
    if found(dir.join(WATERMARK), has_advanced)? {
        return Ok(Some(format!(
            "{WATERMARK} shows that there was a raft log with entries"
        )));
    }
    Ok(None)
}

/// Removes the leftovers from a directory in which [`find_data`] finds no data.
pub(super) fn remove(dir: &Path) -> Result<(), DataDirError> {
    files::remove_unfinished(dir).map_err(|error| DataDirError::unwritable(dir, error))?;
    let engines = StorageEngine::ALL.map(StorageEngine::name);
    for name in engines.into_iter().chain([SNAPSHOTS]) {
        let path = dir.join(name);
        if_present(fs::remove_dir_all(&path)).map_err(|error| DataDirError::unwritable(&path, error))?;
    }
    remove_file(&dir.join(WATERMARK))
}

/// Removes a file if it exists.
pub(super) fn remove_file(path: &Path) -> Result<(), DataDirError> {
    if_present(fs::remove_file(path)).map_err(|error| DataDirError::unwritable(path, error))
}

fn if_present(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Any file counts, except unfinished ones: a user may have put it there.
fn has_files(dir: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(dir)? {
        if !files::is_unfinished(&entry?.path()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// An unreadable watermark counts as advanced: its value is unknown.
fn has_advanced(path: &Path) -> io::Result<bool> {
    let watermark = files::read_if_present(path)?;
    Ok(watermark.is_some_and(|bytes| LogEnd::open(&bytes).map_or(true, |end| end.next > 0)))
}
