//! Requests for data that each member has only about itself.

use std::collections::BTreeMap;

use quorate_client::{Client, ClusterResponse, Error, Header, Status};
use quorate_model::{MemberAddress, MemberId};
use tokio::task::JoinSet;

use super::Context;
use crate::{failure::Failure, output};

/// The results of one request to each member.
#[derive(Debug)]
pub(super) struct MemberResponses<T> {
    /// The header of the response that listed the members.
    pub(super) header: Header,
    pub(super) values: BTreeMap<MemberId, T>,
    /// The members that did not respond.
    pub(super) missing: Vec<MemberId>,
}

/// Calls `request` for all members in parallel, each time with a client that reaches only that member.
pub(super) async fn request_all<T, F>(
    context: &Context,
    request: impl Fn(Client) -> F,
) -> Result<MemberResponses<T>, Failure>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Error>> + Send + 'static,
{
    let first = context.send(context.client.status()).await?;
    let header = first.header.clone();
    let members = members(&[first]);
    let mut pending = JoinSet::new();
    for (id, address) in members.clone() {
        let builder = context.builder.clone().endpoints([address]).discover(false);
        if let Ok(client) = builder.cluster_id(header.cluster_id).build() {
            let response = request(client);
            pending.spawn(async move { (id, response.await) });
        }
    }
    let mut values = BTreeMap::new();
    while let Some(finished) = pending.join_next().await {
        match finished {
            Ok((id, Ok(value))) => drop(values.insert(id, value)),
            // The same problem as for all members, which the caller has to solve.
            Ok((_, Err(error))) if !error.is_retryable() => return Err(context.failure(&error)),
            Ok((_, Err(_))) | Err(_) => {}
        }
    }
    let missing = members.into_keys().filter(|id| !values.contains_key(id)).collect();
    Ok(MemberResponses {
        header,
        values,
        missing,
    })
}

/// The members that any of the responses lists, with their client addresses.
pub(super) fn members(responses: &[ClusterResponse<Status>]) -> BTreeMap<MemberId, MemberAddress> {
    let listed = responses.iter().flat_map(|response| &response.value.members);
    listed
        .map(|member| (member.id, member.client_address.clone()))
        .collect()
}

/// For example `member 2` or `members 2, 3`.
pub(super) fn member_list(ids: &[MemberId]) -> String {
    let names: Vec<String> = ids
        .iter()
        .map(|id| output::member_label(id.get()).to_string())
        .collect();
    let noun = if ids.len() == 1 { "member" } else { "members" };
    format!("{noun} {}", names.join(", "))
}
