//! Atomic batches: writes that take effect together, if their conditions hold.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use quorate_model::Lifetime;
use quorate_state::{AtomicBatch, Command, Condition, Effect, Mutation, MutationOutcome, Outcome, Rejection};

use crate::CatalogWrites;
use crate::{Done, Error, WithHeader, admission::check_certificates, route::Retry};

impl CatalogWrites<'_> {
    /// Applies all operations in one log entry, or none. Returns the result of each mutation.
    ///
    /// A condition on an instance needs no permission of its own, and reveals whether the instance exists. Front ends
    /// let clients set conditions only on the instances that they write.
    #[boxed]
    pub async fn write_atomic(&self, batch: AtomicBatch, time_left: Duration) -> Result<WithHeader<Vec<Done>>, Error> {
        for mutation in batch.mutations() {
            if let Mutation::Register { spec, .. } = mutation {
                check_certificates(spec)?;
            }
        }
        let deadline = self.registry.shared.deadline(time_left);
        let retry = batch.key.map_or(Retry::NotIdempotent, |_| Retry::Idempotent);
        let command = Command::Atomic(Box::new(batch.clone()));
        let items = |outcome| {
            if let Outcome::Batch(items) = outcome {
                Some(items)
            } else {
                None
            }
        };
        let WithHeader { header, value } = self.registry.write(&command, retry, &deadline, items).await?;
        let value: Vec<Done> = value
            .into_iter()
            .enumerate()
            .filter(|(_, item)| *item != Err(Rejection::Aborted))
            .map(|(position, item)| item.map_err(|rejection| failure(&batch, position, rejection)))
            .map(|item| item.map(|mutated: MutationOutcome| Done::new(mutated, header.revision)))
            .collect::<Result<_, _>>()?;
        // A repeated registration renews its own lease, as a single one does.
        let own_leases = batch.mutations().zip(&value).filter_map(|(mutation, done)| {
            let is_own = matches!(
                mutation,
                Mutation::Register {
                    lifetime: Lifetime::Ttl(_),
                    ..
                }
            );
            let is_new = done.effect == Effect::Changed && done.lease == Some(header.revision.into());
            done.lease.filter(|_| is_own && !is_new).map(|lease| (lease, None))
        });
        let own_leases: Vec<_> = own_leases.collect();
        if !own_leases.is_empty() {
            let _renewed = self.registry.leases().renew_authorized(own_leases, &deadline).await;
        }
        Ok(WithHeader { header, value })
    }
}

/// The error of a batch, with the instance that has caused it.
fn failure(batch: &AtomicBatch, position: usize, rejection: Rejection) -> Error {
    let key = if let Rejection::ConditionFailed { index } = rejection {
        match usize::try_from(index)
            .ok()
            .and_then(|index| batch.conditions.get(index))
        {
            Some(Condition::Instance(key, _)) => Some(key),
            Some(Condition::NoneAdded(..)) | None => None,
        }
    } else {
        batch.mutations().nth(position).map(Mutation::key)
    };
    match key {
        Some(key) => Error::BatchRejected {
            instance: key.to_string(),
            rejection,
        },
        None => rejection.into(),
    }
}
