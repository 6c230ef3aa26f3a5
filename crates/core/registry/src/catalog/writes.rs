//! Writes: each becomes a command that the leader commits, and returns its outcome.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use quorate_consensus::Applied;
use quorate_model::{
    CheckName, CheckOutput, Consistency, FeatureLevel, Generation, InstanceKey, InstancePatch, InstanceSpec, Lifetime,
    Permission, Renewal, RequestKey, Revision, ServiceAction, Takeover, Verdict,
};
use quorate_state::{
    Authorization, Command, CommandProperties, Effect, Mutation, MutationOutcome, Outcome, RegistrationChange,
    Rejection, VerbOutcome,
};

use crate::{
    CallerRegistry, Error, Registered, Updated, WithHeader,
    access::{Needs, target_of},
    admission::{Cost, check_certificates},
    deadline::Deadline,
    registry::Shared,
    route::Retry,
};

/// The writes of instances.
#[derive(Debug, Clone, Copy)]
pub struct CatalogWrites<'a> {
    pub(crate) registry: &'a CallerRegistry,
}

impl CallerRegistry {
    /// The writes of instances.
    pub fn writes(&self) -> CatalogWrites<'_> {
        CatalogWrites { registry: self }
    }

    /// Applies `command`, and extracts the expected part of its outcome.
    pub(crate) async fn write<T>(
        &self,
        command: &Command,
        retry: Retry,
        deadline: &Deadline,
        expected: impl FnOnce(Outcome) -> Option<T>,
    ) -> Result<WithHeader<T>, Error> {
        let (revision, outcome) = self.commit(command, retry, deadline).await?;
        let value = expected(outcome).ok_or_else(Error::outcome_mismatch)?;
        let mut header = self.header(&self.shared.reader.current_view());
        header.revision = revision;
        header.staleness = None;
        Ok(WithHeader { header, value })
    }

    /// Authorizes, admits, audits and proposes `command`. A rejection is an error.
    #[boxed]
    async fn commit(&self, command: &Command, retry: Retry, deadline: &Deadline) -> Result<(Revision, Outcome), Error> {
        let Shared { gate, audit, clock, .. } = &*self.shared;
        let CommandProperties { requirement, level, .. } = command.properties();
        let needs = Needs::of(requirement).ok_or_else(|| Error::Internal {
            problem: "a caller cannot send this command".to_owned(),
        })?;
        self.check_level(level, deadline).await?;
        let access = self.authorize_write(&needs, deadline).await?;
        if let Command::Mutate(Mutation::Register { key, .. }) = command {
            self.check_capacity(key, deadline).await?;
        }
        let (encoded, cost) = self.prepare(command, access)?;
        let _admission = gate.admit(cost, deadline).await?;
        let target = || vec![target_of(command)];
        let audit = audit.begin(&self.caller, clock.wall_ms(), target, deadline).await?;
        let applied = self.propose(command, &needs, encoded, cost, retry, deadline).await;
        let applied = applied.and_then(|Applied { revision, outcome, .. }| {
            if let Outcome::Rejected(rejection) = outcome {
                return Err(rejection.into());
            }
            Ok((revision, outcome))
        });
        audit.finish(&audited(&applied));
        applied
    }

    /// Encodes a command of this caller, and estimates its cost.
    pub(crate) fn prepare(&self, command: &Command, access: Authorization) -> Result<(Bytes, Cost), Error> {
        let Shared { gate, consensus, .. } = &*self.shared;
        gate.prepare(self.caller_key(), command, access, &consensus.view())
    }

    /// Proposes an authorized command. If a caller has lost permissions since, authorizes it again.
    async fn propose(
        &self,
        command: &Command,
        needs: &Needs,
        mut encoded: Bytes,
        cost: Cost,
        retry: Retry,
        deadline: &Deadline,
    ) -> Result<Applied, Error> {
        let Shared { route, reader, .. } = &*self.shared;
        loop {
            self.access().check_lockout(command, deadline).await?;
            let applied = route.propose_with_cost(encoded, cost.writes, retry, deadline).await;
            let applied = applied.map_err(|error| self.shared.with_silent_members(error))?;
            if applied.outcome != Outcome::Rejected(Rejection::AccessNarrowed) {
                return Ok(applied);
            }
            // This member may not have applied the change yet.
            reader.barrier(deadline).await?;
            (encoded, _) = self.prepare(command, self.authorize_write(needs, deadline).await?)?;
        }
    }

    /// Rejects a request that needs a newer feature level than the cluster uses. Confirms that with a linearizable
    /// read, because this member may lag behind.
    pub(crate) async fn check_level(&self, required: FeatureLevel, deadline: &Deadline) -> Result<(), Error> {
        let reader = &self.shared.reader;
        if reader.current_view().state.feature_level() >= required {
            return Ok(());
        }
        let view = reader.read(Consistency::Linearizable, deadline).await?;
        let level = view.state.feature_level();
        if level < required {
            return Err(Error::UpgradePending { required, level });
        }
        Ok(())
    }

    /// Rejects an instance that exceeds a capacity limit. Confirms that with a linearizable read, because this member
    /// may lag behind.
    ///
    /// Not for writes with a request key: they may have been applied before, and then return their first outcome.
    pub(crate) async fn check_capacity(&self, key: &InstanceKey, deadline: &Deadline) -> Result<(), Error> {
        let reader = &self.shared.reader;
        if reader.current_view().state.check_capacity(key).is_ok() {
            return Ok(());
        }
        let view = reader.read(Consistency::Linearizable, deadline).await?;
        Ok(view.state.check_capacity(key)?)
    }
}

