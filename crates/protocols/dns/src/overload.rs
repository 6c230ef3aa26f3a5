//! Selects the UDP queries that run while an address sends more than this member can answer.
//!
//! The gateway runs the queries of an address in the order of their arrival, and that address may be the resolver of
//! many teams. So a flood must neither take all places of its address, nor keep the queue of its address long.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use quorate_gateway::{Gateway, ResponseCache};
use quorate_model::ServiceKey;
use quorate_registry::{CallerKey, CallerLimit, CallerRegistry, Share, Shares};
use tokio::time::Instant;

use super::{
    forwarder::{GroupLimit, Permit},
    name_list::team_of,
    server::{CONCURRENT_QUERIES, Place},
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

/// Sorting queries into groups happens outside the turns, and so may take only this fraction of the time.
const SORTING_DIVISOR: u32 = 3;

/// The time whose fraction a burst may use in advance.
const SORTING_ADVANCE: Duration = Duration::from_millis(100);

/// With more received queries that have not begun, sorting stops: the socket must not overflow.
const BACKLOG_MAX: usize = 384;

/// The cached teams of services: a few MiB. Finding a team visits all roles.
const TEAMS_LEN_MAX: usize = 4 << 20;
const TEAM_LEN: usize = 200;
const TEAM_AGE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Permits {
    reserved: Option<Permit>,
    queued: Option<Permit>,
}

#[derive(Debug)]
pub(crate) struct Overload {
    shares: Arc<Shares>,
    reserve: GroupLimit,
    delayed_unknown: GroupLimit,
    teams: ResponseCache<ServiceKey, Instant, u64>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Few addresses can have more than [`FEW_QUERIES`].
    delayed_at: HashMap<CallerKey, Instant>,
    sorting_paid_at: Instant,
}

impl Overload {
    pub(crate) fn new(gateway: &Gateway) -> Self {
        Self {
            shares: gateway.new_limit(CallerLimit::Requests, CONCURRENT_QUERIES),
            reserve: GroupLimit::new(RESERVED_QUERIES),
            delayed_unknown: GroupLimit::new(DELAYED_UNKNOWN_MAX),
            teams: ResponseCache::new(TEAMS_LEN_MAX),
            state: Mutex::new(State {
                delayed_at: HashMap::new(),
                sorting_paid_at: Instant::now(),
            }),
        }
    }

    /// None if the query has to be dropped at once.
    pub(crate) fn enter(&self, caller: CallerKey, backlog: usize) -> Option<(Place, Option<Share>)> {
        let now = Instant::now();
        let (share, mut state) = (self.shares.acquire(caller, 1).ok(), self.state());
        state.delayed_at.retain(|_, at| now - *at < DELAYED_FOR);
        let may_sort = backlog <= BACKLOG_MAX && state.sorting_paid_at < now + SORTING_ADVANCE;
        let place = Place::Udp {
            has_share: share.is_some(),
            is_delayed: may_sort && state.delayed_at.contains_key(&caller),
        };
        (share.is_some() || may_sort).then_some((place, share))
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

    /// The permits for a contended place; none if the query is refused.
    pub(crate) fn admit(
        &self,
        caller: CallerKey,
        place: Place,
        arrived_at: Instant,
        is_unknown: bool,
        acquire: impl Fn(&GroupLimit) -> Option<Permit>,
    ) -> Option<Permits> {
        let acquire_if = |is_needed: bool, limit| {
            if is_needed {
                acquire(limit).map(Some)
            } else {
                Some(None)
            }
        };
        let queued = acquire_if(place.is_delayed() && is_unknown, &self.delayed_unknown);
        let reserved = acquire_if(!place.has_share(), &self.reserve);
        let mut state = self.state();
        // A pause of the process must not count in full.
        let time = arrived_at.elapsed().min(SORTING_ADVANCE);
        state.sorting_paid_at = state.sorting_paid_at.max(arrived_at) + time * SORTING_DIVISOR;
        if queued.is_none() {
            state.delayed_at.insert(caller, arrived_at);
        }
        Some(Permits {
            reserved: reserved?,
            queued: queued?,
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
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
