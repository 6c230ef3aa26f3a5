//! The verdict and the problems in `status`. The members compute them, and this module combines their responses.

use quorate_client::{ClusterResponse, Role, Status, Verdict};
use quorate_model::MemberId;
use serde::Serialize;

use super::cluster::details_in;
use super::{
    cluster::MemberStatuses,
    format::count_text,
    member_label,
    table::{Column, table},
    view::Detail,
};

/// The kind of problem with which a member cannot speak for the cluster: it may be the only one that is cut off.
const NO_QUORUM: &str = "no-quorum";

/// The members have noticed that one of them has failed.
const MEMBER_DOWN: &str = "member-down";

/// A leader that is cut off reports this kind about itself, even if its successor commits.
const COMMIT_STALLED: &str = "commit-stalled";

/// The verdict and the problems in the response of one member.
#[derive(Debug, Clone, Default)]
pub(crate) struct Diagnosis {
    pub(super) verdict: Verdict,
    pub(super) problems: Vec<ProblemView>,
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ProblemView {
    pub(super) kind: String,
    pub(super) member_id: u64,
    pub(super) message: String,
    pub(super) advice: String,
}

/// The verdict about the cluster, and the problems of all members.
#[derive(Debug, Serialize)]
pub(super) struct VerdictView {
    verdict: &'static str,
    problems: Vec<ProblemView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    zones: Vec<ZoneView>,
    #[serde(skip)]
    reason: String,
}

#[derive(Debug, Serialize)]
struct ZoneView {
    zone: String,
    voters: u32,
    survives: Option<bool>,
}

const ZONE_COLUMNS: &[Column<ZoneView>] = &[
    Column::new("ZONE", |zone| zone.zone.clone()),
    Column::new("VOTERS", |zone| zone.voters.to_string()),
    Column::new("CLUSTER SURVIVES ITS LOSS", |zone| {
        zone.survives
            .map_or("unknown", |yes| if yes { "yes" } else { "no" })
            .to_owned()
    }),
];

// === impl Diagnosis ===

impl Diagnosis {
    pub(super) fn is_known(&self) -> bool {
        self.verdict != Verdict::Unknown
    }
}

impl From<&Status> for Diagnosis {
    fn from(report: &Status) -> Self {
        let problems = report.problems.iter().map(|problem| ProblemView {
            kind: problem.kind.clone(),
            member_id: problem.member.map_or(0, MemberId::get),
            message: problem.message.clone(),
            advice: problem.advice.clone(),
        });
        Self {
            verdict: report.verdict,
            problems: problems.collect(),
        }
    }
}

// === impl VerdictView ===

impl VerdictView {
    /// The view of the best informed member, with the problems that the others report about themselves.
    pub(super) fn new(first: &ClusterResponse<Status>, has_details: bool, all: &MemberStatuses) -> Self {
        let best = best_informed(all).unwrap_or(first);
        let Diagnosis { verdict, mut problems } = all.diagnosis(best.header.member_id);
        for (id, diagnosis) in &all.diagnoses {
            let is_own = |problem: &&ProblemView| problem.member_id == id.get() && problem.kind != COMMIT_STALLED;
            let listed: Vec<String> = problems.iter().filter(is_own).map(|own| own.kind.clone()).collect();
            let own = diagnosis.problems.iter().filter(is_own);
            problems.extend(own.filter(|own| !listed.contains(&own.kind)).cloned());
        }
        let doubtful = doubtful_zones(best, &problems, all);
        let zones = best.value.zones.iter();
        let zones = zones.map(|it| ZoneView {
            zone: it.zone.to_string(),
            voters: it.voters,
            survives: it
                .survives
                .filter(|yes| !*yes || doubtful.iter().all(|zone| zone == it.zone.as_str())),
        });
        let zones: Vec<ZoneView> = zones.collect();
        let (verdict, reason) = if verdict == Verdict::Unavailable {
            let member = member_label(best.header.member_id.get());
            (verdict, format!("writes fail, according to member {member}"))
        } else if !problems.is_empty() {
            (Verdict::Degraded, problem_summary(best, &problems, all))
        } else if !has_details {
            let reason = "the verdict needs a token with the rule cluster-read";
            (Verdict::Unknown, reason.to_owned())
        } else if let Some(doubt) = best.value.members.iter().find_map(|member| doubt(all, member.id)) {
            (Verdict::Unknown, doubt)
        } else {
            (verdict, tolerance(&best.value) + &zone_tolerance(&zones))
        };
        Self {
            verdict: verdict.as_str(),
            problems,
            zones,
            reason,
        }
    }

