//! The steps of a new leader before it lets leases lapse: it queries the renewals that a majority has stored.
//!
//! A table is *complete* from when a leader with all renewals has sent it everything until its process ends. It names
//! the last membership for which that was confirmed, so that a change of the voters cannot hide a renewal.
//!
//! Without a majority of complete tables, every lease gets a full TTL, which the status counts as `resets`.
//! Registrations also get a grace as long as the outage, up to 150 s, because gRPC backs off for up to 120 s with a
//! jitter of 20 %. Locks and restored clusters get none.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_consensus::VoterSets;
use quorate_model::{Leadership, MemberId};
use quorate_peers::PeerClient;
use quorate_peers::RenewalSnapshot;
use tokio::time::{Instant, sleep};

use super::{LEASES_PER_CHUNK, Shared, table::ReportSource};

/// The delay after a successful query, in which renewals that are on their way arrive.
pub(super) const GRACE: Duration = Duration::from_secs(1);

/// How long voters have to respond before the TTL of every lease restarts: a member that restarts is back by then.
const QUERY_TIMEOUT: Duration = Duration::from_secs(4);

/// How long one member has to send its table.
const PULL_TIMEOUT: Duration = Duration::from_secs(2);

/// The delay between two requests to a member that does not respond.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The maximum number of leases in one part of a table. Such a message has about 100 KiB.
pub(super) const LEASES_PER_PART: usize = 16_384;

/// Merges the renewals that a majority has stored. If no majority has all of them, restarts the TTL of every lease.
/// Then waits for [`GRACE`].
pub(super) async fn run(shared: &Shared, leadership: Leadership) {
    let voter_sets = shared.consensus.voter_sets();
    let has_all_renewals = shared.merge_from_majority(leadership, &voter_sets).await;
    if has_all_renewals {
        tracing::info!(tenure = %leadership, "this member has all renewals that earlier leaders acknowledged");
    } else {
        shared.reset_leases().await;
        let leases = shared.consensus.view().lease_count();
        if leases > 0 {
            shared.resets.add(1);
            // That follows every restart of most members, or of the only one.
            tracing::info!(
                tenure = %leadership,
                leases,
                "no majority of the voters has all renewals: the TTL of every lease restarts"
            );
        }
    }
    let index = shared.consensus.voter_sets().index;
    shared.table().mark_complete(index);
    shared.is_complete.send_replace(Some(leadership));
    sleep(GRACE).await;
    if !has_all_renewals {
        // Only now, so that the clocks of the other voters are known.
        shared
            .table()
            .set_outage(shared.consensus.monitoring().since_earlier_leaders());
    }
}

impl Shared {
    /// Queries all voters. Returns whether a majority of those that elected this leader has every acknowledged renewal.
    async fn merge_from_majority(&self, leadership: Leadership, voter_sets: &VoterSets) -> bool {
        let own = self.consensus.identity().member_id;
        let mut is_complete_by_member: BTreeMap<MemberId, bool> = BTreeMap::new();
        is_complete_by_member.insert(own, self.is_complete_for(voter_sets));
        let voters: BTreeSet<MemberId> = voter_sets.voters().into_iter().filter(|id| *id != own).collect();
        let mut queries: FuturesUnordered<_> = voters.iter().map(|id| self.pull_from(*id, leadership)).collect();
        let until = Instant::now() + QUERY_TIMEOUT;
        loop {
            if voter_sets.is_majority(|id| is_complete_by_member.get(&id) == Some(&true)) {
                return self.consensus.voter_sets().index == voter_sets.index;
            }
            // Fails early if the remaining voters cannot complete such a majority.
            if !voter_sets.is_majority(|id| is_complete_by_member.get(&id) != Some(&false)) {
                return false;
            }
            let Ok(Some((id, snapshot))) = tokio::time::timeout_at(until, queries.next()).await else {
                return false;
            };
            let is_complete = snapshot.complete && snapshot.membership_index >= voter_sets.index;
            self.merge_table(snapshot).await;
            is_complete_by_member.insert(id, is_complete);
        }
    }

    fn is_complete_for(&self, voter_sets: &VoterSets) -> bool {
        let table = self.table();
        table.is_complete() && table.membership_index() >= voter_sets.index
    }

    /// Queries a voter until it responds. A voter that follows a later leader never does.
    async fn pull_from(&self, id: MemberId, leadership: Leadership) -> (MemberId, RenewalSnapshot) {
        loop {
            if let Some(Ok(snapshot)) = PeerClient::new(&self.consensus)
                .pull_renewals(id, leadership, PULL_TIMEOUT)
                .await
            {
                return (id, snapshot);
            }
            sleep(RETRY_AFTER).await;
        }
    }

    async fn merge_table(&self, snapshot: RenewalSnapshot) {
        for part in snapshot.parts {
            let now = self.clock.now();
            self.table().merge_renewals(&part, ReportSource::Member, now);
            tokio::task::yield_now().await;
        }
    }

    /// Restarts the TTL of every lease.
    async fn reset_leases(&self) {
        self.table().begin_reset(self.clock.now());
        let mut after = None;
        loop {
            after = self.table().reset(after, LEASES_PER_CHUNK);
            if after.is_none() {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Returns all stored renewals to the leader `by`.
    pub(super) async fn export_table(&self, by: Leadership) -> Result<RenewalSnapshot, Leadership> {
        let mut snapshot = {
            let mut table = self.table();
            table.fence(by)?;
            RenewalSnapshot {
                complete: table.is_complete(),
                membership_index: table.membership_index(),
                parts: Vec::new(),
            }
        };
        let mut after = None;
        loop {
            let now = self.clock.now();
            let (part, next) = self.table().renewals_after(after, LEASES_PER_PART, now);
            snapshot.parts.push(part);
            after = next;
            if after.is_none() {
                return Ok(snapshot);
            }
            tokio::task::yield_now().await;
        }
    }
}
