//! `FailDeniedChecks`: makes the reported checks of a lapsed lease critical.

use quorate_model::{LeaseId, Revision};

use super::{revive_leases::lapsed_at, update_instance};
use crate::{Event, Outcome, State};

pub(super) fn apply(state: &mut State, id: LeaseId, lapse: Revision) -> (Outcome, Vec<Event>) {
    let mut events = Vec::new();
    if state.lease(id).is_some_and(|record| lapsed_at(record, lapse)) {
        for instance in state.instances_of(id) {
            if let Some(checks) = state.checks_after_denial(&instance) {
                events.push(update_instance(state, &instance, |parts| parts.checks = checks));
            }
        }
    }
    (Outcome::LeasesLapsed { count: 0 }, events)
}
