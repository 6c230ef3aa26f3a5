//! Polls the status of all members, and checks that their reports are consistent.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use quorate_client::{Builder, Client, ClusterResponse, Role, Status};

use crate::{holders::LapseAllowance, network::client_address};

/// Interval between two polls of a member, in runs with leases.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(150);

/// The reported states. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct StatusMonitor(Arc<Mutex<Reports>>);

#[derive(Debug, Default)]
struct Reports {
    /// Latest status of each host, and when it was received.
    latest_status: BTreeMap<usize, (Duration, ClusterResponse<Status>)>,
    /// Highest term that each member has reported.
    terms: BTreeMap<u64, u64>,
    /// State hash by revision, and the member that reported it first.
    hashes: BTreeMap<u64, (String, u64)>,
    /// Number of hashes that could be compared between two members.
    compared: u64,
    problems: BTreeSet<String>,
    /// Increases of the time that each host does not count towards leases, and when they were reported.
    uncounted: BTreeMap<usize, Vec<(Duration, Duration)>>,
    /// When a report showed that a host has reset leases to their full TTL, or has restarted, which may hide a reset.
    resets: Vec<Duration>,
    /// When a leader last reported a reset.
    reset_at: Option<Duration>,
    /// When a host reported that it could let leases lapse.
    armed: Vec<Duration>,
    /// Latest uncounted time and number of resets of each host.
    lessors: BTreeMap<usize, (Duration, u64)>,
}

// === impl StatusMonitor ===

impl StatusMonitor {
    /// Polls a host until the end of the run.
    pub(crate) async fn poll(
        self,
        host: usize,
        name: Arc<str>,
        builder: Builder,
        interval: Duration,
    ) -> turmoil::Result {
        let builder = builder.endpoints([client_address(&name)]).discover(false);
        let client: Client = builder.deadline(Duration::from_millis(500)).build()?;
        loop {
            if let Ok(response) = client.status().await {
                let now = turmoil::sim_elapsed().unwrap_or_default();
                self.lock().record(host, now, response);
            }
            tokio::time::sleep(interval).await;
        }
    }

    /// Latest status of a host, if it was received at `since` or later.
    pub(crate) fn latest(&self, host: usize, since: Duration) -> Option<ClusterResponse<Status>> {
        let reports = self.lock();
        let (at, response) = reports.latest_status.get(&host)?;
        (*at >= since).then(|| response.clone())
    }

    /// The host that most recently reported to be the leader.
    pub(crate) fn leader(&self) -> Option<usize> {
        let reports = self.lock();
        let leaders = reports
            .latest_status
            .iter()
            .filter(|(_, (_, it))| it.value.role == Role::Leader);
        leaders
            .max_by_key(|(_, (at, it))| (it.header.term, *at))
            .map(|(host, _)| *host)
    }

    /// Time that the members did not count towards leases since `since`.
    pub(crate) fn lapse_allowance(&self, since: Duration) -> LapseAllowance {
        let reports = self.lock();
        // Reports arrive up to one poll after the event.
        let since = since.saturating_sub(POLL_INTERVAL * 4);
        let of_host = |reported: &Vec<(Duration, Duration)>| -> Duration {
            reported
                .iter()
                .filter(|(at, _)| *at >= since)
                .map(|(_, more)| *more)
                .sum()
        };
        LapseAllowance {
            unarmed: reports.unarmed(since),
            uncounted: reports.uncounted.values().map(of_host).sum(),
            resets: u32::try_from(reports.resets.iter().filter(|at| **at >= since).count()).unwrap_or(u32::MAX),
            has_grace: reports.reset_at.is_some_and(|at| at >= since),
        }
    }

    /// Number of compared hashes, and all inconsistencies.
    pub(crate) fn results(&self) -> (u64, Vec<String>) {
        let reports = self.lock();
        (reports.compared, reports.problems.iter().cloned().collect())
    }

    fn lock(&self) -> MutexGuard<'_, Reports> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

// === impl Reports ===

impl Reports {
    fn record(&mut self, host: usize, now: Duration, response: ClusterResponse<Status>) {
        let (member, term) = (response.header.member_id.get(), response.header.term.get());
        let highest = self.terms.entry(member).or_default();
        if term < *highest {
            let problem = format!("member {member} is in term {term} at {now:?}, and was in term {highest} before");
            self.problems.insert(problem);
        }
        *highest = term.max(*highest);
        self.compare(member, &response);
        self.record_lessor(host, now, &response.value);
        self.latest_status.insert(host, (now, response));
    }

    /// Time since `since` in which no leader reported that it could let leases lapse, without gaps between polls.
    fn unarmed(&self, since: Duration) -> Duration {
        let now = turmoil::sim_elapsed().unwrap_or_default();
        let armed_at = self.armed.iter().copied().filter(|at| *at > since).chain([now]);
        let gaps = armed_at.scan(since, |before, at| {
            Some(at.saturating_sub(std::mem::replace(before, at)))
        });
        gaps.filter(|gap| *gap > POLL_INTERVAL * 4).sum()
    }

    /// Records changes of the lease status of a host. Smaller values than before mean that it has restarted.
    fn record_lessor(&mut self, host: usize, now: Duration, status: &Status) {
        if status.leases.armed {
            self.armed.push(now);
        }
        let reported = (status.leases.uncounted, status.leases.resets);
        let previous = self.lessors.insert(host, reported).unwrap_or_default();
        let has_restarted = reported.0 < previous.0 || reported.1 < previous.1;
        let (uncounted, resets) = if has_restarted { Default::default() } else { previous };
        let more = reported.0.saturating_sub(uncounted);
        if !more.is_zero() {
            self.uncounted.entry(host).or_default().push((now, more));
        }
        if reported.1 > resets {
            self.reset_at = Some(now);
        }
        if has_restarted || reported.1 > resets {
            self.resets.push(now);
        }
    }

    /// Compares the state hash with that of other members at the same revision.
    fn compare(&mut self, member: u64, response: &ClusterResponse<Status>) {
        let (revision, hash) = (response.header.revision.get(), response.value.state_hash.to_string());
        match self.hashes.get(&revision) {
            None => drop(self.hashes.insert(revision, (hash, member))),
            Some((previous, reporter)) if *previous != hash => {
                let problem = format!(
                    "at revision {revision} member {member} has the state {hash}, and member {reporter} had {previous}"
                );
                self.problems.insert(problem);
            }
            Some((_, reporter)) => self.compared += u64::from(*reporter != member),
        }
    }
}
