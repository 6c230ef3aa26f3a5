//! The raft log above the engine: framing, the cached end of the log, and the work queue of the [`Writer`].
//!
//! # Invariants
//! * An append is readable through every handle when the call returns, and durable when its completion is called.
//! * Completions are called strictly in the order of the calls.
//! * Records that are not durable are in the in-memory tail; all others are durable in the engine.
//! * After the first error every call fails.

pub(crate) mod queue;
mod scan;
mod sizes;
pub(crate) mod state;
mod tail;

use std::{io, ops::Range, sync::Arc};

use bytes::Bytes;
use quorate_model::{DurationCounts, FeatureLevel};
use tokio::sync::oneshot;

pub use queue::Completion;
use queue::{Completions, Job, Work};
pub use state::{OnFatal, Progress};
use state::{Phase, Shared, State};

use self::sizes::SizeIndex;
use crate::{
    Clock, ENTRY_LEN_MAX,
    data_dir::format::Format,
    engine::LogStore,
    error::{FatalError, LogError, LogOpenError},
    format_slot::FormatSlot,
    position::LogPosition,
    record::{GENESIS, Record},
    watermark::WatermarkSlot,
    writer::Writer,
};

/// Size of one page of a longer read, in bytes of framed records.
pub(crate) const READ_BYTES_MAX: usize = 256 << 10;

/// A handle to a raft log. Cheap to clone.
///
/// The log owns the entries, the vote and the commit index of a member. Raft uses it through
/// [`RaftLog`](crate::RaftLog). It frames records with checksums, keeps the newest ones in memory, and queues changes for
/// the [`Writer`], which syncs many of them at once. An append is readable at once, and is reported as complete only when
/// it is durable. After the first error every call fails.
///
/// All handles may read concurrently. Only one caller at a time may change the log, as openraft does.
#[derive(Debug, Clone)]
pub struct Log(Arc<Shared>);

/// The parts that a log is opened with.
pub struct LogParts {
    /// The owner of the log, and its feature level.
    pub format: Format,
    /// Storage of the format, which is replaced when the feature level is raised.
    pub format_slot: Box<dyn FormatSlot>,
    /// Storage of the records.
    pub engine: Arc<dyn LogStore>,
    /// Storage of the watermark.
    pub watermark: Box<dyn WatermarkSlot>,
    /// The clock that schedules the writes of the watermark.
    pub clock: Arc<dyn Clock>,
    /// Called once if the log fails permanently: it must stop the process.
    pub on_fatal: OnFatal,
}

// === impl Log ===

impl Log {
    /// Creates a log in an empty engine. The caller must ensure that the engine is empty, as in a new directory.
    pub fn create(parts: LogParts) -> Result<(Self, Writer), LogOpenError> {
        let (shared, writer) = scan::create(parts)?;
        Ok((Self(shared), writer))
    }

    /// Opens a log and checks all of its records: see [`Damage`](crate::Damage) for the possible errors.
    pub fn open(parts: LogParts) -> Result<(Self, Writer), LogOpenError> {
        let (shared, writer) = scan::open(parts)?;
        Ok((Self(shared), writer))
    }

    /// Returns the index of the last entry, even if it is purged.
    pub fn last(&self) -> Option<u64> {
        self.0.lock().last()
    }

    /// Returns the indexes of the entries that are not purged.
    pub fn range(&self) -> Range<u64> {
        let state = self.0.lock();
        state.first..state.next
    }

    /// Returns the bytes of the records from index `from` on, to within some kilobytes.
    pub fn bytes_since(&self, from: u64) -> u64 {
        self.0.lock().sizes.since(from)
    }

    /// Returns the first index from which the records before index `end` have at most `bytes` bytes, to within some
    /// kilobytes.
    pub fn last_bytes(&self, end: u64, bytes: u64) -> u64 {
        self.0.lock().sizes.last_bytes(end, bytes)
    }

    /// Returns the last purged position.
    pub fn purged(&self) -> Option<LogPosition> {
        self.0.lock().purged.clone()
    }

    /// Returns the last saved vote.
    pub fn vote(&self) -> Option<Bytes> {
        self.0.lock().vote.clone()
    }

    /// Returns the last saved committed position. After a crash it may be beyond [`Log::last`].
    pub fn committed(&self) -> Option<LogPosition> {
        self.0.lock().committed.clone()
    }

