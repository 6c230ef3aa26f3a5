//! The status of a member and of the cluster.

use std::time::Duration;

use quorate_client::{ClusterResponse, LeaseStatus, ProcessStatus, Status};
use serde::Serialize;

use super::cluster::details_in;
use super::{
    cluster::{ClusterStatusView, MemberStatuses},
    format::{count_text, duration_text, milliseconds},
    header::HeaderView,
    member_label,
    members::MemberView,
    security::SecurityView,
    verdict::VerdictView,
    view::{Detail, View},
};

/// The output of `status`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StatusView {
    header: HeaderView,
    #[serde(flatten)]
    verdict: VerdictView,
    version: String,
    role: &'static str,
    ready: bool,
    members: Vec<MemberView>,
    /// Absent if the caller may not read the cluster.
    #[serde(flatten)]
    details: Option<DetailsView>,
    cluster: ClusterStatusView,
    security: Option<SecurityView>,
}

/// The part of the status that requires the permission to read the cluster.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct DetailsView {
    last_log_index: u64,
    applied_index: u64,
    state_hash: String,
    services: u64,
    instances: u64,
    read_only: String,
    free_disk_bytes: Option<u64>,
    backup_age_ms: Option<u64>,
    leases: LeaseStatusView,
    process: Option<ProcessStatusView>,
}

/// Resource usage of a member's process.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ProcessStatusView {
    pid: u32,
    processor_ms: u64,
    resident_bytes: u64,
}

/// Statistics of the leases on a member.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct LeaseStatusView {
    leases: u64,
    lapsed: u64,
    armed: bool,
    complete: bool,
    renewals: u64,
    uncounted_ms: u64,
    resets: u64,
}

impl View for StatusView {
    fn text(&self, detail: Detail) -> String {
        let mut problems = self.verdict.problem_lines();
        problems.extend(self.cluster.warnings());
        let mut member = self.member_lines(detail);
        member.push(self.header.line());
        let mut parts = vec![
            self.verdict.line(),
            self.cluster.table(detail),
            self.verdict.zone_table(detail),
            problems.join("\n"),
            member.join("\n"),
        ];
        parts.retain(|part| !part.is_empty());
        parts.join("\n\n")
    }
}

// === impl StatusView ===

impl StatusView {
    /// The status of one member, with its details if it has sent them, and the status of all members.
    pub(crate) fn new(response: &ClusterResponse<Status>, has_details: bool, all: &MemberStatuses) -> Self {
        let status = &response.value;
        let header = HeaderView::from(&response.header);
        let members = status.members.iter();
        Self {
            verdict: VerdictView::new(response, has_details, all),
            version: status.version.clone(),
            role: status.role.as_str(),
            ready: status.ready,
            members: members
                .map(|member| {
                    let mut view = MemberView::new(member, header.leader_id);
                    view.details = details_in(response, member.id);
                    view
                })
                .collect(),
            details: has_details.then(|| status.into()),
            cluster: ClusterStatusView::new(all),
            security: (status.security.as_ref()).map(|security| SecurityView::new(security, has_details)),
            header,
        }
    }

    /// Adds the time since the last backup.
    pub(crate) fn with_backup_age(mut self, age: Option<Duration>) -> Self {
        if let Some(details) = &mut self.details {
            details.backup_age_ms = age.map(milliseconds);
        }
        self
    }

    /// The details of the member that responded.
    fn member_lines(&self, detail: Detail) -> Vec<String> {
        let Self { version, role, .. } = self;
        let ready = if self.ready { "ready" } else { "not ready" };
        let member = member_label(self.header.member_id);
        let mut lines = vec![format!("member {member}: {role}, {ready}, version {version}")];
        let security = self.security.iter().flat_map(SecurityView::lines);
        let Some(details) = &self.details else {
            lines.extend(security);
            lines.push("the details need a token with the rule cluster-read".to_owned());
            return lines;
        };
        let services = count_text(details.services, "service");
        let instances = count_text(details.instances, "instance");
        let leases = count_text(details.leases.leases, "lease");
        let lapsed = details.leases.lapsed;
        lines.push(format!("{services}, {instances}, {leases} ({lapsed} lapsed)"));
        lines.push(match details.backup_age_ms {
            Some(ms) => format!("last backup {} ago", duration_text(ms)),
            None => "no backup recorded".to_owned(),
        });
        lines.extend(security);
        let free_mib = details.free_disk_bytes.map(|bytes| bytes >> 20);
        lines.extend(free_mib.map(|mib| format!("{mib} MiB free disk space")));
        if detail == Detail::Wide {
            lines.extend(details.internal_lines());
        }
        lines
    }
}

// === impl DetailsView ===

impl DetailsView {
    /// The lines for debugging.
    fn internal_lines(&self) -> Vec<String> {
        let Self {
            last_log_index,
            applied_index,
            state_hash,
            ..
        } = self;
        let log = format!("log index {last_log_index}, applied {applied_index}, state hash {state_hash}");
        let mut lines = vec![log];
        lines.extend(self.leases.state().map(str::to_owned));
        lines.extend(self.process.as_ref().map(ProcessStatusView::line));
        lines
    }
}

impl From<&Status> for DetailsView {
    fn from(status: &Status) -> Self {
        Self {
            last_log_index: status.last_log_index.get(),
            applied_index: status.applied_index.get(),
            state_hash: status.state_hash.to_string(),
            services: status.services,
            instances: status.instances,
            read_only: status.read_only.clone().unwrap_or_default(),
            free_disk_bytes: status.free_disk_bytes,
            backup_age_ms: None,
            leases: (&status.leases).into(),
            process: status.process.map(ProcessStatusView::from),
        }
    }
}

// === impl ProcessStatusView ===

impl ProcessStatusView {
    fn line(&self) -> String {
        let seconds = self.processor_ms / 1_000;
        let mib = self.resident_bytes >> 20;
        format!("process {}: {seconds} s CPU time, {mib} MiB memory", self.pid)
    }
}

impl From<ProcessStatus> for ProcessStatusView {
    fn from(status: ProcessStatus) -> Self {
        Self {
            pid: status.pid,
            processor_ms: milliseconds(status.processor_time),
            resident_bytes: status.resident_bytes,
        }
    }
}

// === impl LeaseStatusView ===

impl LeaseStatusView {
    fn state(&self) -> Option<&'static str> {
        match (self.armed, self.complete) {
            (true, _) => Some("lapse detection active"),
            (false, true) => None,
            (false, false) => Some("renewals incomplete"),
        }
    }
}

impl From<&LeaseStatus> for LeaseStatusView {
    fn from(status: &LeaseStatus) -> Self {
        Self {
            leases: status.leases,
            lapsed: status.lapsed,
            armed: status.armed,
            complete: status.complete,
            renewals: status.renewals,
            uncounted_ms: milliseconds(status.uncounted),
            resets: status.resets,
        }
    }
}
