//! Disk space that is reserved, and released when the disk is full.
//!
//! A node cannot recover by itself on a completely full disk: removing an instance needs a log entry, purging the log
//! needs records, and the engine does not even open. Releasing the ballast file gives it the space for that.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::PathBuf,
};

use crate::files;

/// Size of one write, if the file system cannot allocate space without writing.
const BLOCK_BYTES: usize = 1 << 20;

/// The ballast of a data directory. Blocks.
#[derive(Debug)]
pub struct Ballast {
    path: PathBuf,
    len: u64,
}

// === impl Ballast ===

impl Ballast {
    /// Creates a ballast of `len` bytes in the file at `path`, which need not exist. With 0 bytes the file is removed.
    pub(super) fn new(path: PathBuf, len: u64) -> Self {
        Self { path, len }
    }

    /// Returns the reserved bytes, at most the configured length.
    pub fn reserved_len(&self) -> io::Result<u64> {
        match fs::metadata(&self.path) {
            Ok(file) => Ok(file.len().min(self.len)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Reserves the space, unless that is done already. Leaves no file if there is not enough space.
    pub fn reserve(&self) -> io::Result<()> {
        let found = fs::metadata(&self.path).map_or(0, |file| file.len());
        if found == self.len {
            return Ok(());
        }
        // A ballast of another length belongs to an earlier configuration.
        self.release()?;
        let taken = self.allocate();
        if taken.is_err() {
            // The first error is reported.
            drop(fs::remove_file(files::unfinished(&self.path)));
        }
        taken
    }

    /// Releases the reserved space.
    pub fn release(&self) -> io::Result<()> {
        match fs::remove_file(&self.path) {
            Ok(()) => files::sync_dir(self.path.parent().unwrap_or(&self.path)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn allocate(&self) -> io::Result<()> {
        if self.len == 0 {
            return Ok(());
        }
        let unfinished = files::unfinished(&self.path);
        let file = File::create(&unfinished)?;
        allocate(&file, self.len)?;
        file.sync_all()?;
        files::publish(&unfinished, &self.path)
    }
}

/// Allocates space for a file without writing to it, if the file system supports that.
fn allocate(file: &File, len: u64) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, len) {
        Err(rustix::io::Errno::OPNOTSUPP) => {}
        result => return Ok(result?),
    }
    write(file, len)
}

fn write(mut file: &File, len: u64) -> io::Result<()> {
    let block = vec![0; BLOCK_BYTES];
    let mut left = len;
    while left > 0 {
        let now = usize::try_from(left).unwrap_or(usize::MAX).min(BLOCK_BYTES);
        file.write_all(&block[..now])?;
        left -= now as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    fn ballast(dir: &tempfile::TempDir, len: u64) -> Ballast {
        Ballast::new(dir.path().join("ballast"), len)
    }

    #[test]
    fn ballast_occupies_disk_blocks_until_it_is_released() {
        let dir = tempfile::tempdir().unwrap();
        let ballast = ballast(&dir, 3 << 20);
        assert_eq!(ballast.reserved_len().unwrap(), 0);
        ballast.reserve().unwrap();
        ballast.reserve().unwrap();
        assert_eq!(ballast.reserved_len().unwrap(), 3 << 20);
        let blocks = fs::metadata(dir.path().join("ballast")).unwrap().blocks();
        assert!(blocks * 512 >= 3 << 20, "the file is sparse: {blocks} blocks");
        ballast.release().unwrap();
        ballast.release().unwrap();
        assert_eq!(ballast.reserved_len().unwrap(), 0);
    }

    #[test]
    fn ballast_gets_its_configured_length() {
        let dir = tempfile::tempdir().unwrap();
        ballast(&dir, 1 << 20).reserve().unwrap();
        ballast(&dir, 2 << 20).reserve().unwrap();
        assert_eq!(ballast(&dir, u64::MAX).reserved_len().unwrap(), 2 << 20);
        ballast(&dir, 0).reserve().unwrap();
        assert!(!dir.path().join("ballast").exists());
    }

    #[test]
    fn ballast_that_does_not_fit_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        ballast(&dir, 1 << 60).reserve().unwrap_err();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn write_allocates_the_whole_length() {
        let file = tempfile::tempfile().unwrap();
        write(&file, (1 << 20) + 5).unwrap();
        assert_eq!(file.metadata().unwrap().len(), (1 << 20) + 5);
    }
}
