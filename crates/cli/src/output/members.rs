//! Members of the cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use quorate_client::{
    CatchUp, ClusterResponse, LeaderTransferred, Member, MemberAdded, MemberDetails, MemberList, MemberRemoved,
};
use quorate_model::{LogIndex, MemberId};
use serde::Serialize;

use super::{
    format::{count_text, or_dash, value_or_dash},
    header::HeaderView,
    member_names::{member_label, member_name},
    table::{Column, table},
    view::{Detail, View},
};

/// The output of `member list`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MembersView {
    header: HeaderView,
    members: Vec<MemberView>,
    last_log_index: u64,
    changing: bool,
}

/// The output of `member can-stop`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CanStopView {
    can_stop: bool,
    member_ids: Vec<u64>,
    reasons: Vec<String>,
}

/// The progress of a member that is catching up.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CatchUpView {
    entries_behind: u64,
    snapshot_percent: Option<u32>,
}

/// The properties that only some members have.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct MemberDetailsView {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) zone: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) spare: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) catch_up: Option<CatchUpView>,
}

/// The output of `member add`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberAddedView {
    header: HeaderView,
    member_id: u64,
}

/// The output of `member remove`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberRemovedView {
    header: HeaderView,
    existed: bool,
}

/// The output of `member keep`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MembersKeptView {
    removed: Vec<RemovedMemberView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    demoted: Vec<RemovedMemberView>,
    dry_run: bool,
    /// Whether `--if-fewer-than` has prevented the command.
    skipped: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct RemovedMemberView {
    id: u64,
    name: String,
    peer_address: String,
}

/// The output of `member replace`, `update`, `promote` and `demote`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberChangedView {
    header: HeaderView,
}

/// The output of `transfer-leader`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LeaderTransferredView {
    header: HeaderView,
    leader_id: u64,
}

/// A member.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct MemberView {
    id: u64,
    name: String,
    peer_address: String,
    client_address: String,
    voter: bool,
    matched_index: Option<u64>,
    last_heard_ms: Option<u64>,
    calling: &'static str,
    #[serde(flatten)]
    pub(super) details: MemberDetailsView,
    /// `leader`, `voter` or `learner`.
    #[serde(skip)]
    role: &'static str,
    /// Whether it has never responded to the current leader.
    #[serde(skip)]
    is_silent: bool,
}

const COLUMNS: &[Column<MemberView>] = &[
    Column::new("MEMBER", |member| member.id.to_string()),
    Column::new("NAME", |member| or_dash(&member.name)),
    Column::new("ROLE", |member| member.details.role_or(member.role)),
    Column::wide("TARGET ROLE", |member| member.details.role_or(member.calling)),
    Column::optional(
        "ZONE",
        |member| !member.details.zone.is_empty(),
        |member| or_dash(&member.details.zone),
    ),
    Column::new("CLIENT ADDRESS", |member| member.client_address.clone()),
    Column::wide("PEER ADDRESS", |member| member.peer_address.clone()),
    Column::new("MATCHED INDEX", |member| value_or_dash(member.matched_index)),
    Column::new("LAST CONTACT", |member| {
        let silence = member.is_silent.then(|| "no response".to_owned());
        value_or_dash(member.last_heard_ms.map(|ms| format!("{ms} ms ago")).or(silence))
    }),
    Column::optional(
        "CATCHING UP",
        |member| member.details.catch_up.is_some(),
        |member| value_or_dash(member.details.catch_up),
    ),
];

impl View for CanStopView {
    fn text(&self, _detail: Detail) -> String {
        let labels: Vec<String> = self.member_ids.iter().map(|id| member_label(*id).to_string()).collect();
        let noun = if labels.len() == 1 { "member" } else { "members" };
        let answer = if self.can_stop { "can" } else { "cannot" };
        format!("{noun} {} {answer} stop now", labels.join(", "))
    }
}

impl View for MembersView {
    fn text(&self, detail: Detail) -> String {
        let members = table(COLUMNS, &self.members, detail);
        let count = count_text(self.members.len() as u64, "member");
        let changing = if self.changing {
            ", membership change in progress"
        } else {
            ""
        };
        let log = self.last_log_index;
        let header = self.header.line();
        format!("{members}\n\n{count}, log index {log}{changing}\n{header}")
    }
}

impl View for MemberAddedView {
    fn text(&self, _detail: Detail) -> String {
        format!("reserved member id {}; {}", self.member_id, self.header.line())
    }
}

