//! Selects the UDP queries that run while an address sends more than this member can answer.
//!
//! An address may be the resolver of many teams. So its queries are sorted into groups, each with a share of the places
//! and a queue for the processor. Sorting is slower than a flood, and so its results are cached by [`NamePattern`].

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use quorate_gateway::{Gateway, ResponseCache};
use quorate_model::ServiceKey;
use quorate_registry::{CallerKey, CallerLimit, CallerRegistry, Share, Shares};
use tokio::time::Instant;

use super::{
    forwarder::{GroupLimit, Groups, Permit},
    name_list::team_of,
    name_pattern::NamePattern,
    server::CONCURRENT_QUERIES,
};

/// The queries beyond the share of their address. Further queries are dropped: in the buffer of the socket, they would
/// delay all addresses.
pub(crate) const RESERVED_QUERIES: usize = 512;

/// An address is delayed if a query waits longer for its first turn. An uncached query needs several turns.
const DELAY_MAX: Duration = Duration::from_millis(250);

/// An address stays delayed for this time after its last late or refused query.
const DELAYED_FOR: Duration = Duration::from_millis(500);

/// An address with at most this many queries is not the cause of its delay. dnsmasq forwards 150 at a time.
const FEW_QUERIES: usize = 160;

/// The queries of delayed addresses for unknown names that wait for their first turn. Further queries are dropped.
const DELAYED_UNKNOWN_MAX: usize = 128;

/// Sorting queries into groups happens outside the turns, and so may take only this fraction of the time for each
/// [`Budget`].
const SORTING_DIVISOR: u32 = 5;

/// The time whose fraction a burst may use in advance.
const SORTING_ADVANCE: Duration = Duration::from_millis(100);

/// With more received queries that have not begun, the socket may overflow for all addresses, and counts as congested.
const BACKLOG_MAX: usize = 384;
const CONGESTED_FOR: Duration = Duration::from_millis(100);

/// Replaces [`SORTING_DIVISOR`] during a congestion, for the patterns of invented names.
const CONGESTED_DIVISOR: u32 = 50;

/// The fraction of the time for finding patterns during a congestion. Further queries without a share are dropped.
const MATCHING_DIVISOR: u32 = 4;

/// Each cache of groups has about 30,000 patterns.
const PATTERNS_LEN_MAX: usize = 16 << 20;

/// An older pattern counts as new, because its name may have been registered since.
const PATTERN_AGE_MAX: Duration = Duration::from_secs(1);

/// The cached teams of services: a few MiB. Finding a team visits all roles.
const TEAMS_LEN_MAX: usize = 4 << 20;
const TEAM_LEN: usize = 200;
const TEAM_AGE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Permits {
    reserved: Option<Permit>,
    queued: Option<Permit>,
    pub(crate) queue: u64,
}

#[derive(Debug)]
pub(crate) enum Admission {
    Granted(Permits),
    /// The name of the query decides.
    Unsorted(Contender),
}

/// A query of an address that has many queries, is delayed, or is beyond its share.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Contender {
    caller: CallerKey,
    has_share: bool,
    is_delayed: bool,
    pub(crate) pattern: NamePattern,
    budget: Budget,
    is_congested: bool,
}

/// The kinds of patterns that have their own time for sorting.
#[derive(Debug, Clone, Copy)]
enum Budget {
    /// Sorted again, because a wildcard also stands for the names that no list has yet.
    Cached,
    Listed,
    Template,
    Other,
}

#[derive(Debug)]
pub(crate) struct Overload {
    shares: Arc<Shares>,
    reserve: GroupLimit,
    delayed_unknown: GroupLimit,
    teams: ResponseCache<ServiceKey, Instant, u64>,
    /// The patterns that have stood for one existing name, which invented names would push out of `other_patterns`.
    existing_patterns: ResponseCache<(CallerKey, NamePattern), (), (Instant, Groups)>,
    other_patterns: ResponseCache<(CallerKey, NamePattern), (), (Instant, Groups)>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Few addresses can have more than [`FEW_QUERIES`].
    delayed_at: HashMap<CallerKey, Instant>,
    /// By [`Budget`].
    sorting_paid_at: [Instant; 4],
    matching_paid_at: Instant,
    congested_until: Instant,
}

