//! `AllocateMember`: assigns a new member id to a joining process.

use quorate_model::JoinNonce;

use super::Applied;
use crate::{Outcome, State};

/// Idempotent: the same nonce gets the same id.
pub(super) fn apply(state: &mut State, nonce: JoinNonce) -> Applied {
    let id = state.allocate_member(nonce)?;
    Ok((Outcome::MemberAllocated(id), Vec::new()))
}
