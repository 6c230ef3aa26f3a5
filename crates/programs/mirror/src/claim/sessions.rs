//! Claims in Consul: the oldest session on the node of the origin. Its name has the process and the source.
//! A further session without a TTL records the source of the copies while no process runs.

use std::cell::Cell;

use quorate_model::claim::{ClaimAction, ClaimRequest, ClaimRole, ClaimStatus};
use serde::Deserialize;
use serde_json::json;
use tokio::time::sleep;

use super::{Claim, TRUSTED_FOR};
use crate::{
    Error,
    consul::{Api, Failure},
};

const PREFIX: &str = "quorate-mirror ";

const RECORD_PREFIX: &str = "quorate-source ";

/// Ends the name of the session that a stopped process leaves, so that no other source takes over during a restart.
const RELEASED: &str = " released";

/// The shortest TTL of Consul, which ends a session after twice this time.
const TTL: &str = "10s";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Session {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    create_index: u64,
}

fn name_of(request: &ClaimRequest) -> String {
    let hashes: Vec<_> = request.source.hashes().iter().map(u64::to_string).collect();
    format!("{PREFIX}{} {}", request.process, hashes.join(" "))
}

fn role_of(request: &ClaimRequest, holder: &str) -> ClaimRole {
    let mut numbers = holder.split(' ').filter_map(|word| word.parse::<u64>().ok());
    if numbers.next() == Some(request.process) {
        ClaimRole::Holder
    } else if numbers.any(|hash| request.source.hashes().contains(&hash)) {
        ClaimRole::Spare
    } else {
        ClaimRole::Refused
    }
}

/// `own_index` is that of the last session of this process. Only a restore brings back the session of a predecessor.
fn status_of(request: &ClaimRequest, sessions: &[Session], own_index: u64) -> ClaimStatus {
    let Some(holder) = sessions.first() else {
        return ClaimStatus::default();
    };
    let role = role_of(request, &holder.name);
    if role == ClaimRole::Spare && holder.create_index < own_index {
        return ClaimStatus::default();
    }
    ClaimStatus::new(role, !holder.name.ends_with(RELEASED), false)
}

/// The sessions of processes, with the oldest first, and the records of sources.
async fn list(api: &Api, node: &str) -> Result<(Vec<Session>, Vec<Session>), Failure> {
    let (_, listed) = api
        .get::<Option<Vec<Session>>>(&format!("/v1/session/node/{node}"), None)
        .await?;
    let mut sessions = listed.unwrap_or_default();
    sessions.retain(|it| it.name.starts_with(PREFIX) || it.name.starts_with(RECORD_PREFIX));
    sessions.sort_by_key(|it| it.create_index);
    Ok(sessions.into_iter().partition(|it| it.name.starts_with(PREFIX)))
}

/// Creates a session, and then destroys others. With an empty `ttl`, it lasts as long as the node.
async fn replace(api: &Api, node: &str, name: &str, ttl: &str, others: &[Session]) -> Result<(), Failure> {
    let body = json!({ "Node": node, "Name": name, "TTL": ttl, "Checks": [], "NodeChecks": [] });
    api.put("/v1/session/create", &body).await?;
    for other in others {
        api.put(&format!("/v1/session/destroy/{}", other.id), &json!({}))
            .await?;
    }
    Ok(())
}

