//! Access control: its state, roles and tokens.

use std::time::Duration;

use quorate_client::{
    AccessStatus, ClusterResponse, EnforcementSet, Header, PeerSecurity, RefusedCaller, RefusedCallers, RoleDeleted,
    SetEnforcement, TokenCreated, TokenRevoked, TokenState, TokenStored, model::Role,
};
use quorate_model::{MirrorRule, TokenId, keys::KeyRule};
use serde::Serialize;

use super::{
    format::{comma_separated, count_text, duration_text, milliseconds, or_dash, text_or_empty, time_text},
    header::HeaderView,
    member_label,
    table::{Column, table},
    view::{Detail, View},
};

/// The output of `access check`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AccessView {
    header: HeaderView,
    enforced: bool,
    token_id: String,
    roles: Vec<String>,
    rules: Vec<String>,
    key_rules: Vec<String>,
    mirror_rules: Vec<String>,
    token_problem: String,
    members: Vec<PeerView>,
    /// Only with `--callers`.
    refused: Option<RefusedView>,
}

/// The protection of a member's peer port.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct PeerView {
    member_id: u64,
    secure: bool,
    problem: String,
}

/// Callers without the necessary permissions.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct RefusedView {
    callers: Vec<RefusedCallerView>,
    incomplete: bool,
}

/// A caller without a permission.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct RefusedCallerView {
    address: String,
    token_id: String,
    token_problem: String,
    permission: String,
    requests: u64,
    last_ms: u64,
}

/// The output of `access enforce` and `access open`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EnforcementView {
    header: HeaderView,
    changed: bool,
    #[serde(skip)]
    state: &'static str,
}

/// The output of `role set`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RoleSetView {
    header: HeaderView,
    changed: bool,
    removed_rules: Vec<String>,
}

/// The output of `role list`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RolesView {
    header: HeaderView,
    roles: Vec<RoleView>,
}

/// A role.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct RoleView {
    name: String,
    rules: Vec<String>,
    key_rules: Vec<String>,
    mirror_rules: Vec<String>,
}

/// A rule, with the name of its role.
struct RuleRow {
    role: String,
    rule: String,
}

/// The output of `role delete`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RoleDeletedView {
    header: HeaderView,
    existed: bool,
}

/// The output of `token create`. It contains the token, and is therefore not `Debug`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TokenCreatedView {
    header: HeaderView,
    token: TokenView,
    /// Empty if the token was written to a file.
    secret: String,
}

/// The output of `token create --from-file`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TokenStoredView {
    header: HeaderView,
    token: TokenView,
    existed: bool,
}

/// The output of `token list`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TokensView {
    header: HeaderView,
    tokens: Vec<TokenView>,
}

/// A token without its secret.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct TokenView {
    id: String,
    roles: Vec<String>,
    description: String,
    created_at_ms: u64,
    expires_at_ms: Option<u64>,
    expired: bool,
    last_used_at_ms: Option<u64>,
    observed_since_ms: Option<u64>,
    #[serde(skip)]
    last_use: String,
}

/// The output of `token revoke`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TokenRevokedView {
    header: HeaderView,
    existed: bool,
    sessions: u64,
}

const CALLER_COLUMNS: &[Column<RefusedCallerView>] = &[
    Column::new("CALLER", |caller| caller.address.clone()),
    Column::new("TOKEN", |caller| or_dash(&caller.token_id)),
    Column::new("MISSING PERMISSION", |caller| caller.permission.clone()),
    Column::new("REQUESTS", |caller| caller.requests.to_string()),
    Column::new("LAST", |caller| format!("{} ago", duration_text(caller.last_ms))),
    Column::wide("TOKEN PROBLEM", |caller| or_dash(&caller.token_problem)),
];

const RULE_COLUMNS: &[Column<RuleRow>] = &[
    Column::new("ROLE", |row| row.role.clone()),
    Column::new("RULE", |row| or_dash(&row.rule)),
];

