//! The events of one member, in files and in memory.
//!
//! Only [`Store::run_writer`] and [`Store::run_reader`] use the disk, and they hold no lock meanwhile.
//!
//! - Files consist of checksummed frames, each for a range of revisions. A range without an intact frame is a *gap*,
//!   whether its cause is a full queue, an installed snapshot, damage or a failing disk.
//! - A full store evicts by max-min fairness: among teams, then among the services and the keys of each namespace, then
//!   among names. Rewritten frames keep their ranges, so evicted events are not fetched again.
//! - Events expire only when a newer event confirms their age, so that one wrong clock erases nothing.
//! - New events are not synced, so a power cut of all members can leave a permanent gap.

mod batch;
mod codec;
mod files;
mod frame;
mod index;
mod marks;
mod scan;
mod shares;
#[cfg(test)]
mod tests;
mod transfer;
mod writer;

use std::{
    fmt,
    ops::Range,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{Clock, ClusterId, Epoch, Revision};
use tokio::{
    sync::{Notify, mpsc, oneshot, watch},
    time::timeout,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use self::batch::Batch;
pub use self::{
    files::{DiskFiles, Files, MemoryFiles},
    scan::{Coverage, Gap, Scan, Scanned, Selection},
    transfer::TimelineError,
};
use self::{frame::Block, index::Index, marks::Marks, scan::ReadRequest};

/// The longest wait for the recorder or the disk. Shorter than the default deadline of a request.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// A writer that has not finished a round for so long counts as failing.
const STALL: Duration = Duration::from_secs(10);

/// The pause of the writer after [`Store::give_way`], so that it does not take the freed space again.
const PAUSE: Duration = Duration::from_secs(10);

/// The unwritten bytes while the disk works: enough for an entry with 100,000 events.
const UNWRITTEN_BYTES_MAX: usize = 64 << 20;

/// The unwritten bytes while the disk fails, which may last: some 40,000 events.
const UNWRITTEN_BYTES_FAILING_MAX: usize = 8 << 20;

/// The queued requests to the reader or the writer. Further callers wait.
const REQUESTS_MAX: usize = 64;

/// The limits of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Older events expire.
    pub age: Duration,
    /// The size of all files.
    pub bytes_max: u64,
}

/// The place of an event in the timeline. The same on all members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The revision of its entry.
    pub revision: Revision,
    /// Its index among the events of the entry.
    pub index: u32,
}

/// The numbers of a store, for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// The size of all files.
    pub bytes: u64,
    /// The gaps after the beginning.
    pub gaps: u64,
    /// The failed rounds of the writer.
    pub write_errors: u64,
    /// Whether new events stay in memory, because the disk fails, hangs or is full.
    pub is_failing: bool,
}

/// A handle to the events of this member.
#[derive(Clone)]
pub struct Store(Arc<Shared>);

struct Shared {
    files: Arc<dyn Files>,
    retention: Retention,
    clock: Arc<dyn Clock>,
    /// The hash of cluster id and epoch.
    identity: OnceLock<u64>,
    // No code holds two of these three locks.
    index: Mutex<Index>,
    marks: Mutex<Marks>,
    disk: Mutex<DiskStatus>,
    /// The revision after those that the files had at the start.
    loaded_end: AtomicU64,
    /// The revision after the last one that the recorder has received.
    applied_end: AtomicU64,
    progress: watch::Sender<Revision>,
    recorder_wakeup: Notify,
    reads: Requests<ReadRequest>,
    flushes: Requests<oneshot::Sender<bool>>,
}

struct Requests<T> {
    sender: mpsc::Sender<T>,
    receiver: tokio::sync::Mutex<mpsc::Receiver<T>>,
}

#[derive(Default)]
struct DiskStatus {
    /// Whether readers have stopped waiting for the files to load.
    is_ready: bool,
    /// The time and the success of the last round of the writer.
    last_round: Option<(Duration, bool)>,
    paused_until: Duration,
    bytes_to_free: u64,
    bytes: u64,
    write_errors: u64,
}

