//! Conversion of the items of a batch and their outcomes.

use std::collections::BTreeMap;

use quorate_model::{Generation, LeaseId, Lifetime};
use quorate_proto::{
    convert::InvalidField,
    registry::{
        self as pb,
        write_batch_response::{Done, Failed, ItemOutcome, item_outcome},
    },
    request,
    status::{Reason, Row},
};
use quorate_registry::{self as registry, BatchOutcomes};
use quorate_state::{Exemption, Mutation};
use tonic::Status;

use super::{response, status};

/// The items of a batch, by their positions in the request.
pub(super) struct ParsedItems {
    pub(super) mutations: Vec<(u32, Mutation)>,
    /// The outcomes of invalid items.
    pub(super) refused: BTreeMap<u32, ItemOutcome>,
}

// === impl ParsedItems ===

impl ParsedItems {
    /// `now_ms` is the time of registrations, on the wall clock.
    pub(super) fn new(items: Vec<Result<request::Write, InvalidField>>, now_ms: u64) -> Self {
        let mut mutations = Vec::with_capacity(items.len());
        let mut refused = BTreeMap::new();
        for (position, item) in (0..).zip(items) {
            match item.map_err(Status::from).and_then(without_own_lease) {
                Ok(item) => mutations.push((position, mutation(item, now_ms))),
                Err(status) => drop(refused.insert(position, failed(&status))),
            }
        }
        Self { mutations, refused }
    }
}

/// `now_ms` is the time of a registration, on the wall clock.
pub(super) fn mutation(item: request::Write, now_ms: u64) -> Mutation {
    match item {
        request::Write::Register(register) => {
            let request::Register {
                key,
                spec,
                takeover,
                lifetime,
            } = *register;
            Mutation::Register {
                key,
                spec,
                takeover,
                lifetime,
                registered_at_ms: now_ms,
            }
        }
        request::Write::Update(update) => {
            let request::Update { key, generation, patch } = *update;
            Mutation::Update { key, generation, patch }
        }
        request::Write::Deregister(request::Deregister { key, generation }) => Mutation::Deregister { key, generation },
        request::Write::SetAvailability(write) => availability_mutation(write),
        request::Write::ReportCheck(report) => Mutation::ReportCheck {
            key: report.key,
            generation: report.generation,
            check: report.check,
            verdict: report.verdict,
            output: report.output,
        },
    }
}

/// `force` has no meaning with a generation: the minimum of the service does not apply to an owner.
pub(super) fn availability_mutation(write: request::SetAvailability) -> Mutation {
    let request::SetAvailability {
        key,
        generation,
        availability,
        drain,
        force,
    } = write;
    if force && generation.is_none() {
        return Mutation::ForceAvailability {
            key,
            availability,
            drain,
            exemption: Exemption::Force,
        };
    }
    Mutation::SetAvailability {
        key,
        availability,
        drain,
        generation,
    }
}

/// A lease is identified by the log entry that creates it, and several items of a batch share an entry.
fn without_own_lease(item: request::Write) -> Result<request::Write, Status> {
    if matches!(&item, request::Write::Register(register) if matches!(register.lifetime, Lifetime::Ttl(_))) {
        return Err(Reason::InvalidArgument.status(
            "ttl_ms: a registration in a batch cannot have a lease of its own; grant a lease, and set its lease_id",
        ));
    }
    Ok(item)
}

/// The outcomes of all items, by position.
pub(super) fn outcomes(refused: BTreeMap<u32, ItemOutcome>, outcomes: BatchOutcomes) -> Vec<ItemOutcome> {
    let executed = outcomes.into_iter().map(|(position, outcome)| match outcome {
        Ok(done) => (position, succeeded(done_to_wire(done))),
        Err(error) => (position, failed(&status(error))),
    });
    let mut all: Vec<(u32, ItemOutcome)> = executed.chain(refused).collect();
    all.sort_by_key(|(position, _)| *position);
    all.into_iter().map(|(_, outcome)| outcome).collect()
}

pub(super) fn done_to_wire(done: registry::Done) -> Done {
    let change = done.change.map_or(pb::RegisterChange::Unspecified, response::change);
    Done {
        revision: done.revision.get(),
        generation: done.generation.map_or(0, Generation::get),
        changed: response::changed(done.effect),
        register_change: change.into(),
        lease_id: done.lease.map_or(0, LeaseId::get),
    }
}

pub(super) fn succeeded(done: Done) -> ItemOutcome {
    ItemOutcome {
        outcome: Some(item_outcome::Outcome::Done(done)),
    }
}

fn failed(status: &Status) -> ItemOutcome {
    let failed = Failed {
        reason: Row::of(status).word.to_owned(),
        message: status.message().to_owned(),
    };
    ItemOutcome {
        outcome: Some(item_outcome::Outcome::Failed(failed)),
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{InstanceKey, Revision};
    use quorate_registry::Error;
    use quorate_state::{Effect, Rejection};

    use super::*;

    fn word(outcome: &ItemOutcome) -> &str {
        match outcome.outcome.as_ref().unwrap() {
            item_outcome::Outcome::Done(_) => "done",
            item_outcome::Outcome::Failed(failed) => &failed.reason,
        }
    }

    #[test]
    fn outcomes_are_returned_in_the_order_of_the_items() {
        let key = InstanceKey {
            namespace: "default".parse().unwrap(),
            service: "web".parse().unwrap(),
            id: "a".parse().unwrap(),
        };
        let deregister = || {
            let (key, generation) = (key.clone(), None);
            Ok(request::Write::Deregister(request::Deregister { key, generation }))
        };
        let nonsense = || Err(InvalidField::missing("write", "one"));
        let items = vec![deregister(), nonsense(), deregister(), deregister(), nonsense()];
        let ParsedItems { mutations, refused } = ParsedItems::new(items, 0);
        let positions: Vec<_> = mutations.iter().map(|(position, _)| *position).collect();
        assert_eq!(positions, [0, 2, 3]);

        let done = registry::Done {
            revision: Revision::new(7),
            generation: None,
            effect: Effect::Changed,
            change: None,
            lease: None,
        };
        let problem = String::new();
        let results = BatchOutcomes::from([
            (0, Ok(done)),
            (2, Err(Rejection::NotFound.into())),
            (3, Err(Error::OutcomeUnknown { problem })),
        ]);
        let outcomes = outcomes(refused, results);
        let words: Vec<_> = outcomes.iter().map(word).collect();
        assert_eq!(
            words,
            [
                "done",
                "INVALID_ARGUMENT",
                "NOT_FOUND",
                "OUTCOME_UNKNOWN",
                "INVALID_ARGUMENT"
            ]
        );
    }
}