    /// Returns the feature level of the directory, which contains no formats of later levels.
    pub fn feature_level(&self) -> FeatureLevel {
        self.0.lock().feature_level
    }

    /// Returns the progress of the writer.
    pub fn progress(&self) -> Progress {
        let state = self.0.lock();
        let busy = state.progress.busy || !state.queue.is_empty();
        Progress { busy, ..state.progress }
    }

    /// The durations of all syncs of appended entries.
    pub fn syncs(&self) -> DurationCounts {
        self.0.syncs.counts()
    }

    /// Number of entries that wait to be written.
    pub fn queued_entries(&self) -> usize {
        self.0.lock().queue.entries()
    }

    /// Returns the reason if the log has failed.
    pub fn failure(&self) -> Option<FatalError> {
        match &self.0.lock().phase {
            Phase::Failed(error) => Some(error.clone()),
            Phase::Open | Phase::Closed => None,
        }
    }

    /// Fails the log permanently, as a disk error would.
    pub fn fail(&self, problem: &str) -> FatalError {
        self.0.fail(problem, Completions::default())
    }

    /// Appends `entries` from index `first` on. They can be read when this returns. `done` is called when they are
    /// durable, after all earlier completions.
    ///
    /// Waits only while the queue of the writer is full.
    pub async fn append(&self, first: u64, entries: Vec<Bytes>, done: Completion) -> Result<(), LogError> {
        if let Some(entry) = entries.iter().find(|entry| entry.len() > ENTRY_LEN_MAX) {
            return Err(LogError::EntryTooLong { len: entry.len() });
        }
        self.wait_for_queue_space().await?;
        let (next, previous) = self.end()?;
        let expected = next.unwrap_or(first);
        if first != expected {
            return Err(LogError::Position { expected, found: first });
        }
        // Framed outside the lock, so that readers do not wait: there is only one appender.
        let records = frame(first, previous, entries);
        let mut state = self.0.lock_open()?;
        if next.is_none() {
            state.first = first;
            state.next = first;
            state.tail.truncate(0);
            state.tail.purge(first);
            state.sizes = SizeIndex::default();
        }
        for (index, record) in &records {
            state.tail.push(record.clone());
            state.sizes.push(*index, record.framed().len());
            state.next = index + 1;
            state.checksum = record.checksum();
        }
        state.evict();
        state.queue.push(Job {
            work: Work::Append(records.into()),
            done,
        });
        drop(state);
        self.0.wake_writer();
        Ok(())
    }

    /// Removes all entries after index `after`, or all entries without one. Durable when this returns.
    pub async fn truncate_after(&self, after: Option<u64>) -> Result<(), LogError> {
        let Range { start: first, end } = self.range();
        let purged = self.purged().is_some();
        let mut next = after.map_or(0, |index| index + 1);
        if next >= end {
            return Ok(());
        }
        if next < first && purged {
            return Err(LogError::Position {
                expected: first,
                found: next,
            });
        }
        if next <= first && !purged {
            // A log without entries that was never purged is like a new one, and may start at any index.
            next = 0;
        }
        let checksum = if next == 0 {
            GENESIS
        } else {
            self.checksum_before(next).await?
        };
        self.submit(Work::Truncate { next, checksum }, |state| {
            state.tail.truncate(next);
            state.sizes.truncate(next);
            state.first = state.first.min(next);
            state.next = next;
            state.checksum = checksum;
            state.durable_next = state.durable_next.min(next);
            state.truncations_queued += 1;
            state.generation += 1;
        })?
        .durable()
        .await
    }

    /// Purges all entries up to and including `index`; `log_id` is the encoded log id of that entry. They are
    /// unreadable when this returns, and removed from the disk in the background.
    pub async fn purge(&self, index: u64, log_id: Bytes) -> Result<(), LogError> {
        let Range { start: first, end } = self.range();
        let purged = self.purged();
        if purged.as_ref().is_some_and(|position| index <= position.index) {
            return Ok(());
        }
        if index + 1 < first {
            return Err(LogError::Position {
                expected: first,
                found: index,
            });
        }
        let next = index + 1;
        let checksum = if next > end {
            GENESIS
        } else {
            self.checksum_before(next).await?
        };
        let position = LogPosition {
            index,
            log_id,
            checksum,
        };
        self.submit(Work::Purge(position.clone()), |state| {
            state.purged = Some(position);
            state.first = next;
            if next > state.next {
                state.next = next;
                state.checksum = checksum;
            }
            state.tail.purge(next);
            state.sizes.purge(next);
            state.generation += 1;
        })?;
        Ok(())
    }