impl View for MemberRemovedView {
    fn text(&self, _detail: Detail) -> String {
        let done = if self.existed { "removed" } else { "not found" };
        format!("{done}; {}", self.header.line())
    }
}

impl View for MembersKeptView {
    fn text(&self, _detail: Detail) -> String {
        if self.removed.is_empty() && self.demoted.is_empty() {
            let reason = if self.skipped { "" } else { ": there is no other voter" };
            return format!("removed no member{reason}");
        }
        let (done, members) = match (self.removed.is_empty(), self.dry_run) {
            (true, _) => ("demoted", &self.demoted),
            (false, true) => ("would remove", &self.removed),
            (false, false) => ("removed", &self.removed),
        };
        let line = |member: &RemovedMemberView| {
            format!("{done} member {} at {}", member_label(member.id), member.peer_address)
        };
        members.iter().map(line).collect::<Vec<_>>().join("\n")
    }
}

impl View for MemberChangedView {
    fn text(&self, _detail: Detail) -> String {
        format!("changed; {}", self.header.line())
    }
}

impl View for LeaderTransferredView {
    fn text(&self, _detail: Detail) -> String {
        // Without the leader in the header: members of earlier versions may not know it yet.
        let leader = member_label(self.leader_id);
        let revision = self.header.revision;
        format!("member {leader} is the leader; revision {revision}")
    }
}

// === impl CanStopView ===

impl CanStopView {
    pub(crate) fn new(members: &BTreeSet<MemberId>, reasons: &[String]) -> Self {
        Self {
            can_stop: reasons.is_empty(),
            member_ids: members.iter().copied().map(MemberId::get).collect(),
            reasons: reasons.to_vec(),
        }
    }
}

// === impl CatchUpView ===

impl From<CatchUp> for CatchUpView {
    fn from(progress: CatchUp) -> Self {
        Self {
            entries_behind: progress.entries_behind,
            snapshot_percent: progress.snapshot_percent,
        }
    }
}

impl fmt::Display for CatchUpView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.snapshot_percent {
            Some(percent) => write!(f, "snapshot {percent}% sent"),
            None => write!(f, "{} entries left", self.entries_behind),
        }
    }
}

// === impl MemberDetailsView ===

impl MemberDetailsView {
    pub(super) fn new(details: Option<&MemberDetails>) -> Self {
        details.map_or_else(Self::default, |details| Self {
            zone: details.zone.as_ref().map_or_default(ToString::to_string),
            spare: details.spare,
            catch_up: details.catch_up.map(CatchUpView::from),
        })
    }

    /// Returns `spare` for a learner that is one, and otherwise `role`.
    pub(super) fn role_or(&self, role: &str) -> String {
        let role = if self.spare && role == "learner" { "spare" } else { role };
        role.to_owned()
    }
}

// === impl MembersView ===

impl MembersView {
    pub(crate) fn with_details(mut self, details: &BTreeMap<MemberId, MemberDetails>) -> Self {
        for member in &mut self.members {
            let id = MemberId::try_from(member.id).ok();
            member.details = MemberDetailsView::new(id.and_then(|id| details.get(&id)));
            member.is_silent &= member.details.catch_up.is_none();
        }
        self
    }
}

// === impl MembersKeptView ===

impl MembersKeptView {
    pub(crate) fn new(removed: &[&Member], dry_run: bool) -> Self {
        let removed = removed.iter().map(|member| RemovedMemberView {
            id: member.id.get(),
            name: member_name(member.id.get()),
            peer_address: member.peer_address.to_string(),
        });
        Self {
            removed: removed.collect(),
            demoted: Vec::new(),
            dry_run,
            skipped: false,
        }
    }

    pub(crate) fn demoted(members: &[&Member]) -> Self {
        Self {
            demoted: Self::new(members, false).removed,
            ..Self::new(&[], false)
        }
    }

    pub(crate) fn skipped() -> Self {
        Self {
            skipped: true,
            ..Self::new(&[], false)
        }
    }
}

// === impl MemberView ===

