//! The loop of one namespace. It never waits for a request: writes, lists, renewals and barriers run as jobs, while the
//! events of the source change the table.

mod relay;
mod repair;
mod report;

use std::{
    collections::{BTreeSet, VecDeque},
    iter,
    rc::Rc,
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, future::LocalBoxFuture, stream::FuturesUnordered};
use quorate_client::Header;
use quorate_model::ServiceName;
use tokio::{
    sync::Semaphore,
    time::{Instant, MissedTickBehavior, interval, sleep_until},
};

use self::{
    relay::Relay,
    repair::{PROBE_INTERVAL, Repair},
    report::{Report, State},
};
use crate::{
    Error, Options,
    acks::{Acks, Barrier, Hold},
    consul::{ReaderNode, Readers},
    listener::Status,
    source::{Checkpoint, Event, Source},
    table::{Change, Outcome, Table},
    target::{Listing, Probe, Target, Written, is_other_history, supersedes},
};

/// The resolution of all timers. No change waits for one, unless a request has failed.
const TICK: Duration = Duration::from_millis(250);

/// How long a fresh marker counts: longer than the two seconds between those of Consul.
const FRESH_FOR: Duration = Duration::from_secs(5);

/// A fifth of the time after which copies become suspect.
const RENEW_INTERVAL: Duration = Duration::from_secs(3);

/// The interval of lists, which repair the differences that no probe has found.
const LIST_INTERVAL: Duration = Duration::from_secs(60);

/// The time from a failed write to the next list. The write may still take effect after its repetition.
const LIST_DELAY: Duration = Duration::from_secs(10);

/// The pause after a failed request doubles from one tick up to this time.
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// The least duration of a barrier that is repeated.
const BARRIER_PACE: Duration = Duration::from_secs(1);

pub(crate) struct Worker<'a> {
    source: Source,
    target: Rc<Target>,
    options: Rc<Options>,
    status: &'a Status,
    report: Report,
    table: Table,
    /// Whether the table has the state of the source. Before that, all stored copies would be removed.
    has_compared: bool,
    jobs: FuturesUnordered<LocalBoxFuture<'static, Done>>,
    write: Schedule,
    list: Schedule,
    renewal: Schedule,
    probe: Schedule,
    repair: Repair,
    relay: Relay,
    /// The number of the last complete write. A failed write is repeated under its number.
    completed: u64,
    /// The markers that wait for a write: at most one for the running write, and one for the next.
    markers: VecDeque<Marker>,
    acks: Acks<Checkpoint, Rc<Header>>,
    /// The services without copies that are awaited since the start. The token may lack the rule for them.
    optional: BTreeSet<ServiceName>,
    /// The newest revision of the target. Absent for Consul.
    header: Option<Rc<Header>>,
    /// Limits the barriers of all workers.
    slots: Rc<Semaphore>,
    source_error: Option<Error>,
    /// When the last fresh marker arrived, or else the worker started.
    heard_at: Instant,
    /// When the last failure of the source was counted, or else the worker started.
    failed_at: Instant,
    /// When the last fresh marker arrived whose changes are written.
    current_at: Option<Instant>,
    /// Whether the copies were renewed since they last became current.
    is_renewed: bool,
}

/// A kind of request, of which one runs at a time.
struct Schedule {
    is_running: bool,
    due: Instant,
    pause: Duration,
    /// The error of the last request.
    error: Option<Error>,
}

struct Marker {
    /// The number of the write that completes the changes before it.
    write: u64,
    fresh_at: Option<Instant>,
    checkpoint: Option<Checkpoint>,
}

/// A finished job.
enum Done {
    Write(Vec<Change>, Written),
    List(Result<Listing, Error>),
    Renewal(Result<(), Error>),
    /// Also has the number of written copies at its start.
    Probe(Result<Probe, Error>, usize),
    Barrier(ServiceName, Result<bool, Error>),
    Relayed(Result<(), Error>),
    Readers(Result<Readers, Error>),
}

// === impl Schedule ===

impl Schedule {
    fn after(delay: Duration) -> Self {
        Self {
            is_running: false,
            due: Instant::now() + delay,
            pause: TICK,
            error: None,
        }
    }