async fn exchange(
    api: &Api,
    node: &str,
    request: &ClaimRequest,
    own_index: &Cell<u64>,
) -> Result<Option<ClaimStatus>, Failure> {
    let known_index = own_index.get();
    let ((mut sessions, records), mut name) = (list(api, node).await?, name_of(request));
    // The start refuses the Consul API of Quorate as a target.
    if api.cluster_id.get().is_some() {
        return Ok(None);
    }
    let before = status_of(request, &sessions, known_index);
    let is_foreign = records
        .last()
        .is_some_and(|it| role_of(request, &it.name) == ClaimRole::Refused);
    if request.action == ClaimAction::Observe && sessions.is_empty() && is_foreign {
        return Ok(Some(ClaimStatus::new(ClaimRole::Refused, false, false)));
    }
    let is_free = matches!(before.role, ClaimRole::Vacant | ClaimRole::Holder);
    let writes = match request.action {
        ClaimAction::Observe => false,
        ClaimAction::Take => before.role != ClaimRole::Refused,
        ClaimAction::Wait => is_free || before.role == ClaimRole::Spare && !before.is_served,
        ClaimAction::Keep | ClaimAction::Confirm => is_free,
        ClaimAction::Release => {
            // A successor may have created its session already.
            sessions.retain(|it| role_of(request, &it.name) == ClaimRole::Holder);
            name.push_str(RELEASED);
            before.role == ClaimRole::Holder
        }
    };
    if !writes {
        return Ok(Some(before));
    }
    let record = name.replace(PREFIX, RECORD_PREFIX);
    if request.action != ClaimAction::Release && records.last().is_none_or(|it| it.name != record) {
        replace(api, node, &record, "", &records).await?;
    }
    if let Some(own) = sessions.first().filter(|it| it.name == name) {
        own_index.set(own.create_index);
        api.put(&format!("/v1/session/renew/{}", own.id), &json!({})).await?;
        return Ok(Some(before));
    }
    replace(api, node, &name, TTL, &sessions).await?;
    if before.role == ClaimRole::Spare {
        sleep(TRUSTED_FOR).await;
    }
    let (sessions, _) = list(api, node).await?;
    let own = sessions.first().filter(|it| it.name == name);
    own_index.set(own.map_or(0, |it| it.create_index));
    Ok(Some(status_of(request, &sessions, own_index.get())))
}

impl Claim {
    /// Returns no status without the permission for sessions, or until a write has created the node.
    pub(super) async fn send_to_consul(&self, api: &Api, request: &ClaimRequest) -> Result<Option<ClaimStatus>, Error> {
        if self.is_denied.get() {
            return Ok(None);
        }
        let name = &self.options.origin.name;
        match exchange(api, &format!("quorate-{name}"), request, &self.session_index).await {
            Ok(status) => Ok(status),
            Err(Failure { error, .. }) if error.message.contains("Missing node") => Ok(None),
            Err(Failure { error, .. }) if error.message.contains("Permission denied") => {
                self.is_denied.set(true);
                (self.options.log)(&format!(
                    "mirror {name}: a second mirror with this name would not be detected; give the token of Consul \
                     `write` for the sessions of the node quorate-{name}, and restart"
                ));
                Ok(None)
            }
            Err(Failure { error, .. }) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_or_released_session_does_not_serve_the_origin() {
        let request = |process| ClaimRequest::new(process, vec![7].try_into().unwrap(), false, ClaimAction::Wait);
        for (create_index, suffix, role, is_served) in [
            (9, "", ClaimRole::Vacant, false),
            (11, "", ClaimRole::Spare, true),
            (11, RELEASED, ClaimRole::Spare, false),
        ] {
            let (id, name) = (String::new(), name_of(&request(1)) + suffix);
            let status = status_of(&request(2), &[Session { id, name, create_index }], 10);
            assert_eq!(status, ClaimStatus::new(role, is_served, false));
        }
    }

    #[test]
    fn name_of_a_session_tells_the_holder_a_spare_and_another_source_apart() {
        let request = |process, source: [u64; 2]| {
            ClaimRequest::new(process, source.to_vec().try_into().unwrap(), false, ClaimAction::Wait)
        };
        let holder = name_of(&request(1, [7, 8]));
        assert_eq!(role_of(&request(1, [5, 6]), &holder), ClaimRole::Holder);
        assert_eq!(role_of(&request(2, [8, 9]), &holder), ClaimRole::Spare);
        assert_eq!(role_of(&request(2, [1, 9]), &holder), ClaimRole::Refused);
    }
}