const TOKEN_COLUMNS: &[Column<TokenView>] = &[
    Column::new("TOKEN", |token| token.id.clone()),
    Column::new("ROLES", |token| comma_separated(token.roles.iter().cloned())),
    Column::new("EXPIRES", TokenView::expiry),
    Column::new("LAST USE", |token| token.last_use.clone()),
    Column::wide("CREATED", |token| time_text(token.created_at_ms)),
    Column::new("DESCRIPTION", |token| or_dash(&token.description)),
];

impl View for AccessView {
    fn text(&self, detail: Detail) -> String {
        let mut lines = vec![
            if self.enforced {
                "access is enforced".to_owned()
            } else {
                "access is open: members accept all requests".to_owned()
            },
            self.caller(),
        ];
        let rules = self.rules.iter().chain(&self.key_rules).chain(&self.mirror_rules);
        lines.extend(rules.map(|rule| format!("  {rule}")));
        lines.extend(self.unprotected_peers());
        if let Some(refused) = &self.refused {
            lines.extend([
                String::new(),
                table(CALLER_COLUMNS, &refused.callers, detail),
                String::new(),
            ]);
            let count = count_text(refused.callers.len() as u64, "caller");
            let more = if refused.incomplete { ", and more" } else { "" };
            lines.push(format!("{count} without a permission{more}"));
        }
        lines.push(self.header.line());
        lines.join("\n")
    }
}

impl View for EnforcementView {
    fn text(&self, _detail: Detail) -> String {
        let already = if self.changed { "" } else { "already " };
        format!("access is {already}{}; {}", self.state, self.header.line())
    }
}

impl View for RoleSetView {
    fn text(&self, _detail: Detail) -> String {
        let change = if self.changed { "set" } else { "unchanged" };
        let mut lines = vec![format!("{change}; {}", self.header.line())];
        lines.extend(self.removed_rules.iter().map(|rule| format!("removed: {rule}")));
        lines.join("\n")
    }
}

impl View for RolesView {
    fn text(&self, detail: Detail) -> String {
        let rules: Vec<RuleRow> = self.roles.iter().flat_map(RoleView::rows).collect();
        let lines = table(RULE_COLUMNS, &rules, detail);
        let count = count_text(self.roles.len() as u64, "role");
        format!("{lines}\n\n{count}; {}", self.header.line())
    }
}

impl View for RoleDeletedView {
    fn text(&self, _detail: Detail) -> String {
        let change = if self.existed { "deleted" } else { "not found" };
        format!("{change}; {}", self.header.line())
    }
}

impl View for TokenCreatedView {
    fn text(&self, _detail: Detail) -> String {
        self.summary()
    }
}

impl View for TokensView {
    fn text(&self, detail: Detail) -> String {
        let tokens = table(TOKEN_COLUMNS, &self.tokens, detail);
        let count = count_text(self.tokens.len() as u64, "token");
        format!("{tokens}\n\n{count}; {}", self.header.line())
    }
}

impl View for TokenRevokedView {
    fn text(&self, _detail: Detail) -> String {
        let change = if self.existed { "revoked" } else { "not found" };
        format!("{change}; {}", self.header.line())
    }
}

// === impl AccessView ===

impl AccessView {
    pub(crate) fn new(
        response: &ClusterResponse<AccessStatus>,
        key_rules: &[KeyRule],
        mirror_rules: &[MirrorRule],
        refused: Option<&RefusedCallers>,
    ) -> Self {
        let access = &response.value;
        Self {
            header: (&response.header).into(),
            enforced: access.enforced,
            token_id: text_or_empty(access.token.as_ref()),
            roles: access.roles.iter().map(ToString::to_string).collect(),
            rules: access.rules.iter().map(ToString::to_string).collect(),
            key_rules: key_rules.iter().map(ToString::to_string).collect(),
            mirror_rules: mirror_rules.iter().map(ToString::to_string).collect(),
            token_problem: access.token_problem.clone().unwrap_or_default(),
            members: access.members.iter().map(PeerView::from).collect(),
            refused: refused.map(RefusedView::from),
        }
    }

