//! Contents of snapshots.

use std::path::Path;

use quorate_server::{SNAPSHOT_FORMAT, SnapshotSummary, TargetRole};
use serde::Serialize;

use super::{
    format::{count_text, or_dash, text_or_empty},
    members::MemberDetailsView,
    table::{Column, table},
    view::{Detail, View},
};

/// The output of `snapshot save`, `inspect` and `restore`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SnapshotView {
    path: String,
    format_version: u16,
    file_bytes: u64,
    cluster_id: String,
    epoch: u64,
    revision: u64,
    applied_index: u64,
    term: u64,
    log_time_ms: u64,
    state_hash: String,
    services: u64,
    instances: u64,
    leases: u64,
    kept_outcomes: u64,
    overrides: u64,
    service_settings: u64,
    keys: u64,
    members: Vec<SnapshotMemberView>,
}

/// The output of `snapshot save` for a snapshot whose content only a newer version can read.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NewerSnapshotView {
    path: String,
    format_version: u16,
    file_bytes: u64,
}

/// A member of the saved cluster.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct SnapshotMemberView {
    id: u64,
    name: String,
    peer_address: String,
    client_address: String,
    voter: bool,
    #[serde(flatten)]
    details: MemberDetailsView,
}

const MEMBER_COLUMNS: &[Column<SnapshotMemberView>] = &[
    Column::new("MEMBER", |member| member.id.to_string()),
    Column::new("NAME", |member| or_dash(&member.name)),
    Column::new("ROLE", |member| {
        let role = if member.voter { "voter" } else { "learner" };
        member.details.role_or(role)
    }),
    Column::optional(
        "ZONE",
        |member| !member.details.zone.is_empty(),
        |member| or_dash(&member.details.zone),
    ),
    Column::new("CLIENT ADDRESS", |member| member.client_address.clone()),
    Column::wide("PEER ADDRESS", |member| member.peer_address.clone()),
];

// === impl SnapshotView ===

impl SnapshotView {
    /// A summary of the snapshot at `path`: a snapshot file, or a data directory created from one.
    pub(crate) fn new(path: &Path, summary: &SnapshotSummary) -> Self {
        let members = summary.members.iter().map(|member| SnapshotMemberView {
            id: member.id.get(),
            name: text_or_empty(member.info.name.as_ref()),
            peer_address: member.info.peer_address.to_string(),
            client_address: member.info.client_address.to_string(),
            voter: member.voter,
            details: MemberDetailsView {
                zone: text_or_empty(member.info.zone.as_ref()),
                spare: !member.voter && member.info.target_role == TargetRole::Spare,
                catch_up: None,
            },
        });
        Self {
            path: path.display().to_string(),
            format_version: SNAPSHOT_FORMAT,
            file_bytes: summary.file_len,
            cluster_id: summary.cluster_id.map_or_default(|id| id.to_string()),
            epoch: summary.epoch.get(),
            revision: summary.revision.get(),
            applied_index: summary.applied.get(),
            term: summary.term.get(),
            log_time_ms: summary.log_time.as_ms(),
            state_hash: summary.state_hash.to_string(),
            services: summary.services,
            instances: summary.instances,
            leases: summary.leases,
            kept_outcomes: summary.retained_outcomes,
            overrides: summary.overrides,
            service_settings: summary.service_settings,
            keys: summary.keys,
            members: members.collect(),
        }
    }
}

impl View for SnapshotView {
    fn text(&self, detail: Detail) -> String {
        let members = table(MEMBER_COLUMNS, &self.members, detail);
        let Self {
            path,
            format_version,
            file_bytes,
            cluster_id,
            epoch,
            revision,
            applied_index,
            term,
            log_time_ms,
            state_hash,
            ..
        } = self;
        let instances = [
            count_text(self.services, "service"),
            count_text(self.instances, "instance"),
            count_text(self.leases, "lease"),
            count_text(self.kept_outcomes, "retained outcome"),
        ];
        let operator = [
            count_text(self.overrides, "override"),
            format!("settings of {}", count_text(self.service_settings, "service")),
            count_text(self.keys, "key"),
        ];
        format!(
            "{members}\n\n{path}: verified, snapshot format {format_version}, {file_bytes} bytes\n\
             cluster {cluster_id}, epoch {epoch}\n\
             revision {revision}, log index {applied_index}, term {term}, log time {log_time_ms} ms\n\
             {}\n{}\nstate hash {state_hash}",
            instances.join(", "),
            operator.join(", "),
        )
    }
}

// === impl NewerSnapshotView ===

impl NewerSnapshotView {
    pub(crate) fn new(path: &Path, file_bytes: u64) -> Self {
        Self {
            path: path.display().to_string(),
            format_version: SNAPSHOT_FORMAT,
            file_bytes,
        }
    }
}

impl View for NewerSnapshotView {
    fn text(&self, _detail: Detail) -> String {
        format!(
            "{}: checksums verified, {} bytes; inspect or restore it with the newer version that the members run",
            self.path, self.file_bytes
        )
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{ClusterId, Epoch, LogIndex, LogTime, MemberId, Revision, StateHash, Term};
    use quorate_server::{MemberInfo, SavedMember};

    use super::*;
    use crate::output::tests::check;

    fn member(id: u64, voter: bool) -> SavedMember {
        SavedMember {
            id: MemberId::try_from(id).unwrap(),
            info: MemberInfo {
                name: voter.then(|| "node-a".parse().unwrap()),
                zone: None,
                peer_address: format!("127.0.0.1:740{id}").parse().unwrap(),
                client_address: format!("127.0.0.1:730{id}").parse().unwrap(),
                target_role: if voter { TargetRole::Voter } else { TargetRole::Learner },
            },
            voter,
        }
    }

    #[test]
    fn snapshot_prints_its_contents_and_members() {
        let summary = SnapshotSummary {
            cluster_id: Some(ClusterId::new(0x1234)),
            epoch: Epoch::new(7),
            revision: Revision::new(4_294_967_338),
            applied: LogIndex::new(42),
            term: Term::new(3),
            log_time: LogTime::from_ms(5_000),
            state_hash: StateHash::new(0xabcd),
            services: 1,
            instances: 2,
            leases: 3,
            retained_outcomes: 4,
            overrides: 5,
            service_settings: 6,
            keys: 7,
            members: vec![member(1, true), member(2, false)],
            file_len: 1_234,
        };
        check("snapshot", &SnapshotView::new(Path::new("backup.snap"), &summary));
    }
}
