//! The main loop: starts probes that are due, evaluates their results, and applies new target lists.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures::{
    StreamExt as _,
    future::BoxFuture,
    stream::{AbortHandle, Abortable, FuturesUnordered},
};
use quorate_model::{Clock, Health, Revision, Verdict};
use tokio::{sync::watch, time::sleep};

use crate::{
    CheckTransition, Peers, ProbeConfig, ProberHost, TargetList,
    confirm::{self, ReachedBy},
    probe::{Contact, ProbeClient, ProbeResult},
    removed::RemovedTargets,
    schedule::{Due, Schedule, Slot, TargetId},
    slots::{LastProbe, ProbeSlots, SlotClass},
    targets::{RunningProbe, Stage, TargetState, Targets},
};

/// The maximum number of concurrent probes, beside a small reserve. Each needs a file descriptor and the memory for one
/// response.
pub const PROBES_MAX: usize = 256;

/// The maximum number of concurrent retries, which test whether this member reaches the target of a moved check again.
/// Most of them time out, so they do not use the slots of probes, and leave half of the name lookups to those.
const RETRIES_MAX: usize = 16;

/// The longest time of a retry, so that checks with long timeouts do not occupy all retries.
const RETRY_TIME_MAX: Duration = Duration::from_secs(10);

/// The shortest interval between confirmations of a dead instance, which would otherwise triple the cost of its check.
const DEAD_CONFIRM_INTERVAL: Duration = Duration::from_secs(5);

/// The longest interval between probes while the health of a check is unknown: a client that has just registered waits
/// for its instance to pass.
const UNKNOWN_INTERVAL: Duration = Duration::from_secs(1);

/// How long a reported change may take to appear in the state before it is reported again.
const REPORT_RETRY_AFTER: Duration = Duration::from_secs(5);

/// Returns a random delay shorter than its argument. Injected, so that simulations are reproducible.
pub type RandomDelay = Box<dyn FnMut(Duration) -> Duration + Send>;

/// A finished probe: its target, its slot, and its result, which is absent if the probe was aborted.
type FinishedProbe = (TargetId, Slot, Option<(ProbeResult, ReachedBy)>);

struct Engine<H> {
    target_lists: watch::Receiver<Arc<TargetList>>,
    host: H,
    peers: Arc<dyn Peers>,
    client: ProbeClient,
    clock: Arc<dyn Clock>,
    random_delay: RandomDelay,
    assignment: Revision,
    targets: Targets,
    removed: RemovedTargets,
    schedule: Schedule,
    running: FuturesUnordered<BoxFuture<'static, FinishedProbe>>,
    /// Moved checks that wait for a retry, each at most once.
    waiting_retries: VecDeque<TargetId>,
    retries: FuturesUnordered<BoxFuture<'static, (TargetId, Contact)>>,
}

/// Probes the targets of the newest list and reports changed checks to `host`, until the sender of the lists is
/// dropped.
pub async fn run<H: ProberHost>(
    target_lists: watch::Receiver<Arc<TargetList>>,
    host: H,
    peers: Arc<dyn Peers>,
    config: ProbeConfig,
    clock: Arc<dyn Clock>,
    random_delay: RandomDelay,
) {
    let engine = Engine {
        target_lists,
        host,
        peers,
        client: ProbeClient::new(config, Arc::clone(&clock)),
        clock,
        random_delay,
        assignment: Revision::ZERO,
        targets: Targets::default(),
        removed: RemovedTargets::default(),
        schedule: Schedule::new(ProbeSlots::new(PROBES_MAX)),
        running: FuturesUnordered::new(),
        waiting_retries: VecDeque::new(),
        retries: FuturesUnordered::new(),
    };
    engine.run().await;
}

// === impl Engine ===

