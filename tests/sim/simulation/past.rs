//! Compares the timeline of each member with the recorded reads.

use std::{cell::RefCell, rc::Rc, time::Duration};

use futures::future::{join_all, try_join_all};
use quorate_client::Client;
use quorate_tests::checker::{PastRead, Violation};
use tokio::time::sleep;

use super::{PHASE_TIMEOUT, Simulation};
use crate::network::client_address;

/// The most reads for one member, spread over the run. Each member gets other ones.
const SAMPLE_LEN: usize = 32;

/// The reads that each member has to answer after a storm.
const COMPARED_MIN: u64 = 10;

const CONCURRENT_REQUESTS: usize = 4;

/// How long a member may fetch missing events before its gaps count.
const FILL_SECONDS: u32 = 10;

/// The numbers of requests by their result.
#[derive(Debug, Default)]
pub(super) struct PastCounts {
    pub(super) compared: u64,
    pub(super) gaps: u64,
    /// The hosts that have deleted old events for a full disk. Their answers are compared too, but may be few.
    pub(super) shortened: Vec<usize>,
}

impl Simulation<'_> {
    pub(super) fn compare_timelines(&mut self) -> Result<(), String> {
        let (reads, hosts) = (PastRead::all(&self.recorder.record()), self.live_hosts());
        let step = reads.len().div_ceil(SAMPLE_LEN).max(1);
        let mut comparisons = Vec::new();
        for host in &hosts {
            let builder = self.client_builder(8_000 + *host as u64, Self::direct_connector());
            let builder = builder
                .endpoints([client_address(&self.hosts[*host].name)])
                .discover(false);
            let sample = reads.iter().skip(host % step).step_by(step).cloned().collect();
            comparisons.push(compare(builder.build().expect("the client has an endpoint"), sample));
        }
        let results = Rc::new(RefCell::new(Vec::new()));
        let shared = Rc::clone(&results);
        self.sim.client("timeline-reader", async move {
            let finished = join_all(comparisons).await;
            *shared.borrow_mut() = finished;
            Ok(())
        });
        self.step_until(PHASE_TIMEOUT, "the timelines are compared", |_| {
            !results.borrow().is_empty()
        })?;
        for (host, result) in hosts.into_iter().zip(results.take()) {
            let name = &self.hosts[host].name;
            let PastCounts { compared, gaps, .. } = result.map_err(|violation| format!("past: {name}: {violation}"))?;
            if compared < COMPARED_MIN && !self.plan.faults.is_empty() && !self.past.shortened.contains(&host) {
                self.problems.push(format!(
                    "past: {name} answered {compared} reads instead of at least {COMPARED_MIN}, with {gaps} gaps"
                ));
            }
            self.past.compared += compared;
            self.past.gaps += gaps;
        }
        Ok(())
    }
}

async fn compare(member: Client, reads: Vec<PastRead>) -> Result<PastCounts, Violation> {
    if let Some(oldest) = reads.first() {
        for _ in 0..FILL_SECONDS {
            if Box::pin(oldest.compare(&member)).await? {
                break;
            }
            sleep(Duration::from_secs(1)).await;
        }
    }
    let mut counts = PastCounts::default();
    for concurrent in reads.chunks(CONCURRENT_REQUESTS) {
        for is_compared in try_join_all(concurrent.iter().map(|read| read.compare(&member))).await? {
            counts.compared += u64::from(is_compared);
            counts.gaps += u64::from(!is_compared);
        }
    }
    Ok(counts)
}
