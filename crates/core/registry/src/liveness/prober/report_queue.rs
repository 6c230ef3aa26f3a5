//! The report queue: proposes changed check results to the cluster, many in one log entry.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{Clock, MemberId, Revision};
use quorate_prober::{CheckTransition, ProberHost, Team};
use quorate_state::{CheckReport, Command};
use tokio::{sync::Notify, time::sleep};

use super::flap_damping::FlapDamping;
use crate::{
    Error, TaskPolicy, Tasks,
    consensus_api::ConsensusApi,
    deadline::Deadline,
    read::Reader,
    route::{Retry, Route},
};

/// Reports of one team that wait for an entry: enough for seconds in which many targets fail at once. All teams have
/// less than twice as many. One that does not fit is repeated after the next probe of its target.
const QUEUED_MAX: usize = 4_096;

/// How long reports are collected before they are proposed together.
const BATCH_DELAY: Duration = Duration::from_millis(20);

/// The most reports of one entry, and their bytes: a larger entry would delay those behind it.
const ITEMS_MAX: usize = 256;
const BYTES_MAX: usize = 16 << 10;

/// The instances on the nodes of one entry, which delays all later entries. No other node joins a larger node.
const ON_NODES_MAX: usize = 16_384;

/// The length of an encoded report without its texts, at most.
const REPORT_LEN: usize = 48;

/// How long an entry may take. Reports that are not committed by then are repeated if they still apply.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How old the last confirmation of the leader may be while probe results count.
const CONFIRMATION_AGE_MAX: Duration = Duration::from_secs(1);

/// Receives the reports of the prober.
pub(super) struct ReportQueue<Q> {
    reader: Reader<Q>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    queued: Mutex<Queued>,
    added: Notify,
}

/// Reports in rounds, each of which has at most one report of a team.
#[derive(Default)]
struct Queued {
    /// By assignment, round and team.
    reports: BTreeMap<(Revision, usize, Team), CheckTransition>,
    /// The round after that of the last report of each team.
    ends: BTreeMap<Team, usize>,
    round: usize,
}

/// Proposes the reports from the queue.
struct ReportBatcher<Q> {
    own: MemberId,
    reader: Reader<Q>,
    route: Route<Q>,
    clock: Arc<dyn Clock>,
    shared: Arc<Shared>,
    damping: FlapDamping,
    /// The report that did not fit into the last entry.
    next: Option<CheckTransition>,
}

/// Creates the queue and starts the task that proposes its reports.
pub(super) fn start<Q: ConsensusApi>(
    own: MemberId,
    consensus: Q,
    reader: Reader<Q>,
    clock: Arc<dyn Clock>,
    tasks: &Tasks,
) -> ReportQueue<Q> {
    let shared = Arc::<Shared>::default();
    let batcher = ReportBatcher {
        own,
        reader: reader.clone(),
        route: Route::new(consensus),
        clock,
        shared: Arc::clone(&shared),
        damping: FlapDamping::default(),
        next: None,
    };
    tasks.spawn("check-reports", TaskPolicy::Essential, batcher.run());
    ReportQueue { reader, shared }
}

// === impl Shared ===

impl Shared {
    /// Returns false if the team has too many reports.
    fn push(&self, transition: CheckTransition) -> bool {
        let queued = &mut *self.queued();
        let end = queued.ends.entry(transition.team).or_default();
        let round = queued.round.max(*end);
        let fits = (round - queued.round) + queued.reports.len() < 2 * QUEUED_MAX;
        if fits {
            *end = round + 1;
            queued
                .reports
                .insert((transition.assignment, round, transition.team), transition);
            self.added.notify_one();
        }
        fits
    }

    fn pop(&self) -> Option<CheckTransition> {
        let mut queued = self.queued();
        let ((_, round, _), transition) = queued.reports.pop_first()?;
        queued.round = queued.round.max(round);
        if queued.reports.is_empty() {
            *queued = Queued::default();
        }
        Some(transition)
    }

