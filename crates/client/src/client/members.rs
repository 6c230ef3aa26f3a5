//! Membership requests, for operators.
//!
//! These requests have no request key. A write is therefore sent again only if it was certainly not executed: a late
//! repetition could overrule a newer decision of another operator. After [`Error::OutcomeUnknown`], list the members to
//! see the outcome.

use quorate_model::{MemberAddress, MemberId};
use quorate_proto::cluster::{self as pb, cluster_client::ClusterClient};

use super::Client;
use crate::{
    ClusterResponse, Error, LeaderTransferred, MemberAdded, MemberChanged, MemberList, MemberRemoved, SelfTest,
    TargetRole, UpgradeFinished, UpgradeStatus, rpc::RequestKind,
};

// === impl Client ===

impl Client {
    /// Lists the members as the leader sees them, with their replication progress.
    pub async fn list_members(&self) -> Result<ClusterResponse<MemberList>, Error> {
        let send = |channel, request| async move { ClusterClient::new(channel).list_members(request).await };
        self.rpc
            .call(RequestKind::Lookup, pb::ListMembersRequest {}, send)
            .await
    }

    /// Reserves a member id for a node that has not started yet, and returns it. The node that joins from
    /// `peer_address` gets this id.
    pub async fn add_member(
        &self,
        peer_address: &MemberAddress,
        client_address: &MemberAddress,
        target_role: TargetRole,
    ) -> Result<ClusterResponse<MemberAdded>, Error> {
        let request = pb::AddMemberRequest {
            peer_address: peer_address.to_string(),
            client_address: client_address.to_string(),
            calling: pb::Calling::from(target_role).into(),
        };
        let send = |channel, request| async move { ClusterClient::new(channel).add_member(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Removes a member from the cluster permanently.
    pub async fn remove_member(&self, id: MemberId) -> Result<ClusterResponse<MemberRemoved>, Error> {
        let request = pb::RemoveMemberRequest { member_id: id.get() };
        let send = |channel, request| async move { ClusterClient::new(channel).remove_member(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Replaces the member `old`, which is removed permanently, by the member `new`, which has already joined.
    pub async fn replace_member(&self, old: MemberId, new: MemberId) -> Result<ClusterResponse<MemberChanged>, Error> {
        let request = pb::ReplaceMemberRequest {
            old_id: old.get(),
            new_id: new.get(),
        };
        let send = |channel, request| async move { ClusterClient::new(channel).replace_member(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Changes the recorded addresses of a member. Absent ones stay as they are.
    pub async fn update_member(
        &self,
        id: MemberId,
        peer_address: Option<&MemberAddress>,
        client_address: Option<&MemberAddress>,
    ) -> Result<ClusterResponse<()>, Error> {
        let optional = |address: Option<&MemberAddress>| address.map_or_default(ToString::to_string);
        let request = pb::UpdateMemberRequest {
            member_id: id.get(),
            peer_address: optional(peer_address),
            client_address: optional(client_address),
        };
        let send = |channel, request| async move { ClusterClient::new(channel).update_member(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Makes a learner a voter.
    pub async fn promote_member(&self, id: MemberId) -> Result<ClusterResponse<MemberChanged>, Error> {
        let request = pb::PromoteMemberRequest { member_id: id.get() };
        let send = |channel, request| async move { ClusterClient::new(channel).promote_member(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Makes a voter a learner.
    pub async fn demote_member(&self, id: MemberId) -> Result<ClusterResponse<MemberChanged>, Error> {
        let request = pb::DemoteMemberRequest { member_id: id.get() };
        let send = |channel, request| async move { ClusterClient::new(channel).demote_member(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Makes a voter or a learner a spare.
    pub async fn make_spare(&self, id: MemberId) -> Result<ClusterResponse<MemberChanged>, Error> {
        let request = pb::MakeSpareRequest { member_id: id.get() };
        let send = |channel, request| async move { ClusterClient::new(channel).make_spare(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Makes the responding member test its disk and its links to the voters, which may take 8 seconds.
    pub async fn self_test(&self) -> Result<ClusterResponse<SelfTest>, Error> {
        let send = |channel, request| async move { ClusterClient::new(channel).self_test(request).await };
        self.rpc.call(RequestKind::Read, pb::SelfTestRequest {}, send).await
    }

    /// Returns the feature level of the cluster, and the software version of each member.
    pub async fn upgrade_status(&self) -> Result<ClusterResponse<UpgradeStatus>, Error> {
        let send = |channel, request| async move { ClusterClient::new(channel).get_upgrade(request).await };
        self.rpc.call(RequestKind::Lookup, pb::GetUpgradeRequest {}, send).await
    }

    /// Raises the cluster to the newest feature level, once every member supports it. Afterwards, members cannot be
    /// downgraded to an older version.
    pub async fn finish_upgrade(&self) -> Result<ClusterResponse<UpgradeFinished>, Error> {
        let send = |channel, request| async move { ClusterClient::new(channel).finish_upgrade(request).await };
        self.rpc
            .call(RequestKind::Write, pb::FinishUpgradeRequest {}, send)
            .await
    }

    /// Transfers leadership to a voter: the given one, or the one with the most up-to-date log. Returns when it leads.
    pub async fn transfer_leader(&self, to: Option<MemberId>) -> Result<ClusterResponse<LeaderTransferred>, Error> {
        let member_id = to.map_or(0, MemberId::get);
        let request = pb::TransferLeaderRequest { member_id };
        let send = |channel, request| async move { ClusterClient::new(channel).transfer_leader(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }
}
