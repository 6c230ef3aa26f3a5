//! `quorate-kubernetes record`: the Jobs of the Helm chart store facts about a cluster in a config map.
//!
//! No manifest contains that object, so that no tool resets or prunes it. Kubernetes deletes it with its owner.

use clap::Parser;
use serde_json::{Map, Value, json};

use crate::{
    api::{Collection, Failure, Kind},
    args::KubernetesArgs,
    objects::ServiceObject,
};

/// Sets keys of a config map, and creates it if necessary. For the Jobs of the Helm chart.
#[derive(Debug, Parser)]
#[command(bin_name = "quorate-kubernetes record")]
pub(crate) struct Record {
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
    #[command(flatten)]
    kubernetes: KubernetesArgs,
}

impl Record {
    pub(crate) async fn run(&self) -> Result<(), String> {
        let api = self.kubernetes.api()?;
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
        // The chart of version 0.3.0 rendered the object, with the labels and annotations by which tools prune it.
        let metadata = json!({
            "labels": null,
            "annotations": null,
            "ownerReferences": [{ "apiVersion": "v1", "kind": "ConfigMap", "name": self.owner, "uid": uid }],
        });
        let patch = json!({ "metadata": metadata, "data": data });
        maps.create_if_absent(&self.name).await?;
        maps.merge::<ServiceObject>(&self.name, &patch).await.map(drop)
    }
}

fn parse_entry(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("write KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
