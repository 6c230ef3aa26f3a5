//! The state that the handles of a log share with its writer.

use std::{
    fmt,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use quorate_model::{DurationHistogram, FeatureLevel};
use tokio::sync::Notify;

use super::{
    queue::{Completions, Queue},
    sizes::SizeIndex,
    tail::Tail,
};
use crate::{
    engine::LogStore,
    error::{FatalError, LogError},
    position::LogPosition,
};

/// Called once when the log fails permanently: the server stops the process.
pub type OnFatal = Arc<dyn Fn(&FatalError) + Send + Sync>;

pub(crate) struct Shared {
    pub(crate) engine: Arc<dyn LogStore>,
    on_fatal: OnFatal,
    state: Mutex<State>,
    /// Wakes a writer that runs on a thread.
    pub(crate) work: Condvar,
    /// Wakes a writer that runs in a task.
    pub(crate) work_in_task: Notify,
    /// Wakes appends that wait for space in the queue.
    pub(crate) queue_space: Notify,
    /// Syncs of appended records.
    pub(crate) syncs: DurationHistogram,
}

/// The log as readers see it, which may be ahead of the durable one.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) purged: Option<LogPosition>,
    /// Index of the first record; equal to `next` if there is none.
    pub(crate) first: u64,
    /// Index of the next record.
    pub(crate) next: u64,
    /// Checksum of the record before `next`.
    pub(crate) checksum: u32,
    pub(crate) tail: Tail,
    pub(crate) sizes: SizeIndex,
    /// Incremented whenever records are removed, so that a read outside the lock can detect it.
    pub(crate) generation: u64,
    pub(crate) vote: Option<Bytes>,
    pub(crate) committed: Option<LogPosition>,
    /// Whether `committed` still has to be saved.
    pub(crate) committed_dirty: bool,
    /// The durable feature level in FORMAT.
    pub(crate) feature_level: FeatureLevel,
    pub(crate) queue: Queue,
    /// Records before this index are durable, unless a truncation is queued.
    pub(crate) durable_next: u64,
    pub(crate) truncations_queued: usize,
    pub(crate) phase: Phase,
    pub(crate) progress: Progress,
}

/// Whether the log accepts work.
#[derive(Debug, Clone)]
pub(crate) enum Phase {
    Open,
    Closed,
    Failed(FatalError),
}

/// Progress of the writer, for the watchdog and for reports about the disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// Number of finished steps since the log was opened.
    pub finished: u64,
    /// Whether the writer is working or has queued work.
    pub busy: bool,
    /// The duration of the last sync of the engine.
    pub last_sync: Duration,
}

// === impl Shared ===

impl Shared {
    pub(crate) fn new(engine: Arc<dyn LogStore>, on_fatal: OnFatal, state: State) -> Self {
        Self {
            engine,
            on_fatal,
            state: Mutex::new(state),
            work: Condvar::new(),
            work_in_task: Notify::new(),
            queue_space: Notify::new(),
            syncs: DurationHistogram::default(),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the state, or fails if the log is closed or has failed.
    pub(crate) fn lock_open(&self) -> Result<MutexGuard<'_, State>, LogError> {
        let state = self.lock();
        match &state.phase {
            Phase::Open => Ok(state),
            Phase::Closed => Err(LogError::Closed),
            Phase::Failed(error) => Err(error.clone().into()),
        }
    }

    pub(crate) fn wake_writer(&self) {
        self.work.notify_one();
        self.work_in_task.notify_one();
    }

    /// Fails the log permanently: completes `in_flight` and all queued work with the error, in order, then calls the
    /// hook.
    ///
    /// Only the first failure is reported.
    pub(crate) fn fail(&self, problem: &str, in_flight: Completions) -> FatalError {
        let mut state = self.lock();
        let (error, first) = match &state.phase {
            Phase::Failed(error) => (error.clone(), false),
            Phase::Open | Phase::Closed => (FatalError::new(problem), true),
        };
        state.phase = Phase::Failed(error.clone());
        let waiting = state.queue.drain();
        drop(state);
        in_flight.complete(&Err(error.clone()));
        waiting.complete(&Err(error.clone()));
        self.queue_space.notify_waiters();
        self.wake_writer();
        if first {
            tracing::error!(%error, "the raft log failed");
            (self.on_fatal)(&error);
        }
        error
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared")
            .field("engine", &self.engine)
            .finish_non_exhaustive()
    }
}

// === impl State ===

impl State {
    /// Index of the last entry, purged or not.
    pub(crate) fn last(&self) -> Option<u64> {
        if self.first < self.next {
            return Some(self.next - 1);
        }
        self.purged.as_ref().map(|position| position.index)
    }

    /// Drops durable records from the tail if it exceeds its limit.
    pub(crate) fn evict(&mut self) {
        // While a truncation is queued, `durable_next` may count truncated records.
        if self.truncations_queued == 0 {
            self.tail.evict(self.durable_next);
        }
    }
}