    /// Describes the token of the caller.
    fn caller(&self) -> String {
        match (self.token_problem.as_str(), self.token_id.as_str()) {
            ("", "") if self.rules.is_empty() => "this command has no token".to_owned(),
            ("", "") => "this command has the administrator token of the member, which allows:".to_owned(),
            ("", id) => {
                let roles = comma_separated(self.roles.iter().cloned());
                format!("this command has token {id} with the roles {roles}, which allow:")
            }
            (problem, _) => format!("the token of this command is not accepted: {problem}"),
        }
    }

    /// Lists the members that must be protected before access can be enforced.
    fn unprotected_peers(&self) -> Option<String> {
        let unprotected = self.members.iter().filter(|member| !member.secure);
        let described = unprotected.map(|member| match member.problem.as_str() {
            "" => member_label(member.member_id).to_string(),
            problem => format!("{} ({problem})", member_label(member.member_id)),
        });
        let described: Vec<String> = described.collect();
        (!described.is_empty()).then(|| format!("peer ports without required TLS: members {}", described.join(", ")))
    }
}

// === impl PeerView ===

impl From<&PeerSecurity> for PeerView {
    fn from(member: &PeerSecurity) -> Self {
        Self {
            member_id: member.id.get(),
            secure: member.secure,
            problem: member.problem.clone().unwrap_or_default(),
        }
    }
}

// === impl RefusedView ===

impl From<&RefusedCallers> for RefusedView {
    fn from(refused: &RefusedCallers) -> Self {
        Self {
            callers: refused.callers.iter().map(RefusedCallerView::from).collect(),
            incomplete: refused.incomplete,
        }
    }
}

impl From<&RefusedCaller> for RefusedCallerView {
    fn from(caller: &RefusedCaller) -> Self {
        Self {
            address: caller.address.to_string(),
            token_id: text_or_empty(caller.token.as_ref()),
            token_problem: caller.token_problem.clone().unwrap_or_default(),
            permission: caller.permission.clone(),
            requests: caller.requests,
            last_ms: milliseconds(caller.last),
        }
    }
}

// === impl EnforcementView ===

impl EnforcementView {
    pub(crate) fn new(response: &ClusterResponse<EnforcementSet>, change: SetEnforcement) -> Self {
        Self {
            header: (&response.header).into(),
            changed: response.value.changed,
            state: match change {
                SetEnforcement::Enforce { .. } => "enforced",
                SetEnforcement::Open => "open",
            },
        }
    }
}

// === impl RoleSetView ===

impl RoleSetView {
    pub(crate) fn new(header: &Header, changed: bool, removed_rules: Vec<String>) -> Self {
        Self {
            header: header.into(),
            changed,
            removed_rules,
        }
    }
}

// === impl RolesView ===

impl From<&ClusterResponse<Vec<Role>>> for RolesView {
    fn from(response: &ClusterResponse<Vec<Role>>) -> Self {
        let role = |role: &Role| RoleView {
            name: role.name().to_string(),
            rules: role.rules().iter().map(ToString::to_string).collect(),
            key_rules: role.key_rules().iter().map(ToString::to_string).collect(),
            mirror_rules: role.mirror_rules().iter().map(ToString::to_string).collect(),
        };
        Self {
            header: (&response.header).into(),
            roles: response.value.iter().map(role).collect(),
        }
    }
}

// === impl RoleView ===

impl RoleView {
    /// The rows of the table: one without a rule, if there is none.
    fn rows(&self) -> Vec<RuleRow> {
        let row = |rule: &str| RuleRow {
            role: self.name.clone(),
            rule: rule.to_owned(),
        };
        let rules = self.rules.iter().chain(&self.key_rules).chain(&self.mirror_rules);
        let rows: Vec<RuleRow> = rules.map(|rule| row(rule)).collect();
        if rows.is_empty() { vec![row("")] } else { rows }
    }
}

