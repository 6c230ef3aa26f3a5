//! `ReportCheck`: records the result of a check that the client itself runs.

use quorate_model::{CheckName, CheckOutput, Generation, InstanceKey, Verdict, old_rules};

use super::{MutationApplied, check_rules, require_instance, update_instance};
use crate::{Effect, MutationOutcome, Rejection, State};

/// Records the result. A repeated result is no change, but starts the TTL of the check again.
pub(super) fn apply(
    state: &mut State,
    key: &InstanceKey,
    generation: Option<Generation>,
    name: &CheckName,
    (verdict, output): (Verdict, &CheckOutput),
) -> MutationApplied {
    let current = require_instance(state, key, generation)?;
    let mut checks = current.checks().enumerate();
    let found = checks.find(|(_, (check, _))| check.name == *name);
    let (index, (check, before)) = found.ok_or(Rejection::CheckNotFound)?;
    if check.probe.is_active() {
        // Retained outcomes contain this text, so it must never change.
        let reason = format!("the members make the check {name} themselves: only one of kind `reported` is reported");
        return Err(Rejection::Invalid { reason });
    }
    let outcome = |revision, effect| MutationOutcome::CheckReported {
        generation: current.generation(),
        revision,
        effect,
    };
    let mut after = state.last_reported(before).after_report(verdict, output.clone());
    // A check may start critical, or fail for a new reason. Those with a TTL repeat their results too often for this.
    if verdict == Verdict::Critical
        && current.spec().checks().options(index).ttl.is_none()
        && state.feature_level() >= old_rules::FAILURE_OUTPUTS
    {
        after.output = output.clone();
    }
    check_rules::check_capacity(state, current.spec().checks(), Some(&current))?;
    // A new timer for each report: the renewal of a timer then proves that the result is still the same.
    check_rules::update_deadlines(state, &current, index, true);
    if after == *before {
        return Ok((outcome(current.modify_revision(), Effect::Unchanged), None));
    }
    let event = update_instance(state, &current, |parts| parts.checks[index] = after);
    Ok((outcome(state.revision(), Effect::Changed), Some(event)))
}
