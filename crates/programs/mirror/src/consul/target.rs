//! Consul as the target: the copies are services of nodes without an agent, one for each distinct metadata of nodes.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    hash::{BuildHasher as _, RandomState},
    rc::Rc,
    time::Duration,
};

use futures::{StreamExt as _, stream};
use quorate_consul_mapping::copies::ORIGIN_KEY;
use quorate_model::OriginName;
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    nodes::{PLAIN, Placements},
    readers::counter_node,
};
use crate::{
    ConsulOptions, Error, Side,
    claim::Claim,
    consul::{Api, Check, Failure, Node, NodeMeta, REQUESTS_MAX, Readers, Service},
    copy::{Desired, Key},
    table::{Change, Outcome},
    target::{Listing, Probe},
};

const REGISTER_PATH: &str = "/v1/catalog/register";
const DEREGISTER_PATH: &str = "/v1/catalog/deregister";

/// The pause between lists while the catalog of Consul changes: a minimum, or else a time for each copy and each node.
/// That limits the lists to about 2 MiB and 20 requests a second.
const LIST_PAUSE_MIN_MS: usize = 2_000;
const LISTED_COPIES_PER_MS: usize = 2;
const LIST_PAUSE_PER_NODE_MS: usize = 100;

/// The hash of a copy that has to be written again.
const DAMAGED: u64 = 0;

/// The id of a node without services, and the key of its metadata that gets a random value after writes. A restore that
/// undoes a write also reverts that value. Only an origin with rare lists has this node.
const MARK_NODE: u64 = 1;
const MARK_KEY: &str = "quorate-mark";

pub(crate) struct ConsulTarget {
    api: Api,
    pub(crate) claim: Option<Rc<Claim>>,
    origin: OriginName,
    /// The name of the plain node.
    node: String,
    /// Its id. A repair creates the node with the same id, so that the source still knows the mirror.
    node_id: RefCell<String>,
    placements: RefCell<Placements>,
    /// The index of the catalog at the last probe, or else 0.
    probed: Cell<u64>,
    /// Whether the pause between lists exceeds its minimum.
    lists_rarely: Cell<bool>,
    /// The value of [`MARK_KEY`] that Consul has acknowledged.
    mark: Cell<Option<u64>>,
    /// Whether that value is older than a write.
    needs_mark: Cell<bool>,
    /// The index before the last list, and the earliest time for the next one.
    listed: Cell<(u64, Instant)>,
    /// Whether a copy was written since that list started. A restore can undo the write, and its change of the index.
    has_written: Cell<bool>,
    /// Whether the log says that copies lack the metadata of their nodes.
    has_warned: Cell<bool>,
    /// Whether the running write has to end after its current requests.
    pub(crate) is_interrupted: Cell<bool>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NodeServices {
    node: Node,
    services: Option<BTreeMap<String, Service>>,
}

impl ConsulTarget {
    pub(crate) fn new(side: &Rc<Side>, options: &ConsulOptions, origin: &OriginName) -> Result<Self, Error> {
        let [head, tail] = [32, 16].map(|shift: u32| RandomState::new().hash_one(shift) >> shift);
        Ok(Self {
            api: Api::new(side, options)?,
            claim: None,
            origin: origin.clone(),
            node: format!("quorate-{origin}"),
            node_id: RefCell::new(format!("{head:08x}-0000-4000-8000-{tail:012x}")),
            placements: RefCell::default(),
            probed: Cell::new(0),
            lists_rarely: Cell::new(false),
            mark: Cell::new(None),
            needs_mark: Cell::new(true),
            listed: Cell::new((0, Instant::now())),
            has_written: Cell::new(false),
            has_warned: Cell::new(false),
            is_interrupted: Cell::new(false),
        })
    }

    /// Creates the node if it is missing. That also checks the token: without permission, Consul lists nothing.
    pub(crate) async fn prepare(&self) -> Result<Listing, Error> {
        let has_id = self.read_node(PLAIN).await?.map(|it| !it.node.id.is_empty());
        if self.api.cluster_id.get().is_some() {
            let problem = "this is the Consul API of Quorate; give the client port of that cluster, without consul://";
            return Err(self.api.side.failed(problem));
        }
        if has_id != Some(true) {
            let mut body = self.registration(None);
            // Version 0.3.0 created the node without an id.
            body["SkipNodeUpdate"] = json!(has_id.is_none());
            let registered = self.put(REGISTER_PATH, &body).await;
            registered.map_err(|failure| failure.error)?;
            if self.read_node(PLAIN).await?.is_none() {
                let problem = format!("the token may not read the node {}", self.node);
                return Err(self.api.side.denied(problem));
            }
        }
        self.probed.set(self.index().await?);
        self.list().await
    }

