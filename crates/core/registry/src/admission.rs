//! Admission of writes: limits on writes in flight, and checks before a command is proposed.

mod budget;
mod corrections;
mod cost;
mod fan_out;
mod rests;
mod window;

use std::{fmt::Display, sync::Arc};

use bytes::Bytes;
use quorate_model::{InstanceSpec, keys::limits::TRANSACTION_LEN_MAX};
use quorate_state::{Authorization, Command, Rejection, State};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::{Admission, CallerKey, Error, FairQueue, Limits, Trust, consensus_api::ConsensusApi, deadline::Deadline};

use budget::Budget;
pub(crate) use budget::Reservation;
pub(crate) use cost::Cost;
pub(crate) use fan_out::{admit_again, lower_fan_out};

/// Limits the number and the cost of the writes in flight.
#[derive(Debug, Clone)]
pub(crate) struct Gate {
    limits: Limits,
    writes_of_callers: Arc<FairQueue>,
    /// The backlog of a team may wait for a small window, and must leave permits for other teams meanwhile.
    writes_of_teams: Arc<FairQueue>,
    budget: Arc<Budget>,
}

/// Permission for a write to have a log entry in flight, until it is dropped.
#[derive(Debug)]
#[must_use = "dropping the permit ends the admission of the write"]
pub(crate) struct Permit {
    _admissions: [Admission; 2],
}

// === impl Gate ===

impl Gate {
    pub(crate) fn new(limits: Limits, has_late_voter: watch::Receiver<bool>) -> Self {
        Self {
            limits,
            writes_of_callers: Arc::new(FairQueue::new(usize::MAX, limits.caller_writes_busy_max)),
            writes_of_teams: Arc::new(FairQueue::with_reserve_above(limits.writes_in_flight_max)),
            budget: Arc::new(Budget::new(has_late_voter)),
        }
    }

    /// Admits a write that consists of one command. A heavy command needs no
    /// permit: few are in flight, and a backlog would keep the permits from light commands.
    pub(crate) async fn admit(
        &self,
        cost: &Cost,
        deadline: &Deadline,
    ) -> Result<(Option<Permit>, Arc<Reservation>), Error> {
        let permit = if self.budget.is_light(cost) {
            Some(self.enter(cost, deadline).await?)
        } else {
            None
        };
        Ok((permit, self.reserve(cost, deadline).await?))
    }

    /// Waits until a command may be proposed. Reports no overload, so it suits a write that has begun to take effect.
    pub(crate) async fn reserve(&self, cost: &Cost, deadline: &Deadline) -> Result<Arc<Reservation>, Error> {
        self.budget.reserve_within(cost, deadline).await
    }

    /// Reopens the windows of all teams for each new leader. Commands that a hanging leader has received stay in flight
    /// for some time, and must not keep the next commands of their team from the new leader.
    pub(crate) async fn follow_leaders(self, consensus: impl ConsensusApi) {
        loop {
            match consensus.leader() {
                Some(leader) => consensus.leader_changed(leader).await,
                None => consensus.wait_leader().await,
            }
            self.budget.reopen_windows();
        }
    }

    /// Counts a write. Waits for some time if the limit is reached.
    async fn enter(&self, cost: &Cost, deadline: &Deadline) -> Result<Permit, Error> {
        let wait_max = self.limits.write_wait.min(deadline.left()?);
        let (until, limits) = (Instant::now() + wait_max, &self.limits);
        let of_caller = timeout_at(until, self.writes_of_callers.enter(cost.caller, 1)).await;
        let of_caller =
            of_caller.map_err(|_| self.overloaded(limits.caller_writes_busy_max, "writes of one caller"))?;
        let of_team = timeout_at(until, self.writes_of_teams.enter(cost.team, 1)).await;
        let of_team = of_team.map_err(|_| self.overloaded(limits.writes_in_flight_max, "writes"))?;
        Ok(Permit {
            _admissions: [of_caller, of_team],
        })
    }

    /// The maximum length of a command, in bytes.
    pub(crate) fn command_len_max(&self) -> usize {
        self.limits.command_len_max
    }

    /// Encodes the command of a caller with the limit of its fan-out, and estimates its cost in `view`.
    pub(crate) fn prepare(
        &self,
        caller: CallerKey,
        command: &Command,
        access: Authorization,
        view: &State,
    ) -> Result<(Bytes, Cost), Error> {
        let fan_out = view.fan_out(command);
        let fan_out_max = fan_out.map(fan_out::with_tolerance);
        let bytes = self.encode(command, Authorization { fan_out_max, ..access })?;
        let cost = Cost {
            possible: fan_out.unwrap_or_default().possible_time(),
            ..Cost::of(caller, command, bytes.len(), view)
        };
        Ok((bytes, cost))
    }

    /// Encodes `command`, with its authorization. Returns an error if it does not fit in a log entry.
    fn encode(&self, command: &Command, access: Authorization) -> Result<Bytes, Error> {
        let bytes = command.encode_authorized(access).map_err(not_encodable)?;
        let is_transaction = command.is_transaction();
        let max = if is_transaction {
            TRANSACTION_LEN_MAX
        } else {
            self.limits.command_len_max
        };
        if bytes.len() <= max {
            return Ok(bytes);
        }
        let len = bytes.len() - access.uncounted_len();
        if len > max {
            return Err(Error::TooLarge { len, max });
        }
        Ok(bytes)
    }

    fn overloaded(&self, max: usize, what: &str) -> Error {
        Error::Overloaded {
            what: format!("{max} {what}"),
            retry_after: self.limits.overload_retry_after,
        }
    }
}

fn not_encodable(error: impl Display) -> Error {
    Error::Internal {
        problem: format!("a command cannot be encoded: {error}"),
    }
}

/// Rejects an instance with an invalid CA certificate in a health check: the check could never pass.
pub(crate) fn check_certificates(spec: &InstanceSpec) -> Result<(), Error> {
    for check in spec.checks() {
        let Some(pem) = check.probe.tls().and_then(|tls| tls.ca_pem.as_ref()) else {
            continue;
        };
        if let Err(error) = Trust::from_pem(pem.as_str()) {
            let reason = format!("the check {}: {error}", check.name);
            return Err(Rejection::Invalid { reason }.into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
