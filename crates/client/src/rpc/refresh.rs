//! Updates of the member list, as part of a request.

use std::time::Duration;

use quorate_proto::cluster::{StatusRequest, cluster_client::ClusterClient};

use super::{MemberChannel, RpcClient};
use crate::{ClusterResponse, Status};

/// The longest delay that an update adds to a request. The member has just responded, and does not need other members
/// for this.
const MAX_WAIT: Duration = Duration::from_millis(250);

// === impl RpcClient ===

impl RpcClient {
    /// Requests the member list from `member`, which has just responded, if an update is due. A failure has no effect:
    /// a later request tries again.
    pub(super) async fn refresh_members_if_due(&self, member: &MemberChannel, remaining: Duration) {
        if !self.members.claim_refresh() {
            return;
        }
        match self.fetch_members(member, remaining).await {
            Some(response) => {
                let members = response.value.members.into_iter();
                let members = members.map(|member| (member.id, member.client_address));
                self.members
                    .update_members(members, response.header.members_index, response.value.ready);
            }
            None => self.members.refresh_failed(),
        }
    }

    async fn fetch_members(&self, member: &MemberChannel, remaining: Duration) -> Option<ClusterResponse<Status>> {
        let send = |channel, request| async move { ClusterClient::new(channel).status(request).await };
        let message = member.send(&StatusRequest {}, &send, remaining.min(MAX_WAIT)).await;
        self.check(member, message.ok()?.try_into()).ok()
    }
}
