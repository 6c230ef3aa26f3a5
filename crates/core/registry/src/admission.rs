//! Admission of writes: limits on writes in flight, and checks before a command is proposed.

mod budget;
mod corrections;
mod cost;

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::{InstanceSpec, envelope::EncodeError, keys::limits::TRANSACTION_LEN_MAX};
use quorate_state::{Authorization, Command, Rejection};
use tokio::sync::watch;

use crate::{Admission, CallerKey, Error, FairQueue, Limits, Trust, deadline::Deadline};

use budget::Budget;
pub(crate) use budget::Reservation;
pub(crate) use cost::Cost;

/// Limits the number and the cost of the writes in flight.
#[derive(Debug, Clone)]
pub(crate) struct Gate {
    limits: Limits,
    writes: Arc<FairQueue>,
    budget: Budget,
}

/// Permission for a write to have a log entry in flight, until it is dropped.
#[derive(Debug)]
#[must_use = "dropping the permit ends the admission of the write"]
pub(crate) struct Permit {
    _admission: Admission,
}

// === impl Gate ===

impl Gate {
    pub(crate) fn new(limits: Limits, has_late_voter: watch::Receiver<bool>) -> Self {
        Self {
            limits,
            writes: Arc::new(FairQueue::new(
                limits.writes_in_flight_max,
                limits.caller_writes_busy_max,
            )),
            budget: Budget::new(has_late_voter),
        }
    }

    /// Admits a write that consists of one command. A heavy command needs no permit: few are in flight, and a backlog
    /// would keep the permits from light commands.
    pub(crate) async fn admit(
        &self,
        cost: &Cost,
        deadline: &Deadline,
    ) -> Result<(Option<Permit>, Arc<Reservation>), Error> {
        let permit = if self.budget.is_light(cost) {
            Some(self.enter(cost.caller, deadline).await?)
        } else {
            None
        };
        Ok((permit, self.reserve(cost, deadline).await?))
    }

    /// Waits until a command may be proposed. Reports no overload, so it suits a write that has begun to take effect.
    pub(crate) async fn reserve(&self, cost: &Cost, deadline: &Deadline) -> Result<Arc<Reservation>, Error> {
        Ok(Arc::new(deadline.wait_for(self.budget.reserve(cost)).await?))
    }

    /// Counts a write. Waits for some time if the limit is reached.
    async fn enter(&self, caller: CallerKey, deadline: &Deadline) -> Result<Permit, Error> {
        let wait_max = self.limits.write_wait.min(deadline.left()?);
        let admitted = tokio::time::timeout(wait_max, self.writes.enter(caller, 1)).await;
        let admission = admitted.map_err(|_| self.overloaded())?;
        Ok(Permit { _admission: admission })
    }

    /// The maximum length of a command, in bytes.
    pub(crate) fn command_len_max(&self) -> usize {
        self.limits.command_len_max
    }

    /// Encodes `command`, with its authorization. Returns an error if it does not fit in a log entry.
    pub(crate) fn encode(&self, command: &Command, access: Authorization) -> Result<Bytes, Error> {
        let refused = |error: EncodeError| Error::Internal {
            problem: format!("a command cannot be encoded: {error}"),
        };
        let bytes = command.encode_authorized(access).map_err(refused)?;
        let is_transaction = command.is_transaction();
        let max = if is_transaction {
            TRANSACTION_LEN_MAX
        } else {
            self.limits.command_len_max
        };
        let len = bytes.len() - access.address_len();
        if len > max {
            return Err(Error::TooLarge { len, max });
        }
        Ok(bytes)
    }

    fn overloaded(&self) -> Error {
        Error::Overloaded {
            what: format!("{} writes", self.limits.writes_in_flight_max),
            retry_after: self.limits.overload_retry_after,
        }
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
