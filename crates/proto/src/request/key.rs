//! Request keys, and writes that have one.

use quorate_model::{InvalidValue, LeaseId, RequestKey, Sequence};

use crate::{
    convert::{InvalidField, field::FieldContext as _},
    registry as pb,
    request::{Deregister, Register, SetAvailability, Update, WithPropagation},
};

/// A write with an optional request key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Keyed<W> {
    /// The write.
    pub write: W,
    /// The key that identifies repetitions; absent if the write is not repeated.
    pub key: Option<RequestKey>,
}

// === impl Keyed ===

impl<W> Keyed<W> {
    /// A write without a request key.
    pub fn unkeyed(write: W) -> Self {
        Self { write, key: None }
    }
}

/// Implements the conversions of a write with a key. Its message is that of the write with one more field.
macro_rules! keyed {
    ($($message:ident, $write:ty;)*) => {$(
        impl TryFrom<pb::$message> for Keyed<$write> {
            type Error = InvalidField;

            fn try_from(mut message: pb::$message) -> Result<Self, InvalidField> {
                let key = message.key.take().map(from_wire).transpose()?;
                let write = message.try_into()?;
                Ok(Self { write, key })
            }
        }

        impl From<Keyed<$write>> for pb::$message {
            fn from(Keyed { write, key }: Keyed<$write>) -> Self {
                Self { key: key.map(to_wire), ..write.into() }
            }
        }
    )*};
}

keyed! {
    RegisterRequest, Register;
    UpdateRequest, Update;
    DeregisterRequest, WithPropagation<Deregister>;
    SetAvailabilityRequest, WithPropagation<SetAvailability>;
}

pub(super) fn from_wire(message: pb::RequestKey) -> Result<RequestKey, InvalidField> {
    parse(message, "key")
}

/// Parses the request key in the field `name`.
pub(super) fn parse(message: pb::RequestKey, name: &str) -> Result<RequestKey, InvalidField> {
    let parse = || {
        let lease = lease_id(message.lease_id)?;
        let sequence: Sequence = message.sequence.try_into().field("sequence")?;
        // No sequence is below the first one, so 0 is equivalent.
        let acked_below = message.acked_below.max(1).try_into().field("acked_below")?;
        RequestKey::new(lease, sequence, acked_below).field("acked_below")
    };
    parse().map_err(|error: InvalidField| error.within(name))
}

pub(super) fn to_wire(key: RequestKey) -> pb::RequestKey {
    pb::RequestKey {
        lease_id: key.lease().get(),
        sequence: key.sequence().get(),
        acked_below: key.acked_below().get(),
    }
}

/// Rejects a request key in an item of a batch.
pub(super) fn reject_key(key: Option<&pb::RequestKey>) -> Result<(), InvalidField> {
    match key {
        None => Ok(()),
        Some(_) => Err(InvalidValue::new(
            "request key",
            "not supported for an item of a batch; set the key of the batch",
        ))
        .field("key"),
    }
}

/// Parses a required lease id.
pub(super) fn lease_id(number: u64) -> Result<LeaseId, InvalidField> {
    match number {
        0 => Err(InvalidField::missing("lease_id", "the id of a lease")),
        id => Ok(LeaseId::new(id)),
    }
}