    fn queued(&self) -> MutexGuard<'_, Queued> {
        self.queued.lock()
    }
}

// === impl ReportQueue ===

impl<Q: ConsensusApi> ProberHost for ReportQueue<Q> {
    fn is_leader_confirmed(&self) -> bool {
        let staleness = self.reader.current_view().staleness;
        staleness.is_some_and(|staleness| staleness <= CONFIRMATION_AGE_MAX)
    }

    fn report(&self, transition: CheckTransition) {
        if !self.shared.push(transition) {
            tracing::debug!("report queue is full: the check result is reported again after the next probe");
        }
    }
}

// === impl ReportBatcher ===

impl<Q: ConsensusApi> ReportBatcher<Q> {
    async fn run(mut self) {
        loop {
            let Some(first) = self.next.take().or_else(|| self.pop()) else {
                self.shared.added.notified().await;
                continue;
            };
            sleep(BATCH_DELAY).await;
            let transitions = self.next_batch(first);
            let count = transitions.len();
            if let Err(error) = self.propose(transitions).await {
                tracing::debug!(
                    %error,
                    count,
                    "cannot report check results: they are reported again if they still apply"
                );
            }
        }
    }

    /// The next report that is not withheld.
    fn pop(&mut self) -> Option<CheckTransition> {
        let state = self.reader.current_view().state;
        let now = self.clock.now();
        std::iter::from_fn(|| self.shared.pop()).find(|it| self.damping.admits(it, &state, now))
    }

    /// Collects the reports of one entry: all of the same assignment, up to the limits.
    fn next_batch(&mut self, first: CheckTransition) -> Vec<CheckTransition> {
        let state = self.reader.current_view().state;
        let count_on_node = |it: &CheckTransition| state.instances_on_node(&it.key).take(ON_NODES_MAX).count();
        let mut len = report_len(&first);
        let mut on_nodes = count_on_node(&first);
        let mut transitions = vec![first];
        while transitions.len() < ITEMS_MAX
            && let Some(transition) = self.pop()
        {
            len += report_len(&transition);
            on_nodes += count_on_node(&transition);
            if len > BYTES_MAX || on_nodes > ON_NODES_MAX || transition.assignment != transitions[0].assignment {
                self.next = Some(transition);
                break;
            }
            transitions.push(transition);
        }
        transitions
    }

    /// Proposes an entry with these reports.
    ///
    /// A quorum must first confirm the leader again, after all of the reports were created. So a member that was cut
    /// off without knowing it does not report its own network failure.
    async fn propose(&self, transitions: Vec<CheckTransition>) -> Result<(), Error> {
        let deadline = Deadline::after(Arc::clone(&self.clock), PROPOSE_TIMEOUT);
        self.reader.barrier(&deadline).await?;
        let command = Command::ReportChecks {
            probers: transitions
                .first()
                .map_or(Revision::ZERO, |transition| transition.assignment),
            reporter: self.own,
            items: transitions.into_iter().map(check_report).collect(),
        };
        let encoded = command.encode().map_err(|error| Error::Internal {
            problem: error.to_string(),
        })?;
        // A report that is applied twice has the same effect as one.
        self.route.propose(encoded, Retry::Idempotent, &deadline).await?;
        Ok(())
    }
}

fn report_len(transition: &CheckTransition) -> usize {
    let key = &transition.key;
    let texts = [key.namespace.as_str(), key.service.as_str(), key.id.as_str()];
    let own = [transition.check.as_str(), transition.output.as_str()];
    REPORT_LEN + texts.into_iter().chain(own).map(str::len).sum::<usize>()
}

fn check_report(transition: CheckTransition) -> CheckReport {
    CheckReport {
        key: transition.key,
        generation: transition.generation,
        check: transition.check,
        verdict: transition.verdict,
        output: transition.output,
    }
}

#[cfg(test)]
mod tests;
