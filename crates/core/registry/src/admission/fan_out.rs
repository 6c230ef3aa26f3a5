//! Keeps the limit of the fan-out in an encoded command in line with the cost that its member has reserved.

use std::sync::Arc;

use bytes::Bytes;
use quorate_state::{Authorization, Command, FanOut, State};

use super::{Reservation, not_encodable};
use crate::{Error, deadline::Deadline};

/// The growth of its fan-out with which a command is still applied, beside a quarter of that fan-out. A full window of
/// such commands takes up to 500 ms longer, and a backlog of registrations rarely outgrows its limits.
const TOLERANCE: u32 = 2_048;

/// A reservation is lowered if the fan-out has fallen by this factor. That excludes the margin of a second admission.
const LOWERED_BY_MIN: u32 = 4;

/// The limit for a command that is admitted with this fan-out.
pub(super) fn with_tolerance(FanOut(admitted): FanOut) -> FanOut {
    FanOut(admitted.saturating_add(admitted / 4 + TOLERANCE))
}

/// Admits a command again, after the state machine has rejected it for its `actual` fan-out. Allows for twice as much,
/// so that a fan-out which keeps growing causes few rejections.
pub(crate) async fn admit_again(
    (bytes, reservation): (&[u8], Arc<Reservation>),
    FanOut(actual): FanOut,
    deadline: &Deadline,
) -> Result<(Bytes, Arc<Reservation>), Error> {
    let fan_out = FanOut(actual.saturating_mul(2));
    let (budget, mut cost) = reservation.budget_and_cost();
    drop(reservation);
    cost.possible = fan_out.possible_time();
    let bytes = encode_with(Command::decode_authorized(bytes).map_err(not_encodable)?, fan_out)?;
    Ok((bytes, budget.reserve_within(&cost, deadline).await?))
}

/// Lowers the reservation and the limit of a command whose fan-out has fallen during its wait. After a failover, the
/// first recovery is costly, and the backlog of further recoveries must not pay that cost one by one.
pub(crate) fn lower_fan_out(bytes: &mut Bytes, reservation: &mut Reservation, view: &State) {
    if let Ok(decoded) = Command::decode_authorized(bytes)
        && let Some(fan_out) = view.fan_out(&decoded.0)
        && fan_out.possible_time() * LOWERED_BY_MIN < reservation.possible()
        && let Ok(lowered) = encode_with(decoded, fan_out)
    {
        *bytes = lowered;
        reservation.lower_possible(fan_out.possible_time());
    }
}

fn encode_with((command, mut access): (Command, Authorization), fan_out: FanOut) -> Result<Bytes, Error> {
    access.fan_out_max = Some(with_tolerance(fan_out));
    command.encode_authorized(access).map_err(not_encodable)
}
