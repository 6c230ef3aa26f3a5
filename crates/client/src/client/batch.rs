//! Write batches.

use std::mem;

use prost::Message as _;
use quorate_model::limits;
use quorate_proto::{registry as pb, request::BATCH_ITEMS_MAX};

use super::Client;
use crate::{
    AtomicWritten, ClusterResponse, Error, Write, Written,
    response::ItemOutcomes,
    rpc::{RequestKind, registry_client},
};

/// The maximum size of a request without its items: the request key.
const ENVELOPE_LEN_MAX: usize = 64;

/// The maximum overhead of an item: its field number and length.
const ITEM_FRAME_LEN_MAX: usize = 8;

// === impl Client ===

impl Client {
    /// Writes several instances. Returns the result of each write, in the order of `writes`. Writes succeed or fail
    /// independently; writes to the same instance take effect in order.
    ///
    /// More than 1,000 writes or 1 MiB are sent as several sequential requests, each with its own deadline. If one of
    /// them gets no response, the following ones are not sent.
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Error, Write, model::{InstanceId, ServiceName}};
    /// # async fn example(client: Client, service: ServiceName, ids: Vec<InstanceId>) -> Result<(), Error> {
    /// let writes = ids.into_iter().map(|id| Write::deregister(service.clone(), id, None)).collect();
    /// for outcome in client.write_batch(writes).await {
    ///     println!("done at revision {}", outcome?.revision);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Each item has the errors of the corresponding single write.
    pub async fn write_batch(&self, writes: Vec<Write>) -> Vec<Result<Written, Error>> {
        let mut outcomes = Vec::with_capacity(writes.len());
        let mut requests = self.split(writes).into_iter();
        for request in requests.by_ref() {
            let count = request.items.len();
            let send = |channel, request| async move { registry_client(channel).write_batch(request).await };
            let response: Result<ClusterResponse<ItemOutcomes>, Error> =
                self.rpc.call(RequestKind::Write, request, send).await;
            match response.and_then(|response| check_outcome_count(response, count)) {
                Ok(done) => outcomes.extend(done),
                Err(error) => {
                    outcomes.extend(vec![Err(error.clone()); count]);
                    outcomes.extend(not_sent(requests, &error));
                    break;
                }
            }
        }
        outcomes
    }

    /// Writes several instances in one revision: all writes take effect, or none. Returns the result of each write, in
    /// the order of `writes`. Their [conditions](Write::with_precondition) refer to the state before the batch.
    ///
    /// A batch has 1 to 1,000 writes, of 64 KiB together. Registrations with a TTL share one new lease.
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Error, RegisterOptions, Write, model::{Instance, InstanceId}};
    /// # async fn f(client: Client, old: Instance, new: InstanceId, options: RegisterOptions) -> Result<(), Error> {
    /// let (service, id) = (old.key().service.clone(), old.key().id.clone());
    /// let remove = Write::deregister(service.clone(), id, None).if_revision(old.modify_revision());
    /// client.write_atomic(vec![remove, Write::register(service, new, options).if_absent()]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// The error of one of the writes. [`Error::Refused`] with `STALE_GENERATION` if a condition does not hold.
    pub async fn write_atomic(&self, writes: Vec<Write>) -> Result<ClusterResponse<Vec<AtomicWritten>>, Error> {
        let send = |channel, request| async move { registry_client(channel).write_batch(request).await };
        self.rpc.call(RequestKind::Write, self.to_atomic(writes), send).await
    }

    pub(crate) fn to_atomic(&self, writes: Vec<Write>) -> pb::WriteBatchRequest {
        let items = writes.into_iter().map(|write| write.into_item(self.namespace.clone()));
        pb::WriteBatchRequest {
            items: items.collect(),
            key: None,
            atomic: true,
        }
    }

    /// Splits writes into requests within the size limits.
    pub(crate) fn split(&self, writes: Vec<Write>) -> Vec<pb::WriteBatchRequest> {
        let mut requests = Vec::new();
        let mut request = pb::WriteBatchRequest::default();
        let mut len = ENVELOPE_LEN_MAX;
        for write in writes {
            let item = write.into_item(self.namespace.clone());
            let item_len = item.encoded_len() + ITEM_FRAME_LEN_MAX;
            let is_full = request.items.len() == BATCH_ITEMS_MAX || len + item_len > limits::REQUEST_LEN_MAX;
            if is_full && !request.items.is_empty() {
                requests.push(mem::take(&mut request));
                len = ENVELOPE_LEN_MAX;
            }
            request.items.push(item);
            len += item_len;
        }
        if !request.items.is_empty() {
            requests.push(request);
        }
        requests
    }
}

/// Returns the outcomes if there is one for each item.
pub(crate) fn check_outcome_count(
    response: ClusterResponse<ItemOutcomes>,
    count: usize,
) -> Result<ItemOutcomes, Error> {
    let count_received = response.value.len();
    if count_received == count {
        return Ok(response.value);
    }
    Err(Error::OutcomeUnknown {
        message: format!("the response contains {count_received} outcomes for {count} writes"),
    })
}

/// Returns the errors of writes in requests that were not sent because an earlier one got no response.
pub(crate) fn not_sent(
    requests: impl Iterator<Item = pb::WriteBatchRequest>,
    error: &Error,
) -> Vec<Result<Written, Error>> {
    let error = Error::Unavailable {
        reason: None,
        message: format!("not sent, because an earlier request got no response: {error}"),
    };
    vec![Err(error); requests.map(|request| request.items.len()).sum()]
}
