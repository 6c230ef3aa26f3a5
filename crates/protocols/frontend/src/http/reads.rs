//! Translates the responses of reads to JSON. A long translation runs on a worker, so that renewals do not wait for it.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use prost_reflect::MessageDescriptor;
use quorate_proto::status::Reason;
use quorate_registry::FairQueue;
use tokio::time::timeout;

use super::{
    error::{Failure, internal},
    json::{JsonParts, RecentJson},
    rpc::Rpc,
};
use crate::grpc::Method;

/// The translation of a response of this length takes some milliseconds.
const SHORT_LEN_MAX: usize = 64 << 10;

/// The length of all long responses that have a worker, or wait for a worker. Hundreds of readers of a service fit, and
/// those with the same response share its translation. Readers that read again may each find a newer response.
const WAITING_LEN_MAX: usize = 64 << 20;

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
        let mut response = rpc.unary(method, request.clone()).await?;
        if response.len() <= SHORT_LEN_MAX || key.as_ref().is_some_and(|key| self.recent.contains(key, &response)) {
            let json = self.recent.to_json(key, output, &response);
            return Ok((response, json.map_err(|error| internal(&error))?));
        }
        // The longest responses still fit into the quarter that one caller leaves to other callers.
        let len = response.len().min(WAITING_LEN_MAX / 8);
        let mut entering = Box::pin(self.long_responses.enter(rpc.call.caller(), len));
        let _admission = if let Some(admission) = entering.as_mut().now_or_never() {
            admission
        } else {
            // Thousands of requests may wait, so they read again instead of keeping their responses.
            drop(response);
            let admission = timeout(rpc.call.time_left(), entering).await;
            let admission = admission.map_err(|_| overloaded())?;
            rpc.call.next_step();
            response = rpc.unary(method, request).await?;
            admission
        };
        let (recent, encoded) = (Arc::clone(&self.recent), response.clone());
        let worker = rpc.call.encoder().await?;
        let json = worker.run(move || recent.to_json(key, output, &encoded)).await?;
        Ok((response, json.map_err(|error| internal(&error))?))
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
