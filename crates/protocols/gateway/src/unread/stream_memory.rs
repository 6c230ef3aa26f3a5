//! The memory for long messages of streams.
//!
//! One change can cause thousands of messages. Beyond the limit, a long message waits before it is encoded, and evicts
//! the messages of clients that do not read. An eviction resets the stream, and its client resumes the watch.

use std::{
    collections::{HashMap, hash_map::Entry},
    net::SocketAddr,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use quorate_registry::{Share, Shares};
use tokio::time::{Instant, sleep};

use super::{IDLE_SWEEPS_MAX, Recipient, SWEEP_INTERVAL, UnreadResponse, UnreadResponses, lock};
use crate::{Error, Reason};

/// Shorter messages never wait, so that changes and progress markers pass a caller's unread messages.
const WAITING_LEN_MIN: usize = 32 << 10;

/// The longest wait of a message for memory. By then, the messages that were unread at its start are dropped.
const WAIT_MAX: Duration = SWEEP_INTERVAL.saturating_mul(IDLE_SWEEPS_MAX + 1);

/// The pauses of a waiting message, which grow with its wait. Waking all of them for each sent message would cost more.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// No younger message is evicted. Enough for the longest piece at 400 kbit/s.
const GRACE_PERIOD: Duration = Duration::from_secs(3);

/// Waiting messages share a list of candidates for this time, because a new list visits all unread responses.
const CANDIDATES_AGE_MAX: Duration = Duration::from_millis(250);

/// The limit of a member for messages of streams.
#[derive(Debug)]
pub(super) struct StreamMemory {
    shares: Arc<Shares>,
    /// The number of unread messages of each connection that has any.
    by_connection: Mutex<HashMap<Option<SocketAddr>, usize>>,
    candidates: Mutex<Candidates>,
}

/// The part of the limit that one message uses, until this is dropped.
#[derive(Debug)]
pub(super) struct StreamShare {
    memory: Arc<StreamMemory>,
    address: Option<SocketAddr>,
    _share: Share,
}

/// The unread messages of a recipient. The order of the fields is the priority of an eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Usage {
    caller_bytes: usize,
    connection_messages: usize,
}

/// The messages that may be evicted, those with the highest usage last.
#[derive(Debug, Default)]
struct Candidates {
    listed_at: Option<Instant>,
    /// Messages that their clients have stopped reading.
    stalled: Vec<Weak<UnreadResponse>>,
    /// All messages after their grace period.
    slow: Vec<Weak<UnreadResponse>>,
}

// === impl UnreadResponses ===

impl UnreadResponses {
    /// Waits until a stream may encode a message of `len` bytes. The message counts from [`Self::hold`] on.
    pub async fn wait_for_stream_memory(&self, recipient: Recipient, len: usize) -> Result<(), Error> {
        if len < WAITING_LEN_MIN {
            return Ok(());
        }
        // Room for the shorter messages that share its buffer, or for its translation to JSON.
        let (len, began, shares) = (2 * len, Instant::now(), &self.streams.shares);
        while began.elapsed() < WAIT_MAX {
            if shares.acquire_unreported(recipient.caller, len).is_ok() {
                return Ok(());
            }
            match self.choose_victim(recipient, len) {
                Some(victim) => victim.discard(),
                // Boxed, so that other streams do not have the memory of a timer.
                None => Box::pin(sleep((began.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX))).await,
            }
        }
        shares.acquire(recipient.caller, len).map(drop).map_err(|reached| {
            let advice = "close the streams that are not read, or use another member";
            Error::new(
                Reason::Overloaded,
                format!("this member has reached its limit of {reached}: {advice}"),
            )
        })
    }

    /// The message to evict for `len` bytes of `recipient`. A caller never evicts a caller with fewer unread bytes.
    fn choose_victim(&self, recipient: Recipient, len: usize) -> Option<Arc<UnreadResponse>> {
        let mut candidates = lock(&self.streams.candidates);
        if candidates.listed_at.is_none_or(|at| at.elapsed() >= CANDIDATES_AGE_MAX) {
            *candidates = self.list_candidates();
        }
        let own = self.streams.usage(recipient);
        let stalled = pop_if(&mut candidates.stalled, |message| {
            let other = self.streams.usage(message.recipient);
            // The margin keeps two frozen connections from evicting each other in turn.
            let has_fewer = own.connection_messages == 0 || own.connection_messages + 1 < other.connection_messages;
            has_fewer && own.caller_bytes <= other.caller_bytes && message.is_stalled()
        });
        // Otherwise a few callers could occupy the limit by reading slowly.
        stalled.or_else(|| {
            pop_if(&mut candidates.slow, |message| {
                2 * (own.caller_bytes + len) < self.streams.usage(message.recipient).caller_bytes
            })
        })
    }

    fn list_candidates(&self) -> Candidates {
        let mut messages = self.oldest_first();
        messages.retain(|message| message.has_stream_share());
        let by_usage = |mut messages: Vec<&Arc<UnreadResponse>>| {
            messages.sort_by_cached_key(|message| self.streams.usage(message.recipient));
            messages.into_iter().map(Arc::downgrade).collect()
        };
        // On a congested network, all messages seem stalled. The oldest quarter stays, so that some still complete.
        let stalled = messages.iter().skip(messages.len() / 4).filter(|it| it.is_stalled());
        let slow = messages.iter().filter(|it| it.began.elapsed() >= GRACE_PERIOD);
        Candidates {
            listed_at: Some(Instant::now()),
            stalled: by_usage(stalled.collect()),
            slow: by_usage(slow.collect()),
        }
    }
}

/// Removes the last message that still exists, if it meets the condition.
fn pop_if(
    messages: &mut Vec<Weak<UnreadResponse>>,
    condition: impl FnOnce(&UnreadResponse) -> bool,
) -> Option<Arc<UnreadResponse>> {
    loop {
        if let Some(message) = messages.last()?.upgrade() {
            return messages.pop_if(|_| condition(&message)).and(Some(message));
        }
        messages.pop();
    }
}

// === impl UnreadResponse ===

impl UnreadResponse {
    fn has_stream_share(&self) -> bool {
        let state = self.state();
        state.rest.as_ref().is_some_and(|rest| rest.stream_share.is_some())
    }

    /// A client that has been reading this message for some time is slow and not frozen, so it may pause that much longer.
    fn is_stalled(&self) -> bool {
        let read_at = self.state().read_at;
        read_at.elapsed() >= GRACE_PERIOD + read_at.duration_since(self.began)
    }
}

// === impl StreamMemory ===

impl StreamMemory {
    pub(super) fn new(shares: Arc<Shares>) -> Self {
        Self {
            shares,
            by_connection: Mutex::default(),
            candidates: Mutex::default(),
        }
    }

    /// Takes `len` bytes of the limit, unless the caller has reached its share.
    pub(super) fn acquire(self: &Arc<Self>, recipient: Recipient, len: usize) -> Option<StreamShare> {
        let share = self.shares.acquire_unreported(recipient.caller, len).ok()?;
        *lock(&self.by_connection).entry(recipient.address).or_default() += 1;
        Some(StreamShare {
            memory: Arc::clone(self),
            address: recipient.address,
            _share: share,
        })
    }

    fn usage(&self, recipient: Recipient) -> Usage {
        Usage {
            caller_bytes: self.shares.used_by(recipient.caller),
            connection_messages: lock(&self.by_connection).get(&recipient.address).copied().unwrap_or(0),
        }
    }
}

// === impl StreamShare ===

impl Drop for StreamShare {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = lock(&self.memory.by_connection).entry(self.address) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests;
