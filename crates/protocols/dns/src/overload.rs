//! Selects the UDP queries that run while an address sends more than this member can answer.
//!
//! The gateway runs the queries of an address in the order of their arrival, and that address may be the resolver of
//! many teams. So a flood must neither take all places of its address, nor keep the queue of its address long.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use quorate_gateway::Gateway;
use quorate_registry::{CallerKey, CallerLimit, Share, Shares};
use tokio::time::Instant;

use super::{
    forwarder::GroupLimit,
    server::{CONCURRENT_QUERIES, Place},
};

/// The queries beyond the share of their address. Further queries are dropped: in the buffer of the socket, they would
/// delay all addresses.
pub(crate) const RESERVED_QUERIES: usize = 512;

/// An address counts as delayed for this time after a query has waited as long for its first turn. An uncached query
/// needs several turns.
const DELAY_MAX: Duration = Duration::from_millis(100);

/// An address with at most this many queries is not the cause of its delay. dnsmasq forwards 150 at a time.
const FEW_QUERIES: usize = 160;

/// The queries of delayed addresses for unknown names. Further queries get `SERVFAIL`.
const DELAYED_UNKNOWN_MAX: usize = 64;

/// Finding the teams of refused queries takes at most half of the time, apart from this advance for bursts.
const SORTING_ADVANCE: Duration = Duration::from_millis(50);

/// The longest time that a refused query counts for. Beyond that, the thread has lost its processor.
const SORTING_TIME_MAX: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct Overload {
    shares: Arc<Shares>,
    reserve: GroupLimit,
    delayed_unknown: GroupLimit,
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
            state: Mutex::new(State {
                delayed_at: HashMap::new(),
                sorting_paid_at: Instant::now(),
            }),
        }
    }

    /// None if the query has to be dropped at once.
    pub(crate) fn enter(&self, caller: CallerKey) -> Option<(Place, Option<Share>)> {
        let now = Instant::now();
        let (share, mut state) = (self.shares.acquire(caller, 1).ok(), self.state());
        state.delayed_at.retain(|_, at| now - *at < DELAY_MAX);
        let may_sort = state.sorting_paid_at < now + SORTING_ADVANCE;
        let place = Place::Udp {
            has_share: share.is_some(),
            is_delayed: may_sort && state.delayed_at.contains_key(&caller),
        };
        (share.is_some() || may_sort).then_some((place, share))
    }

    /// The further limit of a query.
    pub(crate) fn limit(&self, place: Place, is_unknown: bool) -> Option<&GroupLimit> {
        match place {
            Place::Udp { is_delayed: true, .. } if is_unknown => Some(&self.delayed_unknown),
            Place::Udp { has_share: false, .. } => Some(&self.reserve),
            Place::Udp { .. } | Place::Tcp(_) => None,
        }
    }

    pub(crate) fn note_first_turn(&self, caller: CallerKey, arrived_at: Instant) {
        let now = Instant::now();
        if now - arrived_at > DELAY_MAX && self.shares.used_by(caller) > FEW_QUERIES {
            self.state().delayed_at.insert(caller, now);
        }
    }

    pub(crate) fn note_refusal(&self, arrived_at: Instant) {
        let mut state = self.state();
        state.sorting_paid_at = state.sorting_paid_at.max(arrived_at) + 2 * arrived_at.elapsed().min(SORTING_TIME_MAX);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
