//! `ReportChecks`: records the results of checks that a member has run.

use quorate_model::{CheckState, InstanceKey, MemberId, Revision, limits};

use super::{Applied, check_generation, guard_rules, update_instance};
use crate::{CheckReport, Event, Limit, Outcome, Rejection, State, probers::Probers};

/// Processes each report separately. Ignores reports for an outdated set of probers or an earlier generation, and those
/// of members that are not assigned to the check.
pub(super) fn apply(state: &mut State, probers: Revision, reporter: MemberId, items: &[CheckReport]) -> Applied {
    if items.len() > limits::BATCH_ITEMS_MAX {
        let limit = Limit::BatchItems;
        return Err(Rejection::LimitExceeded { limit });
    }
    let current = state.probers().filter(|current| current.revision() == probers).cloned();
    let mut events = Vec::new();
    let mut count = 0;
    for report in items {
        let Some(index_and_state) = current
            .as_ref()
            .and_then(|probers| evaluate(state, probers, reporter, report))
        else {
            continue;
        };
        count += 1;
        events.extend(store_check(state, &report.key, index_and_state));
    }
    guard_rules::drop_recovered(state, &mut events);
    Ok((Outcome::ChecksReported { count }, events))
}

/// Returns the index of the check in its instance and its new state, or `None` if the report has no effect.
fn evaluate(state: &State, probers: &Probers, reporter: MemberId, report: &CheckReport) -> Option<(usize, CheckState)> {
    let instance = state.catalog().instance(&report.key)?;
    check_generation(instance, Some(report.generation)).ok()?;
    let mut checks = instance.checks().enumerate();
    let (index, (check, before)) = checks.find(|(_, (check, _))| check.name == report.check)?;
    let assigned = probers.of(&report.key, &check.name, check.vantage);
    if !check.probe.is_active() || !assigned.contains(&reporter) {
        return None;
    }
    let after = before.after_vote(
        reporter,
        report.verdict,
        report.output.clone(),
        &assigned,
        check.vantage,
    );
    (after != *before).then_some((index, after))
}

/// Stores the new state of a check. Votes that do not change the health have no event, because no reader sees them.
fn store_check(state: &mut State, key: &InstanceKey, (index, after): (usize, CheckState)) -> Option<Event> {
    let current = state.instance(key)?;
    let is_visible = current.check_states()[index].health != after.health;
    if is_visible {
        return Some(update_instance(state, &current, |parts| {
            parts.checks[index] = after;
        }));
    }
    state.put_without_event(&current, |parts| parts.checks[index] = after);
    None
}