    /// Saves the vote. Durable when this returns.
    pub async fn save_vote(&self, vote: Bytes) -> Result<(), LogError> {
        self.submit(Work::SaveVote(vote.clone()), |state| state.vote = Some(vote))?
            .durable()
            .await
    }

    /// Writes the current vote again in the background, so that [`Log::progress`] shows the time of a recent sync.
    pub fn test_sync(&self) {
        let Ok(mut state) = self.0.lock_open() else { return };
        // Read and queued under one lock: an older vote must not follow a newer vote.
        if let Some(vote) = state.vote.clone() {
            state.queue.push(Job {
                work: Work::SaveVote(vote),
                done: Box::new(drop),
            });
            drop(state);
            self.0.wake_writer();
        }
    }

    /// Saves the committed position in the background, and never before the entries that it covers are durable.
    pub fn save_committed(&self, index: u64, log_id: Bytes) -> Result<(), LogError> {
        let mut state = self.0.lock_open()?;
        state.committed = Some(LogPosition {
            index,
            log_id,
            checksum: GENESIS,
        });
        state.committed_dirty = true;
        Ok(())
    }

    /// Raises the feature level of the directory to `level`: from then on older versions reject it, and the engine
    /// writes the formats of the new level. Durable when this returns. Does nothing if the directory has that level
    /// already.
    pub async fn raise_feature_level(&self, level: FeatureLevel) -> Result<(), LogError> {
        if level <= self.feature_level() {
            return Ok(());
        }
        if !level.is_supported() {
            return Err(LogError::FeatureLevel { level });
        }
        self.submit(Work::RaiseFeatureLevel(level), |_| ())?.durable().await
    }

    /// Waits until all previous changes are durable.
    pub async fn flush(&self) -> Result<(), LogError> {
        self.submit(Work::Barrier, |_| ())?.durable().await
    }

    /// Makes everything durable, including the committed position and the watermark, and stops the writer.
    pub async fn close(&self) -> Result<(), LogError> {
        self.submit(Work::Close, |_| ())?.durable().await
    }

    /// Returns the first existing entries of `range`: as many as fit `bytes_max`, but at least one if there is one.
    pub async fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Bytes>, LogError> {
        let (records, _) = self.read_records(range, bytes_max).await?;
        Ok(records.iter().map(Record::entry).collect())
    }

    /// Returns all existing entries of `range`, as they were at one moment.
    ///
    /// Holds all of them in memory, so the caller must limit the range. openraft requests 64 at a time when it starts.
    pub async fn read_all(&self, range: Range<u64>) -> Result<Vec<Bytes>, LogError> {
        let mut entries = Vec::new();
        let mut first_generation = None;
        loop {
            let start = range.start.max(self.range().start) + entries.len() as u64;
            let (records, generation) = self.read_records(start..range.end, READ_BYTES_MAX).await?;
            if *first_generation.get_or_insert(generation) != generation {
                // Records were removed between two pages: start again with the current log.
                entries = Vec::new();
                first_generation = None;
                continue;
            }
            if records.is_empty() {
                return Ok(entries);
            }
            entries.extend(records.iter().map(Record::entry));
        }
    }

    /// Also returns the generation of the log to which the records belong.
    async fn read_records(&self, range: Range<u64>, bytes_max: usize) -> Result<(Vec<Record>, u64), LogError> {
        loop {
            let (stored, generation) = {
                let state = self.0.lock_open()?;
                let range = range.start.max(state.first)..range.end.min(state.next);
                if range.start >= state.tail.start() || range.is_empty() {
                    return Ok((take_bytes(state.tail.range(range), bytes_max), state.generation));
                }
                (range.start..range.end.min(state.tail.start()), state.generation)
            };
            let records = self.read_engine(stored.clone(), bytes_max).await?;
            let checked = check_run(&stored, records);
            if self.0.lock_open()?.generation != generation {
                // Records were removed during the read: the result may have gaps.
                continue;
            }
            return match checked {
                Ok(records) => Ok((records, generation)),
                Err(problem) => Err(self.fail(&problem).into()),
            };
        }
    }

