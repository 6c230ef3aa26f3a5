//! Selects the repair for each delta in XML.
//!
//! The Python client reads XML, and deadlocks if the hash differs in its first response after a failed request. So it gets
//! full deltas. But the client also ignores the new applications in a delta, which can hide a removed instance from the
//! hash. A host whose cache a full delta may not repair therefore gets a refresh, when its requests succeed again.
//! Any client of the host can take that refresh, so further refreshes follow at random.
//!
//! No response suits both faults of py-eureka-client 0.13.3. It still deadlocks after a failed request if its cache is
//! empty, if the delta has a new application or lacks changes that it has missed, or if the member could not notice the
//! failure and sends a wrong hash.

use std::{collections::HashMap, hash::BuildHasher as _, mem, net::IpAddr, time::Duration};

use quorate_model::ReadableServices;
use quorate_registry::CallerKey;
use rand::{Rng, RngExt as _};

use crate::{
    history::{Gaps, REMOVAL_RETENTION, RETENTION},
    request::Request,
};

/// The deltas without a failure before a refresh. They cover the first responses to a few clients with any interval.
const QUIET_DELTAS: u32 = 20;

/// The time without a failure before a refresh. It covers the first responses to all clients with the default interval.
const QUIET_TIME: Duration = Duration::from_secs(40);

/// The gaps that postpone one refresh. A client with a long interval has a gap before each delta.
const POSTPONING_GAPS_MAX: u32 = 3;

/// The time from a rejected write to the delta of its client, which may wait 5 s for each of two silent members.
const REJECTION_TIME: Duration = Duration::from_secs(12);

/// How long each random repair is a refresh, after a gap. A client with the default interval gets five in this time.
const REFRESH_TIME: Duration = Duration::from_secs(3_600);

/// At other times, one of this many repairs is a refresh, for a client whose absence a further client of its host hides.
const RARE_REFRESH_INTERVAL: u32 = 50;

/// Limits the records to about 10 MiB. Further hosts get only the random repairs, even after a failure.
const HOSTS_MAX: usize = 50_000;

/// Beyond that limit, a caller can still have so many hosts. All these reserves together at most double the memory.
const HOSTS_RESERVE: usize = 5_000;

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
}

/// The hosts that fetch deltas in XML.
#[derive(Debug, Default)]
pub(crate) struct Repairs {
    hosts: HashMap<Host, Record>,
    counts: HashMap<CallerKey, usize>,
    swept_at: Duration,
}

#[derive(Debug, Default)]
struct Record {
    /// The hash of the readable services. No delta removes a service that a client may no longer read.
    readable: u64,
    fetched_at: Duration,
    /// The number of further deltas without a refresh, because they may follow a failure.
    quiet_deltas: u32,
    /// The time of the first of those deltas.
    quiet_since: Duration,
    /// The number of further deltas that may follow a rejected write.
    rejections: u32,
    rejected_at: Duration,
    /// When the host, although present, last missed a flood that a full delta may not repair.
    flooded_at: Option<Duration>,
    /// The gaps since the host needs a refresh; 0 if it needs none.
    unrepaired_gaps: u32,
    /// The time of the last refresh that the host needed.
    refreshed_at: Option<Duration>,
}

// === impl Repair ===

impl Repair {
    /// The random repair for a host without a recent gap.
    pub(crate) fn draw(random: &mut impl Rng) -> Self {
        if random.random_ratio(1, RARE_REFRESH_INTERVAL) {
            Self::Refresh
        } else {
            Self::FullDelta
        }
    }
}

// === impl Host ===

impl Host {
    pub(crate) fn of(request: &Request<'_>) -> Self {
        Self {
            caller: request.call.caller(),
            address: request.call.address().map(|address| address.ip()),
        }
    }
}

// === impl Record ===

impl Record {
    /// The true hash reveals a forgotten removal or a new application, but the two can cancel out. They count as long as
    /// another client of the host may meet both in one delta.
    fn take_hidden_faults(&mut self, gaps: Gaps, now: Duration) -> bool {
        let earlier_fault = gaps.removal.min(gaps.application);
        let may_cancel =
            |at: &mut Duration| now < *at + RETENTION && earlier_fault.is_some_and(|it| *at < it + RETENTION);
        self.flooded_at.take_if(may_cancel).is_some()
    }
}

