//! The progress of the propagation of a write, for each member.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_model::{MemberId, Revision, SessionId};
use quorate_peers::PropagationStatus;
use quorate_watch::LaggingSession;

use super::{Laggard, Propagation};

/// The maximum number of listed laggards: they fit in one response.
const LISTED_MAX: usize = 10_000;

/// The problem of a member that has applied the write, but does not know all of its watchers.
pub(super) const SESSIONS_UNKNOWN: &str =
    "the member does not know all of its recent watchers: it has restarted, or too many streams disconnected at once";

/// The progress of the propagation of a write.
#[derive(Debug)]
pub(super) struct PropagationProgress {
    revision: Revision,
    /// How long a silent member is waited for.
    bound: Duration,
    members: BTreeMap<MemberId, MemberReport>,
    /// The members that have been silent for longer, each with that time.
    silent: BTreeMap<MemberId, Duration>,
    /// The disconnected sessions that their members have stopped reporting: at most [`LISTED_MAX`].
    expired: Vec<(MemberId, LaggingSession)>,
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
    silence: Duration,
}

/// A time in whole seconds, rounded up.
pub(super) fn seconds(time: Duration) -> u128 {
    time.as_millis().div_ceil(1_000)
}

// === impl PropagationProgress ===

impl PropagationProgress {
    pub(super) fn new(revision: Revision, bound: Duration) -> Self {
        Self {
            revision,
            bound,
            members: BTreeMap::new(),
            silent: BTreeMap::new(),
            expired: Vec::new(),
            resumed: BTreeSet::new(),
        }
    }

    pub(super) fn bound(&self) -> Duration {
        self.bound
    }

    /// Sets the members, each with the time for which it has been silent.
    pub(super) fn set_members(&mut self, silences: &BTreeMap<MemberId, Duration>) {
        self.members.retain(|member, _| silences.contains_key(member));
        for (member, silence) in silences {
            if *silence > self.bound && !self.has_applied(*member) {
                self.members.remove(member);
                self.silent.insert(*member, *silence);
                continue;
            }
            self.silent.remove(member);
            let report = self.members.entry(*member).or_insert_with(|| MemberReport {
                last_response: None,
                problem: Some("the member was not queried: there was no time".to_owned()),
                silence: Duration::ZERO,
            });
            report.silence = *silence;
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
                let key = |session: &LaggingSession| (session.session, session.address.clone());
                let reported: BTreeSet<_> = status.waiting.iter().map(key).collect();
                let earlier = report.waiting_sessions();
                let expired = earlier.filter(|it| !it.is_connected() && !reported.contains(&key(it)));
                self.expired.extend(expired.map(|session| (member, session.clone())));
                self.expired.truncate(LISTED_MAX);
                let named = |delay: &String| {
                    if delay.is_empty() {
                        SESSIONS_UNKNOWN.to_owned()
                    } else {
                        delay.clone()
                    }
                };
                report.problem = status.delay.as_ref().map(named);
                report.last_response = Some(status);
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
        let connected = waiting.filter(|session| session.is_connected() && !self.has_resumed(session));
        let elsewhere: BTreeSet<_> = connected.filter_map(|it| it.session).collect();
        let is_elsewhere =
            |it: &LaggingSession| !it.is_connected() && it.session.is_some_and(|id| elsewhere.contains(&id));
        let mut propagation = Propagation {
            skipped: self.skipped(),
            ..Propagation::default()
        };
        for (member, report) in &self.members {
            propagation.acknowledged += report.last_response.as_ref().map_or(0, |status| status.acknowledged);
            if let Some(mut problem) = report.problem.clone() {
                if !report.silence.is_zero() {
                    let left = seconds(self.bound.saturating_sub(report.silence));
                    problem = format!("{problem}; its clients may need another {left} s to notice that and reconnect");
                }
                propagation.add_laggard(|| Laggard {
                    member: *member,
                    session: None,
                    problem,
                });
            }
            for session in report
                .waiting_sessions()
                .filter(|it| !self.has_resumed(it) && !is_elsewhere(it))
            {
                propagation.add_laggard(|| Laggard {
                    member: *member,
                    session: Some(session.clone()),
                    problem: self.problem_of(session),
                });
            }
        }
        propagation
    }

    fn skipped(&self) -> Vec<Laggard> {
        let members = self.silent.iter().map(|(member, silence)| Laggard {
            member: *member,
            session: None,
            problem: format!("the member has been silent for {} s", silence.as_secs()),
        });
        let expired = self.expired.iter().filter(|(_, session)| !self.has_resumed(session));
        let sessions = expired.map(|(member, session)| Laggard {
            member: *member,
            session: Some(session.clone()),
            problem: "the client has disconnected, and has not returned in time".to_owned(),
        });
        members.chain(sessions).take(LISTED_MAX).collect()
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
        if let Some(message) = &session.rejection {
            format!("the xDS client has not applied revision {revision}, and has rejected a response: {message}")
        } else if let Some(left) = session.remaining.map(seconds) {
            format!("the session disconnected before it acknowledged revision {revision}, and has {left} s to resume")
        } else {
            format!("the session has not acknowledged revision {revision}")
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

impl Extend<Laggard> for Propagation {
    fn extend<I: IntoIterator<Item = Laggard>>(&mut self, laggards: I) {
        for laggard in laggards {
            self.add_laggard(|| laggard);
        }
    }
}

impl Propagation {
    /// Adds the result of the barrier of another scope. A member that both name is listed once.
    pub fn merge(&mut self, mut other: Self) {
        let is_named = |list: &[Laggard], new: &Laggard| {
            new.session.is_none() && list.iter().any(|it| it.session.is_none() && it.member == new.member)
        };
        self.laggard_count += other.laggard_count - other.laggards.len();
        other.laggards.retain(|new| !is_named(&self.laggards, new));
        other.skipped.retain(|new| !is_named(&self.skipped, new));
        self.extend(other.laggards);
        self.skipped.extend(other.skipped);
        self.skipped.truncate(LISTED_MAX);
        self.acknowledged += other.acknowledged;
    }

    fn add_laggard(&mut self, laggard: impl FnOnce() -> Laggard) {
        self.laggard_count += 1;
        if self.laggards.len() < LISTED_MAX {
            self.laggards.push(laggard());
        }
    }
}
