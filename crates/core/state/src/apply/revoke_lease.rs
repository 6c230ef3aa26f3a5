//! `RevokeLease`: removes a lease on request of its client.

use quorate_model::LeaseId;

use super::{Applied, LeaseEnd, end_strict_lease, guard_rules};
use crate::{LeaseRecord, Outcome, Rejection, State};

/// Removes the lease and its instances, or frees its keys. Succeeds if it does not exist.
pub(super) fn apply(state: &mut State, id: LeaseId) -> Applied {
    if state.lease(id).is_some_and(LeaseRecord::holds_copies) {
        let reason = "the lease holds the copies of a mirror: use `quorate mirror run NAME --remove`".to_owned();
        return Err(Rejection::Invalid { reason });
    }
    if state.strict_lease(id).is_some() {
        let events = end_strict_lease(state, id, LeaseEnd::Revocation);
        return Ok((Outcome::LeaseRevoked { existed: true }, events));
    }
    let existed = state.leases().of_client(id).is_some();
    let mut events = if existed { state.end_lease(id) } else { Vec::new() };
    guard_rules::drop_recovered(state, &mut events);
    Ok((Outcome::LeaseRevoked { existed }, events))
}
