//! Reads and extends a Secret of Kubernetes.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use serde::Deserialize;
use serde_json::json;

use crate::{
    api::{Api, Collection, Failure, Kind},
    objects::{Metadata, ServiceObject},
};

/// A Secret, which may not exist yet.
pub(super) struct Store {
    secrets: Collection,
    name: String,
    found: Option<SecretObject>,
}

#[derive(Deserialize)]
struct SecretObject {
    metadata: Metadata,
    #[serde(default)]
    data: BTreeMap<String, ByteString>,
}

impl Store {
    pub(super) async fn read(api: &Api, namespace: &str, name: &str) -> Result<Self, String> {
        let secrets = api.collection(Kind::Secret, namespace);
        let found = secrets.find(name).await.map_err(|problem| problem.message)?;
        let name = name.to_owned();
        Ok(Self { secrets, name, found })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.found.as_ref().is_none_or(|found| found.data.is_empty())
    }

    pub(super) fn get(&self, key: &str) -> Option<String> {
        let bytes = self.found.as_ref()?.data.get(key)?;
        Some(String::from_utf8_lossy(&bytes.0).into_owned())
    }

    /// Sets these keys, and keeps the others. Fails if another Job has written the Secret since it was read.
    pub(super) async fn write(&self, entries: &BTreeMap<String, String>) -> Result<(), String> {
        let action = format!("write the Secret {}", self.name);
        let written = self.write_unless_changed(entries).await;
        written.map_err(|failure| failure.problem(&action).message)
    }

    async fn write_unless_changed(&self, entries: &BTreeMap<String, String>) -> Result<(), Failure> {
        let version = if let Some(found) = &self.found {
            found.metadata.resource_version.clone()
        } else {
            let created: SecretObject = self.secrets.create_if_absent(&self.name).await?;
            if !created.data.is_empty() {
                return Err(Failure::without_response("another Job has just created it"));
            }
            created.metadata.resource_version
        };
        let patch = json!({ "metadata": { "resourceVersion": version }, "stringData": entries });
        self.secrets.merge::<ServiceObject>(&self.name, &patch).await.map(drop)
    }
}
