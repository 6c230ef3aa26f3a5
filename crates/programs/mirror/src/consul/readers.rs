//! Acknowledgements through Consul. A *reader* is a mirror that includes the copies of another origin.
//!
//! Each reader has a node without services, whose metadata has the index of the services that its target has applied.
//! Writing it does not change that index. The node outlasts the reader, as its copies do.
//!
//! A restore of Consul can revert or remove the node of a stopped reader, so the mirror of the origin repairs it. To tell
//! a restore from a deregistration, it increments a counter on a further node after it has found a new reader.

use std::{cell::Cell, collections::BTreeMap, rc::Rc};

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

/// The result of the last read of the nodes.
#[derive(Debug, Default)]
pub(crate) struct KnownReaders {
    indexes: BTreeMap<String, u64>,
    counter: u64,
}

/// The name of the node with the counter, among the numbered nodes of the origin.
pub(super) fn counter_node(origin: &OriginName) -> String {
    format!("quorate-{origin}-0000000000000002")
}

fn registration(name: &str, origin: &OriginName, index: u64) -> Value {
    let meta = json!({ READS_KEY: origin.as_str(), INDEX_KEY: index.to_string() });
    json!({ "Node": name, "Address": "reader.mirror.invalid", "NodeMeta": meta })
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
        let body = registration(&self.name(id), &self.included, index);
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

// === impl KnownReaders ===

impl KnownReaders {
    /// Reads the nodes, and resets those that a restore has changed. A running reader acknowledges again.
    pub(super) async fn refresh(&mut self, api: &Api, origin: &OriginName) -> Result<(), Error> {
        let path = format!("/v1/catalog/nodes?node-meta={READS_KEY}:{origin}");
        let (_, nodes) = api.get::<Vec<Node>>(&path, None).await.map_err(|it| it.error)?;
        // Any agent can set the metadata of its own node, but policies restrict the names.
        let prefix = format!("quorate-{origin}-reader-");
        let counter_name = counter_node(origin);
        let mut found = Self::default();
        for node in nodes {
            let index = node
                .meta
                .get(INDEX_KEY)
                .and_then(|it| it.parse::<u64>().ok())
                .unwrap_or(0);
            if node.name == counter_name {
                found.counter = index;
            } else if node.name.starts_with(&prefix) {
                found.indexes.insert(node.name, index);
            }
        }
        let mut writes: Vec<_> = self.reverted(&found).into_iter().map(|name| (name, 0)).collect();
        found.indexes.extend(writes.iter().cloned());
        if found.counter < self.counter || found.indexes.keys().any(|name| !self.indexes.contains_key(name)) {
            found.counter = found.counter.max(self.counter).saturating_add(1);
            writes.push((counter_name, found.counter));
        }
        for (name, index) in writes {
            let body = registration(&name, origin, index);
            let result = Box::pin(api.put("/v1/catalog/register", &body)).await;
            result.map_err(|failure| match failure.refusal {
                Some(problem) => api.side.denied(format_args!(
                    "{problem}; another mirror includes this origin, so the policy needs `write` for the node_prefix \
                     quorate-{origin}"
                )),
                None => failure.error,
            })?;
        }
        *self = found;
        Ok(())
    }

    /// The readers whose nodes a restore has changed. They may have copies that the restored catalog lacks.
    fn reverted(&self, found: &Self) -> Vec<String> {
        let reverted = self.indexes.iter().filter(|(name, known)| {
            let index = found.indexes.get(*name);
            index.map_or(found.counter < self.counter, |index| (1..**known).contains(index))
        });
        reverted.map(|(name, _)| name.clone()).collect()
    }
}

// === impl Readers ===

impl Readers {
    pub(super) async fn read(api: &Api, origin: &OriginName, known: &mut KnownReaders) -> Result<Self, Error> {
        known.refresh(api, origin).await?;
        let nodes = known.indexes.clone().into_iter().collect();
        let mut readers = Self { nodes, index: 0 };
        if !readers.nodes.is_empty() {
            let services = api.get::<IgnoredAny>("/v1/catalog/services", None).await;
            readers.index = services.map_err(|it| it.error)?.0;
        }
        Ok(readers)
    }

    /// The readers that have not reached an index. Indexes above the current one are from before a restore.
    pub(crate) fn laggards(&self, required: u64) -> impl Iterator<Item = &(String, u64)> {
        let reached = required.min(self.index)..=self.index;
        self.nodes.iter().filter(move |(_, index)| !reached.contains(index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_reset_after_a_restore_but_not_after_its_deregistration() {
        let nodes = |index: Option<u64>, counter| KnownReaders {
            indexes: index.map(|index| ("a".to_owned(), index)).into_iter().collect(),
            counter,
        };
        for (index, counter, resets) in [
            (None, 1, 1),
            (Some(8), 2, 1),
            (None, 2, 0),
            (None, 3, 0),
            (Some(9), 2, 0),
            (Some(0), 2, 0),
        ] {
            let reverted = nodes(Some(9), 2).reverted(&nodes(index, counter));
            assert_eq!(reverted.len(), resets, "{index:?} with the counter {counter}");
        }
    }

    #[test]
    fn reader_lags_below_the_required_index_and_above_the_current_one() {
        for (required, acknowledged, lags) in [(7, 6, true), (7, 7, false), (7, 10, true), (12, 9, false)] {
            let nodes = vec![("a".to_owned(), 9), ("b".to_owned(), acknowledged)];
            let readers = Readers { nodes, index: 9 };
            assert_eq!(
                readers.laggards(required).next().map(|(name, _)| name.as_str()),
                lags.then_some("b"),
                "{acknowledged} of {required}"
            );
        }
    }
}