// === impl RoleDeletedView ===

impl From<&ClusterResponse<RoleDeleted>> for RoleDeletedView {
    fn from(response: &ClusterResponse<RoleDeleted>) -> Self {
        Self {
            header: (&response.header).into(),
            existed: response.value.existed,
        }
    }
}

// === impl TokenCreatedView ===

impl TokenCreatedView {
    /// Contains the token itself only on request.
    pub(crate) fn new(response: &ClusterResponse<TokenCreated>, with_secret: bool) -> Self {
        let created = &response.value;
        let secret = with_secret.then(|| created.text.reveal());
        Self {
            header: (&response.header).into(),
            token: (&created.token).into(),
            secret: secret.unwrap_or_default(),
        }
    }

    /// Describes the token without its secret.
    pub(crate) fn summary(&self) -> String {
        format!("created {}; {}", self.token.summary(), self.header.line())
    }
}

// === impl TokenStoredView ===

impl From<&ClusterResponse<TokenStored>> for TokenStoredView {
    fn from(response: &ClusterResponse<TokenStored>) -> Self {
        Self {
            header: (&response.header).into(),
            token: (&response.value.token).into(),
            existed: response.value.existed,
        }
    }
}

impl View for TokenStoredView {
    fn text(&self, _detail: Detail) -> String {
        let done = if self.existed { "unchanged:" } else { "created" };
        format!("{done} {}; {}", self.token.summary(), self.header.line())
    }
}

// === impl TokensView ===

impl TokensView {
    /// `now` is the time since the Unix epoch.
    pub(crate) fn new(response: &ClusterResponse<Vec<TokenState>>, now: Duration) -> Self {
        let tokens = response.value.iter().map(|token| TokenView {
            last_use: last_use(token, milliseconds(now)),
            ..token.into()
        });
        Self {
            header: (&response.header).into(),
            tokens: tokens.collect(),
        }
    }
}

/// Without `observed_since_ms`, a member has not reported its uses.
fn last_use(token: &TokenState, now_ms: u64) -> String {
    let age = |at_ms| duration_text(now_ms.saturating_sub(at_ms));
    match (token.last_used_at_ms, token.observed_since_ms) {
        (Some(used_ms), Some(_)) => format!("{} ago", age(used_ms)),
        (Some(used_ms), None) => format!("{} ago or later", age(used_ms)),
        (None, Some(since_ms)) => format!("none in {}", age(since_ms)),
        (None, None) => "unknown".to_owned(),
    }
}

// === impl TokenView ===

impl TokenView {
    fn summary(&self) -> String {
        let roles = comma_separated(self.roles.iter().cloned());
        format!("token {}, roles: {roles}, expires: {}", self.id, self.expiry())
    }

    fn expiry(&self) -> String {
        match self.expires_at_ms {
            _ if self.expired => "expired".to_owned(),
            Some(ms) => time_text(ms),
            None => "never".to_owned(),
        }
    }
}

impl From<&TokenState> for TokenView {
    fn from(token: &TokenState) -> Self {
        Self {
            id: TokenId::to_string(&token.id),
            roles: token.roles.iter().map(ToString::to_string).collect(),
            description: token.description.to_string(),
            created_at_ms: token.created_at_ms,
            expires_at_ms: token.expires_at_ms,
            expired: token.expired,
            last_used_at_ms: token.last_used_at_ms,
            observed_since_ms: token.observed_since_ms,
            last_use: String::new(),
        }
    }
}

// === impl TokenRevokedView ===

impl TokenRevokedView {
    pub(crate) fn with_sessions(self, sessions: u64) -> Self {
        Self { sessions, ..self }
    }
}

impl From<&ClusterResponse<TokenRevoked>> for TokenRevokedView {
    fn from(response: &ClusterResponse<TokenRevoked>) -> Self {
        Self {
            header: (&response.header).into(),
            existed: response.value.existed,
            sessions: 0,
        }
    }
}

#[cfg(test)]
mod tests;
