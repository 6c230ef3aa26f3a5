//! Rules for the deadlines of checks: a check that is not reported within its TTL becomes critical, and one that stays
//! critical removes its instance. Neither happens under a guard.
//!
//! The TTL of a check is a lease without instances, a *timer*: a deadline in log time would need an entry for each
//! report. Each logged report replaces the timer, so a successful renewal proves that the result is still the same.

use quorate_model::{
    CheckName, CheckOptions, CheckOutput, CheckState, Checks, Health, Incarnation, Instance, InstanceKey, InstanceSpec,
    Lease, LeaseId, LeaseKind, LeaseTtl, LogTime, RemoveAfter, Sequence, Verdict, limits, old_rules,
};

use super::update_instance;
use crate::{
    Event, LeaseRecord, Rejection, State,
    check_deadlines::{CheckKey, Deadlines},
    guards::scopes_of,
};

/// The output of a probe whose initial result does not apply. It is part of the stored state.
const WITHHELD: &str = "an earlier probe of this instance or address has failed, so the initial result does not apply";

/// Rejects a write that may start timers if there is no capacity for them and for a lease of the instance.
/// From feature level 4 on, only the checks count that it adds to the `current` instance.
pub(super) fn check_capacity(state: &State, checks: &Checks, current: Option<&Instance>) -> Result<(), Rejection> {
    let timers = |checks: &Checks| {
        (0..checks.len())
            .filter(|index| checks.options(*index).ttl.is_some())
            .count()
    };
    let current = current.filter(|_| state.feature_level() >= old_rules::TOKEN_SHARES);
    match timers(checks).saturating_sub(current.map_or(0, |it| timers(it.spec().checks()))) {
        0 => Ok(()),
        added => state.leases().check_capacity(state.sender_token(), added + 1),
    }
}

/// Sets the initial health of the checks without a result. `states` may lack those at the end.
/// A probe that has failed in an earlier registration needs a result of its own to be healthy.
pub(super) fn with_initial_health(
    state: &State,
    key: &InstanceKey,
    spec: &InstanceSpec,
    states: Box<[CheckState]>,
) -> Box<[CheckState]> {
    let checks = spec.checks();
    if !checks.has_options() {
        return states;
    }
    let mut states = states.into_vec();
    states.resize_with(checks.len(), CheckState::unknown);
    for (index, (check, CheckState { health, output, .. })) in checks.iter().zip(&mut states).enumerate() {
        let (Health::Unknown, Some(initial)) = (*health, checks.options(index).initial) else {
            continue;
        };
        if initial != Verdict::Critical && state.has_failed_probe(key, spec, check) {
            *output = CheckOutput::from_lossy(WITHHELD);
        } else {
            *health = initial.into();
            *output = CheckOutput::default();
        }
    }
    states.into()
}

/// Starts and ends the deadlines of the checks of an instance that has changed. Those of a check continue while its
/// generation and its times stay the same.
pub(super) fn follow(state: &mut State, event: &Event) {
    let Event::Put { instance, previous } = event else {
        return;
    };
    let checks = instance.spec().checks();
    let previous = previous.as_deref();
    if let Some(previous) = previous.filter(|previous| previous.spec().checks().has_options()) {
        for (index, check) in previous.spec().checks().iter().enumerate() {
            let times = |options: &CheckOptions| (options.ttl, options.remove_after);
            let now = position(instance, &check.name).map(|index| times(checks.options(index)));
            if previous.generation() != instance.generation()
                || now != Some(times(previous.spec().checks().options(index)))
            {
                state.put_deadlines(&(instance.key().clone(), check.name.clone()), Deadlines::default());
            }
        }
    }
    for index in (0..checks.len()).filter(|_| checks.has_options()) {
        update_deadlines(state, instance, index, false);
    }
}

