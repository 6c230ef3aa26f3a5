//! Rules by which guards are raised and dropped automatically.

use std::collections::BTreeSet;

use quorate_model::{
    EffectiveState, FeatureLevel, Filter, GuardCause, GuardScope, GuardTime, LeaseId, Liveness, LogTime, Revision,
    ServiceKey, Term, TokenId, limits,
};

use crate::{
    Counted, Event, Guard, Rejection, State,
    created::Created,
    guards::{Fault, FaultKind, GuardState, UsableInstances, scopes_of},
};

/// Raises the guard of a scope in which a lease has just lapsed, if the lapses exceed its limits.
pub(super) fn raise_if_needed(state: &mut State, scope: &GuardScope, term: Term) -> Option<Event> {
    if state.guards().raised(scope).is_some() {
        return add_faults(state, scope, term);
    }
    let cause = cause_to_raise(state, scope)?;
    let guards = state.guards();
    let now = state.log_time();
    let (token, majority_team) = guards.majority(scope).map(|it| (it.token, it.team)).unzip();
    // If no more guards can be stored for the token, that of the cluster takes the faults.
    let target = check_capacity(state, scope, token).map_or(GuardScope::Cluster, |()| scope.clone());
    let mut faults = guards.faults(&target).to_vec();
    if faults.is_empty() {
        if guards.raised(&target).is_some() {
            return None;
        }
        if !guards.can_confine(&target) {
            return Some(raise(state, &target, cause, GuardTime::default(), token));
        }
    }
    guards.detect_faults(scope, now, term, &mut faults);
    if let Some(kind) = majority_team.map(FaultKind::Team).filter(|_| target != *scope) {
        Fault::record(&mut faults, kind, now, term);
    } else if target == *scope && faults.iter().all(|it| it.team().is_some()) {
        // Only all recent lapses together meet the trigger. A fault with fewer would count as recovered, and its end
        // would reset the tally in the middle of a partition.
        Fault::record(&mut faults, FaultKind::Network(LogTime::ZERO), now, term);
    } else if (faults.is_empty() || matches!(scope, GuardScope::Service(_)))
        && let Some((kind, _)) = guards.network_fault(&target, now, &faults)
    {
        Fault::record(&mut faults, kind, now, term);
    }
    if faults == guards.faults(&target) {
        return None;
    }
    raise(state, &target, cause, GuardTime::default(), token);
    Some(set_faults(state, &target, &faults))
}

/// Adds the faults that have just begun to a confined guard.
fn add_faults(state: &mut State, scope: &GuardScope, term: Term) -> Option<Event> {
    let mut faults = state.guards().confined().get(scope)?.faults.to_vec();
    state.guards().detect_faults(scope, state.log_time(), term, &mut faults);
    (faults != state.guards().faults(scope)).then(|| set_faults(state, scope, &faults))
}

/// Extends the network faults of an earlier term before a lease or a timer lapses in their scopes. This needs no event,
/// because it changes neither a [`Guard`] nor the liveness of an instance.
pub(super) fn resume_faults(state: &mut State, id: LeaseId, scopes: &BTreeSet<GuardScope>, term: Term) {
    if !state.guards().has_confined() {
        return;
    }
    let check = state.check_deadlines().check_of(id);
    let checked = check.and_then(|(key, _)| state.instance(key));
    for scope in checked
        .iter()
        .flat_map(|it| scopes_of(it))
        .chain(scopes.iter().cloned())
    {
        if let Some(faults) = state.guards().resumed_faults(&scope, state.log_time(), term) {
            set_faults(state, &scope, &faults);
        }
    }
}

/// Confines a raised guard to these faults. Drops it if there are none.
fn set_faults(state: &mut State, scope: &GuardScope, faults: &[Fault]) -> Event {
    let end = faults.iter().map(Fault::ends_at).max();
    let Some((guard, drops_at)) = state.guards().raised(scope).copied().zip(end) else {
        return drop_guard(state, scope);
    };
    let guard = Guard { drops_at, ..guard };
    state.put_guard(scope, GuardState::Raised(guard));
    state.confine_guard(scope, faults);
    Event::GuardRaised {
        scope: scope.clone(),
        guard,
    }
}

