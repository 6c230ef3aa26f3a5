//! `SetAvailability`: sets the availability that the owner or an operator intends for an instance.

use quorate_model::{
    Availability, DrainTime, Generation, InstanceKey, InstancePatch, InstanceSpec, Metadata, old_rules,
};

use super::{MutationApplied, require_instance, update_instance};
use crate::{Effect, MutationOutcome, State};

/// The metadata key and the JSON field with which the Eureka API marks a drain that its client may end.
const OWN_DRAIN: (&str, &str) = ("eureka.attributes", r#""drains_itself":true,"#);

/// Sets the availability. It lasts until the next such command or the deregistration. `drain` limits the time of
/// draining.
pub(super) fn apply(
    state: &mut State,
    key: &InstanceKey,
    availability: Availability,
    drain: Option<DrainTime>,
    generation: Option<Generation>,
) -> MutationApplied {
    let current = require_instance(state, key, generation)?;
    let outcome = |revision, effect| MutationOutcome::AvailabilitySet {
        generation: current.generation(),
        revision,
        effect,
    };
    let drains_until = match availability {
        Availability::Draining => drain.map(|time| state.log_time().plus_ms(time.as_ms())),
        Availability::Enabled | Availability::Disabled => None,
    };
    let replaces_drain =
        current.availability() == Availability::Draining && state.feature_level() >= old_rules::TRAFFIC;
    let unmarked = replaces_drain.then(|| without_own_drain(current.spec())).flatten();
    if unmarked.is_none() && current.availability() == availability && current.drains_until() == drains_until {
        return Ok((outcome(current.modify_revision(), Effect::Unchanged), None));
    }
    let event = update_instance(state, &current, |parts| {
        parts.availability = availability;
        parts.drains_until = drains_until;
        if let Some(spec) = unmarked {
            parts.spec = spec;
        }
    });
    Ok((outcome(state.revision(), Effect::Changed), Some(event)))
}

/// Removes the mark [`OWN_DRAIN`], if the spec has it. Otherwise, the client could end the drain of an operator.
fn without_own_drain(spec: &InstanceSpec) -> Option<InstanceSpec> {
    let (attributes, mark) = OWN_DRAIN;
    let entries = || {
        spec.metadata()
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
    };
    let (_, marked) = entries().find(|(key, value)| *key == attributes && value.contains(mark))?;
    let unmarked = marked.replace(mark, "");
    let entries = entries().map(|(key, value)| (key, if key == attributes { &unmarked } else { value }));
    let patch = InstancePatch {
        metadata: Metadata::parse(entries).ok(),
        ..InstancePatch::default()
    };
    spec.patched(&patch).ok()
}
