//! The sled engine: the only module that uses sled.
//!
//! `flush` of sled 0.34 never calls fsync, so a write is durable only after `flush` **and** an fdatasync of `db`
//! through a file handle of our own. That suffices under the limits of [`LogStore`], with segments of 8 MiB, without
//! blobs, and with `conf` and the directories synced after every open.
//!
//! - No segment may be reused before its replacement is durable, which is why units are small and segments large.
//! - Purges and truncations are done in synced chunks. The purge mark is durable before entries are deleted, and
//!   truncation starts at the highest key.
//! - A kill during an open leaves files that damage the next one, so they are removed first.
//! - When sled has extended its file, it is padded with zeros, so that most syncs write no metadata.
//! - Records are inserted one by one: a batch costs sled another write, and the log needs no atomic batches.
//! - The page cache is small, because the end of the log is cached above the engine.
//! - Each flush wakes all threads of sled. Blocking some of them saves time, but sled can then deadlock.

mod pack;

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom},
    ops::Range,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard, RwLock};
use quorate_model::{
    FeatureLevel,
    envelope::{self, Kind},
};

use super::{EngineOpenError, LogStore, Slot, UnitMeter, VALUE_LEN_MAX, take_bytes};
use crate::files;

/// Segment size of a new database. It never changes, so FORMAT stores it.
pub const SEGMENT_BYTES: usize = 8 << 20;

/// `db` grows in steps of this size, which divides that of a segment. A larger step would delay its sync noticeably.
const GROWTH_BYTES: u64 = 256 << 10;

/// Length of one write of zeros. After longer ones, Linux caches the file in larger units, which each sync processes.
const ZEROS_BYTES: usize = 4 << 10;

/// Size of sled's page cache. A small one suffices: the end of the log is cached above the engine, so few reads reach
/// it. sled exceeds the limit by some MiB.
const CACHE_BYTES: u64 = 1 << 20;

/// sled evicts pages from one of the 256 shards of its cache only after this many accesses to that shard.
const ACCESSES_PER_EVICTION: usize = 64;

/// Bytes of a value that count as one access: a shard evicts after 16 KiB, so that 4 MiB in all wait for an eviction.
const BYTES_PER_ACCESS: usize = 256;

/// How often replaced pages are freed after a sync. Each time frees some hundred: together, more than a unit replaces.
const COLLECTIONS_PER_SYNC: usize = 8;

/// Attempts, and delay between them, to open a database that this process has just closed, until sled's background
/// threads have released it. Another process cannot have it open: the data directory is locked first.
const LOCK_ATTEMPTS: usize = 100;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);

/// Bytes of a file that are searched at a time.
const SEARCH_BYTES: usize = 4 << 20;

/// Suffix of recovery snapshots that were moved away.
const ASIDE: &str = ".aside";

/// A raft log in a sled database.
pub struct SledStore {
    log: sled::Tree,
    meta: sled::Tree,
    db: sled::Db,
    /// A file handle of sled's `db` file, for the fdatasync that sled omits.
    file: File,
    /// Shared by reads, and exclusive while `db` is padded. A read can split or merge pages, and write them to `db`.
    padding: RwLock<()>,
    unit: Mutex<UnitMeter>,
    /// Whether the feature level allows packs of records.
    may_pack: AtomicBool,
    /// Keeps the directory locked while the database is open; dropped last.
    _lock: Arc<File>,
}

// === impl SledStore ===

impl SledStore {
    /// Opens or creates the database in `dir`, and makes everything durable.
    pub(crate) fn open(
        dir: &Path,
        segment_bytes: usize,
        level: FeatureLevel,
        lock: Arc<File>,
    ) -> Result<Self, EngineOpenError> {
        drop_cached_pages(dir)?;
        let config = sled::Config::new()
            .path(dir)
            .segment_size(segment_bytes)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(None);
        let db = open_waiting(&config).map_err(sled_open_error)?;
        let log = db.open_tree("log").map_err(sled_open_error)?;
        let meta = db.open_tree("meta").map_err(sled_open_error)?;
        db.flush().map_err(sled_open_error)?;
        refuse_blobs(dir)?;
        let file = sync_all(dir)?;
        Ok(Self {
            log,
            meta,
            db,
            file,
            padding: RwLock::default(),
            unit: Mutex::default(),
            may_pack: AtomicBool::new(level >= pack::LEVEL),
            _lock: lock,
        })
    }

