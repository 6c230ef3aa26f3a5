//! The encoded elements of a list, so that a change replaces only those that it affects.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{InstanceKey, ServiceKey};

use crate::{json, mapping::weights::WeightUnit, refusal::Refusal};

/// The approximate memory of a row beside its texts, with the headers of its allocations.
const ROW_OVERHEAD_LEN: usize = size_of::<Row>() + 96;

/// The same for a tag in a set.
const TAG_OVERHEAD_LEN: usize = 64;

/// A part of the catalog whose rows are rendered together. Rows with the same [`Order`] are sorted by it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    /// A node without its services.
    Node(String),
    Instance(InstanceKey),
    /// All instances of a service.
    Service(ServiceKey),
    /// The service of the members.
    Members,
}

/// The position of a row in its list.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Order {
    /// False on the node `near`, which comes first.
    pub(super) is_far: bool,
    pub(super) node: Box<str>,
    /// The id of the check, in lists of checks.
    pub(super) check: Box<str>,
    /// The id of the service; its name in the list of names.
    pub(super) service: Box<str>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) order: Order,
    pub(super) part: Part,
    pub(super) content: Content,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// An element of an array, from [`json::element`].
    Element(Box<[u8]>),
    /// The tags of a service. Several parts can have the same name, so they are encoded after their union.
    Tags(BTreeSet<String>),
}

/// Sorted rows. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Rows {
    sorted: Arc<[Arc<Row>]>,
    memory: usize,
    /// Another unit changes all rows.
    pub(super) unit: WeightUnit,
}

// === impl Row ===

impl Row {
    fn position(&self) -> (&Order, &Part) {
        (&self.order, &self.part)
    }

    fn memory(&self) -> usize {
        let content = match &self.content {
            Content::Element(text) => text.len(),
            Content::Tags(tags) => tags.iter().map(|tag| tag.len() + TAG_OVERHEAD_LEN).sum(),
        };
        let Order {
            node, check, service, ..
        } = &self.order;
        // The part may contain the name of the node again.
        ROW_OVERHEAD_LEN + 2 * node.len() + check.len() + service.len() + content
    }
}

// === impl Rows ===

impl Rows {
    pub(super) fn new(rows: Vec<Row>, unit: WeightUnit) -> Self {
        Self::sort(rows.into_iter().map(Arc::new).collect(), unit)
    }

    fn sort(mut rows: Vec<Arc<Row>>, unit: WeightUnit) -> Self {
        // The stable sort merges sorted runs in linear time.
        rows.sort_by(|one, other| one.position().cmp(&other.position()));
        Self {
            memory: rows.iter().map(|row| row.memory()).sum(),
            sorted: rows.into(),
            unit,
        }
    }

    /// Replaces the rows of `parts` with `rows`. None if that changes nothing.
    pub(super) fn replace(&self, parts: &BTreeSet<Part>, mut rows: Vec<Row>) -> Option<Self> {
        rows.sort_by(|one, other| one.position().cmp(&other.position()));
        let replaced = self.sorted.iter().filter(|row| parts.contains(&row.part));
        if replaced.map(Arc::as_ref).eq(&rows) {
            return None;
        }
        let retained = self.sorted.iter().filter(|row| !parts.contains(&row.part)).cloned();
        Some(Self::sort(
            retained.chain(rows.into_iter().map(Arc::new)).collect(),
            self.unit,
        ))
    }

    /// The approximate memory in bytes.
    pub(super) fn memory(&self) -> usize {
        self.memory
    }

    /// The JSON array of the elements.
    pub(super) fn array(&self, is_pretty: bool) -> Result<Vec<u8>, Refusal> {
        let elements = self.sorted.iter().filter_map(|row| match &row.content {
            Content::Element(text) => Some(&**text),
            Content::Tags(_) => None,
        });
        json::array(&elements, is_pretty)
    }

    /// The tags by the names of their services.
    pub(super) fn tags(&self) -> BTreeMap<&str, BTreeSet<&str>> {
        let mut all: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for row in &*self.sorted {
            if let Content::Tags(tags) = &row.content {
                let of_service = all.entry(&row.order.service).or_default();
                of_service.extend(tags.iter().map(String::as_str));
            }
        }
        all
    }
}
