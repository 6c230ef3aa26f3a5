//! Destinations of snapshots: new files, and existing targets that are not regular files.

use std::{
    fs::{self, File},
    io::{self, IsTerminal as _},
    os::{fd::AsFd as _, unix::fs::OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use quorate_server::{BackupError, SnapshotSummary};
use tempfile::NamedTempFile;
use tokio::io::AsyncWriteExt as _;

use crate::failure::Failure;

/// Stands for standard output on the command line.
const STDOUT: &str = "-";

/// Begins the names of temporary files, which become the snapshot when they are complete.
pub(super) const DRAFT_PREFIX: &str = ".quorate-snapshot-";

/// The destination of a snapshot.
#[derive(Debug)]
pub(super) enum Target {
    /// A new file. It gets its name when it is complete, verified and durable.
    File {
        /// The final path.
        path: PathBuf,
        /// The temporary file, in the same directory.
        draft: NamedTempFile,
        /// Whether an existing file is replaced.
        replaces: bool,
    },
    /// Standard output, a FIFO, a device or a link, which is written to directly.
    Stream {
        /// Its path.
        path: PathBuf,
        /// The open file.
        file: File,
    },
}

/// Writes the bytes of a snapshot. A slow reader does not block the connection that the bytes come from.
#[derive(Debug)]
pub(super) struct Sink {
    target: Target,
    file: tokio::fs::File,
    len: u64,
}

/// A snapshot that was written completely.
#[derive(Debug)]
pub(super) struct Saved {
    pub(super) len: u64,
    /// Absent for a stream, which cannot be read again, and for the snapshot of a newer version.
    pub(super) summary: Option<SnapshotSummary>,
}

// === impl Target ===

impl Target {
    /// Checks whether a snapshot may be written to `path`, and opens it. With `force`, a regular file is replaced; a
    /// FIFO, a device or the target of a link is written to.
    pub(super) fn open(path: &Path, force: bool) -> Result<Self, Failure> {
        let failed = |error| Failure::unwritable(path, &error);
        if path == Path::new(STDOUT) {
            return stdout();
        }
        let kind = fs::symlink_metadata(path).map(|found| found.file_type());
        if kind.is_ok() && !force {
            return Err(already_exists(path));
        }
        let path = path.to_path_buf();
        let is_special = kind.is_ok_and(|kind| !kind.is_file() && !kind.is_dir());
        if is_special {
            // Not truncated yet, because the cluster may not respond. A link may point to a file that does not exist.
            let options = File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o600)
                .clone();
            let file = options.open(&path).map_err(failed)?;
            return Ok(Self::Stream { path, file });
        }
        let draft = NamedTempFile::with_prefix_in(DRAFT_PREFIX, directory(&path)).map_err(failed)?;
        let replaces = force;
        Ok(Self::File { path, draft, replaces })
    }

    /// Starts writing. Truncates a file behind a link.
    pub(super) fn begin(self) -> Result<Sink, Failure> {
        let file = match &self {
            Self::File { draft, .. } => draft.as_file().try_clone(),
            Self::Stream { path, file } => truncated(path, file),
        };
        let file = file.map_err(|error| Failure::unwritable(self.path(), &error))?;
        Ok(Sink {
            target: self,
            file: tokio::fs::File::from_std(file),
            len: 0,
        })
    }

    fn path(&self) -> &Path {
        match self {
            Self::File { path, .. } | Self::Stream { path, .. } => path,
        }
    }

    /// Makes a new file durable and renames it to its final path.
    fn publish(self) -> Result<(), Failure> {
        let Self::File { path, draft, replaces } = self else {
            return Ok(());
        };
        let failed = |error| Failure::unwritable(&path, &error);
        draft.as_file().sync_all().map_err(failed)?;
        let named = if replaces {
            draft.persist(&path)
        } else {
            draft.persist_noclobber(&path)
        };
        named.map_err(|error| {
            if error.error.kind() == io::ErrorKind::AlreadyExists {
                return already_exists(&path);
            }
            failed(error.error)
        })?;
        let directory = File::open(directory(&path));
        directory.and_then(|directory| directory.sync_all()).map_err(failed)
    }
}

// === impl Sink ===

impl Sink {
    /// Writes the next bytes.
    pub(super) async fn write(&mut self, piece: &[u8]) -> Result<(), Failure> {
        let written = self.file.write_all(piece).await;
        self.len += piece.len() as u64;
        written.map_err(|error| Failure::unwritable(self.target.path(), &error))
    }

    /// Waits until all bytes are written. A new file is deleted unless it passes `verify`.
    pub(super) async fn finish(
        mut self,
        verify: impl FnOnce(&Path) -> Result<Option<SnapshotSummary>, BackupError>,
    ) -> Result<Saved, Failure> {
        let written = self.file.flush().await;
        written.map_err(|error| Failure::unwritable(self.target.path(), &error))?;
        let summary = match &self.target {
            Target::File { path, draft, .. } => verify(draft.path())
                .map_err(|error| Failure::Failed(format!("{} was not written: {error}", path.display())))?,
            Target::Stream { .. } => None,
        };
        self.target.publish()?;
        Ok(Saved { len: self.len, summary })
    }
}

fn stdout() -> Result<Target, Failure> {
    let stdout = io::stdout();
    if stdout.is_terminal() {
        let problem = "a snapshot is binary data: redirect standard output to a file or a pipe";
        return Err(Failure::Usage(problem.to_owned()));
    }
    let path = PathBuf::from(STDOUT);
    let file = stdout.as_fd().try_clone_to_owned().map(File::from);
    let file = file.map_err(|error| Failure::unwritable(&path, &error))?;
    Ok(Target::Stream { path, file })
}

/// Duplicates the handle of `file`. A regular file behind a link is truncated first; standard output keeps the state in
/// which the shell opened it.
fn truncated(path: &Path, file: &File) -> io::Result<File> {
    if path != Path::new(STDOUT) && file.metadata()?.is_file() {
        file.set_len(0)?;
    }
    file.try_clone()
}

fn already_exists(path: &Path) -> Failure {
    Failure::Failed(format!("{} already exists; use --force to replace it", path.display()))
}

fn directory(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    async fn save(path: &Path, force: bool) -> Result<u64, Failure> {
        let mut sink = Target::open(path, force)?.begin()?;
        sink.write(b"bytes of").await?;
        sink.write(b" a snapshot").await?;
        Ok(sink.finish(|_| Ok(None)).await?.len)
    }

    #[tokio::test]
    async fn invalid_snapshot_leaves_no_file_and_replaces_none() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, "before").unwrap();
        let mut sink = Target::open(&file, true).unwrap().begin().unwrap();
        sink.write(b"not a snapshot").await.unwrap();
        sink.finish(quorate_server::verify_snapshot).await.unwrap_err();
        assert_eq!(fs::read(&file).unwrap(), b"before");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[tokio::test]
    async fn link_is_written_through_and_remains() {
        let dir = tempfile::tempdir().unwrap();
        let (link, file) = (dir.path().join("link"), dir.path().join("file"));
        symlink("file", &link).unwrap();
        assert!(save(&link, false).await.is_err(), "the link already exists");
        for before in [None, Some("a longer text than the bytes that replace it")] {
            if let Some(before) = before {
                fs::write(&file, before).unwrap();
            }
            assert_eq!(save(&link, true).await.unwrap(), 19);
            assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
            assert_eq!(fs::read(&file).unwrap(), b"bytes of a snapshot");
        }
    }

    #[tokio::test]
    async fn file_behind_a_link_is_truncated_by_the_first_write() {
        let dir = tempfile::tempdir().unwrap();
        let (link, file) = (dir.path().join("link"), dir.path().join("file"));
        fs::write(&file, "before").unwrap();
        symlink("file", &link).unwrap();
        drop(Target::open(&link, true).unwrap());
        assert_eq!(fs::read(&file).unwrap(), b"before");
    }

    #[tokio::test]
    async fn existing_file_is_only_replaced_with_force() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        save(&file, false).await.unwrap();
        assert!(save(&file, false).await.is_err());
        save(&file, true).await.unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
