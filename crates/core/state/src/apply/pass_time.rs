//! `PassTime`: performs the changes that are due by the log time.

use std::collections::{BTreeSet, VecDeque};

use quorate_model::{Availability, GuardScope, InstanceKey, LeaseId, LogTime, limits, old_rules};

use super::{check_rules, guard_rules, update_instance};
use crate::{
    Event, LapseState, LeaseRecord, Outcome, State,
    guards::{GuardState, scopes_of},
    is_timer,
    leases::Team,
    schedule::alternate,
};

/// Performs the due changes, as many as fit into one entry. The others remain due.
pub(super) fn apply(state: &mut State) -> (Outcome, Vec<Event>) {
    let now = state.log_time();
    let mut events = Vec::new();
    // Every entry ages some lapses before its command is applied. The count includes only those that are aged here, so
    // that the proposer sees whether more may be due.
    let mut count = state.age_lapses();
    count += expire_overrides(state, now, &mut events);
    count += disable_drained(state, now, &mut events);
    count += drop_guards(state, now, &mut events);
    count += state.demote_copies(&mut events);
    count += expire_leases(state, now, &mut events);
    count += check_rules::remove_critical(state, now, &mut events);
    guard_rules::drop_recovered(state, &mut events);
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    (Outcome::TimePassed { count }, events)
}

fn remaining_events(events: &[Event]) -> usize {
    limits::EVENTS_PER_ENTRY_MAX.saturating_sub(events.len())
}

/// Whether the due changes of one kind cost more than `max`, so that they have to share entries with later ones.
fn has_backlog(state: &State, mut costs: impl Iterator<Item = usize>, max: usize) -> bool {
    state.feature_level() >= old_rules::TOKEN_SHARES && costs.try_fold(max, usize::checked_sub).is_none()
}

/// Selects `count` due changes from several orders in turn. The newest are one of these, so that a burst does not delay
/// the later changes of callers that share its token.
fn in_turn<T: Ord + Clone>(
    count: usize,
    orders: impl IntoIterator<Item = Vec<T>>,
    newest: impl Iterator<Item = T>,
) -> Vec<T> {
    let (newest, mut seen): (Vec<T>, _) = (newest.take(count).collect(), BTreeSet::new());
    let orders: VecDeque<_> = orders.into_iter().chain([newest]).map(Vec::into_iter).collect();
    alternate(orders)
        .filter(|item| seen.insert(item.clone()))
        .take(count)
        .collect()
}

fn expire_overrides(state: &mut State, now: LogTime, events: &mut Vec<Event>) -> usize {
    let expired = state.remove_expired_overrides(now, remaining_events(events));
    let count = expired.len();
    events.extend(expired);
    count
}

fn disable_drained(state: &mut State, now: LogTime, events: &mut Vec<Event>) -> usize {
    let drained = state.drained(now).take(remaining_events(events));
    let mut keys: Vec<InstanceKey> = drained.cloned().collect();
    // The other half remains for guards and leases.
    let half = remaining_events(events) / 2;
    if has_backlog(state, keys.iter().map(|_| 1), half) {
        keys = in_turn(half, state.drained_in_turn(now), state.last_drained(now).cloned());
    }
    for key in &keys {
        let Some(instance) = state.instance(key) else {
            continue;
        };
        events.push(update_instance(state, &instance, |parts| {
            parts.availability = Availability::Disabled;
            parts.drains_until = None;
        }));
    }
    keys.len()
}

/// Drops expired guards, and deletes the records of guards that were dropped long ago.
fn drop_guards(state: &mut State, now: LogTime, events: &mut Vec<Event>) -> usize {
    let due = state
        .guards()
        .due(now, state.aging_cursor())
        .take(remaining_events(events));
    let scopes: Vec<GuardScope> = due.cloned().collect();
    for scope in &scopes {
        match state.guards().state(scope) {
            Some(GuardState::Raised(_)) => events.push(guard_rules::expire(state, scope)),
            Some(GuardState::Dropped { .. }) => state.remove_guard(scope),
            None => {}
        }
    }
    scopes.len()
}

/// The events that expiries leave for the removal of critical instances: up to a quarter of the remaining ones.
fn reserved_for_removals(state: &State, now: LogTime, events: &[Event]) -> usize {
    if state.feature_level() < old_rules::TOKEN_SHARES {
        return 0;
    }
    let due = state.check_deadlines().removals().take_while(|(at, _)| *at <= now);
    due.take(remaining_events(events) / 4).count()
}

fn expire_leases(state: &mut State, now: LogTime, events: &mut Vec<Event>) -> usize {
    let reserved = reserved_for_removals(state, now, events);
    let room = |events: &[Event]| remaining_events(events).saturating_sub(reserved);
    let mut due: Vec<LeaseId> = state.leases().due(now).take(limits::EVENTS_PER_ENTRY_MAX).collect();
    let records = state.leases().due(now).filter_map(|id| state.leases().get(id));
    if has_backlog(state, records.map(|it| it.instance_count().max(1)), room(events)) {
        let by_token = state.leases().due_in_turn(now, state.revision());
        due = in_turn(due.len(), [by_token], state.leases().last_due(now));
    }
    let mut count = 0;
    let mut examined = 0;
    for id in due {
        let Some(record) = state.leases().get(id) else {
            continue;
        };
        if is_timer(id) {
            if room(events) == 0 {
                break;
            }
            events.extend(check_rules::expire(state, id));
            count += 1;
            continue;
        }
        // A lease whose expiry is postponed has no events. Its instances still count, because each of them is examined.
        examined += record.instance_count();
        if record.instance_count() > room(events) || (examined > limits::EVENTS_PER_ENTRY_MAX && count > 0) {
            break;
        }
        if let Some(until) = postponed_expiry(state, record, now) {
            state.postpone_expiry(id, until);
        } else {
            events.extend(state.expire_lease(id));
        }
        count += 1;
    }
    count
}

/// Returns the new expiry of a due lease if a guard postpones it. Only an unguarded lease expires under a guard. When
/// the guard drops, the time until the expiry starts again.
fn postponed_expiry(state: &State, record: &LeaseRecord, now: LogTime) -> Option<LogTime> {
    let lapsed = record.lapsed()?;
    let remove_after_ms = record.lease().remove_after.as_ms();
    let instances = state.guarded_instances_of(record);
    let scopes = instances.iter().flat_map(|instance| scopes_of(instance));
    let until = scopes
        .filter_map(|scope| expiry_restart(state, &scope, record.team(), lapsed, now))
        .max()?
        .plus_ms(remove_after_ms);
    (until > now).then_some(until)
}

/// Returns the log time at which the time until the expiry of a lease restarts because of the guard of a scope.
fn expiry_restart(
    state: &State,
    scope: &GuardScope,
    team: Option<&Team>,
    lapsed: &LapseState,
    now: LogTime,
) -> Option<LogTime> {
    match state.guards().state(scope)? {
        GuardState::Raised(_) => state.guards().protects(scope, team, &lapsed.lapse).then_some(now),
        GuardState::Dropped { revision, at } => (lapsed.lapse.revision <= *revision).then_some(*at),
    }
}