// === impl Retention ===

impl Default for Retention {
    fn default() -> Self {
        Self {
            age: Duration::from_hours(7 * 24),
            bytes_max: 256 << 20,
        }
    }
}

impl Retention {
    fn age_ms(self) -> u64 {
        u64::try_from(self.age.as_millis()).unwrap_or(u64::MAX)
    }

    /// The longest time between the events of a block, which expire together.
    fn span_ms(self) -> u64 {
        self.age_ms() / 32
    }
}

// === impl Position ===

impl Position {
    /// The lowest position.
    pub const MIN: Self = Self::first_of(Revision::ZERO);

    /// A position after all events.
    pub const MAX: Self = Self::first_of(Revision::new(u64::MAX));

    /// The position of the first event of a revision.
    pub const fn first_of(revision: Revision) -> Self {
        Self { revision, index: 0 }
    }

    /// The first position after the events of a revision.
    pub const fn after(revision: Revision) -> Self {
        Self::first_of(Revision::new(revision.get().saturating_add(1)))
    }

    /// The following position.
    #[must_use]
    pub const fn next(self) -> Self {
        let index = self.index.saturating_add(1);
        Self { index, ..self }
    }

    /// The first revision without events before this position.
    fn rounded_up(self) -> Revision {
        Revision::new(self.revision.get().saturating_add(u64::from(self.index > 0)))
    }

    /// The last revision of a range that ends before this position.
    fn last_before(self) -> Revision {
        Revision::new(self.rounded_up().get().saturating_sub(1))
    }
}

// === impl Store ===

impl Store {
    /// Creates a store, without using the disk.
    pub fn new(files: Arc<dyn Files>, retention: Retention, clock: Arc<dyn Clock>) -> Self {
        Self(Arc::new(Shared {
            files,
            retention,
            clock,
            identity: OnceLock::new(),
            index: Mutex::new(Index::new(retention.span_ms())),
            marks: Mutex::default(),
            disk: Mutex::default(),
            loaded_end: AtomicU64::new(0),
            applied_end: AtomicU64::new(0),
            progress: watch::Sender::new(Revision::ZERO),
            recorder_wakeup: Notify::new(),
            reads: Requests::new(),
            flushes: Requests::new(),
        }))
    }

    /// Names the cluster whose files are loaded and written. Only the first call counts.
    pub fn set_cluster(&self, cluster: ClusterId, epoch: Epoch) {
        let identity = xxh3_64_with_seed(&cluster.get().to_le_bytes(), epoch.get());
        if self.0.identity.set(identity).is_ok() {
            // A full queue wakes the writer, too.
            let _ = self.0.flushes.sender.try_send(oneshot::channel().0);
        }
    }

    /// Waits until the files are loaded and the recorder has passed the revision. Returns false if it has not in 2 s.
    pub async fn recorded(&self, revision: Revision) -> bool {
        self.wait_for(Position::after(revision)).await
    }

    /// Records and writes all applied entries. Returns false if that fails, or takes more than 2 s.
    pub async fn flush(&self) -> bool {
        if self.0.identity.get().is_none() {
            return false;
        }
        let flush = async {
            let end = Revision::new(self.0.applied_end.load(Ordering::Relaxed));
            let (reply, result) = oneshot::channel();
            self.wait_for(Position::first_of(end)).await
                && self.0.flushes.sender.send(reply).await.is_ok()
                && result.await.unwrap_or(false)
        };
        timeout(WAIT_MAX, flush).await.unwrap_or(false)
    }

    /// Watches the last recorded revision. An import also notifies the receiver.
    pub fn subscribe(&self) -> watch::Receiver<Revision> {
        self.0.progress.subscribe()
    }

    /// Makes the writer delete at least `bytes` of the oldest files, and write no events for 10 s.
    pub fn give_way(&self, bytes: u64) {
        let mut disk = self.0.disk.lock();
        disk.bytes_to_free = disk.bytes_to_free.max(bytes);
        disk.paused_until = self.0.clock.now() + PAUSE;
    }

