//! Runs checks at their intervals, and keeps their results.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use quorate_model::{CheckOutput, Verdict};
use quorate_prober::{ProbeClient, Streak};
use tokio::{
    sync::{Notify, Semaphore, watch},
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep, sleep_until},
};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    script,
    service::{Catalog, CheckKind, CheckResult, HostCheck},
};

/// The concurrent runs of probes, and those of scripts. Checks whose last run was slow have separate slots, so that
/// they cannot delay the others. A script needs two file descriptors: all slots together stay below the usual 1,024.
const PROMPT_SLOTS: usize = 192;
const SLOW_SLOTS: usize = 96;

/// A run counts as slow after this time, or after its timeout.
const SLOW_AFTER: Duration = Duration::from_secs(2);

/// The time between the first runs of new checks, so that a start does not overload the host.
const START_SPACING: Duration = Duration::from_millis(5);

/// The least time between two results with the same verdict. Each result is a write to the log, and the output of many
/// scripts differs in each run.
const OUTPUT_INTERVAL: Duration = Duration::from_secs(300);

/// The running checks. Services with equal checks share the runs.
#[derive(Debug)]
pub(crate) struct Monitors {
    running: HashMap<Arc<HostCheck>, (AbortHandle, watch::Receiver<Option<CheckResult>>)>,
    tasks: JoinSet<()>,
    runner: Arc<Runner>,
}

/// The parts that all checks share.
#[derive(Debug)]
struct Runner {
    prober: ProbeClient,
    /// The prompt and the slow slots.
    probe_slots: [Semaphore; 2],
    script_slots: [Semaphore; 2],
    changed: Arc<Notify>,
}

// === impl Monitors ===

impl Monitors {
    /// Notifies `changed` after each new result.
    pub(crate) fn new(prober: ProbeClient, changed: Arc<Notify>) -> Self {
        let slots = || [PROMPT_SLOTS, SLOW_SLOTS].map(Semaphore::new);
        let runner = Runner {
            prober,
            probe_slots: slots(),
            script_slots: slots(),
            changed,
        };
        Self {
            running: HashMap::new(),
            tasks: JoinSet::new(),
            runner: Arc::new(runner),
        }
    }

    /// Starts and stops checks. Unchanged ones keep their results and their schedules.
    pub(crate) fn follow(&mut self, catalog: &Catalog) {
        let services = catalog.services.values();
        let checks = services.flat_map(|service| service.active_checks());
        let wanted: HashSet<_> = checks.filter(|it| !matches!(it.kind, CheckKind::Missing(_))).collect();
        for (_, (task, _)) in self.running.extract_if(|check, _| !wanted.contains(check)) {
            task.abort();
        }
        while self.tasks.try_join_next().is_some() {}
        let mut start = Instant::now();
        for check in wanted {
            self.running.entry(Arc::clone(check)).or_insert_with(|| {
                let (sender, result) = watch::channel(None);
                let monitor = Arc::clone(&self.runner).monitor(Arc::clone(check), start, sender);
                start += START_SPACING;
                (self.tasks.spawn(monitor), result)
            });
        }
    }

    /// The result to report. Absent until the check has reached one of its thresholds.
    pub(crate) fn result(&self, check: &HostCheck) -> Option<CheckResult> {
        if let CheckKind::Missing(reason) = &check.kind {
            return Some((Verdict::Critical, CheckOutput::from_lossy(reason)));
        }
        self.running.get(check)?.1.borrow().clone()
    }
}

// === impl Runner ===

impl Runner {
    async fn monitor(
        self: Arc<Self>,
        check: Arc<HostCheck>,
        start: Instant,
        result: watch::Sender<Option<CheckResult>>,
    ) {
        let interval = check.pace.interval();
        // The first pause differs between checks, which spreads them over the interval.
        let share = u8::try_from(xxh3_64(format!("{check:?}").as_bytes()) % 128).unwrap_or_default();
        let mut pause = interval / 2 + interval * u32::from(share) / 128;
        let mut streak = Streak::default();
        let mut is_slow = false;
        let mut published = start;
        sleep_until(start).await;
        loop {
            let ((verdict, output), took) = self.run(&check, is_slow).await;
            is_slow = took >= SLOW_AFTER.min(check.timeout);
            let is_new = result.borrow().as_ref().is_none_or(|(old_verdict, old_output)| {
                // The cluster keeps the first output of the other verdicts.
                let has_new_reason = verdict == Verdict::Critical && *old_output != output;
                *old_verdict != verdict || (has_new_reason && published.elapsed() >= OUTPUT_INTERVAL)
            });
            if streak.add(verdict, check.pace).is_some() && is_new {
                result.send_replace(Some((verdict, output)));
                published = Instant::now();
                self.changed.notify_one();
            }
            // After a slow run, the whole pause follows, so that a hanging script does not run all the time.
            sleep(if is_slow { pause } else { pause.saturating_sub(took) }).await;
            pause = interval;
        }
    }

    /// Also returns the duration of the run, without the wait for a slot.
    async fn run(&self, check: &HostCheck, is_slow: bool) -> (CheckResult, Duration) {
        let is_script = matches!(check.kind, CheckKind::Script(..));
        let slots = if is_script {
            &self.script_slots
        } else {
            &self.probe_slots
        };
        let _slot = slots[usize::from(is_slow)].acquire().await;
        let started = Instant::now();
        let mut result = match &check.kind {
            CheckKind::Probe(target) => {
                let (probe, options, endpoint) = &**target;
                let result = self
                    .prober
                    .probe_endpoint(probe, options, endpoint, check.timeout)
                    .await;
                (result.verdict, result.output)
            }
            CheckKind::Script(program, arguments) => Box::pin(script::run(program, arguments, check.timeout)).await,
            CheckKind::Ttl(..) | CheckKind::Missing(_) => (Verdict::Critical, CheckOutput::default()),
        };
        if check.warning_is_critical && result.0 == Verdict::Warning {
            result.0 = Verdict::Critical;
        }
        (result, started.elapsed())
    }
}
