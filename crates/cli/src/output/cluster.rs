//! The status of all members, as shown by `status`.

use std::{collections::BTreeMap, time::Duration};

use quorate_client::{ClusterResponse, Role, Status};
use quorate_model::{LogIndex, MemberAddress, MemberId};
use serde::Serialize;

use super::{
    format::{duration_text, milliseconds, or_dash, value_or_dash},
    member_names::{member_label, member_name},
    members::MemberDetailsView,
    table::{Column, table},
    verdict::{Diagnosis, best_informed},
    view::Detail,
};

/// The results of status requests to all members.
#[derive(Debug, Default)]
pub(crate) struct MemberStatuses {
    /// The response of each member that has responded.
    pub(crate) responses: Vec<ClusterResponse<Status>>,
    /// The verdict and the problems in each response.
    pub(super) diagnoses: BTreeMap<MemberId, Diagnosis>,
    /// The error at each address without a response.
    pub(crate) errors: Vec<(MemberAddress, NoStatus)>,
}

/// Why a member has not reported its status.
#[derive(Debug, Clone)]
pub(crate) struct NoStatus {
    /// Shown in place of its role.
    pub(crate) summary: &'static str,
    pub(crate) problem: String,
}

impl NoStatus {
    pub(crate) fn wrong_address(problem: String) -> Self {
        let summary = "wrong address";
        Self { summary, problem }
    }
}

/// The members of the cluster. Members that did not respond are included with the details that others reported.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct ClusterStatusView {
    members: Vec<MemberStatusView>,
}

/// A member. If it did not respond, only its id, address and vote are known, and `silent_ms` if others report it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct MemberStatusView {
    id: u64,
    name: String,
    client_address: String,
    voter: bool,
    #[serde(flatten)]
    details: MemberDetailsView,
    role: &'static str,
    ready: Option<bool>,
    revision: Option<u64>,
    /// Revisions behind the member with the latest revision.
    lag: Option<u64>,
    version: String,
    /// Milliseconds since its last response to the other members, if that is long ago.
    silent_ms: Option<u64>,
    /// Why this command has no status of the member.
    problem: String,
    #[serde(skip)]
    peer_address: String,
    #[serde(skip)]
    role_text: &'static str,
    #[serde(skip)]
    matched_index: Option<u64>,
}

const COLUMNS: &[Column<MemberStatusView>] = &[
    Column::new("MEMBER", |member| member.id.to_string()),
    Column::new("NAME", |member| or_dash(&member.name)),
    Column::new("ROLE", MemberStatusView::role_cell),
    Column::optional(
        "ZONE",
        |member| !member.details.zone.is_empty(),
        |member| or_dash(&member.details.zone),
    ),
    Column::new("READY", |member| {
        value_or_dash(member.ready.map(|ready| if ready { "yes" } else { "no" }))
    }),
    Column::wide("REVISION", |member| value_or_dash(member.revision)),
    Column::new("LAG", |member| value_or_dash(member.lag)),
    Column::new("VERSION", |member| or_dash(&member.version)),
    Column::new("CLIENT ADDRESS", |member| member.client_address.clone()),
    Column::wide("PEER ADDRESS", |member| member.peer_address.clone()),
    Column::wide("VOTER", |member| if member.voter { "yes" } else { "no" }.to_owned()),
    Column::wide("MATCHED INDEX", |member| value_or_dash(member.matched_index)),
    Column::optional(
        "SILENT FOR",
        |member| member.silent_ms.is_some(),
        |member| value_or_dash(member.silent_for()),
    ),
];

// === impl MemberStatuses ===

impl MemberStatuses {
    /// Adds the response of a member, unless it has responded before.
    pub(crate) fn add(&mut self, response: ClusterResponse<Status>) {
        if !self.has_responded(response.header.member_id) {
            self.diagnoses
                .insert(response.header.member_id, (&response.value).into());
            self.responses.push(response);
        }
    }

    /// Whether every listed member has responded.
    pub(crate) fn is_complete(&self) -> bool {
        let mut members = self.responses.iter().flat_map(|response| &response.value.members);
        members.all(|member| self.has_responded(member.id))
    }

    pub(super) fn diagnosis(&self, id: MemberId) -> Diagnosis {
        self.diagnoses.get(&id).cloned().unwrap_or_default()
    }

