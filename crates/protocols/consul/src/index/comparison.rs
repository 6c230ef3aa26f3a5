//! Continues after a gap: entries whose individual changes are not available, or are too many.
//!
//! One small entry of any team can cause a gap, such as the failure of a large node. So the services of the gap become
//! outdated, and are compared with the state in steps. The changes, requests and queries of other services continue.

use std::{collections::BTreeSet, time::Duration};

use quorate_consul_mapping::{
    attributes::{self, SERVICES, ServiceId},
    names,
};
use quorate_model::{InstanceChange, ServiceKey};
use quorate_registry::{ReadableCatalog, Turn};

use super::{Changes, Entries};

/// A step ends after so many services and changes: about 4 ms.
const STEP_LEN: usize = 1_024;

impl Entries {
    /// Marks services as outdated, and wakes their queries. The state has to contain all pulled changes.
    ///
    /// If the gap can include any service, `with_other_states` has those that differ only in effective states.
    pub(super) fn record_gap(
        &mut self,
        mut services: Vec<ServiceKey>,
        with_other_states: Option<Vec<ServiceKey>>,
        state: &ReadableCatalog,
        now: Duration,
    ) {
        let is_wide = with_other_states.is_some();
        self.outdated_states
            .add(with_other_states.into_iter().flatten(), || (), |()| {});
        // Any request may need the records of nodes, and a record affects the responses for the services on its node.
        let (records, len) = (attributes::records(), services.len());
        services.retain(|key| *key != records);
        let changed_records = (services.len() < len).then(|| self.compare(&records, state, now));
        let changed_records = changed_records.iter().flatten();
        let changed_records = changed_records.flat_map(|it| it.before.iter().chain(&it.after));
        let nodes: BTreeSet<_> = changed_records.map(|it| ServiceId::of(it).node).collect();
        let on_nodes = nodes.iter().flat_map(|node| self.nodes.get(node, None));
        let of_gap = services.iter().filter(|key| key.namespace == *SERVICES);
        // Queries may have seen an earlier change that the index has not compared yet. Its reversal has to wake them too.
        let of_states = self.outdated_states.keys().take_while(|_| is_wide);
        let changed = of_gap.chain(of_states).map(|key| &key.service);
        let changed = changed.chain(on_nodes.map(|key| &key.service));
        (self.topics).record_gap(state.revision(), changed.map(|name| names::decode(name.as_str())));
        self.changes = Changes::after(state.revision());
        self.outdated.add(services, || (), |()| {});
    }

    /// Compares the next outdated services, and releases the requests that have waited for them.
    pub(super) fn compare_outdated(&mut self, state: &ReadableCatalog, now: Duration) {
        // The first turns go to the effective states, so that rows that keep changing cannot starve them.
        let mut len = 0;
        while len < STEP_LEN / 8
            && let Some(Turn::Compare(key, ())) = self.outdated_states.next_turn(state)
        {
            len += 1 + self.compare(&key, state, now).len();
        }
        while len < STEP_LEN
            && let Some(turn) = (self.outdated.next_turn(state)).or_else(|| self.outdated_states.next_turn(state))
        {
            len += 1;
            match turn {
                Turn::Compare(key, ()) => len += self.compare(&key, state, now).len(),
                Turn::Respond(request) => drop(request.send(())),
            }
        }
    }

    /// Compares a service ahead of its turn if its effective states are outdated.
    pub(super) fn compare_states(&mut self, key: &ServiceKey, state: &ReadableCatalog, now: Duration) {
        if self.outdated_states.get_mut(key).is_some() {
            self.compare(key, state, now);
        }
    }

    /// Applies and returns the differences of a service.
    fn compare(&mut self, key: &ServiceKey, state: &ReadableCatalog, now: Duration) -> Vec<InstanceChange> {
        let service = self.indexed.advance_service(state, key);
        let changes = service.map_or_else(|| self.instances.removals(key), |it| self.instances.changes(&it));
        for change in &changes {
            self.replace(change.before.as_ref(), change.after.as_ref(), state.revision(), now);
        }
        if state.revision() > self.pulled_at {
            // The entries that have not been pulled yet may find nothing left to change, and still have to wake queries.
            self.indexed.record_change(key, true);
            self.compared_at = state.revision();
        }
        changes
    }
}

#[cfg(test)]
mod tests;
