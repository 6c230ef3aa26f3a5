//! The format of snapshot files.
//!
//! ```text
//! header   magic "QRSNAP" | version u16 | index u64 | term u64 | crc u32 of all before
//! chunk    length u32, not 0 | crc u32 of length and content | content      … any number of them
//! trailer  0 u32 | chunks u64 | content bytes u64 | crc u32 over all before, from the first byte of the file
//! ```
//!
//! All numbers are little-endian. The checksum of a chunk allows its use before the rest is read. The checksum of the
//! trailer ensures that no chunk is missing, repeated or out of order.
//!
//! Backup schedules of older versions verify new snapshots by this framing alone, so new content must not change it.

use std::{
    fmt,
    io::{self, BufRead as _, Read, Write},
};

use bytes::Bytes;

use super::{CHUNK_LEN_MAX, SnapshotName, UnfinishedFile};

const MAGIC: [u8; 6] = *b"QRSNAP";
pub(super) const VERSION: u16 = 1;
const HEADER_LEN: usize = 24;

/// Length and checksum of a chunk.
const CHUNK_HEAD_LEN: usize = 8;

/// Size of the buffer between chunks and the file: chunks may be very short.
const BUFFER_BYTES: usize = 256 << 10;

/// Produces the bytes of a snapshot file, in order, for callers that send the file instead of storing it.
pub struct SnapshotFramer {
    sums: Checksums,
}

pub(super) struct FrameWriter {
    file: io::BufWriter<Box<dyn UnfinishedFile>>,
    framer: SnapshotFramer,
}

pub(super) struct FrameReader {
    file: io::BufReader<Box<dyn Read + Send>>,
    sums: Checksums,
    ended: bool,
}

/// Error of the header of a file.
#[derive(Debug)]
pub(super) enum HeaderError {
    Io(io::Error),
    Foreign,
    Version(u16),
}

/// The data of the trailer.
#[derive(Default)]
struct Checksums {
    chunks: u64,
    bytes: u64,
    crc: crc32fast::Hasher,
}

// === impl SnapshotFramer ===

impl SnapshotFramer {
    /// Starts the file of a snapshot, and returns its first bytes.
    pub fn begin(name: SnapshotName) -> (Self, Bytes) {
        let mut framer = Self {
            sums: Checksums::default(),
        };
        let mut begin = Vec::from(header(name));
        framer.sums.crc.update(&begin);
        begin.extend(framer.sums.crc_so_far());
        (framer, begin.into())
    }

    /// Returns the bytes before `chunk` in the file; the chunk itself comes next. Must not be called for an empty
    /// chunk.
    ///
    /// # Panics
    /// If the chunk is longer than 4 GiB; a reader refuses one that is longer than [`CHUNK_LEN_MAX`].
    pub fn before_chunk(&mut self, chunk: &[u8]) -> [u8; CHUNK_HEAD_LEN] {
        let len = u32::try_from(chunk.len()).expect("the length of chunks is limited");
        let crc = chunk_crc(len.to_le_bytes(), chunk);
        let mut head = [0; CHUNK_HEAD_LEN];
        head[..4].copy_from_slice(&len.to_le_bytes());
        head[4..].copy_from_slice(&crc.to_le_bytes());
        self.sums.crc.update(&head);
        self.sums.crc.update(chunk);
        self.sums.count(chunk);
        head
    }

    /// Returns the last bytes of the file.
    #[must_use]
    pub fn end(mut self) -> Bytes {
        let mut end = Vec::from(self.sums.trailer());
        self.sums.crc.update(&end);
        end.extend(self.sums.crc_so_far());
        end.into()
    }
}

impl fmt::Debug for SnapshotFramer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotFramer")
            .field("chunks", &self.sums.chunks)
            .finish_non_exhaustive()
    }
}

// === impl FrameWriter ===

impl FrameWriter {
    pub(super) fn create(file: Box<dyn UnfinishedFile>, name: SnapshotName) -> io::Result<Self> {
        let mut file = io::BufWriter::with_capacity(BUFFER_BYTES, file);
        let (framer, begin) = SnapshotFramer::begin(name);
        file.write_all(&begin)?;
        Ok(Self { file, framer })
    }

    pub(super) fn write_chunk(&mut self, chunk: &[u8]) -> io::Result<()> {
        if chunk.is_empty() {
            return Ok(());
        }
        let head = self.framer.before_chunk(chunk);
        self.file.write_all(&head)?;
        self.file.write_all(chunk)
    }

    /// Writes the trailer and makes the content durable. The file has no final name yet.
    pub(super) fn complete(self) -> io::Result<Box<dyn UnfinishedFile>> {
        let Self { mut file, framer } = self;
        file.write_all(&framer.end())?;
        let mut file = file.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.sync()?;
        Ok(file)
    }

    pub(super) fn chunks(&self) -> u64 {
        self.framer.sums.chunks
    }

    pub(super) fn bytes(&self) -> u64 {
        self.framer.sums.bytes
    }
}

impl fmt::Debug for FrameWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FrameWriter")
            .field("chunks", &self.chunks())
            .finish_non_exhaustive()
    }
}

// === impl FrameReader ===

