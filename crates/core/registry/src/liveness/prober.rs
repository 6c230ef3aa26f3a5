//! Connects the prober of this member to the cluster.
//!
//! The leader maintains the assignment, which is the set of members that run checks. Each member derives its target
//! list from the state, runs its probes in `quorate-prober`, and reports changed results through the log.
//!
//! Rendezvous hashing assigns each check, so a member that leaves moves only its own checks. A report names the
//! revision of the assignment, the member and the generation of the instance, and has no effect if one of them is
//! outdated. So neither a previous prober nor a restart of the instance causes a race.

mod assignment;
mod confirmation;
mod flap_damping;
mod moved_checks;
mod report_queue;
mod target_feed;

use std::sync::Arc;

use quorate_consensus::Consensus;
use quorate_model::Clock;
use quorate_prober::{ProbeClient, ProbeConfig};
use tokio::sync::watch;

use crate::{TaskPolicy, Tasks, catalog::pick_state::PickState, read::Reader};

pub(crate) use confirmation::Confirmations;
use moved_checks::MovedChecks;

/// The dependencies of the prober tasks.
pub(crate) struct Parts {
    pub(crate) consensus: Consensus,
    pub(crate) reader: Reader<Consensus>,
    pub(crate) probing: ProbeConfig,
    pub(crate) clock: Arc<dyn Clock>,
    /// The seed of the random numbers that spread the probes.
    pub(crate) seed: u64,
}

/// Starts the tasks that run this member's share of the checks.
pub(crate) fn start(parts: Parts, tasks: &Tasks) -> Arc<Confirmations> {
    let Parts {
        consensus,
        reader,
        probing,
        clock,
        seed,
    } = parts;
    let own = consensus.identity().member_id;
    let (list_sender, lists) = watch::channel(Arc::default());
    let reports = report_queue::start(own, consensus.clone(), reader, Arc::clone(&clock), tasks);
    let moved = Arc::new(MovedChecks::new(Arc::clone(&clock)));
    let announcing = Arc::clone(&moved).announce(consensus.clone());
    tasks.spawn("moved-checks", TaskPolicy::Essential, announcing);
    let client = ProbeClient::new(probing.clone(), Arc::clone(&clock));
    let confirmations = Arc::new(Confirmations::new(consensus.clone(), client, moved, tasks.clone()));
    let peers = Arc::clone(&confirmations);
    let random = PickState::new(seed);
    let random_delay = Box::new(move |max| random.within(max));
    tasks.spawn(
        "prober",
        TaskPolicy::Essential,
        quorate_prober::run(lists, reports, peers, probing, Arc::clone(&clock), random_delay),
    );
    tasks.spawn(
        "check-targets",
        TaskPolicy::Essential,
        target_feed::run(own, consensus.clone(), list_sender),
    );
    assignment::start(own, consensus, clock, tasks);
    confirmations
}
