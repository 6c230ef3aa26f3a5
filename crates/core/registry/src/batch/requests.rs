//! Batches: several writes in one request.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use quorate_model::RequestKey;
use quorate_state::Mutation;

use crate::CatalogWrites;
use crate::{
    BatchOutcomes, CallerRegistry, Error, WithHeader,
    access::{Needs, target_of_mutation},
    admission::check_certificates,
    batch::{
        AuthorizeItems, AuthorizedItems, BatchContext, BatchRun, Entry, PackedBatch, Packer, common_failure,
        reject_without_capacity,
    },
    deadline::Deadline,
    registry::Shared,
};

/// More than the identity of a JWT adds to a log entry, with the longest names, roles and rules.
const IDENTITY_LEN_MAX: usize = 12 << 10;

/// Authorizes the items of a batch for its caller.
struct BatchAuthorizer<'a> {
    registry: &'a CallerRegistry,
    request_key: Option<RequestKey>,
    deadline: &'a Deadline,
}

impl CatalogWrites<'_> {
    /// Executes the mutations, which are identified by their positions in the request, and returns their outcomes.
    /// Returns an error if all of them fail for the same reason, and that reason concerns the whole request. Mutations
    /// of one instance are applied in order.
    ///
    /// The header contains the revision of the last applied mutation, or that of the state if none was applied.
    #[boxed]
    pub async fn write_batch(
        &self,
        mutations: Vec<(u32, Mutation)>,
        request_key: Option<RequestKey>,
        time_left: Duration,
    ) -> Result<WithHeader<BatchOutcomes>, Error> {
        let Shared {
            gate,
            route,
            audit,
            clock,
            ..
        } = &*self.registry.shared;
        let deadline = self.registry.shared.deadline(time_left);
        let authorizer = BatchAuthorizer {
            registry: self.registry,
            request_key,
            deadline: &deadline,
        };
        let AuthorizedItems {
            accepted: permitted,
            mut refused,
            access,
        } = authorizer.authorize(mutations, false).await?;
        // The refused items have records already.
        let targets = permitted
            .iter()
            .map(|(position, mutation)| (*position, target_of_mutation(mutation)));
        let (positions, targets): (Vec<u32>, Vec<String>) =
            if audit.is_on() { targets.unzip() } else { <_>::default() };
        let mut accepted = Entry::with_capacity(permitted.len());
        for (position, mutation) in permitted {
            match check_mutation(&mutation) {
                Ok(()) => accepted.push((position, mutation)),
                Err(error) => drop(refused.insert(position, Err(error))),
            }
        }
        let (accepted, without_capacity) = self.reject_without_capacity(accepted, request_key, &deadline).await?;
        refused.extend(without_capacity);
        let packed = self.pack(accepted, request_key)?;
        let audit = audit
            .begin(&self.registry.caller, clock.wall_ms(), || targets, &deadline)
            .await?;
        let context = BatchContext {
            route,
            gate,
            consensus: &self.registry.shared.consensus,
            caller: self.registry.caller_key(),
            authorizer: &authorizer,
            request_key,
            deadline: &deadline,
        };
        let BatchRun { outcomes, revision } = BatchRun::new(refused).execute(packed, access, &context).await;
        audit.finish_each(
            |index| match positions.get(index).and_then(|position| outcomes.get(position)) {
                Some(Ok(done)) => Ok(done.revision),
                Some(Err(error)) => Err(error.clone()),
                None => Err(Error::outcome_mismatch()),
            },
        );
        if let Some(error) = common_failure(&outcomes) {
            return Err(self.registry.shared.with_silent_members(error.clone()));
        }
        let mut header = self.registry.header(&self.registry.shared.reader.current_view());
        header.revision = revision.unwrap_or(header.revision);
        header.staleness = None;
        Ok(WithHeader {
            header,
            value: outcomes,
        })
    }

    fn pack(self, mutations: Entry, request_key: Option<RequestKey>) -> Result<PackedBatch, Error> {
        let reserve = self.registry.caller.identity().map_or(0, |_| IDENTITY_LEN_MAX);
        let len_max = self.registry.shared.limits.command_len_max;
        let packer = Packer::new(request_key, len_max.saturating_sub(reserve));
        let packer = packer.map_err(|error| Error::Internal {
            problem: format!("a batch cannot be encoded: {error}"),
        })?;
        Ok(packer.pack(mutations))
    }

    /// Rejects the mutations that would exceed a capacity limit.
    ///
    /// Accepts all of them if the batch removes an instance, which frees capacity, or if it has a request key: its
    /// mutations may have been applied before.
    async fn reject_without_capacity(
        self,
        mutations: Entry,
        request_key: Option<RequestKey>,
        deadline: &Deadline,
    ) -> Result<(Entry, BatchOutcomes), Error> {
        let frees_capacity = |mutation: &Mutation| matches!(mutation, Mutation::Deregister { .. });
        if request_key.is_some() || mutations.iter().any(|(_, mutation)| frees_capacity(mutation)) {
            return Ok((mutations, BatchOutcomes::new()));
        }
        reject_without_capacity(mutations, &self.registry.shared.reader, deadline).await
    }
}

// === impl BatchAuthorizer ===

impl AuthorizeItems for BatchAuthorizer<'_> {
    async fn authorize(&self, items: Entry, is_repeated: bool) -> Result<AuthorizedItems, Error> {
        let Self {
            registry,
            request_key,
            deadline,
        } = self;
        if is_repeated {
            // This member may not have applied the change of permissions yet.
            registry.shared.reader.barrier(deadline).await?;
        }
        if let Some(key) = request_key {
            registry
                .authorize_write(&Needs::of_lease(key.lease()), deadline)
                .await?;
        }
        let needs: Vec<Needs> = items.iter().map(|(_, mutation)| Needs::of_mutation(mutation)).collect();
        let (verdicts, access) = registry.authorize_each(&needs, deadline).await?;
        let mut authorized = AuthorizedItems {
            accepted: Entry::with_capacity(items.len()),
            refused: BatchOutcomes::new(),
            access,
        };
        for ((position, mutation), verdict) in items.into_iter().zip(verdicts) {
            match verdict {
                Ok(()) => authorized.accepted.push((position, mutation)),
                Err(error) => drop(authorized.refused.insert(position, Err(error))),
            }
        }
        Ok(authorized)
    }
}

fn check_mutation(mutation: &Mutation) -> Result<(), Error> {
    if let Mutation::Register { spec, .. } = mutation {
        check_certificates(spec)?;
    }
    Ok(())
}
