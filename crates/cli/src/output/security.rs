//! The protection of a member's connections.

use quorate_client::{ListenerSecurity, SecurityStatus};
use quorate_model::MemberId;
use serde::Serialize;

use super::{
    format::{comma_separated, duration_text, milliseconds},
    member_label,
};

/// The protection of a member's connections, as part of `status`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SecurityView {
    access_enforced: bool,
    /// Absent if the caller may not see it, like `peer`.
    client: Option<ListenerView>,
    peer: Option<ListenerView>,
    plain_text_peers: Vec<u64>,
}

/// The TLS settings of a listener.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ListenerView {
    mode: &'static str,
    certificate_expires_ms: Option<u64>,
    problem: String,
}

// === impl SecurityView ===

impl SecurityView {
    /// The lines with the settings.
    pub(super) fn lines(&self) -> Vec<String> {
        let access = if self.access_enforced { "enforced" } else { "open" };
        let mut lines = vec![format!("access {access}")];
        let (Some(client), Some(peer)) = (&self.client, &self.peer) else {
            return lines;
        };
        lines.push(format!(
            "TLS for clients: {}; for peers: {}",
            client.text(),
            peer.text()
        ));
        if !self.plain_text_peers.is_empty() && peer.mode != "off" {
            let peers = comma_separated(self.plain_text_peers.iter().map(|id| member_label(*id).to_string()));
            lines.push(format!("connections without TLS to members: {peers}"));
        }
        lines
    }

    pub(super) fn new(security: &SecurityStatus, has_details: bool) -> Self {
        Self {
            access_enforced: security.access_enforced,
            client: has_details.then(|| (&security.client).into()),
            peer: has_details.then(|| (&security.peer).into()),
            plain_text_peers: security.plain_text_peers.iter().copied().map(MemberId::get).collect(),
        }
    }
}

// === impl ListenerView ===

impl ListenerView {
    fn text(&self) -> String {
        let expiry = match self.certificate_expires_ms {
            None => String::new(),
            Some(0) => " (certificate expired)".to_owned(),
            Some(ms) => format!(" ({} left)", duration_text(ms)),
        };
        format!("{}{expiry}", self.mode)
    }
}

impl From<&ListenerSecurity> for ListenerView {
    fn from(listener: &ListenerSecurity) -> Self {
        Self {
            mode: listener.mode.as_str(),
            certificate_expires_ms: listener.certificate_expires.map(milliseconds),
            problem: listener.problem.clone().unwrap_or_default(),
        }
    }
}