    /// Accesses the page of `key` in proportion to the `len` bytes that were written to it or read from it.
    ///
    /// sled counts accesses, and not bytes. A scan accesses each page once, and would leave up to 16,384 in memory.
    fn advance_eviction(&self, key: &[u8], len: usize) -> io::Result<()> {
        for _ in 0..len.div_ceil(BYTES_PER_ACCESS).min(ACCESSES_PER_EVICTION) {
            self.log.contains_key(key)?;
        }
        Ok(())
    }

    /// Returns the keys under which records of `range` are stored, each with all of its records.
    fn stored(&self, range: Range<u64>) -> impl Iterator<Item = io::Result<(sled::IVec, Vec<(u64, Bytes)>)>> {
        let pairs = self.log.range(range.start.to_be_bytes()..).map(|pair| {
            let (key, value) = pair?;
            self.advance_eviction(&key, value.len())?;
            let records = pack::decode(&key, &value)?;
            Ok((key, records))
        });
        pairs.take_while(move |pair| match pair {
            Ok((_, records)) => !range.is_empty() && records.first().is_some_and(|(first, _)| *first < range.end),
            Err(_) => true,
        })
    }

    /// Pads `db` with zeros to a multiple of [`GROWTH_BYTES`], so that the following syncs need not write a new length
    /// and new blocks to the metadata of the file system. sled's recovery also fills the rest of a segment with zeros.
    fn pad_file(&self) -> io::Result<()> {
        let len = || (&self.file).seek(SeekFrom::End(0));
        if len()?.is_multiple_of(GROWTH_BYTES) {
            return Ok(());
        }
        // The writer does not wait for a read: the next sync tries again.
        let Some(_exclusive) = self.padding.try_write() else {
            return Ok(());
        };
        // After this flush, sled has no write in flight that the zeros could overwrite.
        self.db.flush()?;
        let mut end = len()?;
        while !end.is_multiple_of(GROWTH_BYTES) {
            let used = usize::try_from(end % ZEROS_BYTES as u64).expect("less than `ZEROS_BYTES`");
            match self.file.write_all_at(&[0; ZEROS_BYTES][used..], end) {
                Ok(()) => end += (ZEROS_BYTES - used) as u64,
                // The unit itself has been written.
                Err(error) if files::is_full(&error) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn meter(&self) -> MutexGuard<'_, UnitMeter> {
        self.unit.lock()
    }
}

impl std::fmt::Debug for SledStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The Debug implementation of sled reads every page.
        f.debug_struct("SledStore").finish_non_exhaustive()
    }
}

