//! Continues with a state whose individual changes are not available.
//!
//! One small entry of any team can cause that, such as the override of a large service. So unchanged services are
//! skipped, and their queries keep waiting. The changed services are compared in steps, between which the thread serves
//! other requests. The entries stay valid for earlier views meanwhile, as they do while they are ahead of a view.

use std::{
    collections::{BTreeSet, HashSet},
    time::Duration,
    vec,
};

use quorate_consul_mapping::{
    attributes::{NODES, SERVICES, ServiceId},
    names,
};
use quorate_model::{InstanceChange, InstanceKey, Revision, ServiceKey};
use quorate_registry::ReadableCatalog;

use super::{Changes, Entries};

/// The services and changes in one step: about 4 ms.
const STEP_LEN: usize = 2_048;

/// The work that is left.
#[derive(Debug)]
pub(super) struct Rebuild {
    catalog: ReadableCatalog,
    services: vec::IntoIter<ServiceKey>,
    /// The rest of the service that is being compared.
    changes: vec::IntoIter<InstanceChange>,
    /// Removed last, so that a write finds a renamed service at each step.
    removals: Vec<InstanceKey>,
    /// The nodes whose records have changed.
    nodes: BTreeSet<String>,
    /// Services on these nodes, which are not yet in `names`.
    on_nodes: Vec<ServiceKey>,
    /// The names of the changed services, in lower case.
    names: HashSet<String>,
}

// === impl Rebuild ===

impl Rebuild {
    fn add_name(&mut self, key: &ServiceKey) {
        if key.namespace == *SERVICES {
            self.names
                .insert(names::decode(key.service.as_str()).to_ascii_lowercase());
        }
    }
}

// === impl Entries ===

impl Entries {
    pub(super) fn begin_rebuild(&mut self, catalog: ReadableCatalog) {
        (self.changes, self.built_at) = (Changes::after(catalog.revision()), catalog.revision());
        let differences = [&*SERVICES, &*NODES].map(|namespace| self.indexed.differences(&catalog, namespace));
        let services: Vec<_> = differences.into_iter().flatten().map(|(key, _)| key).collect();
        self.rebuild = Some(Rebuild {
            catalog,
            names: HashSet::with_capacity(services.len()),
            services: services.into_iter(),
            changes: vec::IntoIter::default(),
            removals: Vec::new(),
            nodes: BTreeSet::new(),
            on_nodes: Vec::new(),
        });
    }

    /// The rows that were removed after this revision may have successors that a rebuild has not reached yet.
    pub(crate) fn rebuilding_since(&self) -> Option<Revision> {
        self.rebuild.as_ref().map(|_| self.complete_at)
    }

    /// Performs the next step of the rebuild, if there is one.
    pub(super) fn continue_rebuild(&mut self, now: Duration) {
        let Some(mut rest) = self.rebuild.take() else { return };
        for _ in 0..STEP_LEN {
            if let Some(InstanceChange { before, after }) = rest.changes.next() {
                let records = before.iter().chain(&after).filter(|it| it.key().namespace == *NODES);
                rest.nodes.extend(records.map(|it| ServiceId::of(it).node));
                match after {
                    Some(after) => self.put(&after, self.built_at, now),
                    None => rest.removals.extend(before.map(|it| it.key().clone())),
                }
            } else if let Some(key) = rest.services.next() {
                let service = self.indexed.advance_service(&rest.catalog, &key);
                let changes = service.map_or_else(|| self.instances.removals(&key), |it| self.instances.changes(&it));
                rest.changes = changes.into_iter();
                rest.add_name(&key);
            } else if let Some(key) = rest.removals.pop() {
                self.remove(&key, self.built_at);
            } else if let Some(key) = rest.on_nodes.pop() {
                rest.add_name(&key);
            } else if let Some(node) = rest.nodes.pop_first() {
                rest.on_nodes
                    .extend(self.nodes.get(&node, None).map(InstanceKey::service_key));
            } else {
                self.topics.record_gap(self.built_at, &rest.names);
                self.complete_at = self.built_at;
                return;
            }
        }
        self.rebuild = Some(rest);
    }
}

#[cfg(test)]
mod tests;
