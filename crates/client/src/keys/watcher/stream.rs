//! The stream of a watch of keys to one member.

use quorate_model::Revision;
use quorate_proto::registry::{
    self as pb,
    keys_client::KeysClient,
    watch_keys_request::{Request, Start},
};
use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};
use tokio_stream::{StreamExt as _, wrappers::WatchStream};
use tonic::{Status, Streaming};
use tower::ServiceExt as _;

use crate::{
    rpc::{MemberChannel, OpenError, RESPONSE_LEN_MAX, RpcClient},
    watch_multiplexer::{
        CLOSE_TIMEOUT, OPEN_TIMEOUT,
        abort_on_drop::{self, AbortGuard},
        partial_message::PartialMessage,
    },
};

/// A stream to a member. Dropping it aborts the stream, so that propagation barriers wait until the watch has resumed.
#[derive(Debug)]
pub(super) struct KeyStream {
    /// Dropped before `acknowledged`, so that the stream is aborted and not half-closed.
    abort_guard: AbortGuard,
    /// Only the latest acknowledgement is sent.
    acknowledged: watch::Sender<u64>,
    responses: Streaming<pb::WatchKeysResponse>,
    pub(super) partial: PartialMessage,
    replacements: watch::Receiver<()>,
}

impl KeyStream {
    pub(super) async fn open(rpc: &RpcClient, member: &MemberChannel, start: &Start) -> Result<Self, OpenError> {
        let open = |channel| async move {
            let (abort_guard, aborted) = oneshot::channel();
            let (acknowledged, revisions) = watch::channel(0);
            let acknowledgements = WatchStream::from_changes(revisions).map(Request::Acknowledge);
            let requests = tokio_stream::once(Request::Start(start.clone())).chain(acknowledgements);
            let partial = PartialMessage::default();
            let service = abort_on_drop::service(channel, aborted).map_response(partial.observer());
            let mut client = KeysClient::new(service).max_decoding_message_size(RESPONSE_LEN_MAX);
            let opened = client.watch_keys(requests.map(message)).await?;
            Ok(opened.map(|responses| Self {
                abort_guard,
                acknowledged,
                responses,
                partial,
                replacements: member.replacements(),
            }))
        };
        rpc.open_stream(member, open, OPEN_TIMEOUT).await
    }

    /// Acknowledges a revision that was received on this stream.
    pub(super) fn acknowledge(&self, revision: Revision) {
        self.acknowledged.send_replace(revision.get());
    }

    /// Returns the next message, or how the stream ended. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<pb::WatchKeysResponse>, Status> {
        tokio::select! {
            biased;
            received = self.responses.message() => received.inspect(|_| self.partial.complete()),
            _ = self.replacements.changed() => Err(Status::unavailable("the member does not respond")),
        }
    }

    /// Half-closes the stream, and waits briefly for the member to end it.
    pub(super) async fn close(mut self) {
        drop(self.acknowledged);
        let responses = &mut self.responses;
        let rest = async { while let Ok(Some(_)) = responses.message().await {} };
        let _late = timeout(CLOSE_TIMEOUT, rest).await;
        drop(self.abort_guard);
    }
}

fn message(request: Request) -> pb::WatchKeysRequest {
    pb::WatchKeysRequest { request: Some(request) }
}