impl LogStore for SledStore {
    fn load(&self, slot: Slot) -> io::Result<Option<Bytes>> {
        let _shared = self.padding.read();
        let value = self.meta.get(slot_key(slot))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<(u64, Bytes)>> {
        let _shared = self.padding.read();
        let records = self.stored(range.clone()).flat_map(|stored| match stored {
            Ok((_, records)) => {
                let wanted = records.into_iter().filter(|(index, _)| range.contains(index));
                wanted.map(Ok).collect()
            }
            Err(error) => vec![Err(error)],
        });
        take_bytes(records, bytes_max)
    }

    fn append(&self, records: &[(u64, Bytes)]) -> io::Result<()> {
        self.meter().count(records.iter().map(|(_, value)| value.len()))?;
        // Not as a batch: for that, sled writes to the disk one more time.
        for (key, value) in pack::encode(records, self.may_pack.load(Ordering::Relaxed)) {
            let len = value.len();
            self.log.insert(&key, value)?;
            self.advance_eviction(&key, len)?;
        }
        Ok(())
    }

    fn remove(&self, range: Range<u64>) -> io::Result<()> {
        self.meter().count_removals(&range)?;
        let mut batch = sled::Batch::default();
        for stored in self.stored(range.clone()) {
            let (key, mut records) = stored?;
            batch.remove(key);
            // The rest of a pack. The batch is atomic: no crash removes the pack without storing its rest.
            records.retain(|(index, _)| !range.contains(index));
            for (key, value) in pack::encode(&records, true) {
                batch.insert(key, value);
            }
        }
        Ok(self.log.apply_batch(batch)?)
    }

    fn save(&self, slot: Slot, value: &[u8]) -> io::Result<()> {
        self.meter().count(std::iter::once(value.len()))?;
        self.meta.insert(slot_key(slot), value)?;
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.db.flush()?;
        self.pad_file()?;
        self.file.sync_data()?;
        free_replaced_pages();
        self.meter().reset();
        Ok(())
    }

    fn raise_feature_level(&self, level: FeatureLevel) -> io::Result<()> {
        self.may_pack.store(level >= pack::LEVEL, Ordering::Relaxed);
        Ok(())
    }

    fn read_blocks(&self) -> bool {
        true
    }
}

/// Frees the pages that sled has replaced. sled itself frees few of them for each write, so that tens of MiB remain
/// after many writes.
fn free_replaced_pages() {
    for _ in 0..COLLECTIONS_PER_SYNC {
        crossbeam_epoch::pin().flush();
    }
}

/// Keys in the meta tree, which are part of the format.
fn slot_key(slot: Slot) -> &'static str {
    match slot {
        Slot::Format => "format",
        Slot::Vote => "vote",
        Slot::Committed => "committed",
        Slot::Purged => "last_purged",
    }
}

/// Whether the database in `dir` contains more than the identity of its owner: a record, a vote or a position.
///
/// sled cannot open a database without writing to it. Instead, the files are searched for the envelopes of these
/// values, which sled stores unchanged. sled removes old values late, so replaced ones are found too.
pub(crate) fn holds_data(dir: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let found = if path.is_dir() {
            holds_data(&path)?
        } else {
            holds_envelopes(&path)?
        };
        if found {
            return Ok(true);
        }
    }
    Ok(false)
}

fn holds_envelopes(path: &Path) -> io::Result<bool> {
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();
    loop {
        let more = file.by_ref().take(SEARCH_BYTES as u64).read_to_end(&mut bytes)?;
        if (0..bytes.len()).any(|at| begins_with_envelope(&bytes[at..])) {
            return Ok(true);
        }
        if more == 0 {
            return Ok(false);
        }
        // An envelope may begin in this part and end in the next one.
        bytes.drain(..bytes.len().saturating_sub(VALUE_LEN_MAX));
    }
}

fn begins_with_envelope(bytes: &[u8]) -> bool {
    let kinds = [Kind::LogRecord, Kind::Vote, Kind::LogId];
    let Some(kind) = kinds
        .into_iter()
        .find(|kind| bytes.starts_with(&[envelope::MAGIC, *kind as u8]))
    else {
        return false;
    };
    let len = envelope::payload_len(bytes).map(|len| envelope::HEADER_LEN + len);
    len.is_ok_and(|len| {
        bytes
            .get(..len)
            .is_some_and(|bytes| envelope::open(kind, bytes).is_ok())
    })
}

/// Makes sled read from the disk instead of the page cache. See [`files::drop_cached_pages`].
fn drop_cached_pages(dir: &Path) -> io::Result<()> {
    for file in files_named(dir, |_| true)? {
        if file.is_file() {
            files::drop_cached_pages(&File::open(file)?)?;
        }
    }
    Ok(())
}

/// Opens the database, and waits until an earlier instance in this process is closed.
fn open_waiting(config: &sled::Config) -> Result<sled::Db, sled::Error> {
    let mut attempts = 0;
    loop {
        match config.open() {
            Err(error) if is_locked(&error) && attempts < LOCK_ATTEMPTS => thread::sleep(LOCK_RETRY_DELAY),
            result => return result,
        }
        attempts += 1;
    }
}

