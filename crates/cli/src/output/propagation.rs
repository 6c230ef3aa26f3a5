//! Results of propagation barriers.

use quorate_client::{Laggard, LaggingSession, Propagation};
use quorate_model::{Owner, SessionId};
use serde::Serialize;

use super::{
    format::{count_text, escape_controls, or_dash},
    json_id::JsonId,
    member_label,
};

/// The result of a propagation barrier.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PropagationView {
    laggards: Vec<LaggardView>,
    laggard_count: u32,
    acknowledged_count: u32,
    skipped: Vec<LaggardView>,
}

/// A member that has not applied the write, or a session that has not acknowledged it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct LaggardView {
    member_id: u64,
    session: Option<SessionView>,
    problem: String,
}

/// A session of a watching client.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct SessionView {
    client_id: String,
    session_id: JsonId,
    address: String,
    acknowledged_revision: u64,
    connected: bool,
}

// === impl PropagationView ===

impl PropagationView {
    /// A summary line, and a line for each laggard.
    pub(super) fn lines(&self) -> String {
        let acknowledged = format!(
            "acknowledged by {}",
            count_text(self.acknowledged_count.into(), "watcher")
        );
        if self.laggard_count == 0 {
            let skipped = self
                .skipped
                .iter()
                .map(|it| format!("\nno longer waited for {}", it.line()));
            return skipped.fold(format!("propagated, {acknowledged}"), |text, line| text + &line);
        }
        let laggards = count_text(self.laggard_count.into(), "laggard");
        let head = format!("not fully propagated: {laggards}, {acknowledged}");
        let named = u32::try_from(self.laggards.len()).unwrap_or(u32::MAX);
        let unnamed = self.laggard_count.saturating_sub(named);
        let rest = (unnamed > 0).then(|| format!("and {unnamed} more"));
        let lines = self.laggards.iter().map(LaggardView::line);
        std::iter::once(head)
            .chain(lines)
            .chain(rest)
            .collect::<Vec<_>>()
            .join("\n")
    }
}

// === impl LaggardView ===

impl LaggardView {
    fn line(&self) -> String {
        let member = member_label(self.member_id);
        let problem = escape_controls(&self.problem);
        match &self.session {
            None => format!("member {member}: {problem}"),
            Some(session) => format!(
                "client {} from {} at member {member}{}: {problem}",
                or_dash(&escape_controls(&session.client_id)),
                or_dash(&escape_controls(&session.address)),
                match session.acknowledged_revision {
                    0 => String::new(),
                    revision => format!(", acknowledged revision {revision}"),
                },
            ),
        }
    }
}

/// A laggard as one line.
pub(crate) fn laggard_line(laggard: &Laggard) -> String {
    LaggardView::from(laggard).line()
}

/// Appends the result of the propagation barrier to the output of a write.
pub(super) fn append_propagation(result: String, propagation: Option<&PropagationView>) -> String {
    match propagation {
        None => result,
        Some(propagation) => format!("{result}\n{}", propagation.lines()),
    }
}

impl From<&Propagation> for PropagationView {
    fn from(propagation: &Propagation) -> Self {
        Self {
            laggards: propagation.laggards.iter().map(LaggardView::from).collect(),
            laggard_count: propagation.laggard_count,
            acknowledged_count: propagation.acknowledged_count,
            skipped: propagation.skipped.iter().map(LaggardView::from).collect(),
        }
    }
}

impl From<&Laggard> for LaggardView {
    fn from(laggard: &Laggard) -> Self {
        Self {
            member_id: laggard.member.get(),
            session: laggard.session.as_ref().map(SessionView::from),
            problem: laggard.problem.clone(),
        }
    }
}

impl From<&LaggingSession> for SessionView {
    fn from(session: &LaggingSession) -> Self {
        Self {
            client_id: session.client.as_ref().map_or_default(Owner::to_string),
            session_id: JsonId(session.session.map_or(0, SessionId::get)),
            address: session.address.clone(),
            acknowledged_revision: session.acknowledged.get(),
            connected: session.connected,
        }
    }
}
