//! `GrantLease`, `GrantWithSecret` and `GrantUnguardedLease`: create a lease for a client process.

use quorate_model::{Incarnation, Lease, LeaseKind, LeaseTtl, Owner, RemoveAfter, Sequence};

use super::{Applied, fail_denied_checks::abandon};
use crate::{Effect, Grantor, LeaseGrant, LeaseRecord, Outcome, Rejection, Sender, State};

/// Whether guards count and keep the instances of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Guarding {
    Guarded,
    Unguarded,
}

pub(super) fn apply_guarded(
    state: &mut State,
    (owner, incarnation): (Option<Owner>, Incarnation),
    (ttl, remove_after): (LeaseTtl, RemoveAfter),
    granted_at_ms: u64,
    sender: Option<&Sender>,
) -> Applied {
    let grant = LeaseGrant {
        owner,
        incarnation,
        ttl,
        remove_after,
        granted_at_ms,
    };
    apply(state, &grant, Guarding::Guarded, sender)
}

pub(super) fn apply(state: &mut State, requested: &LeaseGrant, guarding: Guarding, sender: Option<&Sender>) -> Applied {
    let (lease, effect) = grant(state, requested, guarding, sender)?;
    let outcome = Outcome::LeaseGranted {
        id: lease.id,
        ttl: lease.ttl,
        remove_after: lease.remove_after,
        effect,
    };
    let left = state.leases_left_by_agent(lease.owner.as_ref(), lease.incarnation);
    Ok((outcome, left.into_iter().flat_map(|id| abandon(state, id)).collect()))
}

pub(super) fn apply_with_secret(
    state: &mut State,
    requested: &LeaseGrant,
    hash: Incarnation,
    sender: Option<&Sender>,
) -> Applied {
    let (outcome, events) = apply(state, requested, Guarding::Guarded, sender)?;
    if let Outcome::LeaseGranted { id, .. } = &outcome {
        state.set_secret_hash(*id, hash);
    }
    Ok((outcome, events))
}

/// Idempotent: the same incarnation of the same owner gets its existing lease, which is then no longer abandoned.
///
/// The grantor is also recorded while access is open, so that the lease is protected once access is enforced.
pub(super) fn grant(
    state: &mut State,
    requested: &LeaseGrant,
    guarding: Guarding,
    sender: Option<&Sender>,
) -> Result<(Lease, Effect), Rejection> {
    let existing = state.lease_for_grant(
        requested.owner.as_ref(),
        requested.incarnation,
        state.sender_with_token(),
    );
    if let Some(record) = existing {
        // Retained outcomes contain these texts, so they must never change.
        let kind = match (record.strict(), record.is_unguarded(), guarding) {
            (Some(_), ..) => "a strict lease",
            (None, true, Guarding::Guarded) => "an unguarded lease",
            (None, false, Guarding::Unguarded) => "an ordinary lease",
            (None, true, Guarding::Unguarded) | (None, false, Guarding::Guarded) => {
                let lease = record.lease().clone();
                if record.is_abandoned() {
                    state.set_abandoned(lease.id, false);
                }
                return Ok((lease, Effect::Unchanged));
            }
        };
        let reason = format!("the owner and the incarnation belong to {kind}: choose another incarnation");
        return Err(Rejection::Invalid { reason });
    }
    let lease = Lease {
        id: state.revision().into(),
        owner: requested.owner.clone(),
        incarnation: requested.incarnation,
        ttl: requested.ttl,
        remove_after: requested.remove_after,
        kind: LeaseKind::Granted,
        granted_at_ms: requested.granted_at_ms,
    };
    let grantor = sender.and_then(|sender| Grantor::of_roles(&state.access().roles_of(sender)));
    let record = LeaseRecord::new(lease.clone(), Sequence::FIRST, state.revision()).with_grantor(grantor);
    state.insert_lease(record.with_unguarded(guarding == Guarding::Unguarded))?;
    Ok((lease, Effect::Changed))
}
