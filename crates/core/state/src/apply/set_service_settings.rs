//! `SetServiceSettings`: changes the guard settings, the default TTL and the minimum of a service.

use quorate_model::{MinAvailable, ServiceKey, ServiceSettings, SettingsPatch, limits};

use super::Applied;
use crate::{Effect, Limit, Outcome, Rejection, State};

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
    let (settings, min_available) = (start.0.patched(patch), new_minimum.unwrap_or(start.1));
    let is_full = |count| count >= limits::SERVICE_SETTINGS_MAX;
    if (settings.is_customized() && !current.0.is_customized() && is_full(state.settings_count()))
        || (min_available.is_set() && !current.1.is_set() && is_full(state.minimum_count()))
    {
        let limit = Limit::ServiceSettings;
        return Err(Rejection::LimitExceeded { limit });
    }
    let effect = if (settings, min_available) == current {
        Effect::Unchanged
    } else {
        state.put_settings(service, settings);
        state.put_minimum(service, min_available);
        Effect::Changed
    };
    if new_minimum.is_none() && !min_available.is_set() {
        return Ok((Outcome::SettingsSet { settings, effect }, Vec::new()));
    }
    let available = u32::try_from(state.counted_available(service)).unwrap_or(u32::MAX);
    let outcome = Outcome::MinimumSet {
        settings,
        min_available,
        available,
        effect,
    };
    Ok((outcome, Vec::new()))
}