impl<H: ProberHost> Engine<H> {
    async fn run(mut self) {
        self.update_targets();
        loop {
            self.start_due_probes();
            self.start_retries();
            let wait = self
                .schedule
                .next_due_at()
                .map(|at| at.saturating_sub(self.clock.now()));
            tokio::select! {
                biased;
                changed = self.target_lists.changed() => match changed {
                    Ok(()) => self.update_targets(),
                    Err(_sender_dropped) => return,
                },
                Some(finished) = self.running.next() => self.finish_probe(finished),
                Some((id, contact)) = self.retries.next() => self.finish_retry(id, contact),
                () = sleep(wait.unwrap_or_default()), if wait.is_some() => {}
            }
        }
    }

    fn update_targets(&mut self) {
        let list = Arc::clone(&self.target_lists.borrow_and_update());
        let is_reassigned = std::mem::replace(&mut self.assignment, list.assignment) != list.assignment;
        let changes = self.targets.replace(&list);
        if !changes.removed.is_empty() {
            self.waiting_retries.retain(|id| self.targets.get_mut(*id).is_some());
        }
        let now = self.clock.now();
        for (id, mut target) in changes.removed {
            self.removed.record(&target, now);
            set_reached_by(&*self.peers, &mut target, ReachedBy::Own);
            let service = target.target().instance.key().service_key();
            match target.stage {
                Stage::Idle => {}
                Stage::Waiting(due) => self.schedule.remove(due, id, &service),
                // The aborted probe finishes at once, which releases its slot.
                Stage::Running(probe) => probe.abort.abort(),
            }
        }
        if is_reassigned {
            // The checks may pass on other members before they return.
            self.removed = RemovedTargets::default();
        }
        for id in changes.redefined {
            self.apply_definition(id, now);
        }
        for id in changes.added {
            self.schedule_first_probe(id, now);
        }
    }

    fn schedule_first_probe(&mut self, id: TargetId, now: Duration) {
        let Some(target) = self.targets.get_mut(id) else {
            return;
        };
        let check = target.target();
        let may_be_removed = check.combined_health() == Health::Unknown && check.options().remove_after.is_some();
        if may_be_removed || check.is_initial_result_withheld() {
            target.allow_start(now);
        }
        defer_failure(target, &mut self.random_delay, now);
        let wait = self.removed.resume(target, now);
        // A hanging instance also fails if each of its registrations is shorter than the timeout.
        if target.unanswered >= Some(target.target().timeout()) {
            target.unanswered = Some(Duration::ZERO);
            let result = ProbeResult::timeout(target.target().timeout());
            if let Some(transition) = transition(target, result, self.assignment, now) {
                self.host.report(transition);
            }
        }
        let interval = probe_interval(target, now);
        // Targets that were added together are spread over the interval.
        let at = now
            + wait
                .filter(|wait| *wait <= interval)
                .unwrap_or_else(|| (self.random_delay)(interval));
        target.is_spread = target.target().current_health() != Health::Unknown;
        schedule_probe(&mut self.schedule, id, target, at);
    }

    /// Makes a new definition apply soon. Repeated definitions delay a result by one timeout at most.
    fn apply_definition(&mut self, id: TargetId, now: Duration) {
        let Some(target) = self.targets.get_mut(id) else {
            return;
        };
        target.allow_start(now);
        defer_failure(target, &mut self.random_delay, now);
        let interval = probe_interval(target, now);
        let timeout = target.target().timeout();
        let at = match &target.stage {
            Stage::Waiting(due) if due.at > now + interval => {
                self.schedule
                    .remove(*due, id, &target.target().instance.key().service_key());
                now + (self.random_delay)(interval)
            }
            // The probe may wait for the previous process of the instance.
            Stage::Running(probe) if !target.was_interrupted || probe.times_out_at > now + timeout => {
                probe.abort.abort();
                target.was_interrupted = true;
                now
            }
            Stage::Idle | Stage::Waiting(_) | Stage::Running(_) => return,
        };
        schedule_probe(&mut self.schedule, id, target, at);
    }