impl CatalogWrites<'_> {
    /// Registers an instance, or renews its registration.
    pub async fn register(
        self,
        key: InstanceKey,
        spec: InstanceSpec,
        takeover: Takeover,
        lifetime: Lifetime,
        request_key: Option<RequestKey>,
        time_left: Duration,
    ) -> Result<WithHeader<Registered>, Error> {
        check_certificates(&spec)?;
        let deadline = self.registry.shared.deadline(time_left);
        let has_own_lease = matches!(lifetime, Lifetime::Ttl(_));
        let mutation = Mutation::Register {
            key,
            spec,
            takeover,
            lifetime,
            registered_at_ms: self.registry.shared.clock.wall_ms(),
        };
        let registered = self.mutate(mutation, request_key, &deadline, |mutated| {
            let MutationOutcome::Registered {
                generation,
                change,
                lease,
                ..
            } = mutated
            else {
                return None;
            };
            Some(Registered {
                generation,
                change,
                lease,
            })
        });
        let registered = registered.await?;
        let existed = matches!(
            registered.value.change,
            RegistrationChange::Updated | RegistrationChange::Unchanged
        );
        if let Some(lease) = registered.value.lease.filter(|_| has_own_lease && existed) {
            // A repeated registration renews its own lease. A new one has its full TTL already. If this renewal fails,
            // the registration is still valid, and its holder can retry for the duration of the TTL.
            let _renewed = self
                .registry
                .leases()
                .renew_authorized(vec![(lease, None)], &deadline)
                .await;
        }
        Ok(registered)
    }

    /// Changes parts of an instance.
    pub async fn update(
        self,
        key: InstanceKey,
        generation: Option<Generation>,
        patch: InstancePatch,
        request_key: Option<RequestKey>,
        time_left: Duration,
    ) -> Result<WithHeader<Updated>, Error> {
        let mutation = Mutation::Update { key, generation, patch };
        self.mutate(
            mutation,
            request_key,
            &self.registry.shared.deadline(time_left),
            |mutated| {
                let MutationOutcome::Updated { generation, effect, .. } = mutated else {
                    return None;
                };
                Some(Updated { generation, effect })
            },
        )
        .await
    }

    /// Removes an instance from the catalog. Returns whether it existed.
    pub async fn deregister(
        self,
        key: InstanceKey,
        generation: Option<Generation>,
        request_key: Option<RequestKey>,
        time_left: Duration,
    ) -> Result<WithHeader<bool>, Error> {
        let mutation = Mutation::Deregister { key, generation };
        self.mutate(
            mutation,
            request_key,
            &self.registry.shared.deadline(time_left),
            |mutated| {
                let MutationOutcome::Deregistered { existed } = mutated else {
                    return None;
                };
                Some(existed)
            },
        )
        .await
    }

    /// Applies a mutation that sets the availability of an instance.
    pub async fn set_availability(
        self,
        mutation: Mutation,
        request_key: Option<RequestKey>,
        time_left: Duration,
    ) -> Result<WithHeader<Updated>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        self.mutate(mutation, request_key, &deadline, |mutated| {
            let MutationOutcome::AvailabilitySet { generation, effect, .. } = mutated else {
                return None;
            };
            Some(Updated { generation, effect })
        })
        .await
    }

    /// Records the result of a check that the owner of an instance runs. Repeating the result of a check with a TTL
    /// renews its timer, and needs no log entry.
    pub async fn report_check(
        self,
        key: InstanceKey,
        generation: Option<Generation>,
        check: CheckName,
        (verdict, output): (Verdict, CheckOutput),
        time_left: Duration,
    ) -> Result<WithHeader<Updated>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        if let Some(repeated) = self
            .repeat_result((&key, generation), (&check, verdict), &deadline)
            .await?
        {
            return Ok(repeated);
        }
        let mutation = Mutation::ReportCheck {
            key,
            generation,
            check,
            verdict,
            output,
        };
        self.mutate(mutation, None, &deadline, |mutated| {
            let MutationOutcome::CheckReported { generation, effect, .. } = mutated else {
                return None;
            };
            Some(Updated { generation, effect })
        })
        .await
    }

    /// Renews the timer of a check if the check has this result. Each other report replaces the timer, so the view of
    /// this member may be stale.
    async fn repeat_result(
        self,
        (key, generation): (&InstanceKey, Option<Generation>),
        (name, verdict): (&CheckName, Verdict),
        deadline: &Deadline,
    ) -> Result<Option<WithHeader<Updated>>, Error> {
        let view = self.registry.shared.reader.current_view();
        let instance = view.state.instance(key).filter(|instance| {
            generation.is_none_or(|generation| generation == instance.generation())
                && instance
                    .checks()
                    .any(|(check, state)| check.name == *name && state.health == verdict.into())
        });
        let Some((instance, timer)) = instance.zip(view.state.check_timer(key, name)) else {
            return Ok(None);
        };
        let permission = Permission::Service(ServiceAction::Register, key.service_key());
        self.registry.authorize_write(&permission.into(), deadline).await?;
        let renewed = self
            .registry
            .leases()
            .renew_authorized(vec![(timer, None)], deadline)
            .await?;
        let value = Updated {
            generation: instance.generation(),
            effect: Effect::Unchanged,
        };
        let exists = renewed.iter().all(|(_, renewal)| *renewal != Renewal::Unknown);
        Ok(exists.then(|| WithHeader {
            header: self.registry.header(&view),
            value,
        }))
    }

    /// Applies `mutation`, and extracts the expected part of its outcome. A mutation with a request key is sent as a
    /// batch of one item.
    async fn mutate<T>(
        self,
        mutation: Mutation,
        request_key: Option<RequestKey>,
        deadline: &Deadline,
        expected: impl FnOnce(MutationOutcome) -> Option<T>,
    ) -> Result<WithHeader<T>, Error> {
        let (command, retry) = match request_key {
            None => (Command::Mutate(mutation), Retry::NotIdempotent),
            key @ Some(_) => {
                let items = vec![(0, mutation)];
                (Command::Batch { key, items }, Retry::Idempotent)
            }
        };
        let WithHeader { header, value } = self.registry.write(&command, retry, deadline, single_mutation).await?;
        let value = expected(value?).ok_or_else(Error::outcome_mismatch)?;
        Ok(WithHeader { header, value })
    }
}

/// The result of a write for the audit. A mutation with a request key is a batch of one item, which may be rejected.
fn audited(applied: &Result<(Revision, Outcome), Error>) -> Result<Revision, Error> {
    let (revision, outcome) = applied.as_ref().map_err(Clone::clone)?;
    if let Outcome::Batch(items) = outcome
        && let Some(rejection) = items
            .iter()
            .filter_map(|item| item.as_ref().err())
            .find(|rejection| **rejection != Rejection::Aborted)
    {
        return Err(rejection.clone().into());
    }
    if let Outcome::Verbs(VerbOutcome::Failed(failures)) = outcome
        && let Some(&(index, _)) = failures.first()
    {
        return Err(Rejection::ConditionFailed { index }.into());
    }
    Ok(*revision)
}

/// The outcome of a command with a single mutation.
fn single_mutation(outcome: Outcome) -> Option<Result<MutationOutcome, Error>> {
    if let Outcome::Mutated(mutated) = outcome {
        return Some(Ok(mutated));
    }
    let Outcome::Batch(items) = outcome else {
        return None;
    };
    let [item] = <[_; 1]>::try_from(items).ok()?;
    Some(item.map_err(Error::from))
}
