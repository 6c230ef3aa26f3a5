//! The report queue: proposes changed check results to the cluster, many in one log entry.

use std::{sync::Arc, time::Duration};

use quorate_model::{Clock, MemberId, Revision};
use quorate_prober::{CheckTransition, ProberHost};
use quorate_state::{CheckReport, Command};
use tokio::{sync::mpsc, time::sleep};

use crate::{
    Error, TaskPolicy, Tasks,
    consensus_api::ConsensusApi,
    deadline::Deadline,
    read::Reader,
    route::{Retry, Route},
};

/// Reports that wait for an entry: enough for some seconds in which many targets fail at once. One that does not fit is
/// repeated after the next probe of its target.
const QUEUED_MAX: usize = 4_096;

/// How long reports are collected before they are proposed together.
const BATCH_DELAY: Duration = Duration::from_millis(20);

/// The most reports of one entry, and their bytes: a larger entry would delay those behind it.
const ITEMS_MAX: usize = 256;
const BYTES_MAX: usize = 16 << 10;

/// The length of an encoded report without its texts, at most.
const REPORT_LEN: usize = 48;

/// How long an entry may take. Reports that are not committed by then are repeated if they still apply.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How old the last confirmation of the leader may be while probe results count.
const CONFIRMATION_AGE_MAX: Duration = Duration::from_secs(1);

/// Receives the reports of the prober.
pub(super) struct ReportQueue<Q> {
    reader: Reader<Q>,
    transitions: mpsc::Sender<CheckTransition>,
}

/// Proposes the reports from the queue.
struct ReportBatcher<Q> {
    own: MemberId,
    reader: Reader<Q>,
    route: Route<Q>,
    clock: Arc<dyn Clock>,
    transitions: mpsc::Receiver<CheckTransition>,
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
    let (sender, transitions) = mpsc::channel(QUEUED_MAX);
    let batcher = ReportBatcher {
        own,
        reader: reader.clone(),
        route: Route::new(consensus),
        clock,
        transitions,
        next: None,
    };
    tasks.spawn("check-reports", TaskPolicy::Essential, batcher.run());
    ReportQueue {
        reader,
        transitions: sender,
    }
}

// === impl ReportQueue ===

impl<Q: ConsensusApi> ProberHost for ReportQueue<Q> {
    fn is_leader_confirmed(&self) -> bool {
        let staleness = self.reader.current_view().staleness;
        staleness.is_some_and(|staleness| staleness <= CONFIRMATION_AGE_MAX)
    }

    fn report(&self, transition: CheckTransition) {
        if self.transitions.try_send(transition).is_err() {
            tracing::debug!("report queue is full: the check result is reported again after the next probe");
        }
    }
}

// === impl ReportBatcher ===

impl<Q: ConsensusApi> ReportBatcher<Q> {
    async fn run(mut self) {
        loop {
            let first = match self.next.take() {
                Some(transition) => Some(transition),
                None => self.transitions.recv().await,
            };
            let Some(first) = first else {
                // The prober has stopped because the node is shutting down.
                return std::future::pending().await;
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

    /// Collects the reports of one entry: all of the same assignment, up to the limits.
    fn next_batch(&mut self, first: CheckTransition) -> Vec<CheckTransition> {
        let mut len = report_len(&first);
        let mut transitions = vec![first];
        while transitions.len() < ITEMS_MAX
            && let Ok(transition) = self.transitions.try_recv()
        {
            len += report_len(&transition);
            if len > BYTES_MAX || transition.assignment != transitions[0].assignment {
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
