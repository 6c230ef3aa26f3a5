//! The writer of the log: takes bounded units from the queue, syncs each, and calls its completions in order.
//!
//! [`Writer::step`] does the work. The caller chooses the driver: a separate thread in production ([`Writer::run`]), a
//! task in the deterministic simulation ([`Writer::run_in_task`]).

mod watermark;

use std::{collections::VecDeque, io, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_model::FeatureLevel;

use self::watermark::Watermark;
use crate::{
    Clock,
    data_dir::format::Format,
    engine::{Slot, UNIT_OPERATIONS_MAX},
    error::FatalError,
    format_slot::FormatSlot,
    log::{
        queue::{Completions, Job, Unit, Work},
        state::{Phase, Shared, State},
    },
    position::{LogPosition, seal_vote},
    watermark::{LogEnd, WatermarkSlot},
};

/// Name of the server thread that runs [`Writer::run`].
pub const WRITER_THREAD: &str = "raft-log-writer";

/// Maximum number of removals in one unit.
const REMOVALS_MAX: u64 = UNIT_OPERATIONS_MAX as u64;

/// Writes a log to its engine. Each open log has one writer; dropping it fails the log.
#[derive(Debug)]
pub struct Writer {
    shared: Arc<Shared>,
    format: Format,
    format_slot: Box<dyn FormatSlot>,
    /// The end of the durable log in the engine.
    durable: LogEnd,
    watermark: Watermark,
    clock: Arc<dyn Clock>,
    /// Purged records that have not been removed from the engine yet. There are few ranges, because adjacent ones are
    /// merged. Only a purge beyond the end of the log, after a snapshot from a peer was installed, leaves a gap between
    /// two.
    leftovers: VecDeque<Range<u64>>,
    /// Lowest index that is neither removed nor in `leftovers`.
    stored_from: u64,
}

/// Result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The step did some work; there may be more.
    Worked,
    /// There is no work until new work is queued or, if given, this time has passed.
    Idle(Option<Duration>),
    /// The log was closed or has failed: there are no further steps.
    Stopped,
}

pub(crate) struct WriterParts {
    pub(crate) shared: Arc<Shared>,
    pub(crate) format: Format,
    pub(crate) format_slot: Box<dyn FormatSlot>,
    pub(crate) watermark_slot: Box<dyn WatermarkSlot>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) durable: LogEnd,
    pub(crate) watermark: LogEnd,
    pub(crate) leftover: Range<u64>,
}

/// Whether a thread with this name belongs to storage. A panic in such a thread must end the process, because other
/// threads may wait for it forever.
pub fn is_storage_thread(name: &str) -> bool {
    name == WRITER_THREAD || name.starts_with("sled-io-")
}

// === impl Writer ===

impl Writer {
    pub(crate) fn new(parts: WriterParts) -> Self {
        Self {
            shared: parts.shared,
            format: parts.format,
            format_slot: parts.format_slot,
            durable: parts.durable,
            watermark: Watermark::new(parts.watermark_slot, Arc::clone(&parts.clock), parts.watermark),
            clock: parts.clock,
            stored_from: parts.leftover.end,
            leftovers: VecDeque::from([parts.leftover]),
        }
    }

    /// Runs steps until the log is closed or fails, and blocks in between. For a thread named [`WRITER_THREAD`].
    pub fn run(mut self) {
        loop {
            match self.step() {
                Step::Worked => {}
                Step::Idle(timeout) => self.wait(timeout),
                Step::Stopped => return,
            }
        }
    }

    /// Like [`Writer::run`], but calls `on_idle` before each wait, and waits for at most `interval`.
    pub fn run_with_idle_hook(mut self, interval: Duration, on_idle: fn()) {
        loop {
            match self.step() {
                Step::Worked => {}
                Step::Idle(timeout) => {
                    on_idle();
                    self.wait(Some(timeout.unwrap_or(interval).min(interval)));
                }
                Step::Stopped => return,
            }
        }
    }

    /// Runs steps until the log is closed or fails. For a task, with an engine that does not block.
    pub async fn run_in_task(mut self) {
        loop {
            wait_for_disk(&self.shared).await;
            match self.step() {
                // Other tasks of the same runtime must make progress.
                Step::Worked => tokio::task::yield_now().await,
                Step::Idle(None) => self.shared.work_in_task.notified().await,
                Step::Idle(Some(timeout)) => {
                    let work = self.shared.work_in_task.notified();
                    // The next step checks for work in both cases.
                    drop(tokio::time::timeout(timeout, work).await);
                }
                Step::Stopped => return,
            }
        }
    }