/// Brings the deadlines of a check in line with its health. `restarts` starts its TTL again.
pub(super) fn update_deadlines(state: &mut State, instance: &Instance, index: usize, restarts: bool) {
    let Some((check, CheckState { health, .. })) = instance.checks().nth(index) else {
        return;
    };
    let options = instance.spec().checks().options(index);
    let key = (instance.key().clone(), check.name.clone());
    let before = state.check_deadlines().get(&key);
    // A probe that has not run yet is no failure of the instance.
    let has_failed = *health == Health::Critical || (*health == Health::Unknown && !check.probe.is_active());
    let removes_at = options.remove_after.filter(|_| has_failed).map(|after| {
        let from_now = state.log_time().plus_ms(after.as_ms());
        before.removes_at.unwrap_or(from_now)
    });
    let ttl = options.ttl.filter(|_| *health != Health::Critical);
    let timer = ttl.and_then(|ttl| before.timer.filter(|_| !restarts).or_else(|| start_timer(state, ttl)));
    state.put_deadlines(&key, Deadlines { timer, removes_at });
}

fn start_timer(state: &mut State, ttl: LeaseTtl) -> Option<LeaseId> {
    let id = state.check_deadlines().next_timer(state.revision());
    let lease = Lease {
        id,
        owner: None,
        incarnation: Incarnation::try_from(1).ok()?,
        ttl,
        remove_after: RemoveAfter::from_ms(ttl.as_ms()).ok()?,
        kind: LeaseKind::Own,
        granted_at_ms: 0,
    };
    let record = LeaseRecord::new(lease, Sequence::FIRST, state.revision());
    // Without its timer, a check would pass for ever.
    let inserted = if state.feature_level() >= old_rules::TOKEN_SHARES {
        state.put_lease(state.created_by_sender(record))
    } else {
        state.insert_lease(record)
    };
    inserted.ok().map(|()| id)
}

/// Makes the check of a lapsed timer critical, which ends the timer. Under a guard, it is examined again after its TTL.
pub(super) fn expire(state: &mut State, timer: LeaseId) -> Option<Event> {
    let (key, name) = state.check_deadlines().check_of(timer)?.clone();
    let instance = state.instance(&key)?;
    let ttl = state.lease(timer)?.lease().ttl;
    let team = state.lease(timer)?.team();
    let lapse = state.lease(timer)?.lapsed()?.lapse;
    if scopes_of(&instance).any(|scope| state.guards().protects(&scope, team, &lapse)) {
        state.postpone_expiry(timer, state.log_time().plus_ms(ttl.as_ms()));
        return None;
    }
    let index = position(&instance, &name)?;
    let before = instance.check_states().get(index)?;
    let after = before.after_report(Verdict::Critical, CheckOutput::expired(before.output.as_str()));
    Some(update_instance(state, &instance, |parts| parts.checks[index] = after))
}

/// Removes the instances whose checks have stayed critical. Under a guard, the time starts again. Returns the number of
/// deadlines that were due.
pub(super) fn remove_critical(state: &mut State, now: LogTime, events: &mut Vec<Event>) -> usize {
    let due = state.check_deadlines().removals().take_while(|(at, _)| *at <= now);
    let due = due.take(limits::EVENTS_PER_ENTRY_MAX.saturating_sub(events.len()));
    let due: Vec<CheckKey> = due.map(|(_, check)| check.clone()).collect();
    for check in &due {
        let Some(instance) = state.instance(&check.0) else {
            continue;
        };
        if !state.is_guarded(&instance) {
            state.retain_drain(&instance);
            events.extend(state.remove(&check.0));
            continue;
        }
        let after =
            position(&instance, &check.1).and_then(|index| instance.spec().checks().options(index).remove_after);
        let deadlines = Deadlines {
            removes_at: after.map(|after| now.plus_ms(after.as_ms())),
            ..state.check_deadlines().get(check)
        };
        state.put_deadlines(check, deadlines);
    }
    due.len()
}

fn position(instance: &Instance, name: &CheckName) -> Option<usize> {
    instance.spec().checks().iter().position(|check| check.name == *name)
}
