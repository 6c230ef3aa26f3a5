//! `ReviveLeases`: restores lapsed leases that were renewed.

use quorate_model::{LeaseId, Revision, limits};

use super::guard_rules;
use crate::{Event, LeaseRecord, Outcome, State};

/// Restores the leases that have not lapsed again since, with all their instances.
pub(super) fn apply(state: &mut State, leases: &[(LeaseId, Revision)]) -> (Outcome, Vec<Event>) {
    let mut events = Vec::new();
    let mut count = 0;
    for (id, lapse) in leases.iter().take(limits::EVENTS_PER_ENTRY_MAX) {
        let Some(record) = state.leases().get(*id).filter(|record| lapsed_at(record, *lapse)) else {
            continue;
        };
        if events.len() + record.instance_count() > limits::EVENTS_PER_ENTRY_MAX {
            continue;
        }
        events.extend(state.set_lapsed(*id, None));
        count += 1;
    }
    guard_rules::drop_recovered(state, &mut events);
    (Outcome::LeasesRevived { count }, events)
}

pub(super) fn lapsed_at(record: &LeaseRecord, lapse: Revision) -> bool {
    record.lapsed().is_some_and(|lapsed| lapsed.lapse.revision == lapse)
}
