//! Sends a plan as single writes, below the feature level of atomic batches.
//!
//! Only this member checks the conditions then, so a concurrent request through another member can undo a change.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use quorate_gateway::{Error, Reason};
use quorate_model::{InstanceKey, LeaseId, Revision};
use quorate_state::{AtomicBatch, Condition, LeaseGrant, Mutation, Operation};
use tokio::{sync::Mutex, time::timeout};

use crate::{call::Call, refusal::Refusal};

/// Registrations share this number of locks: many more than a caller usually has writes in progress.
const LOCKS: u64 = 4_096;

/// Orders the writes to a registration on this member.
#[derive(Debug)]
pub(crate) struct Locks(Vec<Mutex<()>>);

impl Locks {
    pub(crate) fn new() -> Self {
        Self((0..LOCKS).map(|_| Mutex::new(())).collect())
    }

    fn get(&self, key: &InstanceKey) -> &Mutex<()> {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(key);
        &self.0[usize::try_from(hash % LOCKS).expect("there are few locks")]
    }
}

/// Holds the lock of the last changed registration, which is the subject of the request.
pub(super) async fn send(call: &Call, batch: AtomicBatch) -> Result<(), Refusal> {
    let locking = batch
        .mutations()
        .last()
        .map(|last| call.shared.locks.get(last.key()).lock());
    let _guard = match locking {
        Some(locking) => Some(
            timeout(call.admitted.next_step(), locking)
                .await
                .map_err(|_| Error::new(Reason::Overloaded, "too many requests change this service: try again"))?,
        ),
        None => None,
    };
    if batch.mutations().next().is_some() && !holds(call, &batch.conditions)? {
        return Err(Refusal::outdated());
    }
    let mut granted = None;
    for operation in batch.operations {
        match operation {
            Operation::Grant(requested) => granted = Some(grant(call, requested).await?),
            Operation::Mutate(mutation) => {
                let attached = granted.and_then(|lease| mutation.with_granted(lease));
                let written = mutate(call, attached.unwrap_or(mutation)).await.map_err(Refusal::from);
                // After other errors, the registration may still take effect.
                if let Some(lease) =
                    granted.filter(|_| written.as_ref().is_err_and(|error| error.code().is_client_error()))
                {
                    release(call, lease).await;
                }
                call.admitted.wait_applied(written?).await;
            }
            Operation::Revive(lease) => {
                let renewing = call
                    .registry()
                    .renew_leases(vec![(lease, None)], call.admitted.next_step());
                renewing.await?;
            }
            Operation::Release(lease) => release(call, lease).await,
        }
    }
    Ok(())
}

fn holds(call: &Call, conditions: &[Condition]) -> Result<bool, Refusal> {
    let catalog = call.view()?.0;
    Ok(conditions.iter().all(|condition| match condition {
        Condition::Instance(key, required) => {
            let found = catalog.referenced_instance(key);
            required.holds(found.as_ref().map(|found| &*found.instance), catalog.revision())
        }
        Condition::NoneAdded(..) => true,
    }))
}

async fn grant(call: &Call, grant: LeaseGrant) -> Result<LeaseId, Refusal> {
    let (registry, time) = (call.registry(), call.admitted.next_step());
    let granting = registry.grant_own_lease(grant.owner, grant.incarnation, grant.ttl, grant.remove_after, time);
    let granted = granting.await?;
    call.admitted.wait_applied(granted.header.revision).await;
    Ok(granted.value.id)
}

async fn mutate(call: &Call, mutation: Mutation) -> Result<Revision, quorate_registry::Error> {
    let (registry, time) = (call.registry(), call.admitted.next_step());
    let header = match mutation {
        Mutation::Register {
            key,
            spec,
            takeover,
            lifetime,
            ..
        } => {
            registry
                .register(key, spec, takeover, lifetime, None, time)
                .await?
                .header
        }
        Mutation::Update { key, patch, .. } => registry.update(key, None, patch, None, time).await?.header,
        Mutation::Deregister { key, .. } => registry.deregister(key, None, None, time).await?.header,
        mutation @ (Mutation::SetAvailability { .. } | Mutation::ForceAvailability { .. }) => {
            registry
                .set_availability(mutation.without_exemption(), None, time)
                .await?
                .header
        }
        Mutation::ReportCheck {
            key,
            check,
            verdict,
            output,
            ..
        } => {
            registry
                .report_check(key, None, check, (verdict, output), time)
                .await?
                .header
        }
    };
    Ok(header.revision)
}

/// Revokes a lease without instances. Errors are ignored, because such a lease expires without an effect.
async fn release(call: &Call, lease: LeaseId) {
    if call
        .view()
        .is_ok_and(|view| view.0.lease(lease).is_some_and(|record| record.instance_count() == 0))
    {
        let _revoked = call.registry().revoke_lease(lease, call.admitted.next_step()).await;
    }
}