    /// Consul has no epoch. Its index goes back in a restore, but the next write hides that, so any change of the index
    /// leads to a list.
    pub(crate) async fn probe(&self) -> Result<Probe, Error> {
        let previous = self.probed.get();
        let index = self.index().await?;
        let may_differ = index != previous || self.has_written.get();
        let is_lost = index < previous || (may_differ && self.lists_rarely.get() && self.is_reverted().await?);
        self.probed.set(index);
        if is_lost {
            self.mark.set(None);
            self.needs_mark.set(true);
            // The next list shows whether the origin still has many copies.
            self.lists_rarely.set(false);
            return Ok(Probe::Lost);
        }
        if self.lists_rarely.get() && self.needs_mark.take() {
            Box::pin(self.write_mark()).await?;
        }
        let (listed, due) = self.listed.get();
        let needs_list = (index != listed || self.has_written.get()) && due <= Instant::now();
        Ok(if needs_list { Probe::Changed } else { Probe::Unchanged })
    }

    /// Whether the origin has lost its mark, or all other nodes.
    async fn is_reverted(&self) -> Result<bool, Error> {
        let nodes = self.read_nodes().await?;
        let name = self.node_name(MARK_NODE);
        let marked = nodes.iter().find(|node| node.name == name);
        let found = marked.and_then(|node| node.meta.get(MARK_KEY)?.parse::<u64>().ok());
        Ok(nodes.iter().all(|node| node.name == name) || self.mark.get().is_some_and(|mark| found != Some(mark)))
    }

    /// If the policy allows only the plain node, lists have to find a restore.
    async fn write_mark(&self) -> Result<(), Error> {
        let mark = RandomState::new().hash_one(0_u8);
        let pairs = BTreeMap::from([(MARK_KEY.to_owned(), mark.to_string())]);
        let body = self.registration(Some(&NodeMeta { pairs, id: MARK_NODE }));
        let result = self.put(REGISTER_PATH, &body).await;
        self.mark.set(result.is_ok().then_some(mark));
        if let Err(Failure { error, refusal: None }) = result {
            self.needs_mark.set(true);
            return Err(error);
        }
        Ok(())
    }

    /// The index of the last change of any node or service. No origin has this name, so the response is empty.
    async fn index(&self) -> Result<u64, Error> {
        let path = format!("/v1/catalog/services?node-meta={ORIGIN_KEY}:local");
        Ok(self.get::<IgnoredAny>(&path).await?.0)
    }

    pub(crate) async fn readers(&self) -> Result<Readers, Error> {
        let Some(claim) = &self.claim else {
            return Ok(Readers::default());
        };
        let mut known = claim.readers.lock().await;
        Box::pin(Readers::read(&self.api, &self.origin, &mut known)).await
    }

    async fn read_nodes(&self) -> Result<Vec<Node>, Error> {
        let path = format!("/v1/catalog/nodes?node-meta={ORIGIN_KEY}:{}", self.origin);
        Ok(self.get::<Vec<Node>>(&path).await?.1)
    }

    /// The ids of the nodes of the origin.
    async fn nodes(&self) -> Result<Vec<u64>, Error> {
        let nodes = self.read_nodes().await?;
        let ids = nodes.iter().filter_map(|node| {
            let digits = node.name.strip_prefix(&self.node)?.trim_start_matches('-');
            let id = u64::from_str_radix(digits, 16).unwrap_or(PLAIN);
            (self.node_name(id) == node.name).then_some(id)
        });
        Ok(ids.collect())
    }

    fn node_name(&self, id: u64) -> String {
        match id {
            PLAIN => self.node.clone(),
            _ => format!("{}-{id:016x}", self.node),
        }
    }

