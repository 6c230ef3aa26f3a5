//! Detects a target that was restored, replaced or emptied, and tracks its repair.

use std::{mem, rc::Rc, time::Duration};

use futures::FutureExt as _;
use tokio::time::Instant;

use super::{Done, LIST_INTERVAL, TICK, Worker};
use crate::{Error, target::Probe};

/// Also the pause after a failed probe: a restore follows an outage.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// How long the response to a probe counts: long enough for an election at the target.
const PROBED_FOR: Duration = Duration::from_secs(3);

pub(super) struct Repair {
    step: Step,
    /// When the target last responded to a probe.
    probed_at: Instant,
    /// Whether the last probe has found an unexpected number of copies.
    has_miscounted: bool,
    /// When refused puts are next tried again.
    retry_at: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Complete,
    /// Only a list that starts from now on shows what the target stores.
    NeedsList,
    Listing,
    /// The write with this number completes the repair.
    Writing(u64),
}

// === impl Repair ===

impl Repair {
    pub(super) fn new() -> Self {
        Self {
            step: Step::Complete,
            probed_at: Instant::now(),
            has_miscounted: false,
            retry_at: Instant::now() + LIST_INTERVAL,
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.step == Step::Complete
    }

    /// Whether the target was recently found to store what the mirror has written.
    pub(super) fn is_verified(&self) -> bool {
        self.is_complete() && !self.has_miscounted && self.probed_at.elapsed() < PROBED_FOR
    }

    pub(super) fn start_list(&mut self) {
        if self.step == Step::NeedsList {
            self.step = Step::Listing;
        }
    }
}

// === impl Worker ===

impl Worker<'_> {
    pub(super) fn start_probe(&mut self) {
        if self.has_compared && self.probe.start() {
            let target = Rc::clone(&self.target);
            let writes = self.status.writes.get();
            let job = async move { Done::Probe(target.probe().await, writes) };
            self.jobs.push(job.boxed_local());
        }
    }

    /// `writes` is the number of written copies at the start of the probe.
    pub(super) fn finish_probe(&mut self, result: Result<Probe, Error>, writes: usize) {
        let error = result.as_ref().err().cloned();
        self.probe.finish(error, PROBE_INTERVAL, self.status);
        self.probe.due = self.probe.due.min(Instant::now() + PROBE_INTERVAL);
        let Ok(probe) = result else { return };
        self.repair.probed_at = Instant::now();
        match probe {
            Probe::Counted(header, count) => {
                self.set_header(Some(*header));
                self.check_count(count, self.status.writes.get() - writes);
            }
            Probe::Unchanged => {}
            Probe::Changed => self.list.due = Instant::now(),
            Probe::Lost => self.start_repair(),
        }
    }

    /// One wrong count may come from a write of another mirror that is slightly ahead, so it is confirmed first.
    pub(super) fn check_count(&mut self, count: Option<usize>, concurrent_writes: usize) {
        let is_wrong = !matches!(self.repair.step, Step::NeedsList | Step::Listing)
            && count.is_some_and(|count| !self.table.may_store(count, concurrent_writes));
        let was_wrong = mem::replace(&mut self.repair.has_miscounted, is_wrong);
        if is_wrong && was_wrong {
            self.start_repair();
        } else if is_wrong {
            self.probe.due = Instant::now() + TICK;
        }
    }

    /// Also ends the pauses that the outage before a restore has caused.
    pub(super) fn start_repair(&mut self) {
        let now = Instant::now();
        self.repair.step = Step::NeedsList;
        self.repair.has_miscounted = false;
        self.list.due = now;
        self.write.due = now;
        self.renewal.due = now;
        self.repair.retry_at = now;
    }

    /// Called after a successful list, with the number of wrong copies.
    pub(super) fn plan_repair(&mut self, repairs: usize) {
        if repairs > 0 && self.table.has_outdated() {
            // The next write begins with these copies, which are probably dead.
            self.target.set_interrupted(true);
        }
        if self.repair.retry_at <= Instant::now() {
            self.repair.retry_at = Instant::now() + LIST_INTERVAL / 2;
            self.table.retry_refused();
        }
        if self.repair.step == Step::Listing || (repairs > 0 && self.repair.step != Step::NeedsList) {
            self.repair.step = Step::Writing(self.completing_write());
        }
    }

    pub(super) fn advance_repair(&mut self) {
        match self.repair.step {
            Step::NeedsList => self.list.due = Instant::now(),
            Step::Writing(write) if write.min(self.completing_write()) <= self.completed => {
                self.repair.step = Step::Complete;
            }
            Step::Complete | Step::Listing | Step::Writing(_) => {}
        }
    }
}
