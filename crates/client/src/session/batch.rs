//! Write batches of a session.

use quorate_model::RequestKey;
use quorate_proto::{registry as pb, request::WriteBatch};
use tokio::time::Instant;

use super::{
    Session,
    batch_outcome::{BatchOutcome, is_retryable},
};
use crate::{
    AtomicWritten, ClusterResponse, Error, Write, Written,
    client::{check_outcome_count, not_sent},
    response::ItemOutcomes,
    rpc::{CallOutcome, RETRY_BACKOFF, RequestKind, registry_client},
};

/// The response to an attempt.
struct BatchAttempt {
    outcomes: ItemOutcomes,
    /// Whether the response to an earlier attempt was lost.
    earlier_response_lost: bool,
}

// === impl Session ===

impl Session {
    /// Writes several instances, each write exactly once. Returns the result of each write, in the order of `writes`.
    /// The request is repeated until every write has succeeded or was rejected, or the deadline passes. Registrations
    /// without a holder get the [`holder`](Self::holder) of this session.
    ///
    /// For size limits see [`Client::write_batch`](crate::Client::write_batch).
    ///
    /// # Errors
    ///
    /// Each item has the errors of the corresponding single write, and [`Error::SessionLost`].
    pub async fn write_batch(&self, mut writes: Vec<Write>) -> Vec<Result<Written, Error>> {
        let mut registrations = writes.iter_mut().filter_map(Write::registration_mut);
        if let Err(error) = registrations.try_for_each(|registration| self.add_holder(registration)) {
            return vec![Err(error); writes.len()];
        }
        let mut outcomes = Vec::with_capacity(writes.len());
        let mut requests = self.client.split(writes).into_iter();
        for request in requests.by_ref() {
            let done = self.write_request(request).await;
            let failed = done.iter().find_map(|outcome| outcome.as_ref().err());
            let failed = failed.filter(|error| is_retryable(error)).cloned();
            outcomes.extend(done);
            if let Some(error) = failed {
                outcomes.extend(not_sent(requests, &error));
                break;
            }
        }
        outcomes
    }

    /// Writes several instances in one revision, exactly once: all writes take effect, or none. Registrations without a
    /// holder get the [`holder`](Self::holder) of this session.
    ///
    /// # Errors
    ///
    /// Those of [`Client::write_atomic`](crate::Client::write_atomic), and [`Error::SessionLost`].
    pub async fn write_atomic(&self, mut writes: Vec<Write>) -> Result<ClusterResponse<Vec<AtomicWritten>>, Error> {
        let mut registrations = writes.iter_mut().filter_map(Write::registration_mut);
        registrations.try_for_each(|registration| self.add_holder(registration))?;
        let request = |key| pb::WriteBatchRequest {
            key: key_to_wire(key),
            ..self.client.to_atomic(writes)
        };
        let send = |channel, request| async move { registry_client(channel).write_batch(request).await };
        self.write(request, send).await
    }

    /// Sends a request until none of its writes is worth a retry, or the deadline passes.
    async fn write_request(&self, mut request: pb::WriteBatchRequest) -> ItemOutcomes {
        let count = request.items.len();
        let deadline = self.client.rpc.deadline();
        let slot = match self.reserve_sequence(deadline).await {
            Ok(slot) => slot,
            Err(error) => return vec![Err(error); count],
        };
        request.key = key_to_wire(slot.key(self.shared.lease));
        let mut batch_outcome = BatchOutcome::new(count);
        let mut backoff = RETRY_BACKOFF;
        loop {
            match self.send_all(deadline, &request).await {
                Ok(BatchAttempt {
                    outcomes,
                    earlier_response_lost,
                }) => batch_outcome.add(outcomes, earlier_response_lost),
                Err(error) => {
                    batch_outcome.add(vec![Err(error); count], false);
                    return batch_outcome.into_outcomes();
                }
            }
            let wait = self.client.rpc.retry_delay(&mut backoff);
            let is_over = deadline.saturating_duration_since(Instant::now()) <= wait;
            if is_over || !batch_outcome.is_retryable() {
                return batch_outcome.into_outcomes();
            }
            tokio::time::sleep(wait).await;
        }
    }

    async fn send_all(&self, deadline: Instant, request: &pb::WriteBatchRequest) -> Result<BatchAttempt, Error> {
        let send = |channel, request| async move { registry_client(channel).write_batch(request).await };
        let rpc = &self.client.rpc;
        let outcome: Result<CallOutcome<ItemOutcomes>, Error> = rpc
            .call_with_outcome(deadline, RequestKind::IdempotentWrite, request, &send)
            .await;
        let CallOutcome {
            response,
            earlier_response_lost,
        } = outcome.map_err(|error| self.record_error(error))?;
        let outcomes = check_outcome_count(response, request.items.len())?;
        let outcomes = outcomes
            .into_iter()
            .map(|outcome| outcome.map_err(|error| self.record_error(error)));
        Ok(BatchAttempt {
            outcomes: outcomes.collect(),
            earlier_response_lost,
        })
    }
}

fn key_to_wire(key: RequestKey) -> Option<pb::RequestKey> {
    let items = Vec::new();
    let key = Some(key);
    pb::WriteBatchRequest::from(WriteBatch { items, key }).key
}
