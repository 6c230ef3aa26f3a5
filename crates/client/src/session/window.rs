//! The window of sequences that a session may use.

use std::collections::BTreeSet;

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{LeaseId, RequestKey, Sequence, limits::OUTCOME_WINDOW};
use tokio::sync::Notify;

/// The writes of a session that are in flight. The cluster retains the outcomes of the last [`OUTCOME_WINDOW`]
/// sequences, so the sequences in flight must not be further apart.
#[derive(Debug)]
pub(crate) struct Window {
    sequences: Mutex<Sequences>,
    /// Notified when the lowest sequence in flight is released.
    moved: Notify,
}

#[derive(Debug)]
struct Sequences {
    next: Sequence,
    in_flight: BTreeSet<Sequence>,
}

/// The reserved sequence of a write. It is released when the write completes or is dropped: then its outcome is not
/// needed any more.
#[derive(Debug)]
pub(crate) struct SequenceSlot<'a> {
    window: &'a Window,
    sequence: Sequence,
    acked_below: Sequence,
}

// === impl Window ===

impl Default for Window {
    fn default() -> Self {
        Self {
            sequences: Mutex::new(Sequences {
                next: Sequence::FIRST,
                in_flight: BTreeSet::new(),
            }),
            moved: Notify::new(),
        }
    }
}

impl Window {
    /// Reserves the next sequence. Waits while the window is full.
    pub(crate) async fn reserve(&self) -> SequenceSlot<'_> {
        loop {
            let mut moved = std::pin::pin!(self.moved.notified());
            // Registers before the check, so that no notification is missed.
            moved.as_mut().enable();
            if let Some(slot) = self.try_reserve() {
                return slot;
            }
            moved.await;
        }
    }

    fn try_reserve(&self) -> Option<SequenceSlot<'_>> {
        let mut sequences = self.sequences();
        let sequence = sequences.next;
        let lowest = sequences.in_flight.first().copied().unwrap_or(sequence);
        if sequence.get() - lowest.get() >= OUTCOME_WINDOW {
            return None;
        }
        sequences.next = sequence.next();
        sequences.in_flight.insert(sequence);
        Some(SequenceSlot {
            window: self,
            sequence,
            acked_below: lowest,
        })
    }

    fn sequences(&self) -> MutexGuard<'_, Sequences> {
        self.sequences.lock()
    }
}

// === impl SequenceSlot ===

impl SequenceSlot<'_> {
    /// Returns the request key of the write.
    pub(crate) fn key(&self, lease: LeaseId) -> RequestKey {
        RequestKey::new(lease, self.sequence, self.acked_below)
            .expect("the lowest sequence in flight is not above this one")
    }
}

impl Drop for SequenceSlot<'_> {
    fn drop(&mut self) {
        let mut sequences = self.window.sequences();
        let was_lowest = sequences.in_flight.first() == Some(&self.sequence);
        sequences.in_flight.remove(&self.sequence);
        drop(sequences);
        if was_lowest {
            self.window.moved.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sequences(slot: &SequenceSlot<'_>) -> (u64, u64) {
        let key = slot.key(LeaseId::new(1));
        (key.sequence().get(), key.acked_below().get())
    }

    #[tokio::test]
    async fn acknowledged_sequence_follows_the_lowest_write_in_flight() {
        let window = Window::default();
        let (first, second) = (window.reserve().await, window.reserve().await);
        assert_eq!((sequences(&first), sequences(&second)), ((1, 1), (2, 1)));
        drop(second);
        assert_eq!(sequences(&window.reserve().await), (3, 1));
        drop(first);
        assert_eq!(sequences(&window.reserve().await), (4, 4));
    }

    #[tokio::test]
    async fn writes_in_flight_stay_within_the_outcome_window() {
        let window = Window::default();
        let first = window.reserve().await;
        for _ in 1..OUTCOME_WINDOW {
            drop(window.reserve().await);
        }
        let mut waiting = std::pin::pin!(window.reserve());
        let poll = std::future::poll_fn(|context| std::task::Poll::Ready(waiting.as_mut().poll(context).is_ready()));
        assert!(!poll.await, "a sequence was reserved although the window is full");
        drop(first);
        assert_eq!(sequences(&waiting.await), (OUTCOME_WINDOW + 1, OUTCOME_WINDOW + 1));
    }
}
