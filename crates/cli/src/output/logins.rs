//! The caller of a command, the issuers of JWTs, and the plan of `apply`.

use quorate_client::{AccessReport, Changed, ClusterResponse, IssuerState};
use quorate_model::Issuer;
use serde::Serialize;
use serde_json::Value;

use super::{
    format::{comma_separated, count_text, or_dash, text_or_empty, time_text},
    header::HeaderView,
    table::{Column, table},
    view::{Detail, View},
};

/// The output of `whoami` and `login`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CallerView {
    header: HeaderView,
    issuer: String,
    subject: String,
    token_id: String,
    roles: Vec<String>,
    /// Of all kinds.
    rules: Vec<String>,
    expires_at_ms: Option<u64>,
    token_problem: String,
    /// Those of a JWT, as it states them.
    claims: Option<Value>,
}

/// The output of `issuer list`.
#[derive(Debug, Serialize)]
pub(crate) struct IssuersView {
    header: HeaderView,
    issuers: Vec<IssuerView>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct IssuerView {
    name: String,
    /// As in its file.
    issuer: Issuer,
    key_count: u32,
    problem: String,
    blocked: Vec<String>,
}

/// The output of the other commands for issuers.
#[derive(Debug, Serialize)]
pub(crate) struct ChangedView {
    header: HeaderView,
    changed: bool,
    #[serde(skip)]
    word: &'static str,
}

/// The output of `apply`.
#[derive(Debug, Serialize)]
pub(crate) struct PlanView {
    pub(crate) source: String,
    pub(crate) steps: Vec<StepView>,
}

/// What `apply` does with one object.
#[derive(Debug, Serialize)]
pub(crate) struct StepView {
    pub(crate) action: &'static str,
    pub(crate) object: String,
    pub(crate) note: String,
    /// The lines of its file that are removed or added, each after `-` or `+`.
    pub(crate) lines: Vec<String>,
}

const ISSUER_COLUMNS: &[Column<IssuerView>] = &[
    Column::new("ISSUER", |it| it.name.clone()),
    Column::new("URL", |it| or_dash(&it.issuer.parts().url)),
    Column::new("AUDIENCE", |it| it.issuer.parts().audience.clone()),
    Column::new("KEYS", |it| it.key_count.to_string()),
    Column::new("BLOCKED", |it| it.blocked.len().to_string()),
];

impl View for CallerView {
    fn text(&self, detail: Detail) -> String {
        let is_refused = !self.token_problem.is_empty();
        let mut lines = vec![match (self.subject.as_str(), self.token_id.as_str()) {
            ("", "") if is_refused => "caller:  unknown".to_owned(),
            ("", "") if self.rules.is_empty() => "caller:  anonymous".to_owned(),
            ("", "") => "caller:  the administrator".to_owned(),
            ("", id) => format!("caller:  token {id}"),
            (subject, _) => format!("caller:  {subject} ({})", self.issuer),
        }];
        if !self.subject.is_empty() && !self.token_id.is_empty() {
            lines.push(format!("id:      {}", self.token_id));
        }
        if !self.roles.is_empty() {
            lines.push(format!("roles:   {}", comma_separated(self.roles.iter().cloned())));
        }
        lines.extend(self.expires_at_ms.map(|at_ms| format!("expires: {}", time_text(at_ms))));
        lines.extend(self.rules.iter().map(|rule| format!("may:     {rule}")));
        let claims = self.claims.as_ref().filter(|_| is_refused || detail == Detail::Wide);
        let claims = claims.and_then(Value::as_object).into_iter().flatten();
        lines.extend(claims.map(|(name, value)| format!("claim:   {} = {value}", name.escape_debug())));
        lines.join("\n")
    }
}

impl View for IssuersView {
    fn text(&self, detail: Detail) -> String {
        let mut lines = vec![table(ISSUER_COLUMNS, &self.issuers, detail), String::new()];
        for IssuerView {
            name, problem, blocked, ..
        } in &self.issuers
        {
            if !problem.is_empty() {
                lines.push(format!("{name}: cannot fetch its keys: {problem}"));
            }
            lines.extend(blocked.iter().map(|subject| format!("{name}: blocked: {subject}")));
        }
        let count = count_text(self.issuers.len() as u64, "issuer");
        lines.push(format!("{count}; {}", self.header.line()));
        lines.join("\n")
    }
}

impl View for ChangedView {
    fn text(&self, _detail: Detail) -> String {
        format!("{}; {}", self.word, self.header.line())
    }
}

impl View for PlanView {
    fn text(&self, _detail: Detail) -> String {
        let mut lines = vec![format!("plan of the source {}:", self.source)];
        for step in &self.steps {
            let separator = if step.note.is_empty() { "" } else { ": " };
            lines.push(format!("{} {}{separator}{}", step.action, step.object, step.note));
            lines.extend(step.lines.iter().map(|line| format!("  {line}")));
        }
        if self.steps.iter().all(|step| step.action == "keep") {
            lines.push("no changes".to_owned());
        }
        lines.join("\n")
    }
}

impl CallerView {
    pub(crate) fn new(response: &ClusterResponse<AccessReport>, claims: Option<Value>) -> Self {
        let report = &response.value;
        let (issuer, subject) = report.identity.clone();
        let rules = report.status.rules.iter().map(ToString::to_string);
        let rules = rules.chain(report.key_rules.iter().map(ToString::to_string));
        Self {
            header: (&response.header).into(),
            issuer,
            subject,
            token_id: text_or_empty(report.status.token.as_ref()),
            roles: report.status.roles.iter().map(ToString::to_string).collect(),
            rules: rules
                .chain(report.mirror_rules.iter().map(ToString::to_string))
                .collect(),
            expires_at_ms: report.expires_at_ms,
            token_problem: report.status.token_problem.clone().unwrap_or_default(),
            claims,
        }
    }
}

impl From<&ClusterResponse<Vec<IssuerState>>> for IssuersView {
    fn from(response: &ClusterResponse<Vec<IssuerState>>) -> Self {
        let issuers = response.value.iter().map(|it| IssuerView {
            name: it.name.to_string(),
            issuer: it.issuer.clone(),
            key_count: it.key_count,
            problem: it.problem.clone(),
            blocked: it.blocked.clone(),
        });
        Self {
            header: (&response.header).into(),
            issuers: issuers.collect(),
        }
    }
}

impl ChangedView {
    /// `words` are for a change, and for none.
    pub(crate) fn new(response: &ClusterResponse<Changed>, words: [&'static str; 2]) -> Self {
        let changed = response.value.changed;
        Self {
            header: (&response.header).into(),
            changed,
            word: words[usize::from(!changed)],
        }
    }
}
