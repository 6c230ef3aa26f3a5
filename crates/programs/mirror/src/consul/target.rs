//! Consul as the target: all copies are services of one node without an agent.

use std::{collections::BTreeMap, rc::Rc};

use futures::{StreamExt as _, stream};
use quorate_consul_mapping::copies::ORIGIN_KEY;
use quorate_model::OriginName;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    ConsulOptions, Error, Side,
    consul::{Api, Failure, Node, REQUESTS_MAX, Service},
    table::{Change, Outcome},
    target::Listing,
};

const REGISTER_PATH: &str = "/v1/catalog/register";
const DEREGISTER_PATH: &str = "/v1/catalog/deregister";

pub(crate) struct ConsulTarget {
    api: Api,
    origin: OriginName,
    node: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NodeServices {
    node: Node,
    services: Option<BTreeMap<String, Service>>,
}

impl ConsulTarget {
    pub(crate) fn new(side: &Rc<Side>, options: &ConsulOptions, origin: &OriginName) -> Result<Self, Error> {
        Ok(Self {
            api: Api::new(side, options)?,
            origin: origin.clone(),
            node: format!("quorate-{origin}"),
        })
    }

    /// Creates the node if it is missing. That also checks the token: without permission, Consul lists nothing.
    pub(crate) async fn prepare(&self) -> Result<Listing, Error> {
        let listing = self.read_node().await?;
        if self.api.cluster_id.get().is_some() {
            let problem = "this is the Consul API of Quorate; give the client port of that cluster, without consul://";
            return Err(self.api.side.failed(problem));
        }
        if let Some(listing) = listing {
            return Ok(listing);
        }
        let registered = self.put(REGISTER_PATH, &self.registration()).await;
        registered.map_err(|failure| failure.error)?;
        let hidden = || {
            self.api
                .side
                .denied(format_args!("the token may not read the node {}", self.node))
        };
        self.read_node().await?.ok_or_else(hidden)
    }

    /// A missing node has no copies. The next put creates it again.
    pub(crate) async fn list(&self) -> Result<Listing, Error> {
        Ok(self.read_node().await?.unwrap_or_default())
    }

    async fn read_node(&self) -> Result<Option<Listing>, Error> {
        let path = format!("/v1/catalog/node/{}", self.node);
        let response = self.api.get::<Option<NodeServices>>(&path, None).await;
        let (_, Some(NodeServices { node, services })) = response.map_err(|failure| failure.error)? else {
            return Ok(None);
        };
        if node.meta.get(ORIGIN_KEY).map(String::as_str) != Some(self.origin.as_str()) {
            let problem = format!(
                "the node {} belongs to no mirror; give the mirror another name",
                self.node
            );
            return Err(self.api.side.failed(problem));
        }
        let services = services.unwrap_or_default().into_values();
        let copies = services.filter_map(|it| Some((it.key()?, it.hash()))).collect();
        Ok(Some(Listing { copies, header: None }))
    }

    /// The node needs an address, but each service has its own.
    fn registration(&self) -> Value {
        json!({
            "Node": self.node,
            "Address": format!("{}.mirror.invalid", self.node.trim_end_matches('-')),
            "NodeMeta": { ORIGIN_KEY: self.origin.as_str() },
        })
    }

    /// The first removal starts when all puts are complete.
    pub(crate) async fn write(&self, changes: &[Change], outcomes: &mut Vec<Outcome>) -> Result<(), Error> {
        for run in changes.chunk_by(|one, next| one.desired.is_some() == next.desired.is_some()) {
            let mut writes = stream::iter(run).map(|it| self.write_one(it)).buffered(REQUESTS_MAX);
            while let Some(outcome) = writes.next().await {
                outcomes.push(outcome?);
            }
        }
        Ok(())
    }

    async fn write_one(&self, change: &Change) -> Result<Outcome, Error> {
        let Some(desired) = &change.desired else {
            let body = json!({ "Node": self.node, "ServiceID": Service::id_of(&change.key) });
            return match self.put(DEREGISTER_PATH, &body).await {
                // With access control, the removal of a missing service is an error.
                Err(Failure { error, .. }) if !error.message.contains("Unknown service") => Err(error),
                Ok(()) | Err(_) => Ok(Outcome::Done),
            };
        };
        let mut body = self.registration();
        let service = Service::of_copy(&self.origin, &change.key, &desired.spec);
        body["Check"] = service.check();
        body["Service"] = json!(service);
        match self.put(REGISTER_PATH, &body).await {
            Ok(()) => Ok(Outcome::Done),
            Err(Failure { error, refusal }) => refusal.map(Outcome::Refused).ok_or(error),
        }
    }

    async fn put(&self, path: &str, body: &Value) -> Result<(), Failure> {
        self.api.put(path, body).await.map_err(|it| self.name_policy(it))
    }

    /// Adds the necessary policy to the failure of a denied write.
    fn name_policy(&self, failure: Failure) -> Failure {
        let Some(problem) = failure.refusal.as_ref().filter(|it| it.contains("Permission denied")) else {
            return failure;
        };
        let node = &self.node;
        let problem = format!("{problem}; the policy needs `write` for the services and for the node {node}");
        Failure {
            error: self.api.side.denied(&problem),
            refusal: Some(problem),
        }
    }

    /// Also removes all its services.
    pub(crate) async fn remove_node(&self) -> Result<(), Error> {
        let removed = self.put(DEREGISTER_PATH, &json!({ "Node": self.node })).await;
        removed.map_err(|failure| failure.error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_denied_write_names_the_policy() {
        let (side, options) = Side::for_tests();
        let side = Rc::new(side);
        let target = ConsulTarget::new(&side, &options, &"new".parse().unwrap()).unwrap();
        for (problem, is_denied) in [("403 Forbidden: Permission denied", true), ("400 Bad Request", false)] {
            let (error, refusal) = (side.failed(problem), Some(problem.to_owned()));
            let failure = target.name_policy(Failure { error, refusal });
            for text in [failure.error.message, failure.refusal.unwrap()] {
                assert_eq!(text.contains("for the node quorate-new"), is_denied, "{text}");
            }
        }
    }
}
