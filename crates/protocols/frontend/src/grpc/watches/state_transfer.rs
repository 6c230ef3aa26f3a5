//! Sends a state snapshot in parts, which are encoded on demand.

use quorate_model::{ResetReason, SubscriptionId};
use quorate_proto::status::Reason;
use quorate_watch::{Delivery, SnapshotPart};
use tonic::Status;

use super::{encode, frame::Frame};

/// The transfer of a snapshot: an iterator over its parts, at least one. Ends with an error if the hub has dropped the
/// snapshot.
pub(super) struct StateTransfer {
    pub(super) id: SubscriptionId,
    reason: ResetReason,
    /// Present until the last part is sent.
    delivery: Option<Delivery>,
    /// The number of sent parts.
    parts: usize,
    /// The number of sent instances.
    instances: usize,
}

// === impl StateTransfer ===

impl StateTransfer {
    pub(super) fn new(id: SubscriptionId, reason: ResetReason, delivery: Delivery) -> Self {
        Self {
            id,
            reason,
            delivery: Some(delivery),
            parts: 0,
            instances: 0,
        }
    }
}

impl Iterator for StateTransfer {
    type Item = Result<Frame, Status>;

    fn next(&mut self) -> Option<Result<Frame, Status>> {
        let Some(snapshot) = self.delivery.as_ref()?.snapshot() else {
            self.delivery = None;
            return Some(Err(snapshot_dropped()));
        };
        let remaining = &snapshot.instances[self.instances..];
        let SnapshotPart { bytes, instances } = snapshot.part(self.parts, || encode::encode_state_part(remaining));
        let more = instances < remaining.len();
        self.parts += 1;
        self.instances += instances;
        if !more {
            self.delivery = None;
        }
        Some(Ok(encode::reset(self.id, self.reason, &snapshot, bytes, more)))
    }
}

fn snapshot_dropped() -> Status {
    Reason::Overloaded.status(
        "the stream has ended because the client did not read the state snapshot while memory was short: open another \
         one, and read it",
    )
}
