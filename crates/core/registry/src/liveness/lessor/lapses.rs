//! Lets leases lapse that were not renewed in time, while this member leads and has all acknowledged renewals.
//!
//! No lease lapses while requests of a majority do not arrive at this member, and for [`GRACE`] afterwards.
//! After a sick leader has handed over, none lapses for 5 s, in which clients move to another member.
//! The 3 s in the bound of guarantee G4 cover one period without a leader. Several such periods add up.

use std::time::Duration;

use quorate_consensus::ProposeError;
use quorate_model::{FeatureLevel, Leadership, LeaseId, Revision, limits};
use quorate_state::{Command, Outcome};
use tokio::time::{Instant, sleep};

use super::{Lessor, Shared, lease_clock::TICK, promotion::GRACE};

/// The changes of the lapses that are proposed at the same time. A lease that becomes due meanwhile waits for them.
const PENDING_CHANGES_MAX: usize = 16_384;

/// How long a quorum has to confirm this leader, and how long an entry may take.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// Lets due leases lapse while renewals can arrive. Never returns.
pub(super) async fn run(lessor: &Lessor, leadership: Leadership) {
    let shared = &lessor.shared;
    let mut armed_from = Instant::now();
    loop {
        sleep(TICK).await;
        if !shared.consensus.monitoring().is_reached_by_majority() {
            armed_from = Instant::now() + GRACE;
        }
        let is_armed = Instant::now() >= armed_from;
        shared.is_armed.send_replace(is_armed);
        while is_armed && shared.table().has_due() {
            if !lapse_due_leases(lessor, leadership).await {
                break;
            }
        }
    }
}

/// Proposes the lapse of due leases, if they are still due once a quorum has confirmed this leader. Returns whether
/// there may be more.
async fn lapse_due_leases(lessor: &Lessor, leadership: Leadership) -> bool {
    let shared = &lessor.shared;
    // Renewals that were received so far must be stored before anything lapses.
    lessor.batcher.flush().await;
    let until = Instant::now() + CONFIRM_TIMEOUT;
    if let Err(error) = shared.confirm_leadership(until).await {
        tracing::debug!(%error, "no lease lapses while no quorum confirms this leader");
        return false;
    }
    shared.sync_leases().await;
    let due = {
        let view = shared.consensus.view();
        let now = shared.clock.now();
        shared.table().take_due(&view, now, PENDING_CHANGES_MAX)
    };
    let knows_restores = shared.consensus.view().feature_level() >= FeatureLevel::LAST_RESORT;
    let (restored, others): (Vec<_>, Vec<_>) = {
        let table = shared.table();
        due.iter().partition(|id| knows_restores && table.is_from_backup(**id))
    };
    let by = leadership;
    shared
        .propose_lapses(&restored, |leases| Command::LapseRestoredLeases { by, leases })
        .await;
    shared
        .propose_lapses(&others, |leases| Command::LapseLeases { by, leases })
        .await;
    shared.settle_lapses(&due).await;
    !due.is_empty()
}

/// Packs leases into entries, in their order. Each entry is limited in its number of leases and of attached instances.
pub(super) fn pack_entries(
    leases: impl Iterator<Item = (LeaseId, Revision)>,
    instance_count: impl Fn(LeaseId) -> usize,
) -> Vec<Vec<(LeaseId, Revision)>> {
    let mut entries: Vec<Vec<(LeaseId, Revision)>> = Vec::new();
    let mut events = 0;
    for (id, revision) in leases {
        let count = instance_count(id);
        let fits = entries.last().filter(|entry| {
            entry.len() < limits::EVENTS_PER_ENTRY_MAX && events + count <= limits::EVENTS_PER_ENTRY_MAX
        });
        if fits.is_none() {
            entries.push(Vec::new());
            events = 0;
        }
        events += count;
        if let Some(entry) = entries.last_mut() {
            entry.push((id, revision));
        }
    }
    entries
}

impl Shared {
    /// Proposes lapses, and waits until the outcome of all of them is known and applied.
    async fn propose_lapses(&self, leases: &[LeaseId], to_command: impl Fn(Vec<(LeaseId, Revision)>) -> Command) {
        let view = self.consensus.view();
        let live = |id: &LeaseId| {
            let record = view.lease(*id).filter(|record| record.lapsed().is_none())?;
            Some((*id, record.changed_at()))
        };
        let instance_count = |id: LeaseId| view.lease(id).map_or(0, |it| it.instance_count() + it.key_count());
        for leases in pack_entries(leases.iter().filter_map(live), instance_count) {
            let count = leases.len();
            let command = to_command(leases);
            let Ok(encoded) = command.encode() else {
                continue;
            };
            let own = self.consensus.identity().member_id;
            match self.consensus.propose(own, encoded, CONFIRM_TIMEOUT).await {
                Ok(applied) => log_lapsed(count, &applied.outcome),
                Err(ProposeError::OutcomeUnknown(problem)) => {
                    tracing::debug!(problem, "the outcome of lapses is not known yet");
                    self.wait_for_log_end().await;
                    return;
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot let leases lapse yet");
                    return;
                }
            }
        }
    }

    /// Waits until every entry that this leader has accepted so far is applied. The read index is requested first: raft
    /// accepts entries in order, so that they are in its log by then.
    async fn wait_for_log_end(&self) {
        while self.confirm_leadership(Instant::now() + CONFIRM_TIMEOUT).await.is_err() {
            sleep(TICK).await;
        }
        let last = self.consensus.status().last_log;
        // An error means that the node is shutting down.
        let _applied = self.consensus.wait_applied(last).await;
    }

    /// Records that the outcome of lapses is known, and notifies renewals that wait for it.
    async fn settle_lapses(&self, leases: &[LeaseId]) {
        self.sync_leases().await;
        let now = self.clock.now();
        self.table().settle(leases, now);
        self.settled_lapses.send_modify(|count| *count += 1);
    }
}

fn log_lapsed(count: usize, outcome: &Outcome) {
    if let Outcome::LeasesLapsed { count: lapsed } = outcome {
        tracing::info!(lapsed, proposed = count, "leases have lapsed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_limited_in_leases_and_attached_instances() {
        let leases = (1..=10).map(|id| (LeaseId::new(id), Revision::new(id)));
        let entries = pack_entries(leases.clone(), |_| 256);
        assert_eq!(entries.iter().map(Vec::len).collect::<Vec<_>>(), [4, 4, 2]);
        let many = (1..=3_000).map(|id| (LeaseId::new(id), Revision::new(id)));
        let entries = pack_entries(many, |_| 0);
        assert_eq!(entries.iter().map(Vec::len).collect::<Vec<_>>(), [1_024, 1_024, 952]);
        assert_eq!(pack_entries(std::iter::empty(), |_| 0).len(), 0);
    }
}
