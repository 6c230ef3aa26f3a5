//! Shared helpers: disks, clocks, drivers of the writer, and test entries.

pub(crate) mod raft;

use std::{
    io::{self, Write as _},
    path::Path,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use bytes::Bytes;
use quorate_model::{ClusterId, MemberId};
use quorate_storage::{
    Clock, Completion, Damage, DataDir, DataDirError, FatalError, Identity, Log, LogOpenError, MemoryDisk, OnFatal,
    Step, Storage, StorageEngine, WRITER_THREAD, Writer,
};

/// All engines that store a log in a directory.
pub(crate) const ENGINES: [StorageEngine; 2] = [StorageEngine::Sled, StorageEngine::Segments];

/// A clock that advances only by calls of `advance`.
#[derive(Debug, Default)]
pub(crate) struct ManualClock(AtomicU64);

/// A clock that runs in real time, for tests with threads.
#[derive(Debug)]
pub(crate) struct RunningClock(Instant);

/// Collects the errors that the `on_fatal` hook receives.
#[derive(Debug, Clone, Default)]
pub(crate) struct Fatals(Arc<Mutex<Vec<String>>>);

/// Collects the results of completions, in the order of their calls.
#[derive(Debug, Clone, Default)]
pub(crate) struct Acks(Arc<Mutex<Vec<(u64, bool)>>>);

// === impl ManualClock ===

impl ManualClock {
    pub(crate) fn advance(&self, by: Duration) {
        let by = u64::try_from(by.as_millis()).unwrap();
        self.0.fetch_add(by, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::SeqCst))
    }

    fn wall_ms(&self) -> u64 {
        0
    }
}

// === impl RunningClock ===

impl RunningClock {
    #[expect(
        clippy::disallowed_methods,
        reason = "a test with real threads and files needs real time"
    )]
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }
}

impl Clock for RunningClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }

    fn wall_ms(&self) -> u64 {
        0
    }
}

// === impl Fatals ===

impl Fatals {
    pub(crate) fn hook(&self) -> OnFatal {
        let fatals = self.clone();
        Arc::new(move |error: &FatalError| fatals.0.lock().unwrap().push(error.to_string()))
    }

    pub(crate) fn seen(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

// === impl Acks ===

impl Acks {
    pub(crate) fn callback(&self, number: u64) -> Completion {
        let acks = self.clone();
        Box::new(move |result| acks.0.lock().unwrap().push((number, result.is_ok())))
    }

    pub(crate) fn seen(&self) -> Vec<(u64, bool)> {
        self.0.lock().unwrap().clone()
    }
}

/// Number of rounds of a random test: from the environment variable, or the default.
pub(crate) fn rounds(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |rounds| rounds.parse().unwrap())
}

pub(crate) fn identity() -> Identity {
    Identity {
        cluster_id: ClusterId::new(0xC1),
        member_id: MemberId::try_from(7).unwrap(),
    }
}

/// Opens a disk in memory, which must succeed.
pub(crate) fn open_memory(disk: &MemoryDisk) -> Storage {
    try_open_memory(disk).unwrap()
}

pub(crate) fn try_open_memory(disk: &MemoryDisk) -> Result<Storage, LogOpenError> {
    let clock: Arc<dyn Clock> = Arc::new(ManualClock::default());
    disk.open(identity(), &clock, &ignore_fatal())
}

/// Locks and opens a directory.
pub(crate) fn open_dir(path: &Path) -> Result<Storage, DataDirError> {
    open_dir_as(path, identity())
}

/// Like [`open_dir`], with this engine if the directory is new.
pub(crate) fn open_dir_with(path: &Path, engine: StorageEngine) -> Result<Storage, DataDirError> {
    open(DataDir::lock(path)?.with_engine(engine), identity())
}

pub(crate) fn open_dir_as(path: &Path, identity: Identity) -> Result<Storage, DataDirError> {
    open(DataDir::lock(path)?, identity)
}

fn open(mut dir: DataDir, identity: Identity) -> Result<Storage, DataDirError> {
    let clock: Arc<dyn Clock> = Arc::new(RunningClock::start());
    dir.open(identity, &clock, &ignore_fatal())
}

pub(crate) fn ignore_fatal() -> OnFatal {
    Arc::new(|_| ())
}

/// Runs the writer until it has no work.
pub(crate) fn settle(writer: &mut Writer) {
    while writer.step() == Step::Worked {}
}

/// Polls `future`, and runs a step of the writer whenever it is pending.
pub(crate) fn drive<T>(writer: &mut Writer, future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let mut steps = 0;
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return value;
        }
        assert!(
            steps < 100_000,
            "the future is still pending after 100,000 steps of the writer"
        );
        steps += 1;
        writer.step();
    }
}

/// Returns the result of a future that is ready at once.
pub(crate) fn now<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => panic!("the future is pending"),
    }
}

/// Runs the writer on a separate thread, as the server does.
pub(crate) fn spawn_writer(writer: Writer) -> JoinHandle<()> {
    thread::Builder::new()
        .name(WRITER_THREAD.to_owned())
        .spawn(move || writer.run())
        .unwrap()
}

/// Returns the test entry at `index`.
pub(crate) fn entry(index: u64) -> Bytes {
    Bytes::from(format!("entry {index}"))
}

/// Returns the test entries of `range`.
pub(crate) fn entries(range: std::ops::Range<u64>) -> Vec<Bytes> {
    range.map(entry).collect()
}

/// Appends the test entries of `range` and makes them durable.
pub(crate) fn append(log: &Log, writer: &mut Writer, range: std::ops::Range<u64>) {
    let acks = Acks::default();
    now(log.append(range.start, entries(range), acks.callback(0))).unwrap();
    settle(writer);
    assert_eq!(acks.seen(), [(0, true)]);
}

/// Reads all entries of the log.
pub(crate) fn read_all(log: &Log) -> Vec<Bytes> {
    block_on(log.read_all(0..u64::MAX)).unwrap()
}

/// Runs a future that may need a blocking thread.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(future)
}

/// Opens a disk, which must fail with `expected`.
pub(crate) fn assert_damage(disk: &MemoryDisk, expected: &Damage) {
    match try_open_memory(disk) {
        Err(LogOpenError::Damaged(damage)) => assert_eq!(&damage, expected),
        other => panic!("expected {expected:?}, got {other:?}"),
    }
}

/// Reports that the current test is skipped, in the form that `.ci/run` counts. The test runner would hide the output of
/// `eprintln!`.
pub(crate) fn skip(reason: &str) {
    let line = format!(
        "\nSKIPPED: {}: {reason}\n",
        thread::current().name().unwrap_or("a test")
    );
    io::stderr().write_all(line.as_bytes()).unwrap();
}