    /// Returns whether a request starts now.
    fn start(&mut self) -> bool {
        let starts = !self.is_running && self.due <= Instant::now();
        self.is_running |= starts;
        starts
    }

    fn finish(&mut self, error: Option<Error>, interval: Duration, status: &Status) {
        let pause = self.pause;
        *self = Self::after(if error.is_some() { pause } else { interval });
        if error.is_some() {
            self.pause = PAUSE_MAX.min(2 * pause);
            self.error = error;
            status.failures.update(|count| count + 1);
        }
    }
}

// === impl Worker ===

impl<'a> Worker<'a> {
    pub(crate) fn new(
        (source, reader_node): (Source, Option<ReaderNode>),
        target: Target,
        listing: Listing,
        options: Rc<Options>,
        slots: Rc<Semaphore>,
        status: &'a Status,
    ) -> Self {
        let mut worker = Self {
            source,
            target: Rc::new(target),
            report: Report::new(Rc::clone(&options), status.namespace.clone()),
            options,
            status,
            table: Table::default(),
            has_compared: false,
            jobs: FuturesUnordered::new(),
            write: Schedule::after(Duration::ZERO),
            list: Schedule::after(LIST_INTERVAL),
            renewal: Schedule::after(Duration::ZERO),
            probe: Schedule::after(PROBE_INTERVAL),
            repair: Repair::new(),
            relay: Relay::new(),
            completed: 0,
            markers: VecDeque::new(),
            acks: Acks::new(),
            optional: BTreeSet::new(),
            header: listing.header.map(Rc::new),
            slots,
            source_error: None,
            heard_at: Instant::now(),
            failed_at: Instant::now(),
            current_at: None,
            is_renewed: false,
        };
        worker.relay.node = reader_node.map(Rc::new);
        // The last writes of the previous process may not have propagated.
        for (service, _) in listing.copies.keys() {
            worker.await_propagation(service, 0);
        }
        worker.table.finish_list(Some(listing.copies));
        worker
    }