    /// Processes the next unit of work and its completions, or else does background work.
    pub fn step(&mut self) -> Step {
        let unit = {
            let mut state = self.shared.lock();
            if !matches!(state.phase, Phase::Open) {
                return Step::Stopped;
            }
            let unit = state.queue.pop_unit();
            state.progress.busy = unit.is_some();
            unit
        };
        match unit {
            Some(Unit::Append {
                records,
                last_checksum,
                done,
            }) => {
                let result = self.append(&records, last_checksum);
                self.finish(result, done)
            }
            Some(Unit::Other(Job { work, done })) => self.run_job(work, done.into()),
            None => self.background(),
        }
    }

    fn append(&mut self, records: &[(u64, Bytes)], last_checksum: u32) -> io::Result<()> {
        let Some((last, _)) = records.last() else {
            return Ok(());
        };
        self.shared.engine.append(records)?;
        self.save_committed()?;
        let time = self.sync()?;
        self.shared.syncs.record(time);
        self.durable = LogEnd {
            next: last + 1,
            checksum: last_checksum,
        };
        Ok(())
    }

    /// Syncs the engine, and returns the duration.
    fn sync(&mut self) -> io::Result<Duration> {
        let started = self.clock.now();
        self.shared.engine.sync()?;
        // The time of a simulated disk has passed before the step.
        let time = self.clock.now().saturating_sub(started) + self.shared.engine.sync_time();
        self.watermark.note_sync(time);
        let progress = &mut self.shared.lock().progress;
        progress.finished += 1;
        progress.last_sync = time;
        Ok(time)
    }

    /// Adds the committed position to the unit if all entries that it covers are durable.
    fn save_committed(&self) -> io::Result<bool> {
        let committed = {
            let mut state = self.shared.lock();
            let is_covered = |position: &LogPosition| position.index < self.durable.next;
            match &state.committed {
                Some(position) if state.committed_dirty && is_covered(position) => {
                    let sealed = position.seal();
                    state.committed_dirty = false;
                    sealed
                }
                Some(_) | None => return Ok(false),
            }
        };
        self.shared.engine.save(Slot::Committed, &committed)?;
        Ok(true)
    }

    fn run_job(&mut self, work: Work, done: Completions) -> Step {
        let result = match work {
            Work::Append(_) => unreachable!("appends are always popped as Unit::Append"),
            Work::SaveVote(vote) => self.save(Slot::Vote, &seal_vote(&vote)),
            Work::Truncate { next, checksum } => self.truncate(LogEnd { next, checksum }),
            Work::Purge(position) => self.purge(&position),
            Work::RaiseFeatureLevel(level) => self.raise_feature_level(level),
            Work::Barrier => Ok(()),
            Work::Close => return self.close(done),
        };
        self.finish(result, done)
    }

    fn save(&mut self, slot: Slot, value: &[u8]) -> io::Result<()> {
        self.shared.engine.save(slot, value)?;
        self.sync().map(drop)
    }

    /// Removes the highest records first, so that a crash in between leaves a log without a gap.
    fn truncate(&mut self, end: LogEnd) -> io::Result<()> {
        self.watermark.lower(end)?;
        let mut next = self.durable.next;
        while next > end.next {
            let from = next.saturating_sub(REMOVALS_MAX).max(end.next);
            self.shared.engine.remove(from..next)?;
            self.sync()?;
            next = from;
        }
        self.durable = end;
        self.shared.lock().truncations_queued -= 1;
        Ok(())
    }

    /// Saves the purged position. The records up to it are removed in the background.
    fn purge(&mut self, position: &LogPosition) -> io::Result<()> {
        self.save(Slot::Purged, &position.seal())?;
        let next = position.index + 1;
        let leftover = self.stored_from..next.min(self.durable.next);
        self.add_leftover(leftover);
        self.stored_from = next;
        if next > self.durable.next {
            self.durable = LogEnd {
                next,
                checksum: position.checksum,
            };
        }
        Ok(())
    }

