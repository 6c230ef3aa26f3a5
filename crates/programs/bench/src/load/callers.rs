//! Runs all callers and collects their results.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{Barrier, watch},
    task::JoinSet,
    time::{Instant, sleep_until},
};

use crate::{latencies::Latencies, targets::Caller};

/// Consecutive failures after which a caller gives up.
const FAILURES_MAX: u32 = 1_000;

/// Delay after a failure, so that a server that rejects everything is not flooded.
const FAILURE_DELAY: Duration = Duration::from_millis(10);

/// Phase of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Calls are not measured yet.
    WarmingUp,
    /// Calls that end now are measured.
    Measuring,
    /// No new call begins.
    Over,
}

/// Results of calls.
#[derive(Debug, Default)]
pub(super) struct CallStats {
    pub(super) latencies: Latencies,
    /// Total time that callers spent on the preparation of calls, such as registering an instance to deregister.
    pub(super) preparing: Duration,
    pub(super) failed: u64,
    /// Error of the first failed call.
    pub(super) problem: Option<String>,
}

/// All callers.
pub(super) struct Callers {
    tasks: JoinSet<CallStats>,
    phase: watch::Sender<Phase>,
}

/// Schedule of one caller.
struct Schedule {
    next: Instant,
    interval: Duration,
}

// === impl Callers ===

impl Callers {
    /// Starts all callers at the same time, once each has prepared its first call. Each call has a unique number.
    pub(super) async fn start<C: Caller>(callers: Vec<C>, rate: Option<u32>) -> Self {
        let (phase, _) = watch::channel(Phase::WarmingUp);
        let count = u32::try_from(callers.len()).unwrap_or(u32::MAX);
        let numbers = Arc::new(AtomicU64::new(count.into()));
        let barrier = Arc::new(Barrier::new(callers.len() + 1));
        let mut tasks = JoinSet::new();
        for (place, mut caller) in (0..).zip(callers) {
            let barrier = Arc::clone(&barrier);
            let numbers = Arc::clone(&numbers);
            let phase = phase.subscribe();
            tasks.spawn(async move {
                // The caller prepares its first call again and records an error then.
                let _prepared = caller.prepare_call(place.into()).await;
                barrier.wait().await;
                let schedule = rate.map(|rate| Schedule::new(rate, place, count));
                run_caller(caller, numbers, schedule, phase).await
            });
        }
        barrier.wait().await;
        Self { tasks, phase }
    }

    pub(super) fn enter(&self, phase: Phase) {
        self.phase.send_replace(phase);
    }

    /// Waits until all callers have exited, and returns the sum of their results.
    pub(super) async fn end(mut self) -> CallStats {
        self.enter(Phase::Over);
        let mut all = CallStats::default();
        while let Some(ended) = self.tasks.join_next().await {
            match ended {
                Ok(stats) => all.add(stats),
                Err(error) => all.problem = Some(error.to_string()),
            }
        }
        all
    }
}

// === impl CallStats ===

impl CallStats {
    fn add(&mut self, other: Self) {
        self.latencies.add(&other.latencies);
        self.preparing += other.preparing;
        self.failed += other.failed;
        self.problem = self.problem.take().or(other.problem);
    }
}

// === impl Schedule ===

impl Schedule {
    /// Schedule of caller number `place` of `count`, for `rate` calls a second in total.
    fn new(rate: u32, place: u32, count: u32) -> Self {
        let apart = Duration::from_secs(1) / rate;
        Self {
            next: Instant::now() + apart * place,
            interval: apart * count,
        }
    }

    /// Waits until the next call is due. A late call starts at once, and its latency includes the delay, as a user
    /// would experience it.
    async fn due(&mut self) -> Instant {
        let due = self.next;
        self.next += self.interval;
        sleep_until(due).await;
        due
    }
}

async fn run_caller<C: Caller>(
    mut caller: C,
    numbers: Arc<AtomicU64>,
    mut schedule: Option<Schedule>,
    phase: watch::Receiver<Phase>,
) -> CallStats {
    let mut stats = CallStats::default();
    let mut failures = 0;
    while *phase.borrow() != Phase::Over && failures < FAILURES_MAX {
        let number = numbers.fetch_add(1, Ordering::Relaxed);
        let before = Instant::now();
        let prepared = caller.prepare_call(number).await;
        if *phase.borrow() == Phase::Measuring {
            stats.preparing += before.elapsed();
        }
        let due = match &mut schedule {
            Some(schedule) => schedule.due().await,
            None => Instant::now(),
        };
        let outcome = match prepared {
            Ok(()) => caller.call(number).await,
            refused => refused,
        };
        let counts = *phase.borrow() == Phase::Measuring;
        match outcome {
            Ok(()) => {
                failures = 0;
                if counts {
                    stats.latencies.record(due.elapsed(), 1);
                }
            }
            Err(problem) => {
                failures += 1;
                stats.failed += u64::from(counts);
                stats.problem.get_or_insert(problem);
                sleep_until(Instant::now() + FAILURE_DELAY).await;
            }
        }
    }
    stats
}
