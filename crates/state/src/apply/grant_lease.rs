//! `GrantLease`: creates a lease for a client process.

use quorate_model::{Lease, LeaseKind, Sequence};

use super::Applied;
use crate::{Effect, Grantor, LeaseGrant, LeaseRecord, Outcome, Rejection, Sender, State};

pub(super) fn apply(state: &mut State, requested: &LeaseGrant, sender: Option<Sender>) -> Applied {
    let (lease, effect) = grant(state, requested, sender)?;
    let outcome = Outcome::LeaseGranted {
        id: lease.id,
        ttl: lease.ttl,
        remove_after: lease.remove_after,
        effect,
    };
    Ok((outcome, Vec::new()))
}

/// Idempotent: the same incarnation of the same owner gets its existing lease, unchanged.
///
/// The grantor is also recorded while access is open, so that the lease is protected once access is enforced.
pub(super) fn grant(
    state: &mut State,
    requested: &LeaseGrant,
    sender: Option<Sender>,
) -> Result<(Lease, Effect), Rejection> {
    if let Some(record) = state.lease_of_holder(requested.owner.as_ref(), requested.incarnation) {
        if record.strict().is_some() {
            let reason =
                "the owner and the incarnation belong to a strict lease: choose another incarnation".to_owned();
            return Err(Rejection::Invalid { reason });
        }
        return Ok((record.lease().clone(), Effect::Unchanged));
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
    state.insert_lease(LeaseRecord::new(lease.clone(), Sequence::FIRST, state.revision()).with_grantor(grantor))?;
    Ok((lease, Effect::Changed))
}
