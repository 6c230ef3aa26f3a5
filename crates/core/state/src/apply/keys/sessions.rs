//! The rules of the sessions of the Consul API: how they begin, and how their checks end them.

use std::{collections::BTreeSet, sync::Arc};

use quorate_model::{Health, InstanceKey, Lease, LeaseId, LeaseKind, RemoveAfter, Sequence, keys::ConsulSessionId};

use super::{LeaseEnd, end_lease};
use crate::{
    Command, ConsulSession, Counted, Dependency, Effect, Event, LeaseRecord, Outcome, Rejection, Sender, SessionGrant,
    State, StrictLease, apply::Applied, consul::SESSION_OWNER,
};

/// Idempotent: the same nonce gets its existing session. A dependency that does not hold is a failed condition.
pub(super) fn create(state: &mut State, grant: &SessionGrant, sender: Option<&Sender>) -> Applied {
    let granted = |lease: &Lease, effect| Outcome::LeaseGranted {
        id: lease.id,
        ttl: lease.ttl,
        remove_after: lease.remove_after,
        effect,
    };
    if let Some(record) = state.lease_for_grant(Some(&SESSION_OWNER), grant.nonce, state.sender_with_token()) {
        if record.session() != Some(&grant.session) {
            let reason = "the id of the session belongs to another lease: retry".to_owned();
            return Err(Rejection::Invalid { reason });
        }
        return Ok((granted(record.lease(), Effect::Unchanged), Vec::new()));
    }
    check_new(state, &grant.session)?;
    let ttl = grant.session.lease_ttl()?;
    let lease = Lease {
        id: state.revision().into(),
        owner: Some(SESSION_OWNER.clone()),
        incarnation: grant.nonce,
        ttl,
        remove_after: RemoveAfter::default_for(ttl),
        kind: LeaseKind::Granted,
        granted_at_ms: grant.granted_at_ms,
    };
    let roles = sender.map(|sender| state.access().roles_of(sender));
    let strict = StrictLease {
        session: Some(Arc::clone(&grant.session)),
        ..StrictLease::new(grant.lock_delay, &roles.unwrap_or_default())
    };
    let outcome = granted(&lease, Effect::Changed);
    let now = state.revision();
    state.insert_lease(LeaseRecord::new(lease, Sequence::FIRST, now).with_strict(strict))?;
    state.keys_mut().note_session_change(now);
    Ok((outcome, Vec::new()))
}

fn check_new(state: &State, session: &ConsulSession) -> Result<(), Rejection> {
    session.check_size()?;
    if let Some((index, _)) = (0..).zip(&session.dependencies).find(|(_, it)| !holds(state, it)) {
        return Err(Rejection::ConditionFailed { index });
    }
    let sessions = state.leases().sessions();
    let is_endless = session.never_ends();
    let is_dependent = !session.dependencies.is_empty();
    state.check_sessions(&sessions.all, Counted::Sessions, 1)?;
    state.check_sessions(&sessions.endless, Counted::EndlessSessions, is_endless.into())?;
    state.check_sessions(&sessions.dependent, Counted::DependentSessions, is_dependent.into())
}

pub(super) fn destroy(state: &mut State, id: ConsulSessionId) -> (Outcome, Vec<Event>) {
    let existed = state.consul_session(id).is_some();
    let events = existed.then(|| end_lease(state, id.lease(), LeaseEnd::Destruction));
    (Outcome::LeaseRevoked { existed }, events.unwrap_or_default())
}

/// Ends the sessions whose dependencies no longer hold after a command with these events.
pub(crate) fn end_failed_sessions(state: &mut State, command: &Command, events: &mut Vec<Event>) {
    let sessions = state.leases().sessions();
    if sessions.dependent() == 0 {
        return;
    }
    let mut changed: BTreeSet<&InstanceKey> = events.iter().filter_map(Event::instance_key).collect();
    // Under a guard, the lapse of a timer has no event.
    if let Command::LapseLeases { leases, .. } | Command::LapseRestoredLeases { leases, .. } = command {
        let checks = leases
            .iter()
            .filter_map(|(id, _)| state.check_deadlines().check_of(*id));
        changed.extend(checks.map(|(instance, _)| instance));
    }
    let affected: BTreeSet<LeaseId> = changed.into_iter().flat_map(|key| sessions.depending_on(key)).collect();
    for id in affected {
        let session = state.lease(id).and_then(LeaseRecord::session);
        if session.is_some_and(|session| !session.dependencies.iter().all(|it| holds(state, it))) {
            events.extend(end_lease(state, id, LeaseEnd::FailedCheck));
        }
    }
}

/// Ignores guards: they keep an instance in responses, but its program may have stopped.
fn holds(state: &State, dependency: &Dependency) -> bool {
    let Some(instance) = state.catalog().instance(&dependency.instance) else {
        return false;
    };
    let is_healthy = |name| {
        let timer = state.check_timer(&dependency.instance, name);
        let mut results = instance.checks().filter(|(check, _)| check.name == *name);
        results.any(|(_, result)| matches!(result.health, Health::Passing | Health::Warning))
            && timer.and_then(|id| state.lease(id)?.lapsed()).is_none()
    };
    dependency.check.as_ref().is_none_or(is_healthy) && !(dependency.needs_live_lease && instance.lapse().is_some())
}
