//! The cluster service.

mod members;
mod snapshot;

use quorate_model::MemberId;
use quorate_proto::{
    cluster::{self as pb, cluster_server},
    convert::InvalidField,
};
use quorate_registry::{
    LeaseStatus, ListenerSecurity, MemberOutcome, MemberRequest, NodeStatus, Problem, ProcessUsage, Role,
    SecurityStatus, SilentMember, Verdict, WithHeader, ZoneSurvival,
};
use quorate_watch::HubStatus;
use tonic::{Request, Response, Status};

use super::{admission::accept, error, response};

/// Implements the cluster service.
#[derive(Debug, Clone)]
pub(super) struct ClusterService;

// === impl ClusterService ===

impl ClusterService {
    /// Parses a request with `parse`, and executes the membership change.
    async fn change<M>(
        request: Request<M>,
        parse: impl FnOnce(M) -> Result<MemberRequest, InvalidField>,
    ) -> Result<(WithHeader<MemberOutcome>, Vec<String>), Status> {
        let (registry, message, time_left) = accept(request);
        let changed = registry.members().change_members(parse(message)?, time_left).await;
        changed.map_err(error::status)
    }
}

#[tonic::async_trait]
impl cluster_server::Cluster for ClusterService {
    async fn status(&self, request: Request<pb::StatusRequest>) -> Result<Response<pb::StatusResponse>, Status> {
        let (registry, _, _) = accept(request);
        Ok(Response::new(status_response(registry.status())))
    }

    async fn list_members(
        &self,
        request: Request<pb::ListMembersRequest>,
    ) -> Result<Response<pb::ListMembersResponse>, Status> {
        let (registry, _, time_left) = accept(request);
        let result = registry
            .members()
            .list_members(time_left)
            .await
            .map_err(error::status)?;
        Ok(Response::new(members::list_response(result)))
    }

    async fn add_member(
        &self,
        request: Request<pb::AddMemberRequest>,
    ) -> Result<Response<pb::AddMemberResponse>, Status> {
        let (result, warnings) = Self::change(request, members::add).await?;
        Ok(Response::new(pb::AddMemberResponse {
            header: Some(response::header(result.header)),
            member_id: result.value.member_id.get(),
            warnings,
        }))
    }

    async fn remove_member(
        &self,
        request: Request<pb::RemoveMemberRequest>,
    ) -> Result<Response<pb::RemoveMemberResponse>, Status> {
        let (result, warnings) = Self::change(request, members::remove).await?;
        Ok(Response::new(pb::RemoveMemberResponse {
            header: Some(response::header(result.header)),
            existed: result.value.changed,
            warnings,
        }))
    }

    async fn replace_member(
        &self,
        request: Request<pb::ReplaceMemberRequest>,
    ) -> Result<Response<pb::ReplaceMemberResponse>, Status> {
        let (result, warnings) = Self::change(request, members::replace).await?;
        Ok(Response::new(pb::ReplaceMemberResponse {
            header: Some(response::header(result.header)),
            warnings,
        }))
    }

    async fn update_member(
        &self,
        request: Request<pb::UpdateMemberRequest>,
    ) -> Result<Response<pb::UpdateMemberResponse>, Status> {
        let (result, _) = Self::change(request, members::update).await?;
        Ok(Response::new(pb::UpdateMemberResponse {
            header: Some(response::header(result.header)),
        }))
    }

    async fn promote_member(
        &self,
        request: Request<pb::PromoteMemberRequest>,
    ) -> Result<Response<pb::PromoteMemberResponse>, Status> {
        let (result, warnings) = Self::change(request, members::promote).await?;
        Ok(Response::new(pb::PromoteMemberResponse {
            header: Some(response::header(result.header)),
            warnings,
        }))
    }

    async fn demote_member(
        &self,
        request: Request<pb::DemoteMemberRequest>,
    ) -> Result<Response<pb::DemoteMemberResponse>, Status> {
        let (result, warnings) = Self::change(request, members::demote).await?;
        Ok(Response::new(pb::DemoteMemberResponse {
            header: Some(response::header(result.header)),
            warnings,
        }))
    }

