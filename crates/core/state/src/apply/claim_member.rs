//! `ClaimMember`: assigns a reserved member id to the process that uses it.

use quorate_model::{JoinNonce, MemberId};

use super::Applied;
use crate::{Outcome, State};

/// Moves the id from the nonce that reserved it to the nonce of the process. Idempotent.
pub(super) fn apply(state: &mut State, id: MemberId, reserved: JoinNonce, nonce: JoinNonce) -> Applied {
    state.claim_member(id, reserved, nonce)?;
    Ok((Outcome::MemberAllocated(id), Vec::new()))
}
