//! The progress of the propagation of a write, for each member.

use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus::PropagationStatus;
use quorate_model::{MemberId, Revision, SessionId};
use quorate_watch::{LaggingSession, Mirror};

use super::{Laggard, Propagation};

/// The maximum number of listed laggards: they fit in one response.
const LISTED_MAX: usize = 10_000;

/// The problem of a member that has applied the write, but does not know all of its watchers.
const SESSIONS_UNKNOWN: &str = "the member may not know all of its recent watchers: it has restarted, and clients \
                                may not have reconnected yet (xDS clients back off for up to 300 s after an outage), or \
                                too many streams disconnected at once";

/// The progress of the propagation of a write.
#[derive(Debug)]
pub(super) struct PropagationProgress {
    revision: Revision,
    members: BTreeMap<MemberId, MemberReport>,
    /// Sessions that had not acknowledged the write at one member, and did so at another.
    resumed: BTreeSet<SessionId>,
}

/// The progress of a member.
#[derive(Debug)]
struct MemberReport {
    /// The last successful response.
    last_response: Option<PropagationStatus>,
    /// The reason why the member has to be queried again.
    problem: Option<String>,
}

/// Whether the session stands for the xDS clients that a removed member could not report.
fn is_unknown(session: &LaggingSession) -> bool {
    session.former_member.is_some() && session.session.is_none()
}

// === impl PropagationProgress ===

impl PropagationProgress {
    pub(super) fn new(revision: Revision) -> Self {
        Self {
            revision,
            members: BTreeMap::new(),
            resumed: BTreeSet::new(),
        }
    }

    /// Adds new members, and removes those that do not count any more.
    pub(super) fn set_members(&mut self, members: Vec<MemberId>) {
        let count = self.members.len();
        self.members.retain(|member, _| members.contains(member));
        // Responses from before a removal lack the xDS clients of the removed member.
        if self.members.len() < count {
            for report in self.members.values_mut().filter(|report| report.problem.is_none()) {
                report.problem = Some("the member was not queried again after the removal of a member".to_owned());
            }
        }
        for member in members {
            self.members.entry(member).or_insert_with(|| MemberReport {
                last_response: None,
                problem: Some("the member was not queried: there was no time".to_owned()),
            });
        }
    }

    /// Records the result of a query.
    pub(super) fn record(&mut self, member: MemberId, result: Result<PropagationStatus, String>) {
        let has_applied = self.has_applied(member);
        let Some(report) = self.members.get_mut(&member) else {
            return;
        };
        match result {
            Ok(status) if status.applied => {
                self.resumed.extend(status.resumed.iter().copied());
                *report = MemberReport {
                    problem: status.is_incomplete.then(|| SESSIONS_UNKNOWN.to_owned()),
                    last_response: Some(status),
                };
            }
            Ok(_) => report.problem = Some(format!("the member has not applied revision {}", self.revision)),
            // The member was queried only for sessions of other members.
            Err(_) if has_applied => {}
            Err(problem) => report.problem = Some(format!("the query failed: {problem}")),
        }
    }

    pub(super) fn has_responded(&self, member: MemberId) -> bool {
        (self.members.get(&member)).is_some_and(|report| report.last_response.is_some())
    }

    /// Sets the same problem for all members, if none was queried.
    pub(super) fn set_problem(&mut self, problem: &str) {
        for report in self.members.values_mut() {
            report.problem = Some(problem.to_owned());
        }
    }

    /// Whether all members and sessions have applied the write.
    pub(super) fn is_complete(&self) -> bool {
        self.members.keys().all(|member| self.has_applied(*member))
    }

    /// The members for the next round, by id: those that have not applied the write, or all of them if sessions are
    /// missing.
    pub(super) fn members_to_query(&self) -> Vec<MemberId> {
        let has_missing_sessions = self.missing_sessions().next().is_some();
        let members = self.members.keys().copied();
        members
            .filter(|member| has_missing_sessions || !self.has_applied(*member))
            .collect()
    }

    /// The sessions that have not acknowledged the write at any member. A hanging stream may still count as connected,
    /// so they are looked for at all members.
    pub(super) fn missing_sessions(&self) -> impl Iterator<Item = SessionId> {
        let waiting = self.members.values().flat_map(MemberReport::waiting_sessions);
        let waiting = waiting.filter(|session| !self.has_resumed(session));
        let mut seen = BTreeSet::new();
        (waiting.filter_map(|session| session.session)).filter(move |session| seen.insert(*session))
    }