    /// Never returns. Cancel safe.
    pub(crate) async fn run(&mut self) {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                event = self.source.next() => self.observe(event),
                Some(done) = self.jobs.next() => self.finish(done),
                _ = ticks.tick() => self.table.reconsider(),
            }
            self.start_write();
            self.pass_markers();
            self.advance_repair();
            self.acknowledge();
            self.maintain();
            self.start_probe();
            self.publish();
        }
    }

    /// Cancels all jobs. The subscriptions at the source stay open.
    pub(crate) fn into_source(self) -> Source {
        self.source
    }

    fn observe(&mut self, event: Event) {
        match event {
            // The previous process may have removed the last copy of a service.
            Event::Listed(services) => {
                for service in services {
                    if self.header.is_some() && !self.table.has_copies(&service) {
                        self.acks.add_write(&service, 0);
                        self.optional.insert(service);
                    }
                }
            }
            Event::All(items) => {
                self.table.compare(items, self.options.allows_removal);
                self.has_compared = true;
            }
            Event::Continued(items) => {
                let has_passed = self.has_compared && self.table.withheld() == 0;
                self.table.compare(items, has_passed || self.options.allows_removal);
                self.has_compared = true;
            }
            Event::Services(services) => {
                for (service, items) in services {
                    self.table.set_service(&service, items);
                }
            }
            Event::Changes(gone, items) => self.table.apply(gone, items),
            Event::Marker { is_fresh, checkpoint } => self.add_marker(is_fresh.then(Instant::now), checkpoint),
            Event::Held(service, is_held) => self.acks.set_held(&service, is_held),
            Event::Failed(error) => {
                self.source_error = Some(error);
                self.count_source_failure();
            }
        }
    }

    fn count_source_failure(&mut self) {
        self.failed_at = Instant::now();
        self.status.failures.update(|count| count + 1);
    }

    /// The number of the write that completes all changes so far.
    fn completing_write(&self) -> u64 {
        self.completed + u64::from(self.write.is_running) + u64::from(self.table.is_dirty())
    }

    fn add_marker(&mut self, fresh_at: Option<Instant>, checkpoint: Option<Checkpoint>) {
        if let Some(at) = fresh_at {
            self.heard_at = at;
            self.source_error = None;
        }
        if self.table.withheld() > 0 {
            return;
        }
        let write = self.completing_write();
        match self.markers.back_mut().filter(|last| last.write >= write) {
            Some(last) => (last.fresh_at, last.checkpoint) = (fresh_at.or(last.fresh_at), checkpoint),
            None => self.markers.push_back(Marker {
                write,
                fresh_at,
                checkpoint,
            }),
        }
    }

    fn start_write(&mut self) {
        if !self.has_compared || !self.table.is_dirty() || !self.write.start() {
            return;
        }
        let target = Rc::clone(&self.target);
        let changes = self.table.take_changes();
        target.set_interrupted(false);
        let job = async move {
            let written = target.write(&changes).await;
            Done::Write(changes, written)
        };
        self.jobs.push(job.boxed_local());
    }

    /// Takes the markers whose changes are written.
    fn pass_markers(&mut self) {
        if !self.write.is_running && !self.table.is_dirty() {
            // The repetition of a failed write includes the changes that were meant for the next one.
            self.completed = self.markers.back().map_or(0, |last| last.write).max(self.completed);
        }
        let count = self.markers.partition_point(|marker| marker.write <= self.completed);
        for marker in self.markers.drain(..count) {
            self.current_at = marker.fresh_at.or(self.current_at);
            if let Some(checkpoint) = marker.checkpoint {
                self.acks.add_marker(marker.write, checkpoint);
            }
        }
    }

    fn await_propagation(&mut self, service: &ServiceName, write: u64) {
        if self.header.is_some() && (self.source.quorate().is_some() || self.relay.node.is_some()) {
            // A repair may repeat the removal for any marker.
            let write = if self.repair.is_complete() { write } else { 0 };
            self.acks.add_write(service, write);
            self.optional.remove(service);
        }
    }

    fn acknowledge(&mut self) {
        if !self.repair.is_complete() || self.table.withheld() > 0 {
            return;
        }
        self.relay.latest = self.acks.take_checkpoint().or(self.relay.latest);
        self.relay_checkpoint();
        let Some(newest) = &self.header else { return };
        while let Some((service, header)) = self.acks.start_barrier(newest) {
            let target = Rc::clone(&self.target);
            let slots = Rc::clone(&self.slots);
            let is_optional = self.optional.contains(&service);
            let job = async move {
                let slot = slots.acquire().await;
                let started = Instant::now();
                let result = target.has_propagated(&service, &header, is_optional).await;
                drop(slot);
                if !matches!(result, Ok(true)) {
                    sleep_until(started + BARRIER_PACE).await;
                }
                Done::Barrier(service, result)
            };
            self.jobs.push(job.boxed_local());
        }
    }

    /// Whether the target has all changes up to a recent, fresh marker.
    fn is_current(&self) -> bool {
        self.table.withheld() == 0 && self.current_at.is_some_and(|at| at.elapsed() < FRESH_FOR)
    }

    /// Starts the renewal and the list when they are due.
    fn maintain(&mut self) {
        if !self.is_current() {
            self.is_renewed = false;
        } else if self.renewal.start() {
            let target = Rc::clone(&self.target);
            self.jobs
                .push(async move { Done::Renewal(target.renew().await) }.boxed_local());
        }
        // Without a current source, a list would restore the copies that have expired.
        if self.has_compared && self.heard_at.elapsed() < FRESH_FOR && self.list.start() {
            self.table.start_list();
            self.repair.start_list();
            let target = Rc::clone(&self.target);
            self.jobs
                .push(async move { Done::List(target.list().await) }.boxed_local());
        }
    }

    fn finish(&mut self, done: Done) {
        match done {
            Done::Write(changes, written) => self.finish_write(&changes, written),
            Done::List(result) => {
                self.list
                    .finish(result.as_ref().err().cloned(), LIST_INTERVAL, self.status);
                let (header, copies) = result.map_or((None, None), |it| (it.header, Some(it.copies)));
                let repairs = self.table.finish_list(copies);
                if self.list.error.is_none() {
                    self.plan_repair(repairs);
                }
                if repairs > 0 {
                    self.report.detail(format_args!(
                        "repairing copies that are missing at the target, or were changed by others: {repairs}"
                    ));
                }
                self.set_header(header);
            }
            Done::Renewal(result) => {
                self.is_renewed = result.is_ok();
                self.renewal.finish(result.err(), RENEW_INTERVAL, self.status);
            }
            Done::Probe(result, writes) => self.finish_probe(result, writes),
            Done::Barrier(service, result) => self.finish_barrier(&service, &result),
            Done::Relayed(result) => self.finish_relay(result.err(), TICK),
            Done::Readers(result) => self.finish_readers(result),
        }
    }

    fn finish_write(&mut self, changes: &[Change], written: Written) {
        self.set_header(written.header);
        let mut is_complete = true;
        let outcomes = written.outcomes.iter().chain(iter::repeat(&Outcome::Unknown));
        for (change, outcome) in changes.iter().zip(outcomes) {
            is_complete &= self.table.finish(change, outcome);
            if *outcome == Outcome::Done {
                self.status.writes.update(|count| count + 1);
                self.await_propagation(&change.key.0, self.completed + 1);
            }
        }
        self.table.retry_after_removals(changes);
        self.completed += u64::from(is_complete);
        if written.error.is_some() && self.list.error.is_none() {
            self.list.due = Instant::now() + LIST_DELAY;
        }
        self.write.finish(written.error, Duration::ZERO, self.status);
    }

    fn set_header(&mut self, header: Option<Header>) {
        if let Some(header) = header.filter(|new| supersedes(new, self.header.as_deref())) {
            if self.header.as_deref().is_some_and(|old| is_other_history(&header, old)) {
                self.report
                    .detail("the target was restored or replaced; comparing all copies");
                self.start_repair();
            }
            self.header = Some(Rc::new(header));
        }
    }

    fn finish_barrier(&mut self, service: &ServiceName, result: &Result<bool, Error>) {
        let barrier = match result {
            Ok(true) => Barrier::Propagated,
            Ok(false) => Barrier::Lagging,
            Err(_) => Barrier::Failed,
        };
        self.status
            .failures
            .update(|count| count + usize::from(result.is_err()));
        let hold = self.acks.finish_barrier(service, barrier);
        let Some(source) = self.source.quorate() else { return };
        if hold == Hold::Release {
            source.release(service);
            self.optional.remove(service);
        } else if source.hold(service) {
            let cause = result.as_ref().err().map(|error| error.message.as_str());
            let cause = cause.unwrap_or("a member or a watcher of the target lags");
            self.report
                .detail(format_args!("drains of {service} at the source have to wait: {cause}"));
        }
    }

    /// Updates the metrics and the log.
    fn publish(&mut self) {
        // A watch reconnects without an error, so a partition shows only as silence.
        if self.heard_at.max(self.failed_at).elapsed() >= FRESH_FOR {
            self.count_source_failure();
        }
        let schedules = [&self.write, &self.renewal, &self.list, &self.probe];
        let target_error = schedules.into_iter().find_map(|it| it.error.as_ref());
        let is_current = self.is_current() && self.is_renewed && self.repair.is_verified();
        let state = match (self.table.withheld(), &self.source_error, target_error) {
            (_, Some(error), _) => State::SourceFailed(error),
            (0, None, _) if self.heard_at.elapsed() >= FRESH_FOR => State::Stale,
            (0, None, Some(error)) => State::TargetFailed(error),
            (0, None, None) if is_current => State::Current,
            (0, None, None) => State::Behind,
            (withheld, None, _) => State::Stopped(withheld),
        };
        self.status.is_current.set(matches!(state, State::Current));
        self.status.is_source_silent.set(self.heard_at.elapsed() >= FRESH_FOR);
        self.status.skipped.set(self.table.skipped());
        self.status.withheld.set(self.table.withheld());
        self.report
            .set_state(state, self.table.skipped(), || self.table.count_copies());
        for note in self.table.take_notes() {
            self.report.detail(note);
        }
    }
}

#[cfg(test)]
mod tests;