    /// A missing node has no copies. The next put creates it again.
    pub(crate) async fn list(&self) -> Result<Listing, Error> {
        self.has_written.set(false);
        if let Some(claim) = &self.claim {
            // Finds a new reader even without a write. The next acknowledgement of a write reports a failure.
            let mut known = claim.readers.lock().await;
            let _failure = Box::pin(known.refresh(&self.api, &self.origin)).await;
        }
        let index = self.probed.get();
        let nodes = self.nodes().await?;
        let mut listing = Listing::default();
        let ids = nodes
            .iter()
            .copied()
            .filter(|id| ![PLAIN, MARK_NODE].contains(id))
            .chain([PLAIN]);
        let mut reads = stream::iter(ids).map(|id| self.list_node(id)).buffered(REQUESTS_MAX);
        while let Some(copies) = reads.next().await {
            for (key, hash) in copies? {
                // An interrupted move leaves a copy on two nodes.
                listing.copies.entry(key).and_modify(|it| *it = DAMAGED).or_insert(hash);
            }
        }
        let pause_ms = listing.copies.len() / LISTED_COPIES_PER_MS + nodes.len() * LIST_PAUSE_PER_NODE_MS;
        let pause = Duration::from_millis(pause_ms.max(LIST_PAUSE_MIN_MS) as u64);
        self.lists_rarely.set(pause_ms > LIST_PAUSE_MIN_MS);
        self.listed.set((index, Instant::now() + pause));
        Ok(listing)
    }

    /// A copy without its check, as 0.3.0 wrote it, counts as damaged.
    async fn list_node(&self, id: u64) -> Result<Vec<(Key, u64)>, Error> {
        let Some(NodeServices { node, services }) = self.read_node(id).await? else {
            return Ok(Vec::new());
        };
        // The services are freed before the checks are read.
        let copies = services.unwrap_or_default().into_values().filter_map(|service| {
            let (check, status) = service.check_state();
            Some((service.key()?, service.hash(), check, status.to_owned()))
        });
        let copies: Vec<_> = copies.collect();
        let path = format!("/v1/health/node/{}", self.node_name(id));
        let (_, checks) = self.get::<Vec<Check>>(&path).await?;
        let checks: BTreeMap<_, _> = checks.into_iter().map(|it| (it.id, it.status)).collect();
        let meta_id = node.copied_meta().map_or(PLAIN, |it| it.id);
        let mut placements = self.placements.borrow_mut();
        if copies.is_empty() && id != PLAIN {
            placements.vacated.insert(id);
        }
        let mut hashes = Vec::new();
        for (key, hash, check, status) in copies {
            placements.add(&key, id);
            let hash = hash ^ placements.displaced.get(&key).copied().unwrap_or(meta_id);
            hashes.push((
                key,
                if checks.get(&check) == Some(&status) {
                    hash
                } else {
                    DAMAGED
                },
            ));
        }
        Ok(hashes)
    }

    async fn read_node(&self, id: u64) -> Result<Option<NodeServices>, Error> {
        let name = self.node_name(id);
        let (_, found) = self
            .get::<Option<NodeServices>>(&format!("/v1/catalog/node/{name}"))
            .await?;
        if let Some(NodeServices { node, .. }) = &found
            && node.meta.get(ORIGIN_KEY).map(String::as_str) != Some(self.origin.as_str())
        {
            let problem = format!("the node {name} belongs to no mirror; give the mirror another name");
            return Err(self.api.side.failed(problem));
        }
        if let Some(plain) = found.as_ref().filter(|it| id == PLAIN && !it.node.id.is_empty()) {
            self.node_id.borrow_mut().clone_from(&plain.node.id);
        }
        Ok(found)
    }

    /// The node needs an address, but each service has its own. The plain node keeps the random id of the registration
    /// that creates it, which identifies the target.
    fn registration(&self, meta: Option<&NodeMeta>) -> Value {
        let mut pairs = meta.map_or_default(|it| it.pairs.clone());
        pairs.insert(ORIGIN_KEY.to_owned(), self.origin.to_string());
        let mut body = json!({
            "Node": self.node_name(meta.map_or(PLAIN, |it| it.id)),
            "Address": format!("{}.mirror.invalid", self.node.trim_end_matches('-')),
            "NodeMeta": pairs,
        });
        if meta.is_none() {
            body["ID"] = json!(self.node_id.borrow().as_str());
            body["SkipNodeUpdate"] = json!(true);
        }
        body
    }

