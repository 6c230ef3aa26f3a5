//! Streams to a member. Unlike calls, they are not retried here.

use std::{sync::Arc, time::Duration};

use quorate_model::MemberAddress;
use quorate_proto::convert::InvalidField;
use tonic::{Request, Response, Status};

use super::{MemberChannel, MemberService, RequestKind, RpcClient};
use crate::{ClusterResponse, Error, Header};

/// The error of a stream that could not be opened.
#[derive(Debug)]
pub(crate) struct OpenError {
    pub(crate) error: Error,
    /// The delay before the next attempt that the member has requested.
    pub(crate) retry_after: Duration,
}

// === impl OpenError ===

impl From<OpenError> for Error {
    fn from(open_error: OpenError) -> Self {
        open_error.error
    }
}

// === impl RpcClient ===

impl RpcClient {
    /// Selects a member for a stream: that of the last stream, or else a random one, so that clients with the same
    /// configuration spread over the cluster. Avoids members in `tried` while there are others.
    pub(crate) fn choose_member(&self, tried: &[MemberAddress]) -> Arc<MemberChannel> {
        let members = self.members.by_preference(false);
        let is_untried = |member: &&Arc<MemberChannel>| !tried.contains(member.address());
        let is_preferred = |member: &&Arc<MemberChannel>| is_untried(member) && !member.is_cooling_down();
        let mut candidates: Vec<_> = members.iter().filter(is_preferred).collect();
        let mut affinity = self.affinity();
        let last = affinity.stream_member.as_ref();
        if let Some(member) = candidates.iter().copied().find(|member| Some(member.address()) == last) {
            return Arc::clone(member);
        }
        if candidates.is_empty() {
            candidates = members.iter().filter(is_untried).collect();
        }
        if candidates.is_empty() {
            candidates = members.iter().collect();
        }
        let index = self.random() % candidates.len() as u64;
        let index = usize::try_from(index).expect("it is less than the number of members");
        affinity.stream_member = Some(candidates[index].address().clone());
        Arc::clone(candidates[index])
    }

    /// Whether `tried` contains all members.
    pub(crate) fn all_members_tried(&self, tried: &[MemberAddress]) -> bool {
        self.members
            .by_preference(false)
            .iter()
            .all(|member| tried.contains(member.address()))
    }

    pub(crate) fn has_failed_handshake(&self) -> bool {
        let members = self.members.by_preference(false);
        members.iter().any(|member| member.has_failed_handshake())
    }

    /// Opens a stream to `member` within `max_wait`.
    pub(crate) async fn open_stream<M, F, R>(
        &self,
        member: &MemberChannel,
        open: F,
        max_wait: Duration,
    ) -> Result<M, OpenError>
    where
        F: Fn(MemberService) -> R,
        R: Future<Output = Result<Response<M>, Status>>,
    {
        // The timeout applies to opening the stream. The stream itself has no deadline.
        let send = |channel, _request: Request<()>| open(channel);
        let opened = member.send(&(), &send, max_wait).await;
        opened.map_err(|failure| OpenError {
            retry_after: failure.retry_after(),
            error: failure.into_error(RequestKind::Read, false),
        })
    }

    /// Parses and checks a message of a stream.
    pub(crate) fn check_message<M, T>(&self, member: &MemberChannel, message: M) -> Result<ClusterResponse<T>, Error>
    where
        ClusterResponse<T>: TryFrom<M, Error = InvalidField>,
    {
        self.check(member, message.try_into()).inspect_err(|_| {
            self.members.remove(member);
        })
    }

    /// Records the cluster information in a message of a stream. Returns whether the member list is due for an update.
    pub(crate) fn record_header(&self, member: &MemberChannel, header: &Header) -> bool {
        self.members.record_header(member, header);
        self.members.is_refresh_due()
    }

    /// Whether the member list is due for an update.
    pub(crate) fn is_refresh_due(&self) -> bool {
        self.members.is_refresh_due()
    }

    /// Requests the member list from `member`.
    pub(crate) async fn refresh_members(&self, member: &MemberChannel) {
        self.refresh_members_if_due(member, Duration::MAX).await;
    }

    /// Records that a stream to `member` broke or could not be used.
    pub(crate) fn stream_failed(&self, member: &MemberChannel) {
        member.start_cooldown();
        self.members.record_failure(member);
    }
}
