//! Selects the repair for each delta in XML.
//!
//! The Python client reads XML, and deadlocks if the hash differs in its first response after a failed request. So it gets
//! full deltas. But the client also ignores the new applications in a delta, which can hide a removed instance from the
//! hash. A host that may have missed a forgotten removal therefore gets one refresh, after its requests succeed again.

use std::{collections::HashMap, net::IpAddr, time::Duration};

use quorate_gateway::Call;
use quorate_registry::CallerKey;

use crate::history::{Gaps, REMOVAL_RETENTION, RETENTION};

/// The deltas without a failure before a refresh. The first response to each client of a host should be among them.
const QUIET_DELTAS: u32 = 20;

/// A refresh lasts for a little more than the default interval, to reach each client of a host.
const REFRESH_TIME: Duration = Duration::from_secs(40);

/// The most deltas of a refresh. Behind a proxy, each of them may follow a failure at another member.
const REFRESH_DELTAS_MAX: u32 = 8;

/// Limits the records to about 7 MiB. Further hosts get only the random repairs.
const HOSTS_MAX: usize = 50_000;

/// How a delta repairs a wrong cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Repair {
    /// All instances and the latest removals, with the true hash.
    FullDelta,
    /// A hash that cannot match, after which the client fetches everything.
    Refresh,
}

/// The clients with one token and one address. Their requests have no other identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Host(CallerKey, Option<IpAddr>);

/// The hosts that fetch deltas in XML.
#[derive(Debug, Default)]
pub(crate) struct Repairs {
    hosts: HashMap<Host, Record>,
    swept_at: Duration,
}

#[derive(Debug, Default)]
struct Record {
    fetched_at: Duration,
    refresh: Option<PendingRefresh>,
}

#[derive(Debug, Default)]
struct PendingRefresh {
    /// The deltas since the last known failure.
    deltas: u32,
    began_at: Option<Duration>,
}

// === impl Host ===

impl Host {
    pub(crate) fn of(call: &Call) -> Self {
        Self(call.caller(), call.address().map(|address| address.ip()))
    }
}

// === impl Repairs ===

impl Repairs {
    /// Records a request for a delta, and returns the repair that the host needs.
    pub(crate) fn select(&mut self, host: Host, gaps: Gaps, now: Duration) -> Option<Repair> {
        if self.swept_at + RETENTION <= now {
            self.hosts
                .retain(|_, record| now < record.fetched_at + REMOVAL_RETENTION);
            self.swept_at = now;
        }
        if self.hosts.len() >= HOSTS_MAX && !self.hosts.contains_key(&host) {
            return None;
        }
        let record = self.hosts.entry(host).or_default();
        let fetched_at = Some(std::mem::replace(&mut record.fetched_at, now));
        if fetched_at <= gaps.removal_at {
            record.refresh.get_or_insert_default();
        }
        if fetched_at <= gaps.change_at {
            self.record_failure(host);
            return Some(Repair::FullDelta);
        }
        let refresh = record.refresh.as_mut()?;
        refresh.deltas += 1;
        if refresh.deltas <= QUIET_DELTAS {
            return None;
        }
        let ends_at = *refresh.began_at.get_or_insert(now) + REFRESH_TIME;
        if ends_at <= now || refresh.deltas > QUIET_DELTAS + REFRESH_DELTAS_MAX {
            record.refresh = None;
            return None;
        }
        Some(Repair::Refresh)
    }

    /// Postpones a pending refresh. Without a quorum, for example, each delta follows a failed heartbeat.
    pub(crate) fn record_failure(&mut self, host: Host) {
        if let Some(refresh) = self.hosts.get_mut(&host).and_then(|record| record.refresh.as_mut()) {
            *refresh = PendingRefresh::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::{Repair::*, *};

    const HOST: Host = Host(CallerKey::Unknown, None);

    const RESTART: Gaps = Gaps {
        change_at: Some(Duration::ZERO),
        removal_at: Some(Duration::ZERO),
    };

    /// Fetches deltas at the default interval, and returns the numbers of those with a repair.
    fn poll(repairs: &mut Repairs, gaps: Gaps, numbers: Range<u32>) -> Vec<(u32, Repair)> {
        let select = |number| Some((number, repairs.select(HOST, gaps, Duration::from_secs(30) * number)?));
        numbers.filter_map(select).collect()
    }

    #[test]
    fn host_that_has_missed_changes_gets_a_full_delta_at_once() {
        let (mut repairs, mut gaps) = (Repairs::default(), Gaps::default());
        assert_eq!(poll(&mut repairs, gaps, 1..50), []);
        gaps.change_at = Some(Duration::from_secs(30) * 50);
        assert_eq!(poll(&mut repairs, gaps, 60..200), [(60, FullDelta)]);
    }

    #[test]
    fn forgotten_removal_causes_one_refresh_which_a_failure_postpones() {
        let mut repairs = Repairs::default();
        assert_eq!(poll(&mut repairs, RESTART, 1..22), [(1, FullDelta)]);
        repairs.record_failure(HOST);
        assert_eq!(poll(&mut repairs, RESTART, 22..500), [(42, Refresh), (43, Refresh)]);
    }

    #[test]
    fn refreshes_and_hosts_are_limited() {
        let mut repairs = Repairs::default();
        let refreshes = (0..100).filter(|_| repairs.select(HOST, RESTART, RETENTION) == Some(Refresh));
        assert_eq!(refreshes.count(), REFRESH_DELTAS_MAX as usize);
        for number in (0_u32..).take(HOSTS_MAX) {
            let host = Host(CallerKey::Unknown, Some(number.to_be_bytes().into()));
            repairs.select(host, RESTART, RETENTION);
        }
        assert_eq!(repairs.hosts.len(), HOSTS_MAX);
        repairs.select(HOST, RESTART, RETENTION + REMOVAL_RETENTION);
        assert_eq!(repairs.hosts.len(), 1);
    }
}