    async fn make_spare(
        &self,
        request: Request<pb::MakeSpareRequest>,
    ) -> Result<Response<pb::MakeSpareResponse>, Status> {
        let (result, warnings) = Self::change(request, members::make_spare).await?;
        Ok(Response::new(pb::MakeSpareResponse {
            header: Some(response::header(result.header)),
            warnings,
        }))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderResponse>, Status> {
        let (result, _) = Self::change(request, members::transfer_leader).await?;
        Ok(Response::new(pb::TransferLeaderResponse {
            header: Some(response::header(result.header)),
            leader_id: result.value.member_id.get(),
        }))
    }

    async fn self_test(&self, request: Request<pb::SelfTestRequest>) -> Result<Response<pb::SelfTestResponse>, Status> {
        let (registry, _, time_left) = accept(request);
        let WithHeader { header, value } = registry.members().self_test(time_left).await.map_err(error::status)?;
        let links = value.link_problems.into_iter().map(|(id, problem)| pb::TestedLink {
            member_id: id.get(),
            problem,
        });
        Ok(Response::new(pb::SelfTestResponse {
            header: Some(response::header(header)),
            disk_problem: value.disk_problem,
            links: links.collect(),
        }))
    }

    async fn get_upgrade(
        &self,
        request: Request<pb::GetUpgradeRequest>,
    ) -> Result<Response<pb::GetUpgradeResponse>, Status> {
        let (registry, _, time_left) = accept(request);
        let result = registry
            .members()
            .upgrade_status(time_left)
            .await
            .map_err(error::status)?;
        Ok(Response::new(members::upgrade_response(result)))
    }

    async fn finish_upgrade(
        &self,
        request: Request<pb::FinishUpgradeRequest>,
    ) -> Result<Response<pb::FinishUpgradeResponse>, Status> {
        let (registry, _, time_left) = accept(request);
        let WithHeader { header, value } = registry
            .members()
            .finish_upgrade(time_left)
            .await
            .map_err(error::status)?;
        let (level, changed) = value;
        Ok(Response::new(pb::FinishUpgradeResponse {
            header: Some(response::header(header)),
            feature_level: level.get().into(),
            changed,
            backup_token_ids: registry
                .members()
                .backup_tokens()
                .iter()
                .map(ToString::to_string)
                .collect(),
        }))
    }

    async fn record_backup(
        &self,
        request: Request<pb::RecordBackupRequest>,
    ) -> Result<Response<pb::RecordBackupResponse>, Status> {
        let (registry, pb::RecordBackupRequest {}, time_left) = accept(request);
        let header = registry
            .members()
            .record_backup(time_left)
            .await
            .map_err(error::status)?;
        let header = Some(response::header(header));
        Ok(Response::new(pb::RecordBackupResponse { header }))
    }

    type SaveSnapshotStream = snapshot::Messages;

    async fn save_snapshot(
        &self,
        request: Request<pb::SaveSnapshotRequest>,
    ) -> Result<Response<Self::SaveSnapshotStream>, Status> {
        let (registry, pb::SaveSnapshotRequest {}, time_left) = accept(request);
        let saved = registry
            .members()
            .save_snapshot(time_left)
            .await
            .map_err(error::status)?;
        Ok(Response::new(snapshot::messages(saved)))
    }
}

fn status_response(result: WithHeader<NodeStatus>) -> pb::StatusResponse {
    let WithHeader { header, value: status } = result;
    pb::StatusResponse {
        header: Some(response::header(header)),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        role: role(status.role).into(),
        ready: status.ready,
        verdict: status.verdict().map_or("", Verdict::as_str).to_owned(),
        problems: status.problems.into_iter().map(problem).collect(),
        zones: status.zones.iter().map(zone).collect(),
        last_log_index: status.last_log.get(),
        applied_index: status.applied.get(),
        state_hash: status.state_hash.to_string(),
        services: status.services as u64,
        instances: status.instances as u64,
        read_only: status.read_only.unwrap_or_default(),
        free_disk_bytes: status.free_disk_bytes,
        backup_age_ms: status.backup_age_ms,
        members: status.members.iter().map(members::member).collect(),
        leases: status.has_details.then(|| leases(&status.leases)),
        watches: status.has_details.then(|| watches(&status.watches)),
        process: status.process.map(process),
        silent_members: status.silent_members.iter().map(silent).collect(),
        security: Some(security(&status.security, status.has_details)),
        details_hidden: !status.has_details,
    }
}

fn problem(problem: Problem) -> pb::Problem {
    pb::Problem {
        kind: problem.kind.as_str().to_owned(),
        member_id: problem.member.map_or(0, MemberId::get),
        message: problem.message,
        advice: problem.advice,
    }
}

fn zone(survival: &ZoneSurvival) -> pb::ZoneSurvival {
    pb::ZoneSurvival {
        zone: survival.zone.to_string(),
        voters: u32::try_from(survival.voters).unwrap_or(u32::MAX),
        survives: survival.survives,
    }
}

fn silent(member: &SilentMember) -> pb::SilentMember {
    pb::SilentMember {
        member_id: member.label.id(),
        silent_ms: response::ms(member.silent_for),
    }
}

fn security(status: &SecurityStatus, has_details: bool) -> pb::SecurityStatus {
    let listener = |listener: &ListenerSecurity| pb::ListenerSecurity {
        mode: listener.mode.to_string(),
        certificate_expires_ms: listener.certificate_expires_in.map(response::ms),
        problem: listener.problem.clone().unwrap_or_default(),
    };
    pb::SecurityStatus {
        access_enforced: status.access_enforced,
        client: has_details.then(|| listener(&status.client)),
        peer: has_details.then(|| listener(&status.peer)),
        plain_text_peers: status.plain_text_peers.iter().map(|id| id.get()).collect(),
    }
}

fn process(usage: ProcessUsage) -> pb::ProcessStatus {
    pb::ProcessStatus {
        pid: usage.pid,
        processor_ms: response::ms(usage.processor_time),
        resident_bytes: usage.resident_bytes,
    }
}

fn leases(status: &LeaseStatus) -> pb::LeaseStatus {
    pb::LeaseStatus {
        leases: status.leases as u64,
        lapsed: status.lapsed as u64,
        armed: status.armed,
        complete: status.complete,
        renewals: status.renewals,
        uncounted_ms: response::ms(status.uncounted),
        resets: status.resets,
    }
}

fn watches(status: &HubStatus) -> pb::WatchStatus {
    pb::WatchStatus {
        sessions: status.sessions as u64,
        subscriptions: status.subscriptions as u64,
        topics: status.topics as u64,
        kept_changes: status.kept_changes as u64,
        kept_bytes: status.kept_bytes as u64,
        kept_from_revision: status.kept_from.get(),
        changes: status.changes,
        encodes: status.encodes,
        evaluations: status.evaluations,
        wakes: status.wakes,
        resets: status.resets,
        waiting_bytes: status.waiting_bytes as u64,
    }
}

const fn role(role: Role) -> pb::Role {
    match role {
        Role::Leader => pb::Role::Leader,
        Role::Follower => pb::Role::Follower,
        Role::Candidate => pb::Role::Candidate,
        Role::Learner => pb::Role::Learner,
        Role::Stopped => pb::Role::Stopped,
    }
}