    /// The result for the caller.
    pub(super) fn into_result(self) -> Propagation {
        // A disconnected session that has resumed at another member is reported there only.
        let waiting = self.members.values().flat_map(MemberReport::waiting_sessions);
        let connected = waiting.filter(|session| session.connected && !self.has_resumed(session));
        let (elsewhere, names): (BTreeSet<_>, BTreeSet<_>) = connected.map(|it| (it.session, &it.client)).unzip();
        let is_elsewhere = |session: &LaggingSession| {
            (session.is_mirror && names.contains(&session.client))
                || (!session.connected && session.session.is_some() && elsewhere.contains(&session.session))
        };
        let (mut propagation, mut missing) = (Propagation::default(), BTreeSet::new());
        for (member, report) in &self.members {
            propagation.acknowledged += report.last_response.as_ref().map_or(0, |status| status.acknowledged);
            if let Some(problem) = &report.problem {
                propagation.add_laggard(|| Laggard {
                    member: *member,
                    session: None,
                    problem: problem.clone(),
                });
            }
            let waiting = report
                .waiting_sessions()
                .filter(|session| !self.has_resumed(session) && !is_elsewhere(session))
                // All members report the clients of a removed member, and several may have recorded a mirror.
                .filter(|session| {
                    let member = session.former_member.filter(|_| !session.is_mirror);
                    session.former_member.is_none() || missing.insert((member, session.session))
                });
            for session in waiting {
                propagation.add_laggard(|| Laggard {
                    member: session.former_member.unwrap_or(*member),
                    session: (!is_unknown(session)).then(|| LaggingSession {
                        session: session.session.filter(|_| !session.is_mirror),
                        ..session.clone()
                    }),
                    problem: self.problem_of(session),
                });
            }
        }
        propagation
    }

    fn has_applied(&self, member: MemberId) -> bool {
        let report = self.members.get(&member);
        report.is_some_and(|report| {
            report.problem.is_none() && report.waiting_sessions().all(|session| self.has_resumed(session))
        })
    }

    fn has_resumed(&self, session: &LaggingSession) -> bool {
        session.session.is_some_and(|session| self.resumed.contains(&session))
    }

    fn problem_of(&self, session: &LaggingSession) -> String {
        let revision = self.revision;
        if is_unknown(session) {
            format!(
                "a removed member, or one from before a restore, had the address {0}, and may have left xDS clients that \
                 no member knows: once that earlier process has ended and its clients have moved, run `quorate xds \
                 dismiss --address {0}`",
                session.address
            )
        } else if let Some(id) = session.session.filter(|_| session.is_mirror) {
            let label = session.mirror_token.map(Mirror::token_label);
            let of_token = label.map(|label| format!("; the address {label} selects all those of its token"));
            format!(
                "the mirror or export is stopped or disconnected, and its copies may still get traffic: start it, or \
                 remove its copies and run `quorate xds dismiss --address {}`; if it is current or its copies are \
                 gone, only dismiss it{}",
                Mirror::label(id),
                of_token.unwrap_or_default()
            )
        } else if session.former_member.is_some() {
            "the xDS client has fallen silent, lost its member or reached a limit, and may still call its last \
             endpoints: restart the client if it still runs, and then run `quorate xds dismiss --address` with its \
             address"
                .to_owned()
        } else if let Some(message) = &session.rejection {
            format!("the xDS client has not applied revision {revision}, and has rejected a response: {message}")
        } else if session.connected {
            format!("the session has not acknowledged revision {revision}")
        } else {
            format!("the session disconnected before it acknowledged revision {revision}, and has not resumed")
        }
    }
}

// === impl MemberReport ===

impl MemberReport {
    fn waiting_sessions(&self) -> impl Iterator<Item = &LaggingSession> {
        self.last_response.iter().flat_map(|status| &status.waiting)
    }
}

// === impl Propagation ===

impl Propagation {
    fn add_laggard(&mut self, laggard: impl FnOnce() -> Laggard) {
        self.laggard_count += 1;
        if self.laggards.len() < LISTED_MAX {
            self.laggards.push(laggard());
        }
    }
}
