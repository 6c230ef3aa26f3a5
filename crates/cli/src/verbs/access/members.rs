//! Requests to all members: the revisions that they have applied, and their refused callers.

use std::{collections::BTreeMap, time::Duration};

use quorate_client::{RefusedCaller, RefusedCallers};
use quorate_model::{MemberId, Revision};
use tokio::time::{Instant, sleep};

use crate::{
    failure::Failure,
    verbs::{
        Context,
        all_members::{members, request_all},
        read::member_statuses::all_statuses,
    },
};

/// The interval at which the members are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The callers of all members.
#[derive(Debug)]
pub(super) struct AllRefusedCallers {
    pub(super) callers: RefusedCallers,
    /// The members that did not respond.
    pub(super) missing: Vec<MemberId>,
}

/// Waits until all members have applied `revision`. Returns those that have not confirmed it in time.
pub(super) async fn wait_until_applied(
    context: &Context,
    revision: Revision,
    timeout: Duration,
) -> Result<Vec<MemberId>, Failure> {
    let deadline = Instant::now() + timeout;
    loop {
        let (_, all) = all_statuses(context).await?;
        let responses = all.responses;
        let mut missing = members(&responses);
        for response in responses.iter().filter(|response| response.header.revision >= revision) {
            missing.remove(&response.header.member_id);
        }
        if missing.is_empty() || Instant::now() + POLL_INTERVAL >= deadline {
            return Ok(missing.into_keys().collect());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Requests the refused callers of each member, and merges them.
pub(super) async fn refused_callers(context: &Context) -> Result<AllRefusedCallers, Failure> {
    let responses = request_all(context, |client| async move { client.refused_callers().await }).await?;
    Ok(AllRefusedCallers {
        callers: merge(responses.values.into_values().map(|response| response.value).collect()),
        missing: responses.missing,
    })
}

/// Adds up the requests of callers that several members have recorded.
fn merge(lists: Vec<RefusedCallers>) -> RefusedCallers {
    let incomplete = lists.iter().any(|list| list.incomplete);
    let mut merged: BTreeMap<_, RefusedCaller> = BTreeMap::new();
    for caller in lists.into_iter().flat_map(|list| list.callers) {
        let key = (
            caller.address,
            caller.token,
            caller.permission.clone(),
            caller.token_problem.clone(),
        );
        let requests = caller.requests;
        let last = caller.last;
        let entry = merged.entry(key).or_insert(RefusedCaller { requests: 0, ..caller });
        entry.requests = entry.requests.saturating_add(requests);
        entry.last = entry.last.min(last);
    }
    RefusedCallers {
        callers: merged.into_values().collect(),
        incomplete,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_of_several_members_are_added_up() {
        let caller = |address: &str, requests, seconds| RefusedCaller {
            address: address.parse().unwrap(),
            token: None,
            token_problem: None,
            permission: "read shop/web".to_owned(),
            requests,
            last: Duration::from_secs(seconds),
        };
        let list = |callers, incomplete| RefusedCallers { callers, incomplete };
        let merged = merge(vec![
            list(vec![caller("10.0.0.2", 1, 9), caller("10.0.0.1", 2, 30)], false),
            list(vec![caller("10.0.0.1", 5, 4)], true),
        ]);
        let expected = list(vec![caller("10.0.0.1", 7, 4), caller("10.0.0.2", 1, 9)], true);
        assert_eq!(merged, expected);
    }
}
