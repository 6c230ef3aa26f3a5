//! A segment file: allocated completely when it is created, appended to, and never changed after that.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustix::{fs::FallocateFlags, io::Errno};

use super::frame::{Encoding, Frame, ParsedFrame};
use crate::files;

/// Unit in which a disk writes atomically.
const SECTOR: usize = 512;

/// An open segment.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    /// Number of its records that were not removed.
    pub(super) records: usize,
    /// Offset of the next frame.
    pub(super) end: u64,
    /// Encoding of its first frame.
    pub(super) encoding: Encoding,
    file: Arc<File>,
    path: PathBuf,
}

/// State of the end of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// Nothing was written after the last frame.
    Clean,
    /// A power loss interrupted the write of the next frame: a part of it is missing.
    Torn,
}

// === impl Segment ===

impl Segment {
    /// Creates a segment that begins with `frames`. It gets its final name only when all of that is durable.
    pub(super) fn create(dir: &Path, number: u64, len: u64, encoding: Encoding, frames: &[u8]) -> io::Result<Self> {
        let path = dir.join(file_name(number));
        let unfinished = files::unfinished(&path);
        let options = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .clone();
        let file = options.open(&unfinished)?;
        reserve(&file, len)?;
        file.write_all_at(frames, 0)?;
        file.sync_all()?;
        files::publish(&unfinished, &path)?;
        Ok(Self {
            number,
            records: 0,
            end: frames.len() as u64,
            encoding,
            file: Arc::new(file),
            path,
        })
    }

    /// Opens the segment at `path`, and returns its content from the disk.
    pub(super) fn open(path: PathBuf, number: u64) -> io::Result<(Self, Vec<u8>)> {
        let file = File::options().read(true).write(true).open(&path)?;
        files::drop_cached_pages(&file)?;
        let mut bytes = vec![0; usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, 0)?;
        let segment = Self {
            number,
            records: 0,
            end: 0,
            encoding: Encoding::Plain,
            file: Arc::new(file),
            path,
        };
        Ok((segment, bytes))
    }

    /// Appends frames, and returns their offset.
    pub(super) fn append(&mut self, frames: &[u8]) -> io::Result<u64> {
        let offset = self.end;
        self.file.write_all_at(frames, offset)?;
        self.end += frames.len() as u64;
        Ok(offset)
    }

    /// Returns the file, to read or sync it without the lock of the log.
    pub(super) fn file(&self) -> Arc<File> {
        Arc::clone(&self.file)
    }

    /// Removes the file. Durable on return, because segments must be removed in order.
    pub(super) fn remove(self) -> io::Result<()> {
        fs::remove_file(&self.path)?;
        files::sync_dir(self.path.parent().unwrap_or(Path::new(".")))
    }
}

/// Lists the segments in `dir`, in order.
pub(super) fn list(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if let Some(number) = parse_file_name(&entry.file_name().to_string_lossy()) {
            found.push((number, entry.path()));
        }
    }
    found.sort_unstable();
    Ok(found)
}

/// Returns the file name of a segment. The names sort by number.
fn file_name(number: u64) -> String {
    format!("{number:020}.log")
}

/// Returns the number in the file name of a segment; `None` for other files.
fn parse_file_name(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".log")?.parse().ok()?;
    (file_name(number) == name).then_some(number)
}

/// Passes every frame with its offset to `take`, and returns the end of the frames. Fails if a frame is damaged that
/// was once complete.
pub(super) fn scan<'a>(bytes: &'a [u8], mut take: impl FnMut(u64, ParsedFrame<'a>)) -> Result<(u64, Ending), String> {
    let mut end = 0;
    loop {
        let rest = &bytes[end..];
        if rest.iter().all(|byte| *byte == 0) {
            return Ok((end as u64, Ending::Clean));
        }
        match Frame::parse(rest) {
            Ok(parsed) => {
                let len = parsed.len;
                take(end as u64, parsed);
                end += len;
            }
            Err(invalid) if lacks_sector(bytes, end, invalid.len) => return Ok((end as u64, Ending::Torn)),
            Err(invalid) => return Err(format!("is damaged at byte {end}: {}", invalid.problem)),
        }
    }
}

/// Whether a sector, or its part between `start` and `start + len`, was never written. Such a part contains only zeros,
/// because the file was allocated in advance.
fn lacks_sector(bytes: &[u8], start: usize, len: usize) -> bool {
    let end = start + len;
    let mut from = start;
    while from < end {
        let to = ((from / SECTOR + 1) * SECTOR).min(end);
        if bytes[from..to].iter().all(|byte| *byte == 0) {
            return true;
        }
        from = to;
    }
    false
}

/// Sets the length of the file, and allocates disk space if the file system supports that.
fn reserve(file: &File, len: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, len) {
        Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => file.set_len(len),
        Err(error) => Err(error.into()),
    }
}