/// Ends the expired faults of a due guard, and drops it unless others remain.
pub(super) fn expire(state: &mut State, scope: &GuardScope) -> Event {
    let mut faults = state.guards().faults(scope).to_vec();
    faults.retain(|fault| fault.ends_at() > state.log_time());
    set_faults(state, scope, &faults)
}

/// Ends the recovered faults of a confined guard.
fn end_recovered_faults(state: &mut State, scope: &GuardScope) -> Option<Event> {
    // The share of the cluster is irrelevant for a fault that replaces a narrower guard.
    let replaces = matches!(scope, GuardScope::Cluster) && has_used_share(state, scope);
    let has_token = state.creator(&Created::Guard(scope.clone())).is_some();
    let needs_all = |fault: &Fault| replaces && (fault.team().is_some() || !has_token);
    let faults = state.guards().lasting_faults(scope, needs_all);
    (faults != state.guards().faults(scope)).then(|| set_faults(state, scope, &faults))
}

/// Rejects the guard of a scope if it cannot be stored for a token.
pub(super) fn check_capacity(state: &State, scope: &GuardScope, token: Option<TokenId>) -> Result<(), Rejection> {
    match state.guards().state(scope) {
        Some(_) => Ok(()),
        None => state.check_creation(Counted::Guards, token),
    }
}

/// Whether the token of a guard can store no further guards.
fn has_used_share(state: &State, scope: &GuardScope) -> bool {
    let token = state.creator(&Created::Guard(scope.clone()));
    state.check_creation(Counted::Guards, token).is_err()
}

/// Raises the guard of a scope for the given time from now on, and counts it towards `token`. A guard that is already
/// raised keeps its start.
pub(super) fn raise(
    state: &mut State,
    scope: &GuardScope,
    cause: GuardCause,
    lasts: GuardTime,
    token: Option<TokenId>,
) -> Event {
    let now = state.log_time();
    let (raised_at, revision, counts_from) = match state.guards().state(scope) {
        Some(GuardState::Raised(guard)) => (guard.raised_at, guard.revision, guard.counts_from),
        Some(GuardState::Dropped { revision, .. }) => (now, state.revision(), *revision),
        None => (now, state.revision(), Revision::ZERO),
    };
    let guard = Guard {
        revision,
        raised_at,
        drops_at: now.plus_ms(lasts.as_ms()),
        cause,
        counts_from,
    };
    // A token that took guards beyond its share would free the share of another one, and both would use up the reserve.
    let has_room = matches!(scope, GuardScope::Cluster) || state.check_creation(Counted::Guards, token).is_ok();
    state.put_guard(scope, GuardState::Raised(guard));
    if has_room {
        state.set_creator(&Created::Guard(scope.clone()), token);
    }
    Event::GuardRaised {
        scope: scope.clone(),
        guard,
    }
}

/// Drops the raised guard of a scope.
pub(super) fn drop_guard(state: &mut State, scope: &GuardScope) -> Event {
    let revision = state.revision();
    let at = state.log_time();
    state.put_guard(scope, GuardState::Dropped { revision, at });
    Event::GuardDropped { scope: scope.clone() }
}

/// Drops the guards of recovered scopes, among those that `events` affect. A guard that an operator raised is not
/// dropped here.
pub(super) fn drop_recovered(state: &mut State, events: &mut Vec<Event>) {
    if state.guards().raised_count() == 0 {
        return;
    }
    let affected: BTreeSet<GuardScope> = events.iter().flat_map(affected_scopes).collect();
    for scope in affected {
        // An instance has four scopes, which limits these events too.
        if state.feature_level() < FeatureLevel::LAST_RESORT && events.len() >= limits::EVENTS_PER_ENTRY_MAX {
            return;
        }
        if state.guards().confined().contains_key(&scope) {
            events.extend(end_recovered_faults(state, &scope));
        } else if can_drop(state, &scope) {
            events.push(drop_guard(state, &scope));
        }
    }
}

