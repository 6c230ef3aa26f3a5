//! Watches a service in Consul with blocking queries, which each server answers from its own state.
//!
//! A response has only the latest state. A watcher that is too slow skips changes, whose delay is then not measured.

use std::convert::Infallible;

use quorate_bench::{
    Error,
    adapter::{ChangeMarker, ReceiveWindow, ServerWork, WatchTarget, Watcher, Writer, run_name},
};
use quorate_model::MemberAddress;
use serde::Deserialize;
use serde_json::json;

use super::ConsulServer;
use crate::Peer;

/// A watched service with one instance.
pub(crate) struct ConsulWatchTarget {
    /// The server that receives the changes.
    written: MemberAddress,
    at: Vec<MemberAddress>,
    /// Name of the service and of its node.
    name: String,
}

/// Changes the instance.
pub(crate) struct ConsulWriter {
    server: ConsulServer,
    name: String,
}

/// An entry of a response.
#[derive(Deserialize)]
struct Entry {
    #[serde(rename = "Service")]
    instance: Instance,
}

#[derive(Deserialize)]
struct Instance {
    /// The only tag is the marker.
    #[serde(rename = "Tags")]
    tags: (String,),
}

// === impl ConsulWatchTarget ===

impl ConsulWatchTarget {
    /// Watches a service of the cluster at `endpoints`, at the servers at `at`.
    pub(crate) fn new(endpoints: &[MemberAddress], at: &[MemberAddress], instances: usize) -> Result<Self, Error> {
        if instances != 1 {
            return Err(Peer::Consul.unsupported());
        }
        Ok(Self {
            written: endpoints[0].clone(),
            at: at.to_vec(),
            name: run_name(),
        })
    }

    /// Repeats the query until it fails.
    async fn receive(&self, server: &ConsulServer, watcher: &mut Watcher) -> Result<Infallible, String> {
        let (mut index, mut newest) = ("0".to_owned(), None);
        loop {
            let path = format!("/v1/health/service/{}?stale&index={index}", self.name);
            let response = server.get::<Vec<Entry>>(&path).await?;
            let header = response.headers().get("x-consul-index");
            let header = header.and_then(|index| index.to_str().ok());
            header.ok_or("a response has no index")?.clone_into(&mut index);
            // A follower may not have the instance yet.
            let entry = response.body().first();
            let Some(marker) = entry.and_then(|entry| ChangeMarker::parse(&entry.instance.tags.0)) else {
                continue;
            };
            match newest.replace(marker) {
                None => watcher.record_state(marker),
                Some(previous) if previous != marker => watcher.record_change(marker),
                Some(_) => {}
            }
        }
    }
}

impl WatchTarget for ConsulWatchTarget {
    type Connection = ConsulServer;
    type Writer = ConsulWriter;

    async fn version(&self) -> Result<String, Error> {
        ConsulServer::new(&self.written).version().await
    }

    async fn prepare(&self) -> Result<(), Error> {
        let written = self.writer()?.change(ChangeMarker::default()).await;
        written.map_err(Error::Target)
    }

    async fn clean_up(&self) {
        ConsulServer::new(&self.written).remove_node(&self.name).await;
    }

    fn writer(&self) -> Result<ConsulWriter, Error> {
        Ok(ConsulWriter {
            server: ConsulServer::new(&self.written),
            name: self.name.clone(),
        })
    }

    async fn connect(&self, server: usize, _window: ReceiveWindow) -> Result<ConsulServer, Error> {
        Ok(ConsulServer::new(&self.at[server]))
    }

    async fn watch(&self, server: ConsulServer, watcher: &mut Watcher) -> Error {
        let Err(problem) = self.receive(&server, watcher).await;
        Error::Target(problem)
    }

    async fn watch_without_reading(&self, _server: ConsulServer) -> Result<Box<dyn Send>, Error> {
        Err(Peer::Consul.unsupported())
    }

    async fn change_unrelated(&self, _caller: usize, _number: u64) -> Result<(), String> {
        Err(Peer::Consul.unsupported().to_string())
    }

    async fn work(&self) -> Result<Option<ServerWork>, Error> {
        Ok(None)
    }
}

// === impl ConsulWriter ===

impl Writer for ConsulWriter {
    async fn change(&mut self, marker: ChangeMarker) -> Result<(), String> {
        let instance = json!({ "Service": self.name, "Address": "10.0.0.1", "Port": 80, "Tags": [marker.text()] });
        self.server.register(&self.name, instance).await
    }
}
