//! Claims in Consul: the oldest session on the node of the origin. Its name has the process and the source.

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

/// The oldest first.
async fn list(api: &Api, node: &str) -> Result<Vec<Session>, Failure> {
    let (_, listed) = api
        .get::<Option<Vec<Session>>>(&format!("/v1/session/node/{node}"), None)
        .await?;
    let mut sessions = listed.unwrap_or_default();
    sessions.retain(|it| it.name.starts_with(PREFIX));
    sessions.sort_by_key(|it| it.create_index);
    Ok(sessions)
}

/// A release keeps the session, so that no other source takes the name during a restart.
async fn exchange(api: &Api, node: &str, request: &ClaimRequest) -> Result<Option<ClaimRole>, Failure> {
    let role = |sessions: &[Session]| {
        sessions
            .first()
            .map_or(ClaimRole::Vacant, |it| role_of(request, &it.name))
    };
    let (sessions, name) = (list(api, node).await?, name_of(request));
    // The start refuses the Consul API of Quorate as a target.
    if api.cluster_id.get().is_some() {
        return Ok(None);
    }
    let before = role(&sessions);
    if matches!(request.action, ClaimAction::Observe | ClaimAction::Release)
        || before == ClaimRole::Refused
        || before == ClaimRole::Spare && request.action != ClaimAction::Take
    {
        return Ok(Some(before));
    }
    if let Some(own) = sessions.first().filter(|it| it.name == name) {
        api.put(&format!("/v1/session/renew/{}", own.id), &json!({})).await?;
        return Ok(Some(before));
    }
    let body = json!({ "Node": node, "Name": name, "TTL": TTL, "Checks": [], "NodeChecks": [] });
    api.put("/v1/session/create", &body).await?;
    for replaced in &sessions {
        api.put(&format!("/v1/session/destroy/{}", replaced.id), &json!({}))
            .await?;
    }
    if before == ClaimRole::Spare {
        sleep(TRUSTED_FOR).await;
    }
    Ok(Some(role(&list(api, node).await?)))
}

impl Claim {
    /// Returns no status without the permission for sessions, or until a write has created the node.
    pub(super) async fn send_to_consul(&self, api: &Api, request: &ClaimRequest) -> Result<Option<ClaimStatus>, Error> {
        if self.is_denied.get() {
            return Ok(None);
        }
        let name = &self.options.origin.name;
        match exchange(api, &format!("quorate-{name}"), request).await {
            Ok(role) => Ok(role.map(|role| ClaimStatus::new(role, role != ClaimRole::Vacant, false))),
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