/// Charges the time since `started`. A pause of the process does not count in full.
fn charge(paid_at: &mut Instant, started: Instant, divisor: u32) {
    *paid_at = started.max(*paid_at) + (started.elapsed() * divisor).min(SORTING_ADVANCE / 2);
}

impl Overload {
    pub(crate) fn new(gateway: &Gateway) -> Self {
        Self::with_shares(gateway.new_limit(CallerLimit::Requests, CONCURRENT_QUERIES))
    }

    fn with_shares(shares: Arc<Shares>) -> Self {
        Self {
            shares,
            reserve: GroupLimit::new(RESERVED_QUERIES),
            delayed_unknown: GroupLimit::new(DELAYED_UNKNOWN_MAX),
            teams: ResponseCache::new(TEAMS_LEN_MAX),
            existing_patterns: ResponseCache::new(PATTERNS_LEN_MAX),
            other_patterns: ResponseCache::new(PATTERNS_LEN_MAX),
            state: Mutex::new(State {
                delayed_at: HashMap::new(),
                sorting_paid_at: [Instant::now(); 4],
                matching_paid_at: Instant::now(),
                congested_until: Instant::now(),
            }),
        }
    }

    /// None if the query has to be dropped at once.
    pub(crate) fn enter(
        &self,
        caller: CallerKey,
        backlog: usize,
        pattern: impl FnOnce() -> NamePattern,
    ) -> Option<(Admission, Option<Share>)> {
        let now = Instant::now();
        let (share, mut state) = (self.shares.acquire(caller, 1).ok(), self.state());
        state.delayed_at.retain(|_, at| now - *at < DELAYED_FOR);
        let (has_share, is_delayed, paid_at) = (
            share.is_some(),
            state.delayed_at.contains_key(&caller),
            state.sorting_paid_at,
        );
        if backlog > BACKLOG_MAX {
            state.congested_until = now + CONGESTED_FOR;
        }
        let is_congested = now < state.congested_until;
        if is_congested && !has_share && state.matching_paid_at > now + SORTING_ADVANCE {
            return None;
        }
        drop(state);
        if has_share && !is_delayed && self.shares.used_by(caller) <= FEW_QUERIES {
            return Some((Admission::Granted(Permits::default()), share));
        }
        let (pattern, caches) = (pattern(), [&self.existing_patterns, &self.other_patterns]);
        let known = caches.iter().find_map(|it| it.get(&(caller, pattern), |()| true));
        if is_congested && !has_share {
            charge(&mut self.state().matching_paid_at, now, MATCHING_DIVISOR);
        }
        let is_cached = known.is_some_and(|(at, _)| now - at < PATTERN_AGE_MAX);
        let contender = Contender {
            caller,
            has_share,
            is_delayed,
            pattern,
            is_congested,
            budget: match (is_cached, pattern.is_listed) {
                (true, _) => Budget::Cached,
                (false, true) => Budget::Listed,
                (false, false) if pattern.is_query => Budget::Template,
                (false, false) => Budget::Other,
            },
        };
        let may_sort = paid_at[contender.budget as usize] < now + SORTING_ADVANCE;
        let admission = match known {
            _ if may_sort => Admission::Unsorted(contender),
            Some((_, groups)) => Admission::Granted(self.permits(contender, groups, |limit| limit.acquire(groups))?),
            None => Admission::Granted(has_share.then(Permits::default)?),
        };
        Some((admission, share))
    }

    pub(crate) fn team_of(&self, registry: &CallerRegistry, key: &ServiceKey) -> u64 {
        self.teams
            .get(key, |at| at.elapsed() < TEAM_AGE_MAX)
            .unwrap_or_else(|| {
                let team = registry.catalog().map_or(0, |catalog| {
                    // Roles distinguish the letter case.
                    let exact = catalog.services_in_any_case(&key.namespace, &key.service).next();
                    team_of(&catalog, exact.unwrap_or(key))
                });
                self.teams.insert(key.clone(), Instant::now(), team, TEAM_LEN);
                team
            })
    }