impl FrameReader {
    /// Opens the file of the snapshot `name`.
    pub(super) fn open(file: Box<dyn Read + Send>, name: SnapshotName) -> io::Result<Self> {
        let mut reader = Self::new(file);
        if reader.read_header()? != header(name) {
            return Err(damaged("the header belongs to another snapshot or version"));
        }
        Ok(reader)
    }

    /// Opens the file of any snapshot of this version, and returns its name.
    pub(super) fn open_any(file: Box<dyn Read + Send>) -> Result<(Self, SnapshotName), HeaderError> {
        let mut reader = Self::new(file);
        let found = reader.read_header_of_any()?;
        let number = |at: usize| u64::from_le_bytes(found[at..at + 8].try_into().expect("eight bytes"));
        let name = SnapshotName {
            index: number(8),
            term: number(16),
        };
        Ok((reader, name))
    }

    fn new(file: Box<dyn Read + Send>) -> Self {
        Self {
            file: io::BufReader::with_capacity(BUFFER_BYTES, file),
            sums: Checksums::default(),
            ended: false,
        }
    }

    fn read_header(&mut self) -> io::Result<[u8; HEADER_LEN]> {
        let found = self.read_array()?;
        self.check_crc("header")?;
        Ok(found)
    }

    /// Reports a file of another kind as such, and not as damaged.
    fn read_header_of_any(&mut self) -> Result<[u8; HEADER_LEN], HeaderError> {
        let beginning = self.file.fill_buf()?;
        if !beginning.starts_with(&MAGIC) {
            return Err(HeaderError::Foreign);
        }
        let found = self.read_header()?;
        match u16::from_le_bytes([found[6], found[7]]) {
            VERSION => Ok(found),
            version => Err(HeaderError::Version(version)),
        }
    }

    pub(super) fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        if self.ended {
            return Ok(None);
        }
        let len = self.read_array()?;
        if len == [0; 4] {
            self.check_trailer()?;
            self.ended = true;
            return Ok(None);
        }
        let chunk_len = u32::from_le_bytes(len) as usize;
        if chunk_len > CHUNK_LEN_MAX {
            return Err(damaged("a chunk is over the length limit"));
        }
        let crc = u32::from_le_bytes(self.read_array()?);
        let mut chunk = vec![0; chunk_len];
        self.file.read_exact(&mut chunk)?;
        self.sums.crc.update(&chunk);
        if crc != chunk_crc(len, &chunk) {
            return Err(damaged("the checksum of a chunk does not match"));
        }
        self.sums.count(&chunk);
        Ok(Some(chunk.into()))
    }

    pub(super) fn chunks(&self) -> u64 {
        self.sums.chunks
    }

    pub(super) fn bytes(&self) -> u64 {
        self.sums.bytes
    }

    /// Checks the rest of the trailer after its first four bytes, and the end of the file.
    fn check_trailer(&mut self) -> io::Result<()> {
        let expected = self.sums.trailer();
        let counts: [u8; 16] = self.read_array()?;
        self.check_crc("whole file")?;
        if counts != expected[4..] {
            return Err(damaged("the chunks do not match the trailer"));
        }
        match self.file.read(&mut [0])? {
            0 => Ok(()),
            _ => Err(damaged("there is data after the trailer")),
        }
    }

    fn check_crc(&mut self, part: &str) -> io::Result<()> {
        let expected = self.sums.crc.clone().finalize();
        let found: [u8; 4] = self.read_array()?;
        if found == expected.to_le_bytes() {
            return Ok(());
        }
        Err(damaged(&format!("the checksum of the {part} does not match")))
    }

    fn read_array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.file.read_exact(&mut bytes)?;
        self.sums.crc.update(&bytes);
        Ok(bytes)
    }
}

impl fmt::Debug for FrameReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FrameReader")
            .field("chunks", &self.sums.chunks)
            .finish_non_exhaustive()
    }
}

// === impl Checksums ===

impl Checksums {
    fn count(&mut self, chunk: &[u8]) {
        self.chunks += 1;
        self.bytes += chunk.len() as u64;
    }

    /// Returns the checksum of all previous bytes, and adds it to the checksum itself.
    fn crc_so_far(&mut self) -> [u8; 4] {
        let crc = self.crc.clone().finalize().to_le_bytes();
        self.crc.update(&crc);
        crc
    }

    /// Returns the trailer without its checksum.
    fn trailer(&self) -> [u8; 20] {
        let mut trailer = [0; 20];
        trailer[4..12].copy_from_slice(&self.chunks.to_le_bytes());
        trailer[12..].copy_from_slice(&self.bytes.to_le_bytes());
        trailer
    }
}

/// Returns the header without its checksum.
fn header(name: SnapshotName) -> [u8; HEADER_LEN] {
    let mut header = [0; HEADER_LEN];
    header[..6].copy_from_slice(&MAGIC);
    header[6..8].copy_from_slice(&VERSION.to_le_bytes());
    header[8..16].copy_from_slice(&name.index.to_le_bytes());
    header[16..].copy_from_slice(&name.term.to_le_bytes());
    header
}

fn chunk_crc(len: [u8; 4], chunk: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&len);
    crc.update(chunk);
    crc.finalize()
}

impl From<io::Error> for HeaderError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

fn damaged(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}
