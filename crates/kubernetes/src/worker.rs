//! The loop of one direction in one namespace: plans changed services while both sides are current, and runs jobs.

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    io::{self, Write as _},
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, future::LocalBoxFuture, stream::FuturesUnordered};
use quorate_client::model::ServiceName;
use tokio::time::{Instant, sleep_until};

use crate::{
    args::Args,
    problem::{Problem, Reason},
    queue::{Queue, backoff},
    report::Scope,
};

/// The jobs of a worker that run at the same time. Each has one request in flight, apart from new unready pods.
const JOBS_MAX: usize = 16;

/// The loop notices within this time that a side is no longer current, or that the connections work again.
const TICK: Duration = Duration::from_millis(250);

/// A conflict or a server error usually passes. It counts as lasting when this many attempts have failed.
const ATTEMPTS_MAX: u32 = 4;

/// Import or export.
pub(crate) trait Direction {
    /// What a job has learned, for [`record`](Self::record).
    type Effect: Default + 'static;

    /// Waits for an event of either side, and returns the services that it affects. Cancel safe.
    async fn observe(&mut self) -> Vec<ServiceName>;

    /// Whether the copies of both sides are complete and current.
    fn is_current(&self) -> bool;

    /// Why the copies are not current.
    fn problems(&self) -> Vec<Problem>;

    /// Compares both sides of one service.
    fn plan(&mut self, service: &ServiceName) -> Work<Self::Effect>;

    /// Stores the effect of a job, and returns when the service has to be planned again.
    fn record(&mut self, service: &ServiceName, effect: Self::Effect) -> Option<Instant>;

    /// Called when the last plan of a service is complete.
    fn settle(&mut self, _service: &ServiceName) {}

    /// Called instead if the other side stays outdated for a reason that waiting does not repair.
    fn give_up(&mut self, service: &ServiceName) {
        self.settle(service);
    }

    /// Called after each step of the loop.
    fn acknowledge(&mut self);
}

/// The result of comparing both sides of a service.
pub(crate) struct Work<E> {
    /// The instances that the other side should have.
    pub(crate) instances: usize,
    /// The skipped parts of the service.
    pub(crate) skipped: Vec<Problem>,
    /// A line for each change.
    pub(crate) changes: Vec<String>,
    pub(crate) next: Next<E>,
}

pub(crate) enum Next<E> {
    Job {
        /// A read that has to succeed before the writes. A dry run sends it too.
        check: Option<LocalBoxFuture<'static, Result<(), Problem>>>,
        writes: LocalBoxFuture<'static, Done<E>>,
    },
    /// Nothing to do until the service changes, or until this time.
    Wait(Option<Instant>),
}

/// The result of a job.
#[derive(Default)]
pub(crate) struct Done<E> {
    pub(crate) writes: usize,
    pub(crate) failures: Vec<Problem>,
    pub(crate) effect: E,
}

/// A finished job, with its service and the skipped parts.
type Finished<E> = (ServiceName, Vec<Problem>, Done<E>);

struct Worker<'a, D: Direction> {
    direction: D,
    args: &'a Args,
    scope: &'a Scope,
    queue: Queue,
    jobs: FuturesUnordered<LocalBoxFuture<'a, Finished<D::Effect>>>,
    /// The consecutive failed jobs of each service whose last job has failed.
    failures: BTreeMap<ServiceName, u32>,
}

