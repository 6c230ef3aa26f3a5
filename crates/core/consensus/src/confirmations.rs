//! Confirmations tell each member how fresh it is, without a message of their own.
//!
//! Each round of heartbeats confirms a read index, which the next round passes on. The clocks of members cannot be
//! compared, so its time is relative to the response to the previous heartbeat. That response has arrived at the leader
//! after the heartbeat has arrived at the member, which therefore never takes a confirmation for newer than it is.

use std::time::Duration;

use quorate_model::LogIndex;
use quorate_proto::peer as pb;
use tokio::{sync::watch, time::Instant};

/// A read index that a quorum has confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Confirmation {
    /// All writes that were acknowledged before `at` are in the log up to this index.
    pub index: LogIndex,
    /// The time, on the clock of this member.
    pub at: Instant,
}

/// The last confirmation of this member. It stays true when the leader changes.
#[derive(Debug, Default)]
pub(crate) struct Confirmations(watch::Sender<Option<Confirmation>>);

// === impl Confirmation ===

impl Confirmation {
    /// For the heartbeat after the one whose response has arrived at `responded_at`.
    pub(crate) fn to_wire(self, responded_at: Instant) -> Option<pb::Confirmation> {
        let age = responded_at.saturating_duration_since(self.at);
        Some(pb::Confirmation {
            log_index: self.index.get(),
            age_ms: u32::try_from(age.as_nanos().div_ceil(1_000_000)).ok()?,
        })
    }

    /// From the heartbeat after the one that has arrived at `arrived_at`.
    pub(crate) fn from_wire(confirmation: pb::Confirmation, arrived_at: Instant) -> Option<Self> {
        Some(Self {
            index: LogIndex::new(confirmation.log_index),
            at: arrived_at.checked_sub(Duration::from_millis(confirmation.age_ms.into()))?,
        })
    }
}

// === impl Confirmations ===

impl Confirmations {
    pub(crate) fn note(&self, confirmation: Confirmation) {
        self.0.send_replace(Some(confirmation));
    }

    pub(crate) fn last(&self) -> Option<Confirmation> {
        *self.0.borrow()
    }

    pub(crate) async fn next(&self) -> Option<Confirmation> {
        self.0.subscribe().changed().await.ok()?;
        self.last()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn passed_on_confirmation_is_never_newer(times in prop::array::uniform3(0..10_000_000_u64)) {
            let start = Instant::now() + Duration::from_secs(60);
            let [at, arrived_at, delay] = times.map(Duration::from_micros);
            let own = Confirmation { index: LogIndex::new(7), at: start + at };
            let wire = own.to_wire(start + arrived_at + delay).unwrap();
            let received = Confirmation::from_wire(wire, start + arrived_at).unwrap();
            prop_assert_eq!(received.index, own.index);
            prop_assert!(received.at <= own.at);
            prop_assert!(received.at + delay + Duration::from_millis(1) >= own.at.min(start + arrived_at));
        }
    }
}
