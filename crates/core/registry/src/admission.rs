//! Admission of writes: one fair queue for the writes in flight, and checks before a command is proposed.
//!
//! Every write waits for all earlier log entries. So a member limits the cost of its writes in flight, and serves its
//! callers in turn.
//!
//! Neither the number nor the length of commands tells their cost: an override of 100 bytes can change 10,000
//! instances. An ordinary write is refused after a short wait, so that its client can use another member; a costlier
//! one waits until its deadline. Probe results and lapses do not wait here, because a dead instance gets traffic
//! meanwhile: one entry of each is in flight instead.

use std::{fmt::Display, sync::Arc};

use bytes::Bytes;
use quorate_model::{InstanceSpec, keys::limits::TRANSACTION_LEN_MAX};
use quorate_prober::Trust;
use quorate_state::{Authorization, Command, Rejection, State, Verbs};
use tokio::time::timeout;

use crate::{Admission, CallerKey, Error, FairQueue, Limits, deadline::Deadline};

/// The network and the disk take as long for these bytes as for an ordinary write.
pub(crate) const BYTES_PER_WRITE: usize = 1_024;

/// Limits the cost of the writes in flight.
#[derive(Debug, Clone)]
pub(crate) struct Gate {
    limits: Limits,
    queue: Arc<FairQueue>,
}

/// The cost of a command, and the caller that is charged for it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cost {
    caller: CallerKey,
    /// In ordinary writes.
    pub(crate) writes: usize,
}

// === impl Gate ===

impl Gate {
    pub(crate) fn new(limits: Limits) -> Self {
        let queue = FairQueue::new(limits.writes_in_flight_max, limits.caller_writes_busy_max);
        Self {
            limits,
            queue: Arc::new(queue),
        }
    }

    /// Admits a write that consists of one command. An ordinary write is refused after a short wait, so that its client
    /// has time to use another member.
    pub(crate) async fn admit(&self, cost: Cost, deadline: &Deadline) -> Result<Admission, Error> {
        if cost.writes > 1 {
            return self.reserve(cost, deadline).await;
        }
        let wait_max = self.limits.write_wait.min(deadline.left()?);
        let admitted = timeout(wait_max, self.queue.enter(cost.caller, cost.writes)).await;
        admitted.map_err(|_| Error::Overloaded {
            what: "writes in progress for this caller".to_owned(),
            retry_after: self.limits.overload_retry_after,
        })
    }

    /// Waits for the turn of a command. Reports no overload, so it suits a write that has begun to take effect.
    pub(crate) async fn reserve(&self, cost: Cost, deadline: &Deadline) -> Result<Admission, Error> {
        let admission = deadline.wait_for(self.queue.enter(cost.caller, cost.writes)).await?;
        // A backlog gets room when its earlier commands time out. The route would report that it has found no leader.
        deadline.left()?;
        Ok(admission)
    }

    /// The maximum length of a command, in bytes.
    pub(crate) fn command_len_max(&self) -> usize {
        self.limits.command_len_max
    }

    /// Encodes the command of a caller, and estimates its cost in `view`.
    pub(crate) fn prepare(
        &self,
        caller: CallerKey,
        command: &Command,
        access: Authorization,
        view: &State,
    ) -> Result<(Bytes, Cost), Error> {
        let bytes = self.encode(command, access)?;
        let writes = if command.verbs().is_some_and(Verbs::returns_values) {
            // Two at a time: each outcome may have 2 MiB, and those of all forwarded commands have to fit into a message.
            self.limits.writes_in_flight_max * 2 / 5
        } else {
            view.cost(command).max(bytes.len() / BYTES_PER_WRITE)
        };
        Ok((bytes, Cost { caller, writes }))
    }

    /// Encodes `command`, with its authorization. Returns an error if it does not fit in a log entry.
    fn encode(&self, command: &Command, access: Authorization) -> Result<Bytes, Error> {
        let counted = access.clone();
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
        let len = bytes.len() - counted.uncounted_len();
        if len > max {
            return Err(Error::TooLarge { len, max });
        }
        Ok(bytes)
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
