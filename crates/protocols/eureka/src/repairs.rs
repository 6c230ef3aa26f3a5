//! Selects the repair for each delta in XML.
//!
//! The Python client reads XML, and deadlocks if the hash differs in its first response after a failed request. So it gets
//! full deltas. But the client also ignores the new applications in a delta, which can hide a removed instance from the
//! hash. A host whose cache a full delta may not repair therefore gets one refresh, when its requests succeed again.

use std::{collections::HashMap, hash::BuildHasher as _, mem, net::IpAddr, time::Duration};

use http::header::USER_AGENT;
use quorate_model::ReadableServices;
use quorate_registry::CallerKey;

use crate::{
    history::{Gaps, REMOVAL_RETENTION, RETENTION},
    request::Request,
};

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
pub(crate) struct Host {
    caller: CallerKey,
    address: Option<IpAddr>,
    /// Separates other programs from the Python client, which sends no such header.
    has_user_agent: bool,
}

/// The hosts that fetch deltas in XML.
#[derive(Debug, Default)]
pub(crate) struct Repairs {
    hosts: HashMap<Host, Record>,
    swept_at: Duration,
}

#[derive(Debug)]
struct Record {
    /// The hash of the readable services. No delta removes a service that a client may no longer read.
    readable: u64,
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
    pub(crate) fn of(request: &Request<'_>) -> Self {
        Self {
            caller: request.call.caller(),
            address: request.call.address().map(|address| address.ip()),
            has_user_agent: request.head.headers.contains_key(USER_AGENT),
        }
    }
}

// === impl Repairs ===

impl Repairs {
    /// Records that a new host has missed nothing. A known host may have further clients, so its record stays.
    pub(crate) fn record_full_fetch(&mut self, host: Host, readable: &ReadableServices, now: Duration) {
        self.sweep(now);
        self.get_or_insert(host, self.hosts.hasher().hash_one(readable), now);
    }

    /// Records a request for a delta, and returns its repair. That is `random` unless the host has missed something.
    pub(crate) fn select(
        &mut self,
        host: Host,
        readable: &ReadableServices,
        gaps: Gaps,
        now: Duration,
        random: Option<Repair>,
    ) -> Option<Repair> {
        self.sweep(now);
        let readable = self.hosts.hasher().hash_one(readable);
        let Some(record) = self.get_or_insert(host, readable, Duration::ZERO) else {
            return random;
        };
        let fetched_at = Some(mem::replace(&mut record.fetched_at, now));
        if mem::replace(&mut record.readable, readable) != readable || fetched_at <= gaps.removal {
            record.refresh.get_or_insert_default();
        }
        if fetched_at <= gaps.change {
            if record.refresh.is_none() && fetched_at > gaps.application {
                return Some(Repair::FullDelta);
            }
            // This request probably follows a failure, and an incomplete repair could make the hash differ.
            record.refresh = Some(PendingRefresh::default());
            return None;
        }
        let Some(refresh) = &mut record.refresh else {
            return random;
        };
        refresh.deltas += 1;
        if refresh.deltas <= QUIET_DELTAS {
            return random;
        }
        let ends_at = *refresh.began_at.get_or_insert(now) + REFRESH_TIME;
        if ends_at <= now || refresh.deltas > QUIET_DELTAS + REFRESH_DELTAS_MAX {
            record.refresh = None;
            return random;
        }
        Some(Repair::Refresh)
    }

    /// Postpones a pending refresh. Without a quorum, for example, each delta follows a failed heartbeat.
    pub(crate) fn record_failure(&mut self, host: Host) {
        if let Some(refresh) = self.hosts.get_mut(&host).and_then(|record| record.refresh.as_mut()) {
            *refresh = PendingRefresh::default();
        }
    }

    fn get_or_insert(&mut self, host: Host, readable: u64, fetched_at: Duration) -> Option<&mut Record> {
        if self.hosts.len() >= HOSTS_MAX {
            return self.hosts.get_mut(&host);
        }
        Some(self.hosts.entry(host).or_insert(Record {
            readable,
            fetched_at,
            refresh: None,
        }))
    }

    fn sweep(&mut self, now: Duration) {
        if self.swept_at + RETENTION <= now {
            self.hosts
                .retain(|_, record| now < record.fetched_at + REMOVAL_RETENTION);
            self.swept_at = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::{Repair::*, *};

    const HOST: Host = Host {
        caller: CallerKey::Unknown,
        address: None,
        has_user_agent: false,
    };

    const ALL: &ReadableServices = &ReadableServices::All;

    const INTERVAL: Duration = Duration::from_secs(30);

    const RESTART: Gaps = Gaps {
        change: Some(Duration::ZERO),
        removal: Some(Duration::ZERO),
        application: Some(Duration::ZERO),
    };

    /// Fetches deltas at the default interval, and returns the numbers of those with a repair.
    fn poll(repairs: &mut Repairs, gaps: Gaps, numbers: Range<u32>) -> Vec<(u32, Repair)> {
        let select = |number| Some((number, repairs.select(HOST, ALL, gaps, INTERVAL * number, None)?));
        numbers.filter_map(select).collect()
    }

    #[test]
    fn host_that_has_missed_changes_gets_a_full_delta_at_once_unless_an_application_is_new() {
        let (mut repairs, mut gaps) = (Repairs::default(), RESTART);
        repairs.record_full_fetch(HOST, ALL, INTERVAL);
        assert_eq!(poll(&mut repairs, gaps, 2..50), []);
        gaps.change = Some(INTERVAL * 50);
        assert_eq!(poll(&mut repairs, gaps, 60..100), [(60, FullDelta)]);
        (gaps.change, gaps.application) = (Some(INTERVAL * 100), Some(INTERVAL * 100));
        assert_eq!(repairs.select(HOST, ALL, gaps, INTERVAL * 110, Some(FullDelta)), None);
        assert_eq!(poll(&mut repairs, gaps, 111..200), [(131, Refresh), (132, Refresh)]);
    }

    #[test]
    fn forgotten_removal_causes_one_refresh_which_a_failure_postpones() {
        let mut repairs = Repairs::default();
        assert_eq!(poll(&mut repairs, RESTART, 1..22), []);
        repairs.record_failure(HOST);
        assert_eq!(poll(&mut repairs, RESTART, 22..500), [(42, Refresh), (43, Refresh)]);
    }

    #[test]
    fn change_of_permissions_causes_one_refresh() {
        let mut repairs = Repairs::default();
        repairs.record_full_fetch(HOST, &ReadableServices::matching([]), INTERVAL);
        assert_eq!(poll(&mut repairs, RESTART, 2..100), [(22, Refresh), (23, Refresh)]);
    }

    #[test]
    fn refreshes_and_hosts_are_limited() {
        let mut repairs = Repairs::default();
        let refreshes = (0..100).filter_map(|_| repairs.select(HOST, ALL, RESTART, INTERVAL, None));
        assert_eq!(refreshes.count(), REFRESH_DELTAS_MAX as usize);
        for number in (0_u32..).take(HOSTS_MAX) {
            let address = Some(number.to_be_bytes().into());
            repairs.record_full_fetch(Host { address, ..HOST }, ALL, INTERVAL);
        }
        assert_eq!(repairs.hosts.len(), HOSTS_MAX);
        repairs.record_full_fetch(HOST, ALL, INTERVAL + REMOVAL_RETENTION);
        assert_eq!(repairs.hosts.len(), 1);
    }
}