    fn start_due_probes(&mut self) {
        let now = self.clock.now();
        while let Some((due, id, slot)) = self.schedule.start_next(now) {
            let Some(target) = self.targets.get_mut(id) else {
                // Unreachable, because removed targets leave the schedule. The slot is released anyway.
                self.schedule.release_slot(&slot);
                continue;
            };
            let (abort, registration) = AbortHandle::new_pair();
            target.stage = Stage::Running(RunningProbe {
                due,
                started_at: now,
                times_out_at: now + target.target().timeout(),
                reached_by: target.reached_by,
                leader_confirmed: self.host.is_leader_confirmed(),
                abort,
            });
            let (client, (service, index)) = (self.client.clone(), target.shared_target());
            let last = target.reached_by;
            let is_dead = last == ReachedBy::NoMember && target.target().current_health() == Health::Critical;
            let peers = (!is_dead || now >= target.confirm_from).then(|| Arc::clone(&self.peers));
            if peers.is_some() {
                target.confirm_from = now + DEAD_CONFIRM_INTERVAL;
            }
            let probe = async move { confirm::probe(&client, peers.as_deref(), &service[index], last).await };
            let probe = Abortable::new(probe, registration);
            let finished = async move { (id, slot, probe.await.ok()) };
            self.running.push(Box::pin(finished));
        }
    }

    fn start_retries(&mut self) {
        while self.retries.len() < RETRIES_MAX
            && let Some(id) = self.waiting_retries.pop_front()
        {
            if let Some(target) = self.targets.get_mut(id) {
                let (client, (service, index)) = (self.client.clone(), target.shared_target());
                let retry = async move {
                    let result = tokio::time::timeout(RETRY_TIME_MAX, client.probe(&service[index])).await;
                    (id, result.map_or(Contact::NoResponse, |result| result.contact))
                };
                self.retries.push(Box::pin(retry));
            }
        }
    }

    fn finish_retry(&mut self, id: TargetId, contact: Contact) {
        if let Some(target) = self.targets.get_mut(id) {
            target.is_retrying = false;
            if contact != Contact::NoResponse {
                set_reached_by(&*self.peers, target, ReachedBy::Own);
            }
        }
    }

    fn finish_probe(&mut self, (id, slot, result): FinishedProbe) {
        self.schedule.release_slot(&slot);
        // A target that was removed in the meantime is no longer found.
        let (Some(target), Some((result, reached_by))) = (self.targets.get_mut(id), result) else {
            return;
        };
        let Stage::Running(probe) = std::mem::replace(&mut target.stage, Stage::Idle) else {
            return;
        };
        target.was_interrupted = false;
        target.unanswered = target.unanswered.map(|_| Duration::ZERO);
        let pace = target.target().check().pace;
        let result = target.outages.judge(pace, result, probe.reached_by, reached_by);
        if result.verdict != Verdict::Critical {
            self.removed.forget_request(target.target());
        }
        // A retry that has succeeded during the probe is more recent.
        if target.reached_by == probe.reached_by {
            set_reached_by(&*self.peers, target, reached_by);
        }
        if matches!(target.reached_by, ReachedBy::Substitute(_)) && !target.is_retrying {
            target.is_retrying = true;
            self.waiting_retries.push_back(id);
        }
        let now = self.clock.now();
        target.last = Some(LastProbe {
            duration: now.saturating_sub(probe.started_at),
            timed_out: result.timed_out,
        });
        if probe.leader_confirmed && self.host.is_leader_confirmed() {
            if let Some(transition) = transition(target, result, self.assignment, now) {
                tracing::debug!(
                    instance = %transition.key,
                    check = %transition.check,
                    verdict = ?transition.verdict,
                    "check result changed"
                );
                self.host.report(transition);
            }
        } else {
            target.streak.reset();
        }
        let at = if target.is_spread || target.target().current_health() == Health::Unknown {
            // Counted from the due time, not from the end of the probe, but never in the past.
            (probe.due.at + probe_interval(target, now)).max(now)
        } else {
            target.is_spread = true;
            now + (self.random_delay)(probe_interval(target, now))
        };
        schedule_probe(&mut self.schedule, id, target, at);
    }
}

