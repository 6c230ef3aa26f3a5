//! The metadata of the nodes of copies. In Consul, copies whose nodes have the same metadata share a node.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use quorate_consul_mapping::copies::ORIGIN_KEY;
use xxhash_rust::xxh3::xxh3_64;

use super::entities::{META_PAIRS_MAX, fits_meta};
use crate::copy::Key;

/// The id of the node without metadata.
pub(super) const PLAIN: u64 = 0;

/// The metadata of a node, as far as a client can register it in Consul.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NodeMeta {
    pub(super) pairs: BTreeMap<String, String>,
    /// A hash of the pairs. It is part of the name of the node, so it must be the same in all releases.
    pub(crate) id: u64,
}

/// The copies that may be on a node with metadata. Consul removes a service only by its node.
#[derive(Debug, Default)]
pub(super) struct Placements {
    copies: BTreeSet<(Key, u64)>,
    /// The nodes that may have become empty.
    pub(super) vacated: BTreeSet<u64>,
    /// The copies that are on the plain node because Consul has refused their own, each with the id of that node.
    pub(super) displaced: BTreeMap<Key, u64>,
}

// === impl NodeMeta ===

impl NodeMeta {
    /// Absent if no pair remains.
    pub(crate) fn new<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Option<Self> {
        let pairs = pairs.filter(|(key, value)| *key != ORIGIN_KEY && fits_meta(key, value));
        let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let pairs: BTreeMap<_, _> = pairs.take(META_PAIRS_MAX - 1).collect();
        let id = xxh3_64(&serde_json::to_vec(&pairs).expect("the keys are text"));
        (!pairs.is_empty()).then_some(Self { pairs, id })
    }
}

// === impl Placements ===

impl Placements {
    pub(super) fn add(&mut self, key: &Key, node: u64) {
        if node != PLAIN {
            self.copies.insert((key.clone(), node));
        }
    }

    pub(super) fn remove(&mut self, key: &Key, node: u64) {
        if self.copies.remove(&(key.clone(), node)) {
            self.vacated.insert(node);
        }
    }

    /// All nodes that may have this copy.
    pub(super) fn nodes_of(&self, key: &Key) -> Vec<u64> {
        let placed = self.copies.range((key.clone(), 0)..=(key.clone(), u64::MAX));
        placed.map(|(_, node)| *node).chain([PLAIN]).collect()
    }

    /// The nodes with metadata that have lost their last copy.
    pub(super) fn take_empty(&mut self) -> BTreeSet<u64> {
        let mut empty = mem::take(&mut self.vacated);
        for (_, node) in &self.copies {
            if empty.is_empty() {
                break;
            }
            empty.remove(node);
        }
        empty
    }
}
