//! Builds a data directory next to its final path, and renames it when it is complete.

use std::{
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use quorate_model::Identity;

use super::{DataDir, DataDirError};
use crate::{Clock, OnFatal, Storage, StorageEngine, files};

/// Suffix of the name of an unfinished directory.
const DRAFT: &str = ".restoring";

/// An unfinished data directory. Removed if it is dropped before it is published.
#[derive(Debug)]
pub struct DataDirDraft {
    target: PathBuf,
    draft: PathBuf,
    dir: DataDir,
    published: bool,
}

// === impl DataDirDraft ===

impl DataDirDraft {
    /// Starts a directory for the path `target`, which must be free or an empty directory. `engine` stores its log.
    pub fn begin(target: &Path, engine: StorageEngine) -> Result<Self, DataDirError> {
        refuse_occupied(target)?;
        let draft = draft_path(target)?;
        if draft.exists() {
            let problem = "it belongs to a restore that is running or was interrupted: remove it if none is running";
            return Err(DataDirError::occupied(&draft, problem));
        }
        let dir = DataDir::lock(&draft)?.with_engine(engine);
        Ok(Self {
            target: target.into(),
            draft,
            dir,
            published: false,
        })
    }

    /// Creates the log and the snapshots of `identity` in the directory.
    pub fn create(
        &mut self,
        identity: Identity,
        clock: &Arc<dyn Clock>,
        on_fatal: &OnFatal,
    ) -> Result<Storage, DataDirError> {
        self.dir.open(identity, clock, on_fatal)
    }

    /// The path of the directory until it is published.
    pub fn path(&self) -> &Path {
        &self.draft
    }

    /// Renames the directory to its final path. Everything that was opened in it must be closed.
    pub fn publish(mut self) -> Result<(), DataDirError> {
        let failed = |error| DataDirError::unwritable(&self.target, error);
        files::sync_dir(&self.draft).map_err(failed)?;
        // The rename replaces an empty directory.
        fs::rename(&self.draft, &self.target).map_err(|error| self.rename_error(error))?;
        self.published = true;
        let parent = self.target.parent().filter(|parent| !parent.as_os_str().is_empty());
        files::sync_dir(parent.unwrap_or(Path::new("."))).map_err(failed)
    }

    /// Converts the error of renaming the directory to its final path.
    fn rename_error(&self, error: io::Error) -> DataDirError {
        let kind = error.kind();
        if matches!(kind, io::ErrorKind::ResourceBusy | io::ErrorKind::CrossesDevices) {
            let problem = "it is a mount point, which cannot be replaced: choose a directory in it, and configure the \
                           node to use that one";
            return DataDirError::occupied(&self.target, problem);
        }
        if kind == io::ErrorKind::DirectoryNotEmpty {
            return DataDirError::occupied(&self.target, "another process has written data there");
        }
        DataDirError::unwritable(&self.target, error)
    }
}

impl Drop for DataDirDraft {
    fn drop(&mut self) {
        if !self.published {
            // The next draft reports a directory that could not be removed.
            drop(fs::remove_dir_all(&self.draft));
        }
    }
}

fn refuse_occupied(target: &Path) -> Result<(), DataDirError> {
    match fs::read_dir(target) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
            Err(DataDirError::occupied(target, "it is a file"))
        }
        Err(error) => Err(DataDirError::unreadable(target, error)),
        Ok(mut entries) => match entries.next() {
            None => Ok(()),
            Some(_) => Err(DataDirError::occupied(
                target,
                "it contains data, which is never overwritten: choose a new directory",
            )),
        },
    }
}

/// Returns the path of the draft. It is on the same file system as `target`, so that the rename is atomic.
fn draft_path(target: &Path) -> Result<PathBuf, DataDirError> {
    let Some(name) = target.file_name() else {
        return Err(DataDirError::occupied(
            target,
            "the path has no final component: choose a new directory",
        ));
    };
    let mut name = OsString::from(name);
    name.push(DRAFT);
    Ok(target.with_file_name(name))
}
