//! Checks that the sender of a command may use its leases.

use std::collections::BTreeSet;

use quorate_model::LeaseId;

use crate::{Rejection, Requirement, Sender, State};

/// Rejects a command if access is enforced, and its sender may not use one of its leases.
///
/// The member has checked the same rule against an older view, in which a lease may have had other instances, or may not
/// have existed. After this rejection it checks again, and refuses the caller.
pub(super) fn check_use(state: &State, requirement: &Requirement<'_>, sender: &Sender) -> Result<(), Rejection> {
    if !state.access().is_enforced() {
        return Ok(());
    }
    let leases = leases_of(state, requirement);
    if leases.is_empty() {
        return Ok(());
    }
    let roles = state.access().roles_of(sender);
    let mut records = leases.into_iter().filter_map(|id| state.lease(id));
    let is_allowed = records.all(|record| record.may_be_used_by(&roles));
    is_allowed.then_some(()).ok_or(Rejection::AccessNarrowed)
}

fn leases_of(state: &State, requirement: &Requirement<'_>) -> BTreeSet<LeaseId> {
    match *requirement {
        Requirement::Member | Requirement::Query(_) | Requirement::Permission(_) | Requirement::Copies(_) => {
            BTreeSet::new()
        }
        Requirement::Keys(write) => write.leases().collect(),
        Requirement::Verbs(verbs) => verbs.leases().collect(),
        Requirement::Grant(owner, incarnation) | Requirement::StrictGrant(owner, incarnation) => state
            .lease_used_by_grant(owner, incarnation, state.sender_with_token())
            .into_iter()
            .collect(),
        Requirement::Lease(lease) => [lease].into(),
        Requirement::Mutation(mutation) => mutation.lease().into_iter().collect(),
        Requirement::Atomic(batch) => batch.leases().collect(),
        Requirement::Batch(lease, items) => {
            let attached = items.iter().filter_map(|(_, mutation)| mutation.lease());
            attached.chain(lease).collect()
        }
    }
}