    /// FORMAT is replaced first: an older version must reject the directory before it contains anything that the
    /// version cannot read.
    fn raise_feature_level(&mut self, level: FeatureLevel) -> io::Result<()> {
        // An earlier call may have raised the level already.
        if level <= self.format.feature_level {
            return Ok(());
        }
        let raised = Format {
            feature_level: level,
            ..self.format
        };
        self.format_slot.store(&raised.seal())?;
        self.shared.engine.raise_feature_level(level)?;
        self.format = raised;
        self.shared.lock().feature_level = level;
        Ok(())
    }

    fn close(&mut self, done: Completions) -> Step {
        if let Err(error) = self.write_positions() {
            return self.fail(&error, done);
        }
        let mut state = self.shared.lock();
        state.phase = Phase::Closed;
        let late = state.queue.drain();
        drop(state);
        self.shared.queue_space.notify_waiters();
        done.complete(&Ok(()));
        late.complete(&Err(FatalError::new("the log was closed")));
        Step::Stopped
    }

    /// Removes some purged records, or writes the watermark and the committed position if they are due.
    fn background(&mut self) -> Step {
        match self.remove_leftover() {
            Ok(true) => Step::Worked,
            Ok(false) => self.write_positions_if_due(),
            Err(error) => self.fail(&error, Completions::default()),
        }
    }

    fn add_leftover(&mut self, leftover: Range<u64>) {
        if leftover.is_empty() {
            return;
        }
        match self.leftovers.back_mut() {
            Some(last) if last.end == leftover.start => last.end = leftover.end,
            Some(_) | None => self.leftovers.push_back(leftover),
        }
    }

    fn remove_leftover(&mut self) -> io::Result<bool> {
        let Some(leftover) = self.leftovers.front_mut() else {
            return Ok(false);
        };
        if leftover.is_empty() {
            self.leftovers.pop_front();
            return Ok(true);
        }
        let to = leftover.end.min(leftover.start + REMOVALS_MAX);
        let chunk = leftover.start..to;
        leftover.start = to;
        self.shared.engine.remove(chunk)?;
        self.sync()?;
        Ok(true)
    }

    fn write_positions_if_due(&mut self) -> Step {
        let committed = self.shared.lock().committed_dirty;
        match self.watermark.due_in(self.durable, committed) {
            Some(Duration::ZERO) => match self.write_positions() {
                Ok(()) => Step::Worked,
                Err(error) => self.fail(&error, Completions::default()),
            },
            wait => Step::Idle(wait),
        }
    }

    /// Writes the committed position and the watermark, which are otherwise written along with a unit.
    fn write_positions(&mut self) -> io::Result<()> {
        if self.save_committed()? {
            self.sync()?;
        }
        self.watermark.write(self.durable)
    }

    /// Records the durable end of the log, and calls the completions in order.
    ///
    /// Then writes the watermark if it is due, and removes some purged records: otherwise a steady load would starve
    /// both.
    fn finish(&mut self, result: io::Result<()>, done: Completions) -> Step {
        if let Err(error) = result {
            return self.fail(&error, done);
        }
        let mut state = self.shared.lock();
        state.durable_next = self.durable.next;
        state.evict();
        state.progress.finished += 1;
        drop(state);
        self.shared.queue_space.notify_waiters();
        done.complete(&Ok(()));
        let background = self.watermark.write_if_due(self.durable);
        match background.and_then(|()| self.remove_leftover()) {
            Ok(_) => Step::Worked,
            Err(error) => self.fail(&error, Completions::default()),
        }
    }

    fn fail(&self, error: &io::Error, in_flight: Completions) -> Step {
        self.shared.fail(&format!("writing the log: {error}"), in_flight);
        Step::Stopped
    }

    fn wait(&self, timeout: Option<Duration>) {
        let state = self.shared.lock();
        let nothing_to_do = |state: &mut State| state.queue.is_empty() && matches!(state.phase, Phase::Open);
        // A poisoned lock is used anyway: the state is consistent even after a panic.
        match timeout {
            None => drop(self.shared.work.wait_while(state, nothing_to_do)),
            Some(timeout) => drop(self.shared.work.wait_timeout_while(state, timeout, nothing_to_do)),
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let open = matches!(self.shared.lock().phase, Phase::Open);
        if open {
            self.shared.fail("the writer was dropped", Completions::default());
        }
    }
}

/// Simulates the duration of a sync if there is work. Work that arrives meanwhile joins the same unit.
async fn wait_for_disk(shared: &Shared) {
    let time = shared.engine.sync_time();
    if !time.is_zero() && !shared.lock().queue.is_empty() {
        tokio::time::sleep(time).await;
    }
}