    pub(super) fn line(&self) -> String {
        format!("{}: {}", self.verdict, self.reason)
    }

    /// Empty if no voter has a zone.
    pub(super) fn zone_table(&self, detail: Detail) -> String {
        if self.zones.is_empty() {
            return String::new();
        }
        table(ZONE_COLUMNS, &self.zones, detail)
    }

    /// Each problem, with its remedy below it.
    pub(super) fn problem_lines(&self) -> Vec<String> {
        let lines = |problem: &ProblemView| format!("{}: {}\n  {}", problem.kind, problem.message, problem.advice);
        self.problems.iter().map(lines).collect()
    }
}

/// A member that is connected to a majority, if one has responded: the latest leader, if it has a verdict.
pub(super) fn best_informed(all: &MemberStatuses) -> Option<&ClusterResponse<Status>> {
    all.responses.iter().max_by_key(|ClusterResponse { header, value }| {
        let diagnosis = all.diagnosis(header.member_id);
        let has_majority = if diagnosis.is_known() {
            diagnosis.problems.iter().all(|problem| problem.kind != NO_QUORUM)
        } else {
            value.ready
        };
        let leads = value.role == Role::Leader;
        (has_majority, diagnosis.is_known(), header.term, leads, value.ready)
    })
}

/// The zones of the voters that have sent no status, and that `best` may still count as healthy.
fn doubtful_zones(best: &ClusterResponse<Status>, problems: &[ProblemView], all: &MemberStatuses) -> Vec<String> {
    let is_down = |id: MemberId| {
        problems
            .iter()
            .any(|it| it.kind == MEMBER_DOWN && it.member_id == id.get())
    };
    let members = best.value.members.iter();
    let doubtful = members.filter(|it| it.voter && !all.has_responded(it.id) && !is_down(it.id));
    doubtful.map(|member| details_in(best, member.id).zone).collect()
}

/// The number of problems, and the tolerance if they concern only spares, as after the replacement of a voter.
fn problem_summary(best: &ClusterResponse<Status>, problems: &[ProblemView], all: &MemberStatuses) -> String {
    let count = count_text(problems.len() as u64, "problem");
    let members = &best.value.members;
    let is_of_spare = |problem: &ProblemView| {
        let member = members.iter().find(|it| it.id.get() == problem.member_id);
        member.is_some_and(|it| !it.voter && details_in(best, it.id).spare)
    };
    if problems.iter().all(is_of_spare) && members.iter().all(|it| !it.voter || all.has_responded(it.id)) {
        return format!("{count}, only of spares; {}", tolerance(&best.value));
    }
    count
}

/// Why a member does not confirm that the cluster is healthy.
fn doubt(all: &MemberStatuses, id: MemberId) -> Option<String> {
    let doubt = match all.diagnoses.get(&id).map(|diagnosis| diagnosis.verdict) {
        Some(Verdict::Healthy) => return None,
        Some(Verdict::Unknown) => "reports no known verdict",
        Some(_) => "reports a problem that the others do not confirm yet",
        None => "has not sent its status to this command",
    };
    Some(format!("member {} {doubt}", member_label(id.get())))
}

/// How many voters of a healthy cluster may fail.
fn tolerance(status: &Status) -> String {
    let voters = status.members.iter().filter(|member| member.voter).count() as u64;
    let failures = match voters.saturating_sub(1) / 2 {
        0 => "no failure".to_owned(),
        spare => count_text(spare, "failure"),
    };
    format!("{}, survives {failures}", count_text(voters, "voter"))
}

/// Continues the text of [`tolerance`].
fn zone_tolerance(zones: &[ZoneView]) -> String {
    let fatal = zones.iter().filter(|zone| zone.survives == Some(false));
    let fatal: Vec<&str> = fatal.map(|zone| zone.zone.as_str()).collect();
    if zones.is_empty() {
        String::new()
    } else if !fatal.is_empty() {
        format!("; does not survive the loss of zone {}", fatal.join(" or "))
    } else if zones.iter().all(|zone| zone.survives.is_some()) {
        " or the loss of any zone".to_owned()
    } else {
        "; some voters have no zone".to_owned()
    }
}
