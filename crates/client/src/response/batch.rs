//! Responses to write batches.

use quorate_model::{Generation, LeaseId, Revision};
use quorate_proto::{
    convert::InvalidField,
    registry::{self as pb, write_batch_response as parts},
    status::{BELOW_MINIMUM, Reason, Retry},
};

use super::parse;
use crate::{AtomicWritten, ClusterResponse, Error, Written};

/// The result of each item of a batch, in request order.
pub(crate) type ItemOutcomes = Vec<Result<Written, Error>>;

impl TryFrom<pb::WriteBatchResponse> for ClusterResponse<ItemOutcomes> {
    type Error = InvalidField;

    fn try_from(message: pb::WriteBatchResponse) -> Result<Self, InvalidField> {
        let parse = |(index, outcome)| {
            parse_item(outcome).map_err(|error: InvalidField| error.within(&format!("outcomes[{index}]")))
        };
        let outcomes = message
            .outcomes
            .into_iter()
            .enumerate()
            .map(parse)
            .collect::<Result<_, _>>();
        Self::new(message.header, outcomes?)
    }
}

impl TryFrom<pb::WriteBatchResponse> for ClusterResponse<Vec<AtomicWritten>> {
    type Error = InvalidField;

    fn try_from(message: pb::WriteBatchResponse) -> Result<Self, InvalidField> {
        let parse = |item: parts::ItemOutcome| {
            let Some(parts::item_outcome::Outcome::Done(done)) = item.outcome else {
                return Err(InvalidField::missing("outcomes", "the success of each item"));
            };
            Ok(AtomicWritten {
                lease: (done.lease_id != 0).then(|| LeaseId::new(done.lease_id)),
                written: parse_written(done)?,
            })
        };
        let outcomes = message.outcomes.into_iter().map(parse).collect::<Result<_, _>>();
        Self::new(message.header, outcomes?)
    }
}

fn parse_item(message: parts::ItemOutcome) -> Result<Result<Written, Error>, InvalidField> {
    match message.outcome {
        Some(parts::item_outcome::Outcome::Done(done)) => Ok(Ok(parse_written(done)?)),
        Some(parts::item_outcome::Outcome::Failed(failed)) => Ok(Err(parse_failure(failed))),
        None => Err(InvalidField::missing("outcome", "the outcome of the item")),
    }
}

fn parse_written(done: parts::Done) -> Result<Written, InvalidField> {
    let registered = match done.register_change {
        0 => None,
        change => Some(parse::change("register_change", change)?),
    };
    Ok(Written {
        revision: Revision::new(done.revision),
        generation: (done.generation != 0).then(|| Generation::new(done.generation)),
        changed: done.changed,
        registered,
    })
}

/// Maps the failure of an item to an error. With an unknown reason, of a later version, the item may have taken effect.
pub(super) fn parse_failure(failed: parts::Failed) -> Error {
    let parts::Failed { reason, message } = failed;
    if reason == BELOW_MINIMUM.word {
        return Error::BelowMinimum { message };
    }
    let Some(reason) = Reason::from_word(&reason) else {
        let message = format!("{message} ({reason})");
        return Error::OutcomeUnknown { message };
    };
    match reason.retry() {
        Retry::Never => Error::refused(reason, message),
        Retry::AnyMember => Error::Unavailable {
            reason: Some(reason),
            message,
        },
        Retry::SameKeyOnly => Error::OutcomeUnknown { message },
    }
}
