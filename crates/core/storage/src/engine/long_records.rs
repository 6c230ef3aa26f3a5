//! Stores records that are too long for an engine in files of their own.
//!
//! The engine stores a *reference* in place of such a record. The file is durable before the engine receives the
//! reference, and is deleted after the removal of the reference is durable. So a crash leaves the whole record, or none
//! and perhaps a file without a reference.
//!
//! A transaction on keys has to be one entry, or the state machine would need staged state. sled never syncs the files
//! of values above 123 KiB, and rewrites whole pages of smaller pieces. A long record costs two more syncs, which delay
//! the entries behind it.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Write as _},
    ops::Range,
    path::PathBuf,
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_model::FeatureLevel;

use super::{LogStore, Slot, VALUE_LEN_MAX, take_bytes};
use crate::files;

/// The beginning of a reference, which no envelope has. The checksum of the record follows.
const REFERENCE_MARK: &[u8; 4] = b"long";

/// An engine that also accepts records above [`VALUE_LEN_MAX`].
#[derive(Debug)]
pub(crate) struct LongRecords {
    engine: Arc<dyn LogStore>,
    /// It is created with the first file, so that older versions do not find it below their feature level.
    directory: PathBuf,
    files: Mutex<Files>,
}

#[derive(Debug, Default)]
struct Files {
    referenced: BTreeSet<FileName>,
    /// The next sync deletes those that have no reference.
    doubtful: BTreeSet<FileName>,
    /// Whether the directory is known to be durable.
    has_directory: bool,
}

/// The checksum distinguishes a record from the one that had its index before a truncation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FileName {
    index: u64,
    checksum: u32,
}

/// The name of the file to which a stored value refers, if it is a reference.
pub(crate) fn referenced_file(index: u64, value: &[u8]) -> Option<String> {
    FileName::of_reference(index, value).map(FileName::text)
}

// === impl LongRecords ===

impl LongRecords {
    /// Deletes nothing: the log has not been checked yet.
    pub(crate) fn open(engine: Arc<dyn LogStore>, directory: PathBuf) -> io::Result<Self> {
        let mut files = Files::default();
        if directory.exists() {
            for entry in fs::read_dir(&directory)? {
                files
                    .doubtful
                    .extend(entry?.file_name().to_str().and_then(FileName::parse));
            }
        }
        Ok(Self {
            engine,
            directory,
            files: Mutex::new(files),
        })
    }

    /// Writes and syncs the file of a record, and returns its reference.
    fn write(&self, index: u64, record: &[u8]) -> io::Result<Bytes> {
        let mut known = self.files();
        if !known.has_directory {
            fs::create_dir_all(&self.directory)?;
            self.directory.parent().map_or(Ok(()), files::sync_dir)?;
            known.has_directory = true;
        }
        let checksum = crc32fast::hash(record);
        let name = FileName { index, checksum };
        let mut file = File::create(self.path(name))?;
        file.write_all(record)?;
        file.sync_all()?;
        known.referenced.insert(name);
        Ok(name.reference())
    }

    /// Returns the record for a stored value. Without its file, that is the reference, which the log rejects as damage
    /// unless the record was removed during the read.
    fn resolve(&self, index: u64, value: Bytes) -> io::Result<Bytes> {
        let Some(name) = FileName::of_reference(index, &value) else {
            return Ok(value);
        };
        match fs::read(self.path(name)) {
            Ok(record) => Ok(record.into()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(value),
            Err(error) => Err(files::with_path(&self.path(name), &error)),
        }
    }

    fn path(&self, name: FileName) -> PathBuf {
        self.directory.join(name.text())
    }

    fn files(&self) -> MutexGuard<'_, Files> {
        self.files.lock()
    }
}

impl LogStore for LongRecords {
    fn load(&self, slot: Slot) -> io::Result<Option<Bytes>> {
        self.engine.load(slot)
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<(u64, Bytes)>> {
        let stored = self.engine.read(range, bytes_max)?.into_iter();
        take_bytes(
            stored.map(|(index, value)| Ok((index, self.resolve(index, value)?))),
            bytes_max,
        )
    }

    fn append(&self, records: &[(u64, Bytes)]) -> io::Result<()> {
        if records.iter().all(|(_, record)| record.len() <= VALUE_LEN_MAX) {
            return self.engine.append(records);
        }
        let mut stored = records.to_vec();
        for (index, record) in stored.iter_mut().filter(|(_, record)| record.len() > VALUE_LEN_MAX) {
            let written = self.write(*index, record);
            *record = written.map_err(|error| files::with_path(&self.directory, &error))?;
        }
        files::sync_dir(&self.directory)?;
        self.engine.append(&stored)
    }

    fn remove(&self, range: Range<u64>) -> io::Result<()> {
        self.engine.remove(range.clone())?;
        let mut files = self.files();
        let first = FileName {
            index: range.start,
            checksum: 0,
        };
        let removed = files
            .referenced
            .range(first..)
            .take_while(|name| name.index < range.end);
        for name in removed.copied().collect::<Vec<_>>() {
            files.referenced.remove(&name);
            files.doubtful.insert(name);
        }
        Ok(())
    }

    fn save(&self, slot: Slot, value: &[u8]) -> io::Result<()> {
        self.engine.save(slot, value)
    }

    fn sync(&self) -> io::Result<()> {
        self.engine.sync()?;
        let mut files = self.files();
        while let Some(name) = files.doubtful.pop_first() {
            let stored = self.engine.read(name.index..name.index.saturating_add(1), 1)?;
            if stored.first().is_some_and(|(_, value)| *value == name.reference()) {
                files.referenced.insert(name);
            } else if let Err(error) = fs::remove_file(self.path(name)) {
                tracing::warn!(%error, file = %self.path(name).display(), "cannot delete a purged record");
            }
        }
        Ok(())
    }

    fn raise_feature_level(&self, level: FeatureLevel) -> io::Result<()> {
        self.engine.raise_feature_level(level)
    }

    fn read_blocks(&self) -> bool {
        true
    }
}

// === impl FileName ===

impl FileName {
    fn parse(name: &str) -> Option<Self> {
        let (index, checksum) = name.split_once('-')?;
        Some(Self {
            index: index.parse().ok()?,
            checksum: u32::from_str_radix(checksum, 16).ok()?,
        })
    }

    fn text(self) -> String {
        format!("{:020}-{:08x}", self.index, self.checksum)
    }

    fn reference(self) -> Bytes {
        [*REFERENCE_MARK, self.checksum.to_be_bytes()].concat().into()
    }

    fn of_reference(index: u64, value: &[u8]) -> Option<Self> {
        let checksum = u32::from_be_bytes(value.strip_prefix(REFERENCE_MARK)?.try_into().ok()?);
        Some(Self { index, checksum })
    }
}
