//! Translates the responses of reads to JSON. A long translation runs on a worker, so that renewals do not wait for it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::FutureExt as _;
use prost_reflect::MessageDescriptor;
use quorate_proto::status::Reason;
use quorate_registry::{Admission, CallerKey, FairQueue};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::{
    error::{Failure, internal},
    json::{JsonParts, RecentJson},
    rpc::{RESPONSE_LEN_MAX, Rpc},
};
use crate::grpc::Method;

/// The translation of a response of this length takes some milliseconds.
const SHORT_LEN_MAX: usize = 64 << 10;

/// The length of all long responses that have a worker, or wait for a worker. Hundreds of readers of a service fit, and
/// those with the same response share its translation. The longest response fits into the quarter that one caller
/// leaves to other callers.
const WAITING_LEN_MAX: usize = 4 * RESPONSE_LEN_MAX;

/// A response that has grown by more than this factor while its request waited has to wait again. With an exact limit,
/// the readers of a growing service would never finish.
const GROWTH_MAX: usize = 2;

/// The state that all reads of a member share.
#[derive(Debug)]
pub(super) struct Reads {
    recent: Arc<RecentJson>,
    long_responses: Arc<FairQueue>,
}

// === impl Reads ===

impl Reads {
    /// Calls a method that changes nothing. Returns the encoded response, and its JSON.
    pub(super) async fn read(
        &self,
        rpc: &Rpc,
        method: &'static Method,
        request: Vec<u8>,
        output: MessageDescriptor,
    ) -> Result<(Bytes, JsonParts), Failure> {
        let key = RecentJson::key(method.path, &request);
        let response = rpc.unary(method, request.clone()).await?;
        if response.len() <= SHORT_LEN_MAX || key.as_ref().is_some_and(|key| self.recent.contains(key, &response)) {
            let json = self.recent.to_json(key, output, &response);
            return Ok((response, json.map_err(|error| internal(&error))?));
        }
        let read_again = || {
            rpc.call.next_step();
            rpc.unary(method, request.clone())
        };
        let admitted = self.admit(rpc.call.caller(), rpc.call.time_left(), response, read_again);
        let (_admission, response) = admitted.await?;
        let recent = Arc::clone(&self.recent);
        let encoded = response.clone();
        let worker = rpc.call.encoder().await?;
        let json = worker.run(move || recent.to_json(key, output, &encoded)).await?;
        Ok((response, json.map_err(|error| internal(&error))?))
    }

    /// Waits until a long response fits into the limit. Thousands of requests may wait, so they read again instead of
    /// keeping their responses.
    async fn admit<F: Future<Output = Result<Bytes, Status>>>(
        &self,
        caller: CallerKey,
        time_left: Duration,
        mut response: Bytes,
        read_again: impl Fn() -> F,
    ) -> Result<(Admission, Bytes), Failure> {
        let deadline = Instant::now() + time_left;
        loop {
            let counted_len = response.len();
            let mut entering = Box::pin(self.long_responses.enter(caller, counted_len));
            if let Some(admission) = entering.as_mut().now_or_never() {
                return Ok((admission, response));
            }
            drop(response);
            let admission = timeout_at(deadline, entering).await.map_err(|_| overloaded())?;
            response = read_again().await?;
            if response.len() <= counted_len * GROWTH_MAX {
                return Ok((admission, response));
            }
        }
    }
}

impl Default for Reads {
    fn default() -> Self {
        Self {
            recent: Arc::default(),
            long_responses: Arc::new(FairQueue::with_reserve(WAITING_LEN_MAX)),
        }
    }
}

fn overloaded() -> Failure {
    Failure::new(
        Reason::Overloaded,
        "this member has reached its limit of long responses in JSON: request fewer at a time, or use another member",
    )
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt as _, future, stream::FuturesUnordered};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn responses_that_grow_while_their_requests_wait_stay_within_the_limit() {
        let (reads, caller) = (Reads::default(), CallerKey::Unknown);
        let longest = Bytes::from(vec![0; RESPONSE_LEN_MAX]);
        let occupied = reads.long_responses.enter(caller, WAITING_LEN_MAX).await;
        let read_again = || future::ok(longest.clone());
        let mut waiting: FuturesUnordered<_> = (0..100)
            .map(|_| longest.slice(..=SHORT_LEN_MAX))
            .map(|response| reads.admit(caller, Duration::from_secs(10), response, &read_again))
            .collect();
        assert!(waiting.next().now_or_never().is_none());
        drop(occupied);
        let admitted: Vec<_> = waiting.filter_map(|result| future::ready(result.ok())).collect().await;
        let len: usize = admitted.iter().map(|(_, response)| response.len()).sum();
        assert_eq!(len, WAITING_LEN_MAX / 4 * 3);
    }
}