/// Records the member that has reached a target. A move is published only with its second response: a single one may be
/// due to a lost packet, or to an instance that has just started.
fn set_reached_by(peers: &dyn Peers, target: &mut TargetState, reached_by: ReachedBy) {
    if let ReachedBy::Substitute(_) = std::mem::replace(&mut target.reached_by, reached_by) {
        let substitute = match reached_by {
            ReachedBy::Substitute(member) => Some(member),
            ReachedBy::Own | ReachedBy::NoMember => None,
        };
        peers.set_substitute(target.target(), substitute);
    }
}

/// Lets a probe whose initial result is withheld fail when it would have failed with that result. Nomad restarts a
/// starting task if its check fails sooner, and accepts a broken deployment if its check fails later.
fn defer_failure(state: &mut TargetState, random_delay: &mut RandomDelay, now: Duration) {
    if state.target().is_initial_result_withheld() {
        let pace = state.target().check().pace;
        let last_failure = random_delay(pace.interval()) + pace.interval() * (u32::from(pace.fall()) - 1);
        state.failure_deferred_until = now + last_failure.saturating_sub(UNKNOWN_INTERVAL);
    }
}

/// The time between two probes of a target. It is at most [`UNKNOWN_INTERVAL`] while the health is unknown, or while a
/// starting instance fails, so that an instance that starts slowly passes soon after it is ready.
fn probe_interval(state: &TargetState, now: Duration) -> Duration {
    let pace = state.target().check().pace;
    let health = state.target().current_health();
    // A restarted instance has to pass soon after its start. And its generation has no votes: those of several members
    // have to meet before the next generation.
    let has_failed = health == Health::Critical || state.streak.has_failed(pace);
    if health == Health::Unknown || has_failed && state.is_starting(now) {
        pace.interval().min(UNKNOWN_INTERVAL)
    } else {
        pace.interval()
    }
}

fn schedule_probe(schedule: &mut Schedule, id: TargetId, target: &mut TargetState, at: Duration) {
    let class = SlotClass::of(target.last, target.target().timeout());
    let due = Due {
        at,
        class,
        team: target.target().team,
    };
    target.stage = Stage::Waiting(due);
    schedule.add(due, id, target.target().instance.key().service_key());
}

/// Adds a probe result to the target, and returns the change to report, if there is one.
fn transition(
    state: &mut TargetState,
    result: ProbeResult,
    assignment: Revision,
    now: Duration,
) -> Option<CheckTransition> {
    // For a critical check, a warning is a recovery.
    let warns = result.verdict == Verdict::Warning && state.target().current_health() != Health::Critical;
    if result.verdict == Verdict::Critical || warns {
        state.passes_since = now;
    }
    let verdict = state.streak.add(result.verdict, state.target().check().pace)?;
    if verdict == Verdict::Critical && state.is_failure_deferred(now) {
        return None;
    }
    let target = state.target();
    if target.current_health() == verdict.into() || is_report_pending(state.reported, verdict, now) {
        return None;
    }
    let transition = CheckTransition {
        key: target.instance.key().clone(),
        generation: target.instance.generation(),
        check: target.check().name.clone(),
        assignment,
        verdict,
        output: result.output,
        passes_for: now.saturating_sub(state.passes_since),
        team: target.team,
    };
    state.reported = Some((verdict, now));
    Some(transition)
}

/// Returns whether the same verdict was reported recently and may not have reached the state yet.
fn is_report_pending(reported: Option<(Verdict, Duration)>, verdict: Verdict, now: Duration) -> bool {
    reported.is_some_and(|(last, at)| last == verdict && now.saturating_sub(at) < REPORT_RETRY_AFTER)
}