/// Runs forever, or for a single pass. Returns whether that pass was complete.
pub(crate) async fn run<D: Direction>(direction: D, args: &Args, scope: &Scope, connection: &Scope) -> bool {
    let mut worker = Worker {
        direction,
        args,
        scope,
        queue: Queue::default(),
        jobs: FuturesUnordered::new(),
        failures: BTreeMap::new(),
    };
    loop {
        let problems = worker.direction.problems();
        let has_failed = !problems.is_empty();
        scope.set_problems(None, problems);
        scope.set_current(connection.is_current() && worker.direction.is_current());
        worker.queue.push_due(Instant::now());
        let is_behind = scope.is_current() && worker.start_next();
        worker.direction.acknowledge();
        if args.is_single_pass() && (has_failed || (scope.is_current() && worker.queue.is_empty())) {
            return !has_failed && worker.failures.is_empty();
        }
        tokio::select! {
            services = worker.direction.observe() => {
                for service in services {
                    worker.queue.push(service);
                }
            }
            Some(finished) = worker.jobs.next() => worker.finish(finished),
            // Other workers and the listener run between two plans.
            () = tokio::task::yield_now(), if is_behind => {}
            () = sleep_until(Instant::now() + TICK) => {}
        }
    }
}

impl<D: Direction> Worker<'_, D> {
    /// Plans the next service, and returns whether there was one.
    fn start_next(&mut self) -> bool {
        let Some(service) = (self.jobs.len() < JOBS_MAX).then(|| self.queue.start()).flatten() else {
            return false;
        };
        let work = self.direction.plan(&service);
        self.scope.set_instances(&service, work.instances);
        let (check, writes) = match work.next {
            Next::Job { check, writes } => (check, writes),
            Next::Wait(again) => {
                self.succeed(service, work.skipped, again);
                return true;
            }
        };
        let job = run_job(check, writes, work.changes, self.args);
        self.jobs
            .push(job.map(|done| (service, work.skipped, done)).boxed_local());
        true
    }

    fn finish(&mut self, (service, skipped, done): Finished<D::Effect>) {
        self.scope.count_writes(done.writes);
        let again = self.direction.record(&service, done.effect);
        if done.failures.is_empty() {
            return self.succeed(service, skipped, again);
        }
        let count = self.failures.entry(service.clone()).or_default();
        *count = count.saturating_add(1);
        let count = *count;
        let mut problems = done.failures;
        let is_repeated = count >= ATTEMPTS_MAX && self.scope.is_current();
        let is_lasting = |problem: &Problem| {
            let may_pass = matches!(problem.reason, Reason::Conflict | Reason::ServerError);
            problem.reason != Reason::Unavailable && (is_repeated || !may_pass)
        };
        if problems.iter().all(is_lasting) {
            self.direction.give_up(&service);
        }
        problems.retain(|problem| problem.reason != Reason::Conflict || count >= ATTEMPTS_MAX);
        let is_reported = !problems.is_empty();
        if is_reported {
            problems.extend(skipped);
            self.scope.set_problems(Some(&service), problems);
        }
        let retry = Instant::now() + backoff(count);
        let retry = again.map_or(retry, |again| again.min(retry));
        let gives_up = is_reported && self.args.is_single_pass();
        self.queue.finish(service, (!gives_up).then_some(retry));
    }

    fn succeed(&mut self, service: ServiceName, skipped: Vec<Problem>, again: Option<Instant>) {
        self.failures.remove(&service);
        if skipped.iter().any(|problem| problem.reason == Reason::ClusterChanged) {
            self.direction.give_up(&service);
        } else {
            self.direction.settle(&service);
        }
        self.scope.set_problems(Some(&service), skipped);
        self.queue
            .finish(service, again.filter(|_| !self.args.is_single_pass()));
    }
}

pub(crate) fn print(changes: &[String]) {
    for change in changes {
        // A reader that has closed the pipe needs no more lines.
        let _ = writeln!(io::stdout(), "{change}");
    }
}

async fn run_job<E: Default>(
    check: Option<impl Future<Output = Result<(), Problem>>>,
    writes: impl Future<Output = Done<E>>,
    changes: Vec<String>,
    args: &Args,
) -> Done<E> {
    let mut done = Done::default();
    if let Some(check) = check
        && let Err(problem) = check.await
    {
        done.failures.push(problem);
    } else if args.dry_run {
        print(&changes);
    } else {
        for change in &changes {
            tracing::debug!("planned: {change}");
        }
        done = writes.await;
        if args.purge && done.failures.is_empty() {
            print(&changes);
        }
    }
    done
}