    /// The current numbers.
    pub fn stats(&self) -> Stats {
        let gaps = self.index().inner_holes(&(Position::MIN..Position::MAX)).len() as u64;
        let is_failing = self.is_failing();
        let disk = self.0.disk.lock();
        Stats {
            bytes: disk.bytes,
            gaps,
            write_errors: disk.write_errors,
            is_failing,
        }
    }

    /// Whether an earlier process has recorded the revision. Takes no lock for new revisions.
    pub(crate) fn has_loaded(&self, revision: Revision) -> bool {
        let range = Position::first_of(revision)..Position::after(revision);
        revision.get() < self.0.loaded_end.load(Ordering::Relaxed) && self.index().holes(&range).is_empty()
    }

    /// Tells [`Store::flush`] which revision to wait for.
    pub(crate) fn set_applied(&self, revision: Revision) {
        let end = revision.get().saturating_add(1);
        self.0.applied_end.store(end, Ordering::Relaxed);
    }

    /// Makes the unrecorded revisions up to `last` a gap.
    pub(crate) fn skip_to(&self, last: Revision) {
        self.add(Vec::new(), Position::after(last));
    }

    pub(crate) fn recorder_wakeup(&self) -> &Notify {
        &self.0.recorder_wakeup
    }

    pub(crate) fn wall_ms(&self) -> u64 {
        self.0.clock.wall_ms()
    }

    /// Adds unwritten blocks, and moves the end of the timeline forward to `end`.
    fn add(&self, blocks: Vec<Block>, end: Position) {
        let bytes_max = if self.is_failing() {
            UNWRITTEN_BYTES_FAILING_MAX
        } else {
            UNWRITTEN_BYTES_MAX
        };
        let mut index = self.index();
        index.end = index.end.max(end);
        for block in blocks {
            index.add_unwritten(block);
        }
        index.limit_unwritten(bytes_max);
        let last = index.end.last_before();
        drop(index);
        self.0.progress.send_modify(|known| *known = last.max(*known));
    }

    async fn wait_for(&self, end: Position) -> bool {
        let mut progress = self.subscribe();
        let is_recorded = || self.index().end >= end;
        let is_ready = || self.0.disk.lock().is_ready;
        if !is_recorded() {
            self.0.recorder_wakeup.notify_one();
        }
        let wait = async { while !(is_recorded() && is_ready()) && progress.changed().await.is_ok() {} };
        if timeout(WAIT_MAX, wait).await.is_err() && self.0.identity.get().is_some() {
            self.0.disk.lock().is_ready = true;
        }
        is_recorded()
    }

    pub(crate) fn is_failing(&self) -> bool {
        let now = self.0.clock.now();
        let disk = self.0.disk.lock();
        let has_failed = |(at, is_ok): (Duration, bool)| !is_ok || now > at + STALL;
        now < disk.paused_until || disk.last_round.map_or(disk.is_ready, has_failed)
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.0.index.lock()
    }

    fn marks(&self) -> MutexGuard<'_, Marks> {
        self.0.marks.lock()
    }

    /// The name contains format and identity, so that no damage of the content can make a foreign file look like ours.
    fn file_name(&self, number: u64) -> String {
        let identity = self.0.identity.get().copied().unwrap_or_default();
        format!("v{}-{identity:016x}-{number:010}{}", frame::VERSION, files::SUFFIX)
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").finish_non_exhaustive()
    }
}

// === impl Requests ===

impl<T> Requests<T> {
    fn new() -> Self {
        let (sender, receiver) = mpsc::channel(REQUESTS_MAX);
        let receiver = tokio::sync::Mutex::new(receiver);
        Self { sender, receiver }
    }
}

/// The common part of two ranges, which may be empty.
fn intersect(one: &Range<Position>, other: &Range<Position>) -> Range<Position> {
    one.start.max(other.start)..one.end.min(other.end)
}