impl MemberView {
    /// The view of a member in a cluster with this leader.
    pub(super) fn new(member: &Member, leader_id: u64) -> Self {
        let id = member.id.get();
        Self {
            id,
            name: member_name(id),
            peer_address: member.peer_address.to_string(),
            client_address: member.client_address.to_string(),
            voter: member.voter,
            matched_index: member.matched_index.map(LogIndex::get),
            last_heard_ms: member.last_heard_ms,
            calling: member.calling.as_str(),
            details: MemberDetailsView::default(),
            is_silent: false,
            role: match (member.voter, id == leader_id) {
                (true, true) => "leader",
                (true, false) => "voter",
                (false, _) => "learner",
            },
        }
    }
}

impl From<&ClusterResponse<MemberList>> for MembersView {
    fn from(response: &ClusterResponse<MemberList>) -> Self {
        let list = &response.value;
        let header = HeaderView::from(&response.header);
        // Without the permission to read the cluster, not even the leader has a matched index.
        let has_details = list.members.iter().any(|member| member.matched_index.is_some());
        let members = list.members.iter().map(|member| MemberView {
            is_silent: has_details && member.matched_index.is_none() && member.last_heard_ms.is_none(),
            ..MemberView::new(member, header.leader_id)
        });
        Self {
            members: members.collect(),
            last_log_index: list.last_log_index.get(),
            changing: list.changing,
            header,
        }
    }
}

impl From<&ClusterResponse<MemberAdded>> for MemberAddedView {
    fn from(response: &ClusterResponse<MemberAdded>) -> Self {
        Self {
            header: (&response.header).into(),
            member_id: response.value.member_id.get(),
        }
    }
}

impl From<&ClusterResponse<MemberRemoved>> for MemberRemovedView {
    fn from(response: &ClusterResponse<MemberRemoved>) -> Self {
        Self {
            header: (&response.header).into(),
            existed: response.value.existed,
        }
    }
}

impl From<&ClusterResponse<()>> for MemberChangedView {
    fn from(response: &ClusterResponse<()>) -> Self {
        Self {
            header: (&response.header).into(),
        }
    }
}

impl From<&ClusterResponse<LeaderTransferred>> for LeaderTransferredView {
    fn from(response: &ClusterResponse<LeaderTransferred>) -> Self {
        Self {
            header: (&response.header).into(),
            leader_id: response.value.leader_id.get(),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::{Member, TargetRole};
    use quorate_model::LogIndex;

    use super::{super::tests::*, *};

    fn member(id: u64, voter: bool, matched: Option<u64>, calling: TargetRole) -> Member {
        Member {
            id: id.try_into().unwrap(),
            peer_address: format!("127.0.0.1:740{id}").parse().unwrap(),
            client_address: format!("127.0.0.1:730{id}").parse().unwrap(),
            voter,
            matched_index: matched.map(LogIndex::new),
            last_heard_ms: matched.filter(|_| id != 1).map(|_| 12),
            calling,
        }
    }

    #[test]
    fn member_list_prints_the_replication_progress() {
        let list = MemberList {
            members: vec![
                member(1, true, Some(43), TargetRole::Voter),
                member(3, false, None, TargetRole::Voter),
                member(4, false, Some(40), TargetRole::Learner),
            ],
            last_log_index: LogIndex::new(43),
            changing: true,
            names: quorate_model::MemberNames::default(),
            details: BTreeMap::new(),
        };
        let view = MembersView::from(&response(list));
        check("member-list", &view);
        check_width(&view);

        let (mut details, mut progress) = (MemberDetails::default(), CatchUp::default());
        progress.snapshot_percent = Some(40);
        (details.zone, details.spare, details.catch_up) = ("east".parse().ok(), true, Some(progress));
        let details = BTreeMap::from([(MemberId::try_from(4).unwrap(), details)]);
        let text = view.with_details(&details).text(Detail::Brief);
        let row = text.lines().nth(3).unwrap();
        assert!(
            ["spare", "east", "snapshot 40% sent"]
                .iter()
                .all(|cell| row.contains(cell)),
            "{text}"
        );
    }

    #[test]
    fn membership_changes_print_their_result() {
        let id = 4.try_into().unwrap();
        check(
            "member-add",
            &MemberAddedView::from(&response(MemberAdded {
                member_id: id,
                warnings: Vec::new(),
            })),
        );
        check(
            "member-remove",
            &MemberRemovedView::from(&response(MemberRemoved {
                existed: true,
                warnings: Vec::new(),
            })),
        );
        check("member-done", &MemberChangedView::from(&response(())));
        check(
            "transfer-leader",
            &LeaderTransferredView::from(&response(LeaderTransferred { leader_id: id })),
        );
    }
}
