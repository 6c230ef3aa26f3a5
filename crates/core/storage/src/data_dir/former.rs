//! Sets the data of a removed member aside, so that its node can join as a new member.
//!
//! The data stays within the directory, which may be a mount point. FORMAT moves after the data, and REMOVED is deleted
//! last, so the next start completes an interrupted move.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use quorate_model::{ClusterId, MemberId};

use super::{
    BALLAST, DataDir, DataDirError, FORMAT, FORMER, LONG_RECORDS, REMOVED, SNAPSHOTS, WATERMARK, inspect, leftovers,
    take_lock,
};
use crate::{StorageEngine, files};

// === impl DataDir ===

impl DataDir {
    /// If the directory at `path` belongs to a removed member, moves its data to a subdirectory, and returns the path
    /// of that. Deletes the data of an earlier removal, so that the space stays limited.
    pub fn set_aside_if_removed(path: &Path) -> Result<Option<PathBuf>, DataDirError> {
        if !path.join(REMOVED).exists() {
            return Ok(None);
        }
        let _lock = take_lock(path)?;
        let former = path.join(FORMER);
        let target = match inspect(path) {
            Err(DataDirError::Removed { identity, .. }) => {
                let target = former.join(format!("{}-{}", identity.cluster_id, identity.member_id));
                leftovers::remove_file(&path.join(BALLAST))?;
                move_data(path, &former, &target).map_err(|error| DataDirError::unwritable(&target, error))?;
                target
            }
            _ if former.is_dir() && !path.join(FORMAT).exists() => former,
            other => return other.map(|_| None),
        };
        leftovers::remove_file(&path.join(REMOVED))?;
        files::sync_dir(path).map_err(|error| DataDirError::unwritable(path, error))?;
        Ok(Some(target))
    }

    /// Whether the data of a removed member was set aside in this directory.
    pub fn has_former_data(&self) -> bool {
        self.path.join(FORMER).exists()
    }
}

fn move_data(path: &Path, former: &Path, target: &Path) -> io::Result<()> {
    fs::create_dir_all(target)?;
    for entry in fs::read_dir(former)? {
        let earlier = entry?.path();
        if earlier != target && is_set_aside(&earlier) {
            fs::remove_dir_all(earlier)?;
        }
    }
    files::sync_dir(former)?;
    let data = StorageEngine::ALL.map(StorageEngine::name);
    for name in data.into_iter().chain([LONG_RECORDS, SNAPSHOTS, WATERMARK, FORMAT]) {
        if path.join(name).exists() {
            fs::rename(path.join(name), target.join(name))?;
            files::sync_dir(target)?;
            files::sync_dir(path)?;
        }
    }
    Ok(())
}

/// Whether `path` has a name that [`DataDir::set_aside_if_removed`] gives. Users may keep copies beside such data.
fn is_set_aside(path: &Path) -> bool {
    let ids = path.file_name().and_then(|name| name.to_str()?.split_once('-'));
    let is_named =
        ids.is_some_and(|(cluster, member)| cluster.parse::<ClusterId>().is_ok() && member.parse::<MemberId>().is_ok());
    is_named && path.is_dir()
}
