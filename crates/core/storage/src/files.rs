//! Helpers for files that survive a power loss: files are replaced as a whole, and their directories are synced.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
};

/// Suffix of files that are being written. When a directory is opened, such files are leftovers.
pub(crate) const UNFINISHED: &str = ".tmp";

/// Atomically replaces the content of `path`. After a power loss, the file has the old or the new content.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let unfinished = unfinished(path);
    let mut file = File::create(&unfinished)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    drop(file);
    publish(&unfinished, path)
}

/// Renames a synced, unfinished file to its final name.
pub(crate) fn publish(unfinished: &Path, path: &Path) -> io::Result<()> {
    fs::rename(unfinished, path)?;
    sync_dir(path.parent().unwrap_or(Path::new(".")))
}

/// Returns the temporary name for writing `path`.
pub(crate) fn unfinished(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(UNFINISHED);
    PathBuf::from(name)
}

/// Makes the directory entries of `dir` durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Reads the content of `path` from the disk; `None` if the file does not exist.
pub(crate) fn read_if_present(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let mut file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    drop_cached_pages(&file)?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

/// Makes the next read of `file` read from the disk instead of the page cache.
///
/// After a failed fsync, Linux keeps the pages and marks them clean, although the disk does not have them. A new
/// process would read these pages, and treat data as durable that the next power loss removes.
///
/// The sync comes first, because `DONTNEED` drops only clean pages. For dirty pages it starts the write, keeps them in
/// the cache, and reports no error. After a successful sync all pages are clean, and each is dropped. A failed sync is
/// an error here: the caller stops, and the next start, for which those pages are clean, reads the content of the disk.
pub(crate) fn drop_cached_pages(file: &File) -> io::Result<()> {
    file.sync_all()?;
    #[cfg(target_os = "linux")]
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?;
    Ok(())
}

/// Checks that files can be created in `dir`. A directory may be readable but not writable.
pub(crate) fn check_writable(dir: &Path) -> io::Result<()> {
    let probe = dir.join(format!("probe{UNFINISHED}"));
    match File::create(&probe) {
        Ok(_) => fs::remove_file(&probe),
        // A full disk is no error here: the node frees space by purging its log.
        Err(error) if is_full(&error) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns the free space of the file system of `path` for this process, in bytes.
pub(crate) fn free_bytes(path: &Path) -> io::Result<u64> {
    let stat = rustix::fs::statvfs(path)?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// Returns the free inodes of the file system of `path`; none if it has no fixed number of them, like btrfs.
pub(crate) fn free_inodes(path: &Path) -> io::Result<Option<u64>> {
    let stat = rustix::fs::statvfs(path)?;
    Ok((stat.f_files > 0).then_some(stat.f_favail))
}

/// Whether an operation failed because the disk, or a quota on it, is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Adds `path` to the message of `error`.
pub(crate) fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Removes the unfinished files in `dir`.
pub(crate) fn remove_unfinished(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if is_unfinished(&path) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// Whether a file is unfinished, according to its name.
pub(crate) fn is_unfinished(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().ends_with(UNFINISHED)
}
