//! Continues after a gap: entries whose individual changes are not available, or are too many.
//!
//! One small entry of any team can cause a gap, such as the failure of a large node. So the services of the gap become
//! outdated, and are compared with the state in steps. Requests wait for the last step.

use std::{collections::BTreeSet, time::Duration};

use quorate_consul_mapping::{
    attributes::{self, SERVICES, ServiceId},
    names,
};
use quorate_model::{InstanceChange, ServiceKey};
use quorate_registry::ReadableCatalog;

use super::{Changes, Entries};

/// A step ends after so many services and changes: about 4 ms.
const STEP_LEN: usize = 1_024;

impl Entries {
    /// Wakes the queries of the outdated services. The state has to contain all pulled changes.
    pub(super) fn record_gap(&mut self, state: &ReadableCatalog, now: Duration) {
        // A record affects the responses for the services on its node.
        let records = attributes::records();
        let is_outdated = self.feed.outdated().contains(&records);
        let changed_records = is_outdated.then(|| self.compare(&records, state, now));
        let changed_records = changed_records.iter().flatten();
        let changed_records = changed_records.flat_map(|it| it.before.iter().chain(&it.after));
        let nodes: BTreeSet<_> = changed_records.map(|it| ServiceId::of(it).node).collect();
        let on_nodes = nodes.iter().flat_map(|node| self.nodes.get(node, None));
        // Also those of earlier gaps: the reversal of a change that the index has not compared yet has to wake queries.
        let outdated = self.feed.outdated().iter().filter(|key| key.namespace == *SERVICES);
        let changed = outdated.map(|key| &key.service).chain(on_nodes.map(|key| &key.service));
        let names = changed.map(|name| names::decode(name.as_str()));
        self.topics.record_gap(state.revision(), names);
        self.changes = Changes::after(state.revision());
    }

    /// Compares the next outdated services.
    pub(super) fn compare_outdated(&mut self, state: &ReadableCatalog, now: Duration) {
        let mut len = 0;
        while len < STEP_LEN
            && let Some(key) = self.feed.outdated().first().cloned()
        {
            len += 1 + self.compare(&key, state, now).len();
        }
    }

    /// Applies and returns the differences of a service.
    fn compare(&mut self, key: &ServiceKey, state: &ReadableCatalog, now: Duration) -> Vec<InstanceChange> {
        let service = self.feed.compare(state, key);
        let changes = service.map_or_else(|| self.instances.removals(key), |it| self.instances.changes(&it));
        for change in &changes {
            self.replace(change.before.as_ref(), change.after.as_ref(), state.revision(), now);
        }
        if state.revision() > self.pulled_at {
            // The entries that have not been pulled yet may find nothing left to change, and still have to wake queries.
            self.feed.record_change(key, true);
            self.compared_at = state.revision();
        }
        changes
    }
}

#[cfg(test)]
mod tests;
