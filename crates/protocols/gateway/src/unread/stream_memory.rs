//! The memory for long messages of streams.
//!
//! One change can cause thousands of messages. Beyond the limit, a long message waits before it is encoded, and evicts
//! the messages of clients that do not read. An eviction resets the stream, and its client resumes the watch.

mod reserve;

use std::{
    collections::{HashMap, hash_map::Entry},
    iter,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Buf as _;
use parking_lot::{Mutex, MutexGuard};
use quorate_registry::{CallerKey, CallerLimit, LimitReached, LimitReports, Share, Shares};
use tokio::time::{Instant, sleep};

use super::{IDLE_SWEEPS_MAX, Recipient, SWEEP_INTERVAL, UnreadResponse, UnreadResponses};
use crate::{Error, Reason};
use reserve::Reserve;

/// Shorter messages never wait, so that changes and progress markers pass a caller's unread messages.
pub const WAITING_LEN_MIN: usize = 32 << 10;

/// A message waits for this multiple of its length: room for the shorter messages that share its buffer.
const ROOM_MULTIPLE: usize = 2;

/// The longest wait of a message for memory. By then, the messages that were unread at its start are dropped.
const WAIT_MAX: Duration = SWEEP_INTERVAL.saturating_mul(IDLE_SWEEPS_MAX + 1);

/// The pauses of a waiting message, which grow with its wait. Waking all of them for each sent message would cost more.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The time for which a new message leaves the last free memory to waiting messages. Otherwise a stream with many parts
/// would always take its own memory again.
const YIELD_TIME: Duration = Duration::from_millis(250);

/// No younger message is evicted. Enough for the unsent bytes of a socket at 400 kbit/s, and for a retransmission.
const GRACE_PERIOD: Duration = Duration::from_secs(3);

/// Waiting messages share a list of candidates for this time, because a new list visits all unread responses.
const CANDIDATES_AGE_MAX: Duration = Duration::from_millis(250);

/// A message waits this long before it preempts a slow reader, because fast readers may free enough memory.
const PREEMPTION_DELAY: Duration = Duration::from_millis(500);

/// The limit of a member for messages of streams.
#[derive(Debug)]
pub(super) struct StreamMemory {
    shares: Arc<Shares>,
    /// For connections without an unread message. Without it, a few callers could occupy the limit by reading slowly.
    reserve: Reserve,
    /// The number of unread messages of each connection that has any.
    by_connection: Mutex<HashMap<Option<SocketAddr>, usize>>,
    candidates: Mutex<Candidates>,
}

/// The part of the limit that one message uses, until this is dropped.
#[derive(Debug)]
pub(super) struct StreamShare {
    memory: Arc<StreamMemory>,
    address: Option<SocketAddr>,
    pool: Pool,
    _share: Share,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pool {
    Main,
    Reserve,
}

/// The messages that may be evicted once they are stalled.
#[derive(Debug, Default)]
struct Candidates {
    listed_at: Option<Instant>,
    /// The next message to evict is the last.
    messages: Vec<Weak<UnreadResponse>>,
    /// The number of stalled messages.
    by_caller: HashMap<CallerKey, usize>,
    /// The messages that have used the reserve for the grace period. The slowest to complete is the last.
    overdue: Vec<Weak<UnreadResponse>>,
}

// === impl UnreadResponses ===

impl UnreadResponses {
    /// Whether a message of `len` bytes needs no wait, because it is short or leaves room for a waiting message.
    pub fn has_stream_memory(&self, recipient: Recipient, len: usize) -> bool {
        len < WAITING_LEN_MIN || [(); 2].map(|()| self.streams.take_share(recipient, ROOM_MULTIPLE * len))[1].is_ok()
    }

    /// Waits until a stream may encode a message of `len` bytes. The message counts from [`Self::hold`] on.
    pub async fn wait_for_stream_memory(&self, recipient: Recipient, len: usize) -> Result<(), Error> {
        if self.has_stream_memory(recipient, len) {
            return Ok(());
        }
        let (len, began) = (ROOM_MULTIPLE * len, Instant::now());
        Box::pin(sleep(YIELD_TIME)).await;
        while let Err(reached) = self.streams.take_share(recipient, len) {
            if began.elapsed() >= WAIT_MAX {
                self.streams.shares.report(recipient.caller);
                let advice = "close the streams that are not read, or use another member";
                let message = format!("this member has reached its limit of {reached}: {advice}");
                return Err(Error::new(Reason::Overloaded, message));
            }
            let may_preempt = began.elapsed() >= PREEMPTION_DELAY;
            let has_freed_memory = self.evict_for(recipient) || may_preempt && self.preempt_for(recipient, len);
            if !has_freed_memory {
                // Boxed, so that other streams do not have the memory of a timer.
                Box::pin(sleep((began.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX))).await;
            }
        }
        Ok(())
    }

    /// Returns whether a stalled message was evicted. A caller never evicts a caller with fewer stalled messages.
    fn evict_for(&self, waiting: Recipient) -> bool {
        let mut candidates = self.candidates();
        let Some(victim) = candidates.peek() else {
            return false;
        };
        let [own, other] = [waiting, victim.recipient].map(|it| self.streams.count_of_connection(it));
        // The margin keeps two frozen connections from evicting each other in turn.
        let has_fewer = own == 0 || own + 1 < other;
        if !has_fewer || candidates.count_of_caller(waiting) > candidates.count_of_caller(victim.recipient) {
            return false;
        }
        candidates.messages.pop();
        victim.discard();
        self.streams.shares.report(victim.recipient.caller);
        true
    }

    /// Returns whether a slow reader was evicted from the reserve, to make room for `len` bytes.
    fn preempt_for(&self, waiting: Recipient, len: usize) -> bool {
        if !self.streams.may_use_reserve(waiting, len) {
            return false;
        }
        let Some(victim) = self.candidates().pop_overdue() else {
            return false;
        };
        self.streams.reserve.exclude(victim.recipient);
        victim.discard();
        self.streams.shares.report(victim.recipient.caller);
        true
    }

    fn candidates(&self) -> MutexGuard<'_, Candidates> {
        let mut candidates = self.streams.candidates.lock();
        if candidates.listed_at.is_none_or(|at| at.elapsed() >= CANDIDATES_AGE_MAX) {
            self.streams.reserve.forget_old_exclusions();
            *candidates = self.list_candidates();
        }
        candidates
    }

    fn list_candidates(&self) -> Candidates {
        let mut messages = self.oldest_first();
        messages.retain(|message| message.pool().is_some());
        let mut overdue: Vec<_> = messages.iter().filter(|message| message.is_overdue()).collect();
        overdue.sort_by_cached_key(|message| message.remaining_ms());
        let mut candidates = Candidates {
            listed_at: Some(Instant::now()),
            overdue: overdue.into_iter().map(Arc::downgrade).collect(),
            ..Candidates::default()
        };
        for message in messages.iter().filter(|message| message.is_stalled()) {
            *candidates.by_caller.entry(message.recipient.caller).or_default() += 1;
        }
        // On a congested network, all messages seem stalled. The oldest quarter stays, so that some still complete.
        messages.drain(..messages.len() / 4);
        messages.sort_by_cached_key(|message| {
            let recipient = message.recipient;
            (
                candidates.count_of_caller(recipient),
                self.streams.count_of_connection(recipient),
            )
        });
        candidates.messages = messages.iter().map(Arc::downgrade).collect();
        candidates
    }
}

// === impl Candidates ===

impl Candidates {
    /// Skips the messages that are complete or being read, and returns the next message.
    fn peek(&mut self) -> Option<Arc<UnreadResponse>> {
        loop {
            if let Some(message) = self.messages.last()?.upgrade().filter(|message| message.is_stalled()) {
                return Some(message);
            }
            self.messages.pop();
        }
    }

    /// Skips the messages that are complete.
    fn pop_overdue(&mut self) -> Option<Arc<UnreadResponse>> {
        iter::from_fn(|| self.overdue.pop()).find_map(|message| message.upgrade().filter(|it| it.is_overdue()))
    }

    fn count_of_caller(&self, recipient: Recipient) -> usize {
        self.by_caller.get(&recipient.caller).copied().unwrap_or(0)
    }
}

// === impl UnreadResponse ===

impl UnreadResponse {
    fn pool(&self) -> Option<Pool> {
        Some(self.state().rest.as_ref()?.stream_share.as_ref()?.pool)
    }

    fn is_overdue(&self) -> bool {
        self.pool() == Some(Pool::Reserve) && self.began.elapsed() >= GRACE_PERIOD
    }

    /// An estimate from the speed so far.
    fn remaining_ms(&self) -> u128 {
        let unsent = self.state().rest.as_ref().map_or(0, |rest| rest.bytes.remaining());
        self.began.elapsed().as_millis() * unsent as u128 / (self.len - unsent).max(1) as u128
    }

    /// A client that has been reading this message for some time is slow and not frozen, so it may pause that much longer.
    fn is_stalled(&self) -> bool {
        let read_at = self.state().read_at;
        read_at.elapsed() >= GRACE_PERIOD + read_at.duration_since(self.began)
    }
}

// === impl StreamMemory ===

impl StreamMemory {
    pub(super) fn new(len_max: usize, reports: &Arc<LimitReports>) -> Self {
        Self {
            shares: Arc::new(Shares::new(CallerLimit::UnreadResponses, len_max, Arc::clone(reports))),
            reserve: Reserve::new(len_max / 4, Arc::clone(reports)),
            by_connection: Mutex::default(),
            candidates: Mutex::default(),
        }
    }

    /// Takes `len` bytes of the limit, unless the caller has reached its share.
    pub(super) fn acquire(self: &Arc<Self>, recipient: Recipient, len: usize) -> Option<StreamShare> {
        let (pool, share) = self
            .take_share(recipient, len)
            .ok()
            .or_else(|| self.overcommit(recipient, len))?;
        *self.by_connection.lock().entry(recipient.address).or_default() += 1;
        Some(StreamShare {
            memory: Arc::clone(self),
            address: recipient.address,
            pool,
            _share: share,
        })
    }

    fn take_share(&self, recipient: Recipient, len: usize) -> Result<(Pool, Share), LimitReached> {
        match self.shares.acquire_unreported(recipient.caller, len) {
            Ok(share) => Ok((Pool::Main, share)),
            Err(reached) if self.may_use_reserve(recipient, len) => {
                let share = self.reserve.shares.acquire_unreported(recipient.caller, len);
                Ok((Pool::Reserve, share.or(Err(reached))?))
            }
            Err(reached) => Err(reached),
        }
    }

    /// A translation to JSON can be longer than the room for which its message has waited. If the translation did not
    /// count, all further messages would find the same room.
    fn overcommit(&self, recipient: Recipient, len: usize) -> Option<(Pool, Share)> {
        let (pool, _room) = self.take_share(recipient, ROOM_MULTIPLE * WAITING_LEN_MIN).ok()?;
        let shares = match pool {
            Pool::Main => &self.shares,
            Pool::Reserve => &self.reserve.shares,
        };
        Some((pool, shares.overcommit(recipient.caller, len)))
    }

    fn may_use_reserve(&self, recipient: Recipient, len: usize) -> bool {
        self.count_of_connection(recipient) == 0 && self.reserve.admits(recipient, len)
    }

    fn count_of_connection(&self, recipient: Recipient) -> usize {
        self.by_connection.lock().get(&recipient.address).copied().unwrap_or(0)
    }
}

// === impl StreamShare ===

impl Drop for StreamShare {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.memory.by_connection.lock().entry(self.address) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests;
