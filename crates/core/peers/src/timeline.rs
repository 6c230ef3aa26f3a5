//! Requests between members for pages of the timeline, which are opaque to this crate.

use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_consensus::peer_network::{ChannelPurpose, MESSAGE_LEN_MAX, describe};
use quorate_model::{MemberId, Revision};
use quorate_proto::peer as pb;
use tonic::{Request, Response, Status};

use crate::PeerClient;

/// Pages are large, and not urgent.
const CONNECTION: ChannelPurpose = ChannelPurpose::Service("timeline");

/// A range of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimelineRange {
    /// The revision of the first event.
    pub first: Revision,
    /// Its index among the events of that revision.
    pub first_index: u32,
    /// The last revision, inclusive.
    pub last: Revision,
}

/// Serves the timeline to other members. Implemented by the application.
pub trait TimelineHandler: Send + Sync + 'static {
    /// Returns the first page of a range, or `None` if the member is busy or stopping. Called on the thread of raft.
    fn export(&self, range: TimelineRange) -> BoxFuture<'static, Option<Bytes>>;
}

impl PeerClient {
    /// Requests the first page of a range from `member`. The caller limits the time.
    #[boxed]
    pub async fn request_timeline(self, member: MemberId, range: TimelineRange) -> Result<Bytes, String> {
        let connection = self.channel(member, CONNECTION)?;
        let mut client =
            pb::timeline_client::TimelineClient::new(connection).max_decoding_message_size(MESSAGE_LEN_MAX);
        let request = pb::ExportTimelineRequest {
            first_revision: range.first.get(),
            first_index: range.first_index,
            last_revision: range.last.get(),
        };
        let response = client.export(request).await;
        Ok(response.map_err(|status| describe(&status))?.into_inner().page)
    }
}

pub(crate) struct TimelineService(pub(crate) Arc<dyn TimelineHandler>);

#[tonic::async_trait]
impl pb::timeline_server::Timeline for TimelineService {
    async fn export(
        &self,
        request: Request<pb::ExportTimelineRequest>,
    ) -> Result<Response<pb::ExportTimelineResponse>, Status> {
        let request = request.into_inner();
        let range = TimelineRange {
            first: Revision::new(request.first_revision),
            first_index: request.first_index,
            last: Revision::new(request.last_revision),
        };
        let page = self.0.export(range).await;
        let page = page.ok_or_else(|| Status::unavailable("the member is busy or stopping: ask another one"))?;
        Ok(Response::new(pb::ExportTimelineResponse { page }))
    }
}
