//! The output of `xds clients`.

use std::collections::BTreeMap;

use quorate_client::{Header, XdsClient};
use quorate_model::{MemberId, Revision};
use serde::Serialize;

use super::{
    format::{cell, count_text, duration_text, milliseconds, or_dash, text_or_empty, value_or_dash},
    header::HeaderView,
    member_label,
    table::{Column, table},
    view::{Detail, View},
};

/// The xDS streams of all members.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct XdsClientsView {
    header: HeaderView,
    clients: Vec<ClientView>,
    /// The members that did not respond.
    missing_members: Vec<u64>,
}

/// An xDS stream.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ClientView {
    member_id: u64,
    node_id: String,
    node_cluster: String,
    user_agent: String,
    address: String,
    delta: bool,
    token_id: String,
    connected_ms: u64,
    wildcard: bool,
    services: Vec<String>,
    service_count: u32,
    forbidden_services: Vec<String>,
    forbidden_count: u32,
    confirmed_revision: u64,
    rejecting: bool,
    last_rejection: String,
    last_rejection_ms: Option<u64>,
    problem: String,
}

const COLUMNS: &[Column<ClientView>] = &[
    Column::new("NODE", |client| cell(&client.node_id)),
    Column::wide("CLUSTER", |client| cell(&client.node_cluster)),
    Column::new("MEMBER", |client| member_label(client.member_id).to_string()),
    Column::new("ADDRESS", |client| cell(&client.address)),
    Column::new("PROGRAM", |client| cell(&client.user_agent)),
    Column::wide("TOKEN", |client| or_dash(&client.token_id)),
    Column::wide("CONNECTED", |client| duration_text(client.connected_ms)),
    Column::brief("SERVICES", |client| client.service_count.to_string()),
    Column::wide("SERVICES", |client| names(&client.services, client.service_count)),
    Column::wide("FORBIDDEN", ClientView::forbidden),
    Column::new("CONFIRMED", |client| {
        value_or_dash((client.confirmed_revision > 0).then_some(client.confirmed_revision))
    }),
    Column::wide("LAST REJECTION", |client| value_or_dash(client.rejection())),
    Column::wide("PROBLEM", |client| cell(&client.problem)),
];

// === impl XdsClientsView ===

impl XdsClientsView {
    pub(crate) fn new(header: &Header, responses: &BTreeMap<MemberId, Vec<XdsClient>>, missing: &[MemberId]) -> Self {
        let clients = responses
            .iter()
            .flat_map(|(member, list)| list.iter().map(|client| ClientView::new(*member, client)));
        let mut clients: Vec<_> = clients.collect();
        clients.sort_by(|one, other| one.node_id.cmp(&other.node_id));
        Self {
            header: header.into(),
            clients,
            missing_members: missing.iter().map(|member| member.get()).collect(),
        }
    }
}

impl View for XdsClientsView {
    fn text(&self, detail: Detail) -> String {
        let mut parts = vec![table(COLUMNS, &self.clients, detail)];
        let notes: Vec<String> = self.clients.iter().flat_map(ClientView::notes).collect();
        if detail == Detail::Brief && !notes.is_empty() {
            parts.push(notes.join("\n"));
        }
        let streams = count_text(self.clients.len() as u64, "stream");
        parts.push(format!("{streams}; {}", self.header.line()));
        parts.join("\n\n")
    }
}

// === impl ClientView ===

impl ClientView {
    fn new(member: MemberId, client: &XdsClient) -> Self {
        let rejection = client.last_rejection.as_ref();
        Self {
            member_id: member.get(),
            node_id: client.node_id.clone(),
            node_cluster: client.node_cluster.clone(),
            user_agent: client.user_agent.clone(),
            address: client.address.clone(),
            delta: client.delta,
            token_id: text_or_empty(client.token.as_ref()),
            connected_ms: milliseconds(client.connected),
            wildcard: client.wildcard,
            services: client.services.clone(),
            service_count: client.service_count,
            forbidden_services: client.forbidden_services.clone(),
            forbidden_count: client.forbidden_count,
            confirmed_revision: client.confirmed_revision.map_or(0, Revision::get),
            rejecting: client.rejecting,
            last_rejection: text_or_empty(rejection.map(|rejection| &rejection.message)),
            last_rejection_ms: rejection.map(|rejection| milliseconds(rejection.age)),
            problem: text_or_empty(client.problem.as_ref()),
        }
    }

    fn forbidden(&self) -> String {
        names(&self.forbidden_services, self.forbidden_count)
    }

    fn rejection(&self) -> Option<String> {
        let age = duration_text(self.last_rejection_ms?);
        let state = if self.rejecting { "unresolved" } else { "resolved" };
        Some(format!("{age} ago, {state}: {}", cell(&self.last_rejection)))
    }

    /// The lines below the brief table, for texts that are too long for it.
    fn notes(&self) -> impl Iterator<Item = String> {
        let notes = [
            (self.forbidden_count > 0).then(|| format!("may not read {}", self.forbidden())),
            self.rejection().map(|text| format!("rejected a response {text}")),
            (!self.problem.is_empty()).then(|| format!("has a problem: {}", cell(&self.problem))),
        ];
        let line = |note| format!("{} at {} {note}", cell(&self.node_id), cell(&self.address));
        notes.into_iter().flatten().map(line)
    }
}

/// The first names of `count` services.
fn names(first: &[String], count: u32) -> String {
    let listed = cell(&first.join(","));
    match (count as usize).saturating_sub(first.len()) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_client::XdsRejection;
    use quorate_model::TokenId;

    use super::*;
    use crate::output::tests::{check, response};

    #[test]
    fn clients_of_all_members_are_listed_with_their_problems() {
        let mut envoy = XdsClient::default();
        (envoy.node_id, envoy.node_cluster) = ("edge-1".to_owned(), "edge".to_owned());
        (envoy.user_agent, envoy.address) = ("envoy".to_owned(), "10.0.0.7:41712".to_owned());
        (envoy.delta, envoy.wildcard) = (true, true);
        (envoy.token, envoy.connected) = (Some(TokenId::from_random(10)), Duration::from_secs(300));
        (envoy.services, envoy.service_count) = (vec!["default/web".to_owned(), "shop/cart".to_owned()], 52);
        envoy.confirmed_revision = Some(Revision::new(42));
        let mut rejection = XdsRejection::default();
        (rejection.message, rejection.age) = ("bad\nweight".to_owned(), Duration::from_secs(3));
        let mut grpc = XdsClient::default();
        (grpc.node_id, grpc.address) = ("app\u{1b}[2J".to_owned(), "10.0.0.8:50112".to_owned());
        (grpc.forbidden_services, grpc.forbidden_count) = (vec!["default/payments".to_owned()], 1);
        (grpc.rejecting, grpc.last_rejection) = (true, Some(rejection));
        grpc.problem = Some("a name is invalid".to_owned());
        let member = |id: u64| MemberId::try_from(id).unwrap();
        let responses = [(1, vec![envoy]), (2, vec![grpc])].map(|(id, list)| (member(id), list));
        let view = XdsClientsView::new(&response(()).header, &responses.into(), &[member(4)]);
        check("xds-clients", &view);
    }
}