// === impl Repairs ===

impl Repairs {
    /// Records that the first client of a host has missed nothing. A known host may have further clients, so its record stays.
    pub(crate) fn record_full_fetch(&mut self, host: Host, readable: &ReadableServices, now: Duration) {
        self.sweep(now);
        self.get_or_insert(host, self.hosts.hasher().hash_one(readable), now);
    }

    /// Records a request for a delta, and returns its repair. `random` is set if chance has selected this delta.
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
        let random_repair = |refreshed_at: Option<Duration>| match refreshed_at.max(gaps.replacement) {
            Some(gap) if now < gap + REFRESH_TIME => random.and(Some(Repair::Refresh)),
            None if gaps.removal.is_none() => random.and(Some(Repair::FullDelta)),
            _ => random,
        };
        let Some(record) = self.get_or_insert(host, readable, Duration::ZERO) else {
            return random_repair(None);
        };
        let fetched_at = mem::replace(&mut record.fetched_at, now);
        let has_missed_changes = Some(fetched_at) <= gaps.change;
        let is_incomplete = has_missed_changes && Some(fetched_at) <= gaps.removal.max(gaps.application);
        let was_absent = fetched_at + RETENTION <= now;
        if is_incomplete && !was_absent {
            record.flooded_at = Some(now);
        }
        let needs_refresh = record.take_hidden_faults(gaps, now) || (is_incomplete && was_absent);
        let needs_refresh = mem::replace(&mut record.readable, readable) != readable || needs_refresh;
        let follows_rejection = record.rejections > 0 && now < record.rejected_at + REJECTION_TIME;
        record.rejections = if follows_rejection { record.rejections - 1 } else { 0 };
        if (needs_refresh || has_missed_changes) && record.unrepaired_gaps < POSTPONING_GAPS_MAX {
            record.unrepaired_gaps += u32::from(needs_refresh || record.unrepaired_gaps > 0);
            record.quiet_deltas = QUIET_DELTAS;
            // This request probably follows a failure, and an incomplete repair could make the hash differ.
            return (record.unrepaired_gaps == 0).then_some(Repair::FullDelta);
        }
        if record.quiet_deltas == QUIET_DELTAS {
            record.quiet_since = now;
        }
        if follows_rejection || record.quiet_deltas > 0 || now < record.quiet_since + QUIET_TIME {
            record.quiet_deltas = record.quiet_deltas.saturating_sub(1);
            return (random.is_some() || (has_missed_changes && !needs_refresh)).then_some(Repair::FullDelta);
        }
        if mem::take(&mut record.unrepaired_gaps) > 0 {
            record.refreshed_at = Some(now);
            return Some(Repair::Refresh);
        }
        random_repair(record.refreshed_at)
    }

    /// Postpones refreshes. Without a quorum, for example, each delta follows a failed heartbeat.
    pub(crate) fn record_failure(&mut self, host: Host) {
        if let Some(record) = self.hosts.get_mut(&host) {
            record.quiet_deltas = QUIET_DELTAS;
        }
    }

    /// Exempts one delta from refreshes. A client with a wrong configuration must not postpone those of its whole host.
    pub(crate) fn record_rejection(&mut self, host: Host, now: Duration) {
        if let Some(record) = self.hosts.get_mut(&host) {
            record.rejections = QUIET_DELTAS.min(record.rejections + 1);
            record.rejected_at = now;
        }
    }

    fn get_or_insert(&mut self, host: Host, readable: u64, fetched_at: Duration) -> Option<&mut Record> {
        let has_reserve = self.counts.get(&host.caller).is_none_or(|count| *count < HOSTS_RESERVE);
        if self.hosts.contains_key(&host) || self.hosts.len() >= HOSTS_MAX * (1 + usize::from(has_reserve)) {
            return self.hosts.get_mut(&host);
        }
        *self.counts.entry(host.caller).or_default() += 1;
        Some(self.hosts.entry(host).or_insert(Record {
            readable,
            fetched_at,
            quiet_deltas: QUIET_DELTAS,
            ..Record::default()
        }))
    }

    fn sweep(&mut self, now: Duration) {
        if self.swept_at + RETENTION <= now {
            self.hosts
                .retain(|_, record| now < record.fetched_at + REMOVAL_RETENTION);
            self.counts.clear();
            for host in self.hosts.keys() {
                *self.counts.entry(host.caller).or_default() += 1;
            }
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
    };

    const ALL: &ReadableServices = &ReadableServices::All;

    const INTERVAL: Duration = Duration::from_secs(30);

    const RESTART: Gaps = Gaps {
        change: Some(Duration::ZERO),
        dropped: None,
        removal: Some(Duration::ZERO),
        application: Some(Duration::ZERO),
        replacement: Some(Duration::ZERO),
    };

    /// Fetches deltas at the default interval, and returns the numbers of those with a repair.
    fn poll(repairs: &mut Repairs, gaps: Gaps, numbers: Range<u32>) -> Vec<(u32, Repair)> {
        let select = |number| Some((number, repairs.select(HOST, ALL, gaps, INTERVAL * number, None)?));
        numbers.filter_map(select).collect()
    }

    /// The numbers of the deltas with a refresh, if chance selects the same repair for each delta.
    fn refreshes(repairs: &mut Repairs, gaps: Gaps, numbers: Range<u32>, random: Repair) -> Vec<u32> {
        let mut select = |number| repairs.select(HOST, ALL, gaps, INTERVAL * number, Some(random));
        numbers.filter(|number| select(*number) == Some(Refresh)).collect()
    }

    #[test]
    fn host_that_has_missed_changes_gets_a_full_delta_at_once_unless_an_application_is_new() {
        let (mut repairs, mut gaps) = (Repairs::default(), RESTART);
        repairs.record_full_fetch(HOST, ALL, INTERVAL);
        assert_eq!(poll(&mut repairs, gaps, 2..50), []);
        // Deltas still contain a recent removal that a flood has displaced from full deltas.
        let removal = Some(INTERVAL * 49);
        assert_eq!(poll(&mut repairs, Gaps { removal, ..gaps }, 50..51), []);
        gaps.change = Some(INTERVAL * 50);
        assert_eq!(poll(&mut repairs, gaps, 60..100), [(60, FullDelta)]);
        (gaps.change, gaps.application) = (Some(INTERVAL * 100), Some(INTERVAL * 100));
        assert_eq!(repairs.select(HOST, ALL, gaps, INTERVAL * 110, Some(FullDelta)), None);
        assert_eq!(poll(&mut repairs, gaps, 111..200), [(131, Refresh)]);
    }

    #[test]
    fn flood_causes_a_refresh_only_if_it_has_forgotten_removals_and_new_applications() {
        let flood = Some(INTERVAL);
        for (removal, application, expected) in [
            (flood, None, (2, FullDelta)),
            (None, flood, (2, FullDelta)),
            (flood, flood, (23, Refresh)),
        ] {
            let mut repairs = Repairs::default();
            repairs.record_full_fetch(HOST, ALL, INTERVAL);
            let gaps = Gaps {
                change: flood,
                removal,
                application,
                ..Gaps::default()
            };
            assert_eq!(poll(&mut repairs, gaps, 2..100), [expected]);
        }
    }

    #[test]
    fn new_application_soon_after_a_flood_causes_a_refresh_for_further_clients() {
        for (number, expected) in [(3, &[(24, Refresh)][..]), (8, &[])] {
            let (mut repairs, mut gaps) = (Repairs::default(), Gaps::default());
            repairs.record_full_fetch(HOST, ALL, INTERVAL);
            (gaps.change, gaps.removal) = (Some(INTERVAL), Some(INTERVAL));
            assert_eq!(poll(&mut repairs, gaps, 2..number), [(2, FullDelta)]);
            gaps.application = Some(INTERVAL * number);
            assert_eq!(poll(&mut repairs, gaps, number..100), expected);
        }
    }

    #[test]
    fn forgotten_removal_causes_one_refresh_which_a_failure_postpones() {
        let mut repairs = Repairs::default();
        assert_eq!(poll(&mut repairs, RESTART, 1..22), []);
        repairs.record_failure(HOST);
        assert_eq!(poll(&mut repairs, RESTART, 22..500), [(42, Refresh)]);
    }

    #[test]
    fn change_of_permissions_causes_a_refresh_and_an_hour_of_random_refreshes() {
        let mut repairs = Repairs::default();
        repairs.record_full_fetch(HOST, &ReadableServices::matching([]), INTERVAL);
        assert_eq!(poll(&mut repairs, Gaps::default(), 2..100), [(23, Refresh)]);
        assert_eq!(
            refreshes(&mut repairs, Gaps::default(), 100..300, FullDelta),
            (100..143).collect::<Vec<_>>()
        );
    }

    #[test]
    fn full_fetch_after_a_restart_leaves_random_refreshes_for_further_clients() {
        let mut repairs = Repairs::default();
        repairs.record_full_fetch(HOST, ALL, INTERVAL);
        assert_eq!(
            refreshes(&mut repairs, RESTART, 2..200, FullDelta),
            (22..120).collect::<Vec<_>>()
        );
    }

    #[test]
    fn rare_refresh_needs_a_forgotten_removal_and_no_recent_failure() {
        let mut repairs = Repairs::default();
        assert_eq!(refreshes(&mut repairs, Gaps::default(), 1..200, Refresh), [0_u32; 0]);
        assert_eq!(refreshes(&mut repairs, RESTART, 200..201, Refresh), [200]);
        repairs.record_failure(HOST);
        assert_eq!(refreshes(&mut repairs, RESTART, 201..222, Refresh), [221]);
    }

    #[test]
    fn client_with_a_gap_before_each_delta_gets_its_refresh() {
        let mut repairs = Repairs::default();
        let selected = (1..30).filter(|number| {
            let now = 2 * RETENTION * *number;
            let change = now.checked_sub(RETENTION);
            repairs.select(HOST, ALL, Gaps { change, ..RESTART }, now, None) == Some(Refresh)
        });
        assert_eq!(selected.collect::<Vec<_>>(), [24]);
    }

    #[test]
    fn first_responses_to_many_clients_of_a_host_have_no_refresh() {
        let mut repairs = Repairs::default();
        let mut select = |now| repairs.select(HOST, ALL, RESTART, now, Some(Refresh));
        assert!((1..=1_000).all(|client| select(INTERVAL * client / 1_000) != Some(Refresh)));
        assert_eq!(select(2 * INTERVAL), Some(Refresh));
    }

    #[test]
    fn rejected_write_exempts_only_a_delta_that_follows_at_once() {
        let mut repairs = Repairs::default();
        poll(&mut repairs, RESTART, 1..30);
        repairs.record_rejection(HOST, INTERVAL * 30);
        assert_eq!(refreshes(&mut repairs, RESTART, 30..32, Refresh), [31]);
        repairs.record_rejection(HOST, INTERVAL * 31);
        assert_eq!(refreshes(&mut repairs, RESTART, 32..33, Refresh), [32]);
    }

    #[test]
    fn hosts_are_limited_and_another_caller_has_a_reserve() {
        let mut repairs = Repairs::default();
        for number in (0_u32..).take(HOSTS_MAX + 1) {
            let address = Some(number.to_be_bytes().into());
            repairs.record_full_fetch(Host { address, ..HOST }, ALL, INTERVAL);
        }
        assert_eq!(repairs.hosts.len(), HOSTS_MAX);
        let caller = CallerKey::Administrator;
        repairs.record_full_fetch(Host { caller, ..HOST }, ALL, INTERVAL);
        assert_eq!(repairs.hosts.len(), HOSTS_MAX + 1);
        repairs.record_full_fetch(HOST, ALL, INTERVAL + REMOVAL_RETENTION);
        assert_eq!(repairs.hosts.len(), 1);
    }
}
