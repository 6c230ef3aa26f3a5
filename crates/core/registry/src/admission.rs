//! Admission of writes: limits on writes in flight, and checks before a command is proposed.

mod cost;

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::{InstanceSpec, envelope::EncodeError, keys::limits::TRANSACTION_LEN_MAX};
use quorate_state::{Authorization, Command, Rejection, Verbs};

use crate::{Admission, CallerKey, Error, FairQueue, Limits, Trust, deadline::Deadline};

pub(crate) use cost::batch_items;

/// Commands in flight that examine a prefix or a namespace. Each takes up to some ten milliseconds.
const SCANS_MAX: usize = 4;

/// Transactions of the Consul API in flight that write and read. Each outcome may have 2 MiB, and those of all forwarded
/// commands have to fit into one message.
const READING_WRITES_MAX: usize = 2;

/// Limits the writes in flight.
#[derive(Debug, Clone)]
pub(crate) struct Gate {
    limits: Limits,
    writes: Arc<FairQueue>,
    /// Bytes of commands of batches in flight.
    batches: Arc<FairQueue>,
    rollbacks: Arc<FairQueue>,
    scans: Arc<FairQueue>,
    reading_writes: Arc<FairQueue>,
}

/// Permission for a write to have log entries in flight, until it is dropped.
#[derive(Debug)]
#[must_use = "dropping the permit ends the admission of the write"]
pub(crate) struct Permit {
    _admission: Admission,
}

// === impl Gate ===

impl Gate {
    pub(crate) fn new(limits: Limits) -> Self {
        let in_turn = |capacity| Arc::new(FairQueue::new(capacity, capacity));
        Self {
            limits,
            writes: Arc::new(FairQueue::new(
                limits.writes_in_flight_max,
                limits.caller_writes_busy_max,
            )),
            batches: in_turn(limits.batches_in_flight_len_max),
            rollbacks: in_turn(1),
            scans: in_turn(SCANS_MAX),
            reading_writes: in_turn(READING_WRITES_MAX),
        }
    }

    /// Admits a write that has at most `entries` log entries in flight. Waits for some time if the limit is reached.
    pub(crate) async fn enter(&self, caller: CallerKey, entries: usize, deadline: &Deadline) -> Result<Permit, Error> {
        let wait_max = self.limits.write_wait.min(deadline.left()?);
        let admitted = tokio::time::timeout(wait_max, self.writes.enter(caller, entries)).await;
        let admission = admitted.map_err(|_| self.overloaded())?;
        Ok(Permit { _admission: admission })
    }

    /// Waits until a command of a batch or a transaction may be proposed. The bytes and the items of batches in flight
    /// are limited, because every write waits for all earlier log entries.
    pub(crate) async fn enter_batch(
        &self,
        caller: CallerKey,
        command: &Bytes,
        items: usize,
        deadline: &Deadline,
    ) -> Result<Option<Admission>, Error> {
        let Some(len) = cost::batch_len(command.len(), items) else {
            return Ok(None);
        };
        Ok(Some(deadline.wait_for(self.batches.enter(caller, len)).await?))
    }

    /// Waits until no other rollback of a prefix is in flight, if the command is one. A short one can examine 200,000 keys,
    /// and a series of them would delay all later entries. The same holds for a deletion of a tree through the Consul API.
    /// Also limits other scans, and the commands with long outcomes.
    pub(crate) async fn enter_costly(
        &self,
        caller: CallerKey,
        command: &Command,
        deadline: &Deadline,
    ) -> Result<Option<Admission>, Error> {
        let rolls_back = matches!(command, Command::WriteKeys(write) if write.transaction.rolls_prefix_back());
        let turns = if rolls_back || command.verbs().is_some_and(Verbs::deletes_tree) {
            &self.rollbacks
        } else if command.verbs().is_some_and(Verbs::returns_values) {
            &self.reading_writes
        } else if cost::scans(command) {
            &self.scans
        } else {
            return Ok(None);
        };
        Ok(Some(deadline.wait_for(turns.enter(caller, 1)).await?))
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
