//! `RaiseFeatureLevel`: enables newer rules and formats from the next entry on.

use quorate_model::{FeatureLevel, old_rules};

use super::failover_event;
use crate::{Effect, Event, Outcome, State};

/// Raises the feature level to `level`, if given.
pub(crate) fn apply(state: &mut State, level: Option<FeatureLevel>) -> (Outcome, Vec<Event>) {
    let before = state.clone();
    let raised = level.is_some_and(|level| state.raise_feature_level(level));
    let after = state.feature_level();
    let reaches = |level| before.feature_level() < level && level <= after;
    if reaches(old_rules::KEYS) {
        state.record_backup_tokens();
    }
    let outcome = Outcome::FeatureLevelRaised {
        level: state.feature_level(),
        effect: if raised { Effect::Changed } else { Effect::Unchanged },
    };
    let mut events = Vec::new();
    if reaches(old_rules::TRAFFIC) {
        events = state.derive_all_traffic();
    }
    if reaches(FeatureLevel::LAST_RESORT) {
        let services = state.all_services().map(|service| service.key());
        let changed =
            services.filter(|key| before.effective_states(key).failover() != state.effective_states(key).failover());
        events.extend(changed.filter_map(|key| failover_event(state, key)));
    }
    (outcome, events)
}
