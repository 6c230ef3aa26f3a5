//! Counts bytes that several responses share once, towards a caller that has not read them yet.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_registry::{CallerKey, Share};

use super::Reservation;

/// Bytes of at least one unread response. Bytes that only a cache has do not count.
#[derive(Debug)]
pub(super) struct SharedBytes {
    /// Keeps other bytes from getting the same address.
    _bytes: Bytes,
    _reservation: Reservation,
    callers: Mutex<Callers>,
}

#[derive(Debug)]
struct Callers {
    share: Share,
    /// The number of unread responses of each caller that has any. The limits of connections bound the map.
    responses: HashMap<CallerKey, usize>,
}

/// The use of shared bytes by one response.
#[derive(Debug)]
pub(super) struct SharedUse {
    bytes: Arc<SharedBytes>,
    caller: CallerKey,
}

// === impl SharedBytes ===

impl SharedBytes {
    pub(super) fn new(bytes: Bytes, reservation: Reservation, share: Share) -> Self {
        let responses = HashMap::new();
        Self {
            _bytes: bytes,
            _reservation: reservation,
            callers: Mutex::new(Callers { share, responses }),
        }
    }
}

// === impl Callers ===

impl Callers {
    /// Without this, a caller that does not read would use up the share of a caller that has read the same bytes.
    fn charge_a_remaining_caller(&mut self) {
        if !self.responses.contains_key(&self.share.caller())
            && let Some(caller) = self.responses.keys().next()
        {
            self.share.transfer(*caller);
        }
    }
}

// === impl SharedUse ===

impl SharedUse {
    pub(super) fn new(bytes: Arc<SharedBytes>, caller: CallerKey) -> Self {
        let mut callers = bytes.callers.lock();
        *callers.responses.entry(caller).or_default() += 1;
        // The last response may just have ended on another thread.
        callers.charge_a_remaining_caller();
        drop(callers);
        Self { bytes, caller }
    }
}

impl Drop for SharedUse {
    fn drop(&mut self) {
        let mut callers = self.bytes.callers.lock();
        if let Entry::Occupied(count) = callers.responses.entry(self.caller).and_modify(|count| *count -= 1)
            && *count.get() == 0
        {
            count.remove();
        }
        callers.charge_a_remaining_caller();
    }
}