    pub(super) fn has_responded(&self, id: MemberId) -> bool {
        self.diagnoses.contains_key(&id)
    }
}

/// The details of the member `id`, according to `response`.
pub(super) fn details_in(response: &ClusterResponse<Status>, id: MemberId) -> MemberDetailsView {
    MemberDetailsView::new(response.value.details.get(&id))
}

// === impl ClusterStatusView ===

impl ClusterStatusView {
    /// Combines the responses of the members. The list of members comes from the response with the latest membership.
    pub(super) fn new(all: &MemberStatuses) -> Self {
        let MemberStatuses { responses, errors, .. } = all;
        // Of equal responses the last one counts, and only the leader knows the matched indexes.
        let candidates = responses.iter().chain(best_informed(all));
        let newest = candidates.max_by_key(|response| response.header.members_index);
        let latest = responses.iter().map(|response| response.header.revision.get()).max();
        let silent = silent_members(responses);
        let members = newest
            .iter()
            .flat_map(|response| &response.value.members)
            .map(|member| {
                let response = responses.iter().find(|response| response.header.member_id == member.id);
                let revision = response.map(|response| response.header.revision.get());
                let error = errors.iter().find(|(address, _)| *address == member.client_address);
                let elsewhere = || NoStatus::wrong_address("another member responds there".to_owned());
                let NoStatus { summary, problem } = error.map_or_else(elsewhere, |(_, error)| error.clone());
                MemberStatusView {
                    id: member.id.get(),
                    name: member_name(member.id.get()),
                    problem: if response.is_some() { String::new() } else { problem },
                    client_address: member.client_address.to_string(),
                    peer_address: member.peer_address.to_string(),
                    matched_index: member.matched_index.map(LogIndex::get),
                    voter: member.voter,
                    details: newest.map_or_default(|it| details_in(it, member.id)),
                    role: response.map_or("", |response| response.value.role.as_str()),
                    role_text: response.map_or(summary, |response| response.value.role.as_str()),
                    ready: response.map(|response| response.value.ready),
                    revision,
                    lag: revision.and_then(|revision| latest?.checked_sub(revision)),
                    version: response.map_or_default(|response| response.value.version.clone()),
                    silent_ms: silent.get(&member.id).map(|time| milliseconds(*time)),
                }
            });
        Self {
            members: members.collect(),
        }
    }

    /// A row for each member.
    pub(super) fn table(&self, detail: Detail) -> String {
        table(COLUMNS, &self.members, detail)
    }

    /// The causes of missing responses, and a note about a spare.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let failed = self.members.iter().filter(|member| !member.problem.is_empty());
        let problems = failed.map(|member| format!("member {}: {}", member_label(member.id), member.problem));
        problems.chain(self.pending_replacement())
    }

    /// Returns a note if a voter is silent beside a ready spare.
    fn pending_replacement(&self) -> Option<String> {
        let voter = self.members.iter().find(|it| it.voter && it.silent_ms.is_some())?;
        let has_spare = self.members.iter().any(|it| it.details.spare && it.ready == Some(true));
        let label = member_label(voter.id);
        has_spare.then(|| format!("if member {label} stays silent for replace_after, a healthy spare takes its vote"))
    }
}

// === impl MemberStatusView ===

impl MemberStatusView {
    /// Marks a spare without a status, which would look like a failed voter.
    fn role_cell(&self) -> String {
        let text = self.role_text;
        if self.role.is_empty() && self.details.spare {
            return format!("{text} (spare)");
        }
        self.details.role_or(text)
    }

    fn silent_for(&self) -> Option<String> {
        self.silent_ms.map(duration_text)
    }
}

/// The silent members, as reported by the leader of the latest term, or by all members if there is no leader.
fn silent_members(responses: &[ClusterResponse<Status>]) -> BTreeMap<MemberId, Duration> {
    let leaders = responses.iter().filter(|response| response.value.role == Role::Leader);
    let leader = leaders.max_by_key(|response| response.header.term);
    let reporters = leader.map_or(responses, std::slice::from_ref);
    let mut silent = BTreeMap::new();
    for member in reporters.iter().flat_map(|response| &response.value.silent_members) {
        let longest = silent.entry(member.id).or_insert(member.silent_for);
        *longest = member.silent_for.max(*longest);
    }
    silent
}