    /// The first removal starts when all puts are complete.
    pub(crate) async fn write(&self, changes: &[Change], outcomes: &mut Vec<Outcome>) -> Result<(), Error> {
        for run in changes.chunk_by(|one, next| one.desired.is_some() == next.desired.is_some()) {
            let run = run.iter().take_while(|_| !self.is_interrupted.get());
            let mut writes = stream::iter(run).map(|it| self.write_one(it)).buffered(REQUESTS_MAX);
            while let Some(outcome) = writes.next().await {
                self.needs_mark.set(true);
                outcomes.push(outcome?);
            }
        }
        self.has_written.set(true);
        let empty = self.placements.borrow_mut().take_empty();
        for id in empty {
            // An empty node harms no client, and the next list finds it again.
            let _failure = self.deregister_node(id).await;
        }
        Ok(())
    }

    /// A copy that moves to another node is registered there first.
    async fn write_one(&self, change: &Change) -> Result<Outcome, Error> {
        let key = &change.key;
        let mut kept = None;
        if let Some(desired) = &change.desired {
            match self.register(key, desired).await {
                Ok(id) => kept = Some(id),
                Err(Failure { error, refusal }) => return refusal.map(Outcome::Refused).ok_or(error),
            }
        } else {
            self.placements.borrow_mut().displaced.remove(key);
        }
        let nodes = self.placements.borrow().nodes_of(key);
        for id in nodes.into_iter().filter(|id| change.may_exist() && Some(*id) != kept) {
            let body = json!({ "Node": self.node_name(id), "ServiceID": Service::id_of(key) });
            match self.put(DEREGISTER_PATH, &body).await {
                // With access control, the removal of a missing service is an error.
                Err(Failure { error, .. }) if !error.message.contains("Unknown service") => return Err(error),
                Ok(()) | Err(_) => self.placements.borrow_mut().remove(key, id),
            }
        }
        Ok(Outcome::Done)
    }

    /// Returns the id of the node. A policy may allow only the plain node: the copy then lacks the metadata.
    async fn register(&self, key: &Key, desired: &Desired) -> Result<u64, Failure> {
        let service = Service::of_copy(&self.origin, key, &desired.spec);
        let body = |meta: Option<&NodeMeta>| {
            let mut body = self.registration(meta);
            body["Check"] = service.check();
            body["Service"] = json!(service);
            body
        };
        self.placements.borrow_mut().displaced.remove(key);
        if let Some(meta) = desired.node.as_deref() {
            match self.put(REGISTER_PATH, &body(Some(meta))).await {
                Err(failure) if failure.refusal.is_some() => {}
                result => {
                    // A request without a response may have taken effect.
                    self.placements.borrow_mut().add(key, meta.id);
                    return result.map(|()| meta.id);
                }
            }
        }
        self.put(REGISTER_PATH, &body(None)).await?;
        if let Some(claim) = &self.claim
            && desired.node.is_some()
            && !self.has_warned.replace(true)
        {
            (claim.options.log)(&format!(
                "mirror {}: copies lack the metadata of their nodes, because Consul refuses those nodes; give its \
                 token `write` for the node_prefix {}, and restart",
                self.origin, self.node
            ));
        }
        let displaced = desired.node.as_ref().map(|meta| (key.clone(), meta.id));
        self.placements.borrow_mut().displaced.extend(displaced);
        Ok(PLAIN)
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<(u64, T), Error> {
        self.api.get(path, None).await.map_err(|failure| failure.error)
    }

    async fn put(&self, path: &str, body: &Value) -> Result<(), Failure> {
        if let Some(claim) = &self.claim {
            claim.keep().await?;
        }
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

    /// Removes the plain node even if it is not listed, so that a token without permission causes an error.
    pub(crate) async fn remove_nodes(&self) -> Result<(), Error> {
        for id in self.nodes().await?.into_iter().filter(|id| *id != PLAIN) {
            self.deregister_node(id).await?;
        }
        // A policy that denies this has also denied the creation of the node.
        let _failure = self
            .put(DEREGISTER_PATH, &json!({ "Node": counter_node(&self.origin) }))
            .await;
        self.deregister_node(PLAIN).await
    }

    /// Also removes all its services.
    async fn deregister_node(&self, id: u64) -> Result<(), Error> {
        let removed = self.put(DEREGISTER_PATH, &json!({ "Node": self.node_name(id) })).await;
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