    /// The permits for a query that was sorted into `groups`; none if the query is refused.
    pub(crate) fn admit(
        &self,
        query: Contender,
        arrived_at: Instant,
        groups: Groups,
        acquire: impl Fn(&GroupLimit) -> Option<Permit>,
    ) -> Option<Permits> {
        let key = (query.caller, query.pattern);
        let has_existed =
            query.pattern.is_exact && (!groups.is_unknown || self.existing_patterns.get(&key, |()| true).is_some());
        let cache = if has_existed {
            &self.existing_patterns
        } else {
            &self.other_patterns
        };
        cache.insert(key, (), (arrived_at, groups), size_of::<Groups>());
        let permits = self.permits(query, groups, acquire);
        let is_reduced = query.is_congested && !matches!(query.budget, Budget::Listed);
        let divisor = if is_reduced { CONGESTED_DIVISOR } else { SORTING_DIVISOR };
        charge(
            &mut self.state().sorting_paid_at[query.budget as usize],
            arrived_at,
            divisor,
        );
        permits
    }

    fn permits(
        &self,
        query: Contender,
        groups: Groups,
        acquire: impl Fn(&GroupLimit) -> Option<Permit>,
    ) -> Option<Permits> {
        let acquire_if = |is_needed: bool, limit| {
            if is_needed {
                acquire(limit).map(Some)
            } else {
                Some(None)
            }
        };
        let queued = acquire_if(query.is_delayed && groups.is_unknown, &self.delayed_unknown);
        let reserved = acquire_if(!query.has_share, &self.reserve);
        if queued.is_none() {
            self.state().delayed_at.insert(query.caller, Instant::now());
        }
        Some(Permits {
            reserved: reserved?,
            queued: queued?,
            queue: groups.queue,
        })
    }

    /// Returns the permit that the query keeps.
    pub(crate) fn begin_first_turn(&self, caller: CallerKey, arrived_at: Instant, permits: Permits) -> Option<Permit> {
        let now = Instant::now();
        if now - arrived_at > DELAY_MAX && self.shares.used_by(caller) > FEW_QUERIES {
            self.state().delayed_at.insert(caller, now);
        }
        drop(permits.queued);
        permits.reserved
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name_pattern::tests::pattern;

    #[tokio::test(start_paused = true)]
    async fn congested_socket_limits_the_time_for_patterns() {
        let overload = Overload::with_shares(Arc::new(Shares::new(CallerLimit::Requests, 0, Arc::default())));
        let slow_pattern = || {
            // The first poll moves the clock.
            futures::FutureExt::now_or_never(tokio::time::advance(Duration::from_millis(10)));
            NamePattern::default()
        };
        let matched = |backlog| {
            (0..100)
                .filter_map(|_| overload.enter(CallerKey::Unknown, backlog, slow_pattern))
                .count()
        };
        assert_eq!([matched(0), matched(BACKLOG_MAX + 1), matched(0)], [100, 4, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn flood_beyond_the_time_for_sorting_leaves_places_and_a_queue_to_another_team() {
        let overload = Overload::with_shares(Arc::new(Shares::new(
            CallerLimit::Requests,
            CONCURRENT_QUERIES,
            Arc::default(),
        )));
        let (arrived_at, mut sorted) = (Instant::now(), 0);
        tokio::time::advance(Duration::from_millis(1)).await;
        let mut send = |name: &str, team, backlog| {
            let (admission, share) = overload.enter(CallerKey::Unknown, backlog, || pattern(name))?;
            let groups = Groups::of_team(team);
            let permits = match admission {
                Admission::Granted(permits) => permits,
                Admission::Unsorted(query) => {
                    sorted += 1;
                    overload.admit(query, arrived_at, groups, |limit| limit.acquire(groups))?
                }
            };
            Some((permits, share))
        };
        let flood: Vec<_> = (0..10_000)
            .filter_map(|number| send(&format!("x{number}.api.service.consul"), 1, 0))
            .collect();
        assert!(flood.len() < CONCURRENT_QUERIES);
        assert_eq!(flood.iter().filter(|(it, _)| it.queue == 0).count(), FEW_QUERIES);
        for number in 0..1_000 {
            let words = format!("{number:b}").replace('0', "web-").replace('1', "api-");
            assert!(send(&format!("{words}api.service.consul"), 1, 0).is_none());
        }
        for backlog in [2 * BACKLOG_MAX, 0] {
            let (permits, _) = send("web.service.consul", 2, backlog).unwrap();
            assert!(flood.iter().all(|(it, _)| it.queue != permits.queue));
        }
        assert!(sorted < 50, "{sorted} queries of 1 ms were sorted");
    }
}