fn is_locked(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.to_string().contains("could not acquire lock"))
}

fn sled_open_error(error: sled::Error) -> EngineOpenError {
    match error {
        // sled reports a truncated file of its own as an ordinary IO error.
        sled::Error::Io(error) if error.kind() != io::ErrorKind::UnexpectedEof => EngineOpenError::Io(error),
        sled::Error::Io(_)
        | sled::Error::CollectionNotFound(_)
        | sled::Error::Unsupported(_)
        | sled::Error::ReportableBug(_)
        | sled::Error::Corruption { .. } => EngineOpenError::Damaged(error.to_string()),
    }
}

/// sled never syncs blobs. With our value limit there are none; an existing blob was not written by this engine.
fn refuse_blobs(dir: &Path) -> Result<(), EngineOpenError> {
    let mut blobs = fs::read_dir(dir.join("blobs"))?;
    match blobs.next() {
        None => Ok(()),
        Some(_) => Err(EngineOpenError::Damaged("sled/blobs is not empty".to_owned())),
    }
}

/// Syncs the files that sled never syncs: `conf`, `db`, and the directories. Returns the handle of `db`.
fn sync_all(dir: &Path) -> io::Result<File> {
    File::open(dir.join("conf"))?.sync_all()?;
    let file = File::options().read(true).write(true).open(dir.join("db"))?;
    file.sync_all()?;
    for snap in snapshot_files(dir)? {
        File::open(snap)?.sync_all()?;
    }
    files::sync_dir(&dir.join("blobs"))?;
    files::sync_dir(dir)?;
    if let Some(parent) = dir.parent() {
        files::sync_dir(parent)?;
    }
    Ok(file)
}

/// Lists sled's recovery snapshots. They are only an index of the log: they can be moved away, and sled rebuilds them.
pub(crate) fn snapshot_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    files_named(dir, |name| name.starts_with("snap.") && !name.ends_with(ASIDE))
}

/// Lists leftovers of an interrupted open, which sled would use as its newest snapshot.
pub(crate) fn generating_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    files_named(dir, |name| name.starts_with("snap.") && name.ends_with(".generating"))
}

/// Renames sled's recovery snapshots, so that the next open recovers from the log alone.
pub(crate) fn move_snapshots_aside(dir: &Path) -> io::Result<()> {
    for snap in snapshot_files(dir)? {
        // The new name must not begin with `snap.`, or sled would still read the file.
        let name = snap.file_name().unwrap_or_default().to_string_lossy().into_owned();
        fs::rename(&snap, dir.join(format!("aside-{name}{ASIDE}")))?;
    }
    files::sync_dir(dir)
}

fn files_named(dir: &Path, wanted: impl Fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if wanted(&entry.file_name().to_string_lossy()) {
            found.push(entry.path());
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};
    use quorate_fuzz::Fuzz;

    use super::*;

    #[test]
    fn file_grows_in_steps_and_keeps_its_records() {
        let dir = tempfile::tempdir().unwrap();
        let (path, lock) = (dir.path().join("log"), Arc::new(tempfile::tempfile().unwrap()));
        fs::create_dir(&path).unwrap();
        let open = || SledStore::open(&path, SEGMENT_BYTES, FeatureLevel::NEWEST, Arc::clone(&lock)).unwrap();
        let records: Vec<_> = (0..12_u64).map(|index| (index, Bytes::from(vec![7; 30_000]))).collect();
        let store = open();
        for unit in records.chunks(1) {
            store.append(unit).unwrap();
            store.sync().unwrap();
            assert_eq!(store.file.metadata().unwrap().len() % GROWTH_BYTES, 0);
        }
        drop(store);
        assert_eq!(open().read(0..u64::MAX, usize::MAX).unwrap(), records);
    }

    #[test]
    fn begins_with_envelope_rejects_damaged_bytes() {
        let sealed = vec(any::<u8>(), 0..200).prop_map(|vote| envelope::seal(Kind::Vote, 1, &vote).unwrap());
        Fuzz::new("begins_with_envelope", sealed).decodes(begins_with_envelope);
    }
}