    async fn read_engine(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<(u64, Bytes)>, LogError> {
        let engine = Arc::clone(&self.0.engine);
        let records = if engine.read_blocks() {
            let read = tokio::task::spawn_blocking(move || engine.read(range, bytes_max));
            // A panic of the engine counts as a read error.
            read.await.unwrap_or_else(|error| Err(io::Error::other(error)))
        } else {
            engine.read(range, bytes_max)
        };
        records.map_err(|error| self.fail(&format!("reading the log: {error}")).into())
    }

    /// Returns the checksum of the record before `next`. `next` is in the log or its end.
    async fn checksum_before(&self, next: u64) -> Result<u32, LogError> {
        {
            let state = self.0.lock_open()?;
            if next == state.next {
                return Ok(state.checksum);
            }
            if next == state.first {
                return Ok(state.purged.as_ref().map_or(GENESIS, |position| position.checksum));
            }
            if let Some(record) = state.tail.get(next) {
                return Ok(record.previous());
            }
        }
        let (records, _) = self.read_records(next..next + 1, 1).await?;
        let record = records
            .first()
            .expect("`next` is in the log, which only this caller changes");
        Ok(record.previous())
    }

    /// Returns the index of the next entry, or `None` if the log is new and may start at any index, and the checksum of
    /// the last record.
    fn end(&self) -> Result<(Option<u64>, u32), LogError> {
        let state = self.0.lock_open()?;
        Ok((state.last().map(|_| state.next), state.checksum))
    }

    async fn wait_for_queue_space(&self) -> Result<(), LogError> {
        loop {
            let mut queue_space = std::pin::pin!(self.0.queue_space.notified());
            queue_space.as_mut().enable();
            if self.0.lock_open()?.queue.has_space() {
                return Ok(());
            }
            queue_space.await;
        }
    }

    /// Changes the state and queues the work that makes the change durable.
    fn submit(&self, work: Work, change: impl FnOnce(&mut State)) -> Result<PendingWork<'_>, LogError> {
        let (sender, done) = oneshot::channel();
        let mut state = self.0.lock_open()?;
        change(&mut state);
        state.queue.push(Job {
            work,
            // The caller may have been cancelled: then the result is dropped.
            done: Box::new(move |result| drop(sender.send(result))),
        });
        drop(state);
        self.0.wake_writer();
        Ok(PendingWork { log: self, done })
    }
}

/// Work that the writer has not finished yet.
struct PendingWork<'a> {
    log: &'a Log,
    done: oneshot::Receiver<Result<(), FatalError>>,
}

// === impl PendingWork ===

impl PendingWork<'_> {
    async fn durable(self) -> Result<(), LogError> {
        match self.done.await {
            Ok(result) => Ok(result?),
            Err(_) => Err(self.log.fail("the writer stopped before it finished its work").into()),
        }
    }
}

/// Frames `entries` as records, each chained to the previous one.
fn frame(first: u64, mut previous: u32, entries: Vec<Bytes>) -> Vec<(u64, Record)> {
    let frame_one = |(index, entry)| {
        let record =
            Record::new(index, previous, entry).expect("entries are far shorter than the limit of an envelope");
        previous = record.checksum();
        (index, record)
    };
    (first..).zip(entries).map(frame_one).collect()
}

/// Returns the first records, until `bytes_max` is reached, but at least one.
fn take_bytes<'a>(records: impl Iterator<Item = &'a Record>, bytes_max: usize) -> Vec<Record> {
    let mut taken = Vec::new();
    let mut bytes = 0;
    for record in records {
        bytes += record.framed().len();
        if bytes > bytes_max && !taken.is_empty() {
            break;
        }
        taken.push(record.clone());
    }
    taken
}

/// Checks that the engine returned consecutive, intact records from the start of `range` on.
fn check_run(range: &Range<u64>, records: Vec<(u64, Bytes)>) -> Result<Vec<Record>, String> {
    if records.is_empty() {
        return Err(format!("record {} is missing", range.start));
    }
    let mut checked: Vec<Record> = Vec::with_capacity(records.len());
    for (expected, (index, framed)) in range.clone().zip(records) {
        if index != expected {
            return Err(format!("record {expected} is missing"));
        }
        let record = Record::check(index, framed).map_err(|error| format!("record {index}: {error}"))?;
        if checked
            .last()
            .is_some_and(|before| before.checksum() != record.previous())
        {
            return Err(format!("record {index} does not continue the record before it"));
        }
        checked.push(record);
    }
    Ok(checked)
}
