//! Conditions of writes.

use quorate_model::{InvalidValue, Precondition, Revision};

use crate::{
    convert::{InvalidField, field::FieldContext as _},
    registry::{
        self as pb,
        write_batch_request::{Item, item},
    },
};

/// A message with the fields `if_revision` and `if_exists`. The conversion to its write rejects them, so that no
/// condition is ignored: take the condition first.
pub trait Conditional: Sized {
    /// Removes the condition from the message, and returns it.
    fn take_condition(&mut self) -> Result<Option<Precondition>, InvalidField>;

    /// Returns the message with this condition.
    #[must_use]
    fn with_condition(self, condition: Option<Precondition>) -> Self;
}

macro_rules! conditional {
    ($($message:ident $variant:ident;)*) => {
        $(impl Conditional for pb::$message {
            fn take_condition(&mut self) -> Result<Option<Precondition>, InvalidField> {
                from_wire(self.if_revision.take(), std::mem::take(&mut self.if_exists))
            }

            fn with_condition(self, condition: Option<Precondition>) -> Self {
                let (if_revision, if_exists) = to_wire(condition);
                Self { if_revision, if_exists, ..self }
            }
        })*

        impl Conditional for Item {
            fn take_condition(&mut self) -> Result<Option<Precondition>, InvalidField> {
                match &mut self.write {
                    $(Some(item::Write::$variant(message)) => message.take_condition(),)*
                    None => Ok(None),
                }
            }

            fn with_condition(self, condition: Option<Precondition>) -> Self {
                let write = self.write.map(|write| match write {
                    $(item::Write::$variant(message) => item::Write::$variant(message.with_condition(condition)),)*
                });
                Self { write }
            }
        }
    };
}

conditional! {
    RegisterRequest Register;
    UpdateRequest Update;
    DeregisterRequest Deregister;
    SetAvailabilityRequest SetAvailability;
    ReportCheckRequest ReportCheck;
}

fn from_wire(if_revision: Option<u64>, if_exists: bool) -> Result<Option<Precondition>, InvalidField> {
    match (if_revision, if_exists) {
        (None, false) => Ok(None),
        (None, true) => Ok(Some(Precondition::Exists)),
        (Some(0), false) => Ok(Some(Precondition::Absent)),
        (Some(revision), false) => Ok(Some(Precondition::UnchangedSince(Revision::new(revision)))),
        (Some(_), true) => {
            let problem = "if_revision and if_exists are both set; use only one of them";
            Err(InvalidValue::new("condition", problem)).field("if_exists")
        }
    }
}

fn to_wire(condition: Option<Precondition>) -> (Option<u64>, bool) {
    match condition {
        None => (None, false),
        Some(Precondition::Exists) => (None, true),
        Some(Precondition::Absent) => (Some(0), false),
        Some(Precondition::UnchangedSince(revision)) if revision.get() > 0 => (Some(revision.get()), false),
        // No instance existed at revision 0. No cluster reaches the last revision, so this never holds either.
        Some(_) => (Some(u64::MAX), false),
    }
}

/// Rejects a condition in an item of a batch that is not atomic.
pub(super) fn reject(if_revision: Option<u64>, if_exists: bool) -> Result<(), InvalidField> {
    let field = match (if_revision, if_exists) {
        (None, false) => return Ok(()),
        (None, true) => "if_exists",
        (Some(_), _) => "if_revision",
    };
    let problem = "not supported for an independent item of a batch; set `atomic` in the batch";
    Err(InvalidValue::new("condition", problem)).field(field)
}
