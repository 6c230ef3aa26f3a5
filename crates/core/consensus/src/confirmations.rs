//! Confirmations tell each member how fresh it is, without a message of their own.
//!
//! Each round of heartbeats confirms a read index, which the next round passes on. The clocks of members cannot be
//! compared, so its time is relative to the response to the previous heartbeat. That response has arrived at the leader
//! after the heartbeat has arrived at the member, which therefore never takes a confirmation for newer than it is.

use std::{sync::Arc, time::Duration};

use quorate_model::{Clock, LogIndex};
use quorate_proto::peer as pb;
use tokio::sync::watch;

/// A read index that a quorum has confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Confirmation {
    /// All writes that were acknowledged before `as_of` are in the log up to this index.
    pub index: LogIndex,
    /// A time on the clock of this member.
    pub as_of: Duration,
}

#[derive(Debug)]
pub(crate) struct Confirmations {
    /// Unlike that of tokio, this clock advances while the machine is suspended.
    pub(crate) clock: Arc<dyn Clock>,
    /// It stays true when the leader changes.
    pub(crate) last: watch::Sender<Option<Confirmation>>,
}

impl Confirmation {
    /// For the heartbeat after the one whose response has arrived at `responded_at`.
    pub(crate) fn to_wire(self, responded_at: Duration) -> Option<pb::Confirmation> {
        let age = responded_at.saturating_sub(self.as_of);
        Some(pb::Confirmation {
            log_index: self.index.get(),
            age_ms: u32::try_from(age.as_nanos().div_ceil(1_000_000)).ok()?,
        })
    }

    /// From the heartbeat after the one that has arrived at `arrived_at`.
    pub(crate) fn from_wire(confirmation: pb::Confirmation, arrived_at: Duration) -> Option<Self> {
        Some(Self {
            index: LogIndex::new(confirmation.log_index),
            as_of: arrived_at.checked_sub(Duration::from_millis(confirmation.age_ms.into()))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn passed_on_confirmation_is_never_newer(times in prop::array::uniform4(0..10_000_000_u64)) {
            let [as_of, arrived_at, delay, offset] = times.map(Duration::from_micros);
            let offset = offset + Duration::from_secs(60);
            let own = Confirmation { index: LogIndex::new(7), as_of };
            let wire = own.to_wire(arrived_at + delay).unwrap();
            let received = Confirmation::from_wire(wire, offset + arrived_at).unwrap();
            prop_assert_eq!(received.index, own.index);
            prop_assert!(received.as_of <= offset + as_of);
            prop_assert!(received.as_of + delay + Duration::from_millis(1) >= offset + as_of.min(arrived_at));
        }
    }
}
