//! `quorate-kubernetes record`: the Jobs of the Helm chart store facts about a cluster in a config map.
//!
//! Kubernetes deletes it with its owner.

use clap::Args;
use serde_json::{Map, Value, json};

use crate::{
    api::{Api, Collection, Failure, Kind},
    objects::ServiceObject,
};

/// Sets keys of a config map, and creates it if necessary.
#[derive(Debug, Args)]
pub(super) struct Record {
    /// The namespace of both config maps.
    #[arg(long)]
    namespace: String,
    /// The config map to write.
    #[arg(long)]
    name: String,
    /// The config map together with which Kubernetes deletes it.
    #[arg(long)]
    owner: String,
    /// A volume claim to create first.
    #[arg(long, value_name = "JSON", value_parser = str::parse::<Value>)]
    claim: Option<Value>,
    /// The keys to set. Other keys stay.
    #[arg(value_name = "KEY=VALUE", required = true, value_parser = parse_entry)]
    entries: Vec<(String, String)>,
}

impl Record {
    pub(super) async fn run(&self, api: &Api) -> Result<(), String> {
        if let Some(claim) = &self.claim {
            let applied = api.apply_claim(&self.namespace, claim).await;
            applied.map_err(|problem| problem.message)?;
        }
        let maps = api.collection(Kind::ConfigMap, &self.namespace);
        let action = format!("write the ConfigMap {}", self.name);
        let written = self.write(&maps).await;
        written.map_err(|failure| failure.problem(&action).message)
    }

    async fn write(&self, maps: &Collection) -> Result<(), Failure> {
        let uid = maps.uid(&self.owner).await?;
        let entries = self.entries.iter().map(|(key, value)| (key.clone(), json!(value)));
        let data: Map<String, Value> = entries.collect();
        let metadata = json!({
            "ownerReferences": [{ "apiVersion": "v1", "kind": "ConfigMap", "name": self.owner, "uid": uid }],
        });
        let patch = json!({ "metadata": metadata, "data": data });
        maps.create_if_absent::<ServiceObject>(&self.name).await?;
        maps.merge::<ServiceObject>(&self.name, &patch).await.map(drop)
    }
}

fn parse_entry(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("write KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
