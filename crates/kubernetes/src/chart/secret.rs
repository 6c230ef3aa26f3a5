//! `quorate-kubernetes secret`: creates the cluster secret once, and stops a deployment that would lock clients out.

use std::collections::BTreeMap;

use clap::Args;
use quorate_tls::secret::Secrets;
use serde_json::Value;

use super::{Exit, store::Store};
use crate::api::{Api, Kind};

/// The key of the Secret, and the volume that mounts it in a member.
const KEY: &str = "quorate.secret";
const VOLUME: &str = "cluster-secret";

const MANUAL: &str = "docs/operate/kubernetes.md#upgrade-an-open-installation";

/// Creates the cluster secret of a release, unless it exists.
#[derive(Debug, Args)]
pub(super) struct Secret {
    /// The namespace of the release.
    #[arg(long)]
    namespace: String,
    /// The name of the members, without their ordinal.
    #[arg(long)]
    members: String,
    /// The Secret to create. Without it, the command only checks the running members.
    #[arg(long, value_name = "NAME")]
    create: Option<String>,
    /// The members also accept peers and clients without TLS, so a new secret locks none of them out.
    #[arg(long)]
    insecure: bool,
}

impl Secret {
    pub(super) async fn run(&self, api: &Api) -> Result<(), Exit> {
        if !self.insecure && self.runs_without_secret(api).await? {
            return Err(Exit::Refused(format!(
                "the members run without a cluster secret, and requiring one now would lock out their peers and \
                 clients: deploy with the value insecure=true, which keeps access as it is; to close the cluster, \
                 then give the clients credentials, and deploy with insecure=false; see {MANUAL}"
            )));
        }
        let Some(name) = &self.create else {
            return Ok(());
        };
        let store = Store::read(api, &self.namespace, name).await.map_err(Exit::Failed)?;
        if store.get(KEY).is_some() {
            tracing::info!("the Secret {name} exists, and stays unchanged");
            return Ok(());
        }
        if !store.is_empty() {
            return Err(Exit::Refused(format!(
                "the Secret {name} lacks the key {KEY}: put the cluster secret there"
            )));
        }
        if !self.insecure && self.has_data(api).await? {
            return Err(Exit::Refused(format!(
                "the members have data, but the Secret {name} is missing, and a new one would lock out their clients: \
                 restore it from your copy; if the cluster has never had one, deploy with the value insecure=true, \
                 which keeps access as it is; for a new cluster, uninstall the release and delete its claims; see \
                 {MANUAL}"
            )));
        }
        let text = Secrets::generate_text().map_err(|error| Exit::Failed(error.to_string()))?;
        let entries = BTreeMap::from([(KEY.to_owned(), text)]);
        store.write(&entries).await.map_err(Exit::Failed)?;
        tracing::info!("created the Secret {name}");
        Ok(())
    }

    /// Looks at the first pod, because a rolling update replaces it last.
    async fn runs_without_secret(&self, api: &Api) -> Result<bool, Exit> {
        let Some(pod) = self.find(api, Kind::Pod, &format!("{}-0", self.members)).await? else {
            return Ok(false);
        };
        let mut volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
        Ok(!volumes.any(|volume| volume["name"] == VOLUME))
    }

    /// Whether this release has recorded a cluster, or an earlier release has left a volume.
    async fn has_data(&self, api: &Api) -> Result<bool, Exit> {
        let members = &self.members;
        let record = self.find(api, Kind::ConfigMap, &format!("{members}-created")).await?;
        if record.is_some() {
            return Ok(true);
        }
        let Some(claim) = self.find(api, Kind::Claim, &format!("data-{members}-0")).await? else {
            return Ok(false);
        };
        // Without hooks, this release has created its claims already, but later than this config map.
        let release = self.find(api, Kind::ConfigMap, &format!("{members}-members")).await?;
        Ok(release.is_none_or(|release| created_at(&claim) < created_at(&release)))
    }

    async fn find(&self, api: &Api, kind: Kind, name: &str) -> Result<Option<Value>, Exit> {
        let found = api.collection(kind, &self.namespace).find(name).await;
        found.map_err(|problem| Exit::Failed(problem.message))
    }
}

/// Kubernetes writes whole seconds in UTC, so the texts sort by time.
fn created_at(object: &Value) -> Option<&str> {
    object["metadata"]["creationTimestamp"].as_str()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::Server;

    /// Runs the step against these objects, in the order of its requests. `null` is a missing object.
    async fn run(insecure: bool, responses: &[Value]) -> (Result<(), Exit>, Vec<Value>) {
        let server = Server::default();
        for response in responses {
            if response.is_null() {
                server.fail(404, "not found");
            } else {
                server.respond(response.clone());
            }
        }
        let step = Secret {
            namespace: "registry".to_owned(),
            members: "quorate".to_owned(),
            create: Some("quorate-cluster-secret".to_owned()),
            insecure,
        };
        let result = step.run(&server.api()).await;
        let bodies = server.requests().into_iter().map(|(_, body)| body);
        (result, bodies.filter(|body| !body.is_null()).collect())
    }

    fn object(second: u8) -> Value {
        let time = format!("2027-01-01T00:00:{second:02}Z");
        json!({ "metadata": { "creationTimestamp": time, "resourceVersion": "7" } })
    }

    fn secret(key: &str) -> Value {
        json!({ "metadata": {}, "data": { key: "AA==" } })
    }

    const NONE: Value = Value::Null;

    #[tokio::test]
    async fn secret_is_created_for_a_new_release_or_with_insecure() {
        for (insecure, reads) in [
            (false, vec![NONE, NONE, NONE, NONE]),
            (false, vec![NONE, NONE, NONE, object(1), object(1)]),
            (true, vec![NONE]),
        ] {
            let (result, writes) = run(insecure, &[reads, vec![object(2), object(2)]].concat()).await;
            result.unwrap();
            assert_eq!(writes[1]["metadata"]["resourceVersion"], "7");
            assert_eq!(writes[1]["stringData"][KEY].as_str().unwrap().trim().len(), 64);
        }
    }

    #[tokio::test]
    async fn existing_secret_is_never_replaced() {
        let (result, writes) = run(false, &[NONE, secret(KEY)]).await;
        assert!(result.is_ok() && writes.is_empty(), "{result:?}");

        let (result, writes) = run(true, &[NONE, secret(KEY)]).await;
        assert!(matches!(result, Err(Exit::Failed(_))), "another Job was faster");
        assert!(writes.iter().all(|write| write["stringData"].is_null()));
    }

    #[tokio::test]
    async fn open_members_and_data_without_a_secret_are_refused() {
        for (reads, expected) in [
            (
                vec![json!({ "spec": { "volumes": [{ "name": "data" }] } })],
                "run without",
            ),
            (vec![NONE, secret("other")], "lacks the key"),
            (vec![NONE, NONE, object(1)], "have data"),
            (vec![NONE, NONE, NONE, object(1), NONE], "have data"),
            (vec![NONE, NONE, NONE, object(1), object(2)], "have data"),
        ] {
            let (result, writes) = run(false, &reads).await;
            let is_refused = matches!(&result, Err(Exit::Refused(message)) if message.contains(expected));
            assert!(is_refused && writes.is_empty(), "{reads:?}: {result:?}");
        }
    }
}
