//! Writes that can wait for propagation.

use quorate_model::{InvalidValue, Propagate};

use crate::{
    convert::{InvalidField, field::FieldContext as _},
    registry as pb,
    request::{Deregister, SetAvailability},
};

/// A write, and how long it waits for propagation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WithPropagation<W> {
    /// The write.
    pub write: W,
    /// How long to wait; not at all if absent.
    pub propagate: Option<Propagate>,
}

/// Implements the conversions of a write that can wait. Its message is that of the write with one more field.
macro_rules! propagated {
    ($($message:ident, $write:ident;)*) => {$(
        impl TryFrom<pb::$message> for WithPropagation<$write> {
            type Error = InvalidField;

            fn try_from(mut message: pb::$message) -> Result<Self, InvalidField> {
                let propagate = from_wire(message.propagate.take())?;
                let write = message.try_into()?;
                Ok(Self { write, propagate })
            }
        }

        impl From<WithPropagation<$write>> for pb::$message {
            fn from(WithPropagation { write, propagate }: WithPropagation<$write>) -> Self {
                Self { propagate: to_wire(propagate), ..write.into() }
            }
        }
    )*};
}

propagated! {
    DeregisterRequest, Deregister;
    SetAvailabilityRequest, SetAvailability;
}

pub(super) fn from_wire(message: Option<pb::Propagate>) -> Result<Option<Propagate>, InvalidField> {
    let propagate = message.map(|message| match message.timeout_ms {
        0 => Ok(Propagate::default()),
        ms => Propagate::from_ms(ms).field("timeout_ms"),
    });
    propagate.transpose().map_err(|error| error.within("propagate"))
}

pub(super) fn to_wire(propagate: Option<Propagate>) -> Option<pb::Propagate> {
    propagate.map(|propagate| pb::Propagate {
        timeout_ms: propagate.as_ms(),
    })
}

/// Rejects a propagation barrier in an item of a batch.
pub(super) fn reject_propagate(propagate: Option<&pb::Propagate>) -> Result<(), InvalidField> {
    match propagate {
        None => Ok(()),
        Some(_) => Err(InvalidValue::new(
            "propagation barrier",
            "not supported for an item of a batch; send the write separately",
        ))
        .field("propagate"),
    }
}
