//! `FailDeniedChecks`: makes the reported checks of a lease critical while it is lapsed.
//!
//! A guard keeps lapsed instances with their last results. That is right in a partition, and wrong if the token of the
//! holder is refused. Renewals are not in the log, so only the holder can tell the two apart, with `ReportDenial`.
//!
//! - The request needs no token. Its proof is a random secret, whose SHA-256 hash is the incarnation of the lease, or
//!   is stored with it. No response contains a stored hash.
//! - It names no lease, because an agent that starts with a refused token cannot learn its id.
//! - The checks are critical until the revival, for which a token has to be allowed to use the lease.
//! - A holder that stops marks its lease as *abandoned*: the checks fail at the lapse, and no guard keeps the
//!   instances.
//!
//! Hashes have 53 bits, and readers see incarnations. So the secret takes no traffic from a live lease: at most, it
//! removes the protection of guards.

use quorate_model::{LeaseId, LogTime, Revision};

use super::{guard_rules, revive_leases::lapsed_at, update_instance};
use crate::{Event, Outcome, State};

pub(super) fn apply(state: &mut State, id: LeaseId, lapse: Option<Revision>) -> (Outcome, Vec<Event>) {
    let events = match lapse {
        Some(lapse) => fail_checks(state, id, lapse),
        None => abandon(state, id),
    };
    (Outcome::LeasesLapsed { count: 0 }, events)
}

fn fail_checks(state: &mut State, id: LeaseId, lapse: Revision) -> Vec<Event> {
    let mut events = Vec::new();
    if state.lease(id).is_some_and(|record| lapsed_at(record, lapse)) {
        for instance in state.instances_of(id) {
            if let Some(checks) = state.checks_after_denial(&instance) {
                events.push(update_instance(state, &instance, |parts| parts.checks = checks));
            }
        }
    }
    events
}

/// A live lease only gets the mark. An earlier lapse is replaced by one that no guard covers.
pub(super) fn abandon(state: &mut State, id: LeaseId) -> Vec<Event> {
    let Some(record) = state.lease(id).filter(|record| record.can_be_abandoned()) else {
        return Vec::new();
    };
    let lapsed = record.lapsed().copied();
    state.set_abandoned(id, true);
    let Some(mut lapsed) = lapsed else {
        return Vec::new();
    };
    lapsed.lapse.revision = state.revision();
    lapsed.lapse.recent_until = LogTime::ZERO;
    let mut events = state.set_lapsed(id, Some(lapsed));
    guard_rules::drop_recovered(state, &mut events);
    events
}
