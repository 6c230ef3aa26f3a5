//! `SetServiceSettings`: changes the guard settings, the default TTL and the minimum of a service.

use quorate_model::{MinAvailable, ObjectName, ServiceKey, ServiceSettings, SettingsPatch};

use super::{Applied, failover_event};
use crate::{Counted, Effect, Outcome, State};

/// Changes the settings. Settings that equal the defaults are not stored.
pub(super) fn apply(
    state: &mut State,
    service: &ServiceKey,
    (patch, new_minimum): (&SettingsPatch, Option<MinAvailable>),
    reset: bool,
) -> Applied {
    let current = (state.settings(service), state.min_available(service));
    let start = if reset {
        (ServiceSettings::default(), MinAvailable::NONE)
    } else {
        current
    };
    let settings = start.0.patched(patch);
    let min_available = new_minimum.unwrap_or(start.1);
    if settings.is_customized() && !current.0.is_customized() {
        state.check_creation(Counted::ServiceSettings, state.sender_token())?;
    }
    if min_available.is_set() && !current.1.is_set() {
        state.check_creation(Counted::Minimums, state.sender_token())?;
    }
    let failover = state.effective_states(service).failover();
    let effect = if (settings, min_available) == current {
        Effect::Unchanged
    } else {
        state.put_settings(service, settings);
        state.put_minimum(service, min_available);
        state.follow_removal(&ObjectName::Service(service.clone()));
        Effect::Changed
    };
    // The minimum decides about suspect instances.
    let has_changed = state.effective_states(service).failover() != failover;
    let events = Vec::from_iter(failover_event(state, service).filter(|_| has_changed));
    if new_minimum.is_none() && !min_available.is_set() {
        return Ok((Outcome::SettingsSet { settings, effect }, events));
    }
    let available = u32::try_from(state.counted_available(service)).unwrap_or(u32::MAX);
    let outcome = Outcome::MinimumSet {
        settings,
        min_available,
        available,
        effect,
    };
    Ok((outcome, events))
}
