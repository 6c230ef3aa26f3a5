//! `/v1/status`, `/v1/operator` and others: the members of the cluster.

use std::sync::Arc;

use axum::response::Response;
use serde_json::{Value as Json, json};

use super::{query_nothing, respond};
use crate::{
    call::Call,
    mapping::{
        members::{self, Member},
        shapes,
    },
    refusal::Refusal,
    reply::Reply,
};

pub(crate) async fn leader(call: Arc<Call>) -> Result<Response, Refusal> {
    let reply = || Reply::json(&call, &members::leader_address(&call.members()));
    if call.admitted.lacks_token() {
        return reply()?.send(&call);
    }
    respond(&call, |_| reply()).await
}

pub(crate) async fn peers(call: Arc<Call>) -> Result<Response, Refusal> {
    let response = respond(&call, |_| {
        let voters = call.members().into_iter().filter(|member| member.is_voter);
        Reply::json(&call, &voters.map(|member| member.peer_address).collect::<Vec<_>>())
    });
    response.await
}

pub(crate) async fn raft_configuration(call: Arc<Call>) -> Result<Response, Refusal> {
    let response = respond(&call, |_| {
        let servers: Vec<Json> = call.members().iter().map(Member::raft_json).collect();
        Reply::json(&call, &json!({ "Servers": servers, "Index": 0 }))
    });
    response.await
}

/// Nodes have no coordinates, and there are no events.
pub(crate) async fn empty_list(call: Arc<Call>) -> Result<Response, Refusal> {
    query_nothing(&call, &shapes::NODE).await
}

pub(crate) async fn coordinate_datacenters(call: Arc<Call>) -> Result<Response, Refusal> {
    let datacenter = json!([{ "Datacenter": *call.shared.datacenter, "AreaID": "wan", "Coordinates": [] }]);
    respond(&call, |_| Reply::json(&call, &datacenter)).await
}