fn affected_scopes(event: &Event) -> Vec<GuardScope> {
    match event {
        Event::Put { instance, previous } => {
            let before = previous.iter().flat_map(|previous| scopes_of(previous));
            scopes_of(instance).chain(before).collect()
        }
        Event::Delete { previous } => scopes_of(previous).collect(),
        Event::OverrideSet { .. }
        | Event::OverrideCleared { .. }
        | Event::GuardRaised { .. }
        | Event::GuardDropped { .. }
        | Event::Key(_) => Vec::new(),
    }
}

fn cause_to_raise(state: &State, scope: &GuardScope) -> Option<GuardCause> {
    let tally = state.guards().tally(scope);
    if tally.exceeds_share(share_percent(state, scope)) {
        return Some(GuardCause::Share);
    }
    is_below_minimum(state, scope).then_some(GuardCause::Floor)
}

/// Whether lapses have left a service with fewer instances than its minimum.
fn is_below_minimum(state: &State, scope: &GuardScope) -> bool {
    let GuardScope::Service(key) = scope else {
        return false;
    };
    if state.guards().tally(scope).counted == 0 {
        return false;
    }
    let minimum = usize::from(state.settings(key).protect_minimum.get());
    if has_implicit_minimum(state) {
        return count_usable(state, key, minimum.max(1)).is_below_implicit_minimum(minimum);
    }
    count_usable(state, key, minimum).is_below_minimum(minimum)
}

/// Whether a service with several instances is guarded when all of them lapse, even if no operator has set a minimum.
/// This is the rule of the first release. It applies below feature level 1.
fn has_implicit_minimum(state: &State) -> bool {
    state.feature_level() < FeatureLevel::new(1)
}

/// Counts the instances that a default read of the service would return without guards, apart from those of unguarded
/// leases. Stops at `enough`.
fn count_usable(state: &State, key: &ServiceKey, enough: usize) -> UsableInstances {
    let effective_states = state.effective_states(key);
    let scope = GuardScope::Service(key.clone());
    let mut usable = UsableInstances::default();
    let service = state.catalog().service(key);
    for instance in service.iter().flat_map(|service| service.instances()) {
        if usable.live >= enough {
            break;
        }
        // Ignores instances that would not be returned even if their leases were live, such as disabled or critical
        // ones.
        let if_live = EffectiveState {
            liveness: Liveness::Live,
            ..effective_states.effective_state(instance)
        };
        if !Filter::default().matches(instance, &if_live) || state.is_unguarded(instance) {
            continue;
        }
        match instance.lapse() {
            None => usable.live += 1,
            Some(lapse) => usable.lapsed += usize::from(state.guards().counts(&scope, lapse, state.aging_cursor())),
        }
    }
    usable
}

/// Whether a raised guard can be dropped: few of its instances are suspect, and the service has its minimum without
/// them.
fn can_drop(state: &State, scope: &GuardScope) -> bool {
    let Some(guard) = state.guards().raised(scope) else {
        return false;
    };
    let tally = state.guards().tally(scope);
    match (guard.cause, scope) {
        (GuardCause::Operator, _) => false,
        // This guard may replace guards of narrower scopes that cannot be stored. The share of the whole cluster is
        // irrelevant for them.
        (GuardCause::Share | GuardCause::Floor, GuardScope::Cluster) if has_used_share(state, scope) => {
            tally.counted == 0
        }
        // Only the minimum has raised this guard. By the stricter rule below, a service of two instances would keep
        // returning a dead one beside a live one.
        (GuardCause::Floor, _) if !has_implicit_minimum(state) => {
            !tally.exceeds_share(share_percent(state, scope)) && !is_below_minimum(state, scope)
        }
        (GuardCause::Share | GuardCause::Floor, _) => {
            tally.is_recovered(share_percent(state, scope)) && !is_below_minimum(state, scope)
        }
    }
}

/// Share of lapsed instances, in percent, above which the guard of the scope is raised.
fn share_percent(state: &State, scope: &GuardScope) -> u8 {
    match scope {
        GuardScope::Service(key) => state.settings(key).guard_share.as_percent(),
        GuardScope::Zone(_) | GuardScope::Namespace(_) | GuardScope::Cluster => limits::GUARD_SHARE_PERCENT,
    }
}
