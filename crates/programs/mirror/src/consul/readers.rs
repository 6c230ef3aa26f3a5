//! Acknowledgements through Consul. A *reader* is a mirror that includes the copies of another origin.
//!
//! Each reader has a node without services, whose metadata has the index of the services that its target has applied.
//! Writing it does not change that index. The node outlasts the reader, as its copies do.

use std::{cell::Cell, rc::Rc};

use quorate_model::{NamespaceName, OriginName, SessionId};
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::{Api, Node};
use crate::{Error, Registry, Side, identity::Identity};

const READS_KEY: &str = "quorate-reads";
const INDEX_KEY: &str = "quorate-index";

/// The node of this mirror as a reader.
pub(crate) struct ReaderNode {
    api: Api,
    included: OriginName,
    namespace: NamespaceName,
    identity: Rc<Cell<Identity>>,
}

/// The readers of an origin.
#[derive(Debug, Default)]
pub(crate) struct Readers {
    /// The name of each node, and its acknowledged index.
    pub(crate) nodes: Vec<(String, u64)>,
    /// The index of the services, read after the nodes. 0 without nodes.
    pub(crate) index: u64,
}

// === impl ReaderNode ===

impl ReaderNode {
    /// Absent if the mirror includes no origin.
    pub(crate) fn new(
        source: &Rc<Side>,
        namespace: &NamespaceName,
        identity: &Rc<Cell<Identity>>,
    ) -> Result<Option<Self>, Error> {
        let Registry::Consul(options) = &source.registry else {
            return Ok(None);
        };
        let Some(included) = options.included_origin.clone() else {
            return Ok(None);
        };
        Ok(Some(Self {
            api: Api::new(source, options)?,
            included,
            namespace: namespace.clone(),
            identity: Rc::clone(identity),
        }))
    }

    fn name(&self, id: SessionId) -> String {
        let hash = xxh3_64(format!("{} {}", id.get(), self.namespace).as_bytes());
        format!("quorate-{}-reader-{:012x}", self.included, hash >> 16)
    }

    /// The index 0 only creates the node. Any other also removes that from before a restore of the target.
    pub(crate) async fn acknowledge(&self, index: u64) -> Result<(), Error> {
        let Identity { current, former } = self.identity.get();
        let Some(id) = current else { return Ok(()) };
        let meta = json!({ READS_KEY: self.included.as_str(), INDEX_KEY: index.to_string() });
        let body = json!({ "Node": self.name(id), "Address": "reader.mirror.invalid", "NodeMeta": meta });
        self.put("/v1/catalog/register", &body).await?;
        match former.filter(|_| index > 0) {
            Some(former) => self.remove(former).await,
            None => Ok(()),
        }
    }

    pub(crate) async fn remove(&self, id: SessionId) -> Result<(), Error> {
        self.put("/v1/catalog/deregister", &json!({ "Node": self.name(id) }))
            .await
    }

    async fn put(&self, path: &str, body: &Value) -> Result<(), Error> {
        let result = Box::pin(self.api.put(path, body)).await;
        result.map_err(|failure| match failure.refusal {
            Some(problem) => self.api.side.denied(format_args!(
                "{problem}; --include-origin needs `write` for the node_prefix quorate-{}-reader-",
                self.included
            )),
            None => failure.error,
        })
    }
}

// === impl Readers ===

impl Readers {
    pub(super) async fn read(api: &Api, origin: &OriginName) -> Result<Self, Error> {
        let path = format!("/v1/catalog/nodes?node-meta={READS_KEY}:{origin}");
        let (_, nodes) = api.get::<Vec<Node>>(&path, None).await.map_err(|it| it.error)?;
        // Any agent can set the metadata of its own node, but policies restrict the names.
        let prefix = format!("quorate-{origin}-reader-");
        let mut readers = Self::default();
        for node in nodes.into_iter().filter(|node| node.name.starts_with(&prefix)) {
            let index = node.meta.get(INDEX_KEY).and_then(|it| it.parse::<u64>().ok());
            readers.nodes.push((node.name, index.unwrap_or(0)));
        }
        if !readers.nodes.is_empty() {
            let services = api.get::<IgnoredAny>("/v1/catalog/services", None).await;
            readers.index = services.map_err(|it| it.error)?.0;
        }
        Ok(readers)
    }

    /// A reader that has not reached an index. Indexes above the current one are from before a restore.
    pub(crate) fn laggard(&self, required: u64) -> Option<&str> {
        let reached = required.min(self.index)..=self.index;
        let found = self.nodes.iter().find(|(_, index)| !reached.contains(index));
        found.map(|(name, _)| name.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_lags_below_the_required_index_and_above_the_current_one() {
        for (required, acknowledged, lags) in [(7, 6, true), (7, 7, false), (7, 10, true), (12, 9, false)] {
            let nodes = vec![("a".to_owned(), 9), ("b".to_owned(), acknowledged)];
            let readers = Readers { nodes, index: 9 };
            assert_eq!(
                readers.laggard(required),
                lags.then_some("b"),
                "{acknowledged} of {required}"
            );
        }
    }
}
