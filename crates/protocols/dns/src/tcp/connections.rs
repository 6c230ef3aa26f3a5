//! Makes room for new TCP connections by closing old connections (RFC 7766, 6.2.3).
//!
//! After a query has timed out, `HAProxy` reopens its connection forever, and may never use that connection again.
//! If new connections were refused at the limit, one pause of the member would lock that address out.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
};

use futures::future::AbortHandle;
use parking_lot::{Mutex, MutexGuard};
use quorate_registry::CallerKey;

/// A limited set of connections. At the limit, the address with the most connections loses the least recently used one.
#[derive(Debug)]
pub(super) struct Connections {
    len_max: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    by_caller: HashMap<CallerKey, BTreeMap<Rank, AbortHandle>>,
    len: usize,
    /// The number of all connections so far.
    added: usize,
    sequence: u64,
}

/// The connection with the lowest rank is closed first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_busy: bool,
    sequence: u64,
    /// [`State::added`] at the last use.
    added: usize,
}

/// Removes its connection from the set when it is dropped.
#[derive(Debug)]
pub(super) struct Entry<'a> {
    connections: &'a Connections,
    caller: CallerKey,
    rank: Rank,
}

// === impl Connections ===

impl Connections {
    pub(super) fn new(len_max: usize) -> Self {
        Self {
            len_max,
            state: Mutex::default(),
        }
    }

    /// Adds an idle connection, which `abort` closes.
    pub(super) fn add(&self, caller: CallerKey, abort: AbortHandle) -> Entry<'_> {
        let mut state = self.state();
        state.added = state.added.wrapping_add(1);
        if state.len >= self.len_max
            && let Some(evicted) = state.evict(self.len_max / 10)
        {
            evicted.abort();
        }
        Entry {
            connections: self,
            caller,
            rank: state.insert(caller, false, abort),
        }
    }

    pub(super) fn free(&self) -> usize {
        self.len_max.saturating_sub(self.state().len)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

// === impl State ===

impl State {
    fn insert(&mut self, caller: CallerKey, is_busy: bool, abort: AbortHandle) -> Rank {
        self.len += 1;
        self.sequence += 1;
        let rank = Rank {
            is_busy,
            sequence: self.sequence,
            added: self.added,
        };
        self.by_caller.entry(caller).or_default().insert(rank, abort);
        rank
    }

    fn remove(&mut self, caller: CallerKey, rank: Rank) -> Option<AbortHandle> {
        let connections = self.by_caller.get_mut(&caller)?;
        let abort = connections.remove(&rank)?;
        if connections.is_empty() {
            self.by_caller.remove(&caller);
        }
        self.len -= 1;
        Some(abort)
    }

    /// An address with at most `few` connections is spared while all of them are busy, or too new to have been read.
    fn evict(&mut self, few: usize) -> Option<AbortHandle> {
        let candidates = self.by_caller.iter().filter_map(|(caller, connections)| {
            let rank = *connections.keys().next()?;
            let is_used = rank.is_busy || self.added.wrapping_sub(rank.added) <= 2 * few;
            Some((
                (is_used && connections.len() <= few, Reverse(connections.len()), rank),
                *caller,
            ))
        });
        let ((.., rank), caller) = candidates.min_by_key(|(order, _)| *order)?;
        self.remove(caller, rank)
    }
}

// === impl Entry ===

impl Entry<'_> {
    /// Records a use of the connection. A connection is busy while its client waits for this member.
    pub(super) fn set_busy(&mut self, is_busy: bool) {
        let mut state = self.connections.state();
        if let Some(abort) = state.remove(self.caller, self.rank) {
            self.rank = state.insert(self.caller, is_busy, abort);
        }
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.connections.state().remove(self.caller, self.rank);
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    #[test]
    fn idle_connections_of_many_addresses_are_closed_before_a_few_used_connections() {
        let connections = Connections::new(40);
        let add = |host: u8| {
            let (abort, _) = AbortHandle::new_pair();
            (
                connections.add(IpAddr::from([10, 0, 0, host]).into(), abort.clone()),
                abort,
            )
        };
        let mut open: Vec<_> = [0, 0].into_iter().chain(1..=38).map(add).collect();
        open[0].0.set_busy(true);
        open[1].0.set_busy(true);
        open.extend([add(0), add(0), add(39)]);
        let closed: Vec<_> = (0..open.len()).filter(|index| open[*index].1.is_aborted()).collect();
        assert_eq!(closed, [2, 3, 4]);
    }

    #[test]
    fn largest_address_loses_its_least_recently_used_idle_connection() {
        let connections = Connections::new(4);
        let add = |host: u8| {
            let (abort, _) = AbortHandle::new_pair();
            (
                connections.add(IpAddr::from([10, 0, 0, host]).into(), abort.clone()),
                abort,
            )
        };
        let mut open = vec![add(1), add(2)];
        open[1].0.set_busy(true);
        open.extend([add(2), add(2)]);
        open[2].0.set_busy(false);
        for expected in [vec![3], vec![2, 3]] {
            open.push(add(3));
            let closed: Vec<_> = (0..open.len()).filter(|index| open[*index].1.is_aborted()).collect();
            assert_eq!(closed, expected);
        }
        drop(open);
        let state = connections.state();
        assert_eq!((state.len, state.by_caller.len()), (0, 0));
    }
}
