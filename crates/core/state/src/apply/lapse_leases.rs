//! `LapseLeases`: marks leases as lapsed that were not renewed within their TTL.

use std::collections::BTreeSet;

use quorate_model::{GuardScope, Lapse, Leadership, LeaseId, LogTime, Revision, limits};

use super::{Guarding, LeaseEnd, check_rules, end_strict_lease, guard_rules};
use crate::{Event, LapseState, LeaseRecord, Outcome, State, guards::scopes_of, is_timer};

/// Marks the leases that have not changed since the leader examined them, as many as fit into one entry. If so many
/// lapse that a network fault is likely, the same entry raises a guard: no reader sees the lapses without it.
pub(super) fn apply(
    state: &mut State,
    leases: &[(LeaseId, Revision)],
    by: Leadership,
    guarding: Guarding,
) -> (Outcome, Vec<Event>) {
    let mut events = Vec::new();
    let mut scopes = BTreeSet::new();
    let mut count = 0;
    let mut timers = Vec::new();
    for (id, since) in leases.iter().take(limits::EVENTS_PER_ENTRY_MAX) {
        let Some(record) = state
            .leases()
            .get(*id)
            .filter(|record| is_unchanged_since(record, *since) && record.lapses_after_ms().is_some())
        else {
            continue;
        };
        let instances = state.guarded_instances_of(record);
        let new_scopes = instances.iter().flat_map(|instance| scopes_of(instance));
        let new_scopes: BTreeSet<GuardScope> = new_scopes.filter(|scope| !scopes.contains(scope)).collect();
        // Each scope may need an event of its own, for its guard, and each timer one for its check.
        let needed = record.instance_count() + record.key_count() + new_scopes.len() + usize::from(is_timer(*id));
        if events.len() + scopes.len() + timers.len() + needed > limits::EVENTS_PER_ENTRY_MAX {
            continue;
        }
        count += 1;
        if record.strict().is_some() {
            events.extend(end_strict_lease(state, *id, LeaseEnd::Lapse));
            continue;
        }
        let lapsed = lapse_state(state, record, guarding);
        guard_rules::resume_faults(state, *id, &new_scopes, by.term);
        scopes.extend(new_scopes);
        events.extend(state.set_lapsed(*id, Some(lapsed)));
        timers.extend(Some(*id).filter(|id| is_timer(*id)));
    }
    for scope in &scopes {
        events.extend(guard_rules::raise_if_needed(state, scope, by.term));
    }
    events.extend(timers.into_iter().filter_map(|timer| check_rules::expire(state, timer)));
    (Outcome::LeasesLapsed { count }, events)
}

fn is_unchanged_since(record: &LeaseRecord, since: Revision) -> bool {
    record.changed_at() == since && record.lapsed().is_none()
}

fn lapse_state(state: &State, record: &LeaseRecord, guarding: Guarding) -> LapseState {
    let now = state.log_time();
    let lease = record.lease();
    let recent_until = if guarding == Guarding::Unguarded || record.is_unguarded() || record.is_abandoned() {
        LogTime::ZERO
    } else {
        now.plus_ms(lease.ttl.as_ms())
    };
    LapseState {
        lapse: Lapse {
            revision: state.revision(),
            at: now,
            recent_until,
        },
        expires_at: now.plus_ms(lease.remove_after.as_ms()),
    }
}
