//! `RaiseFeatureLevel`: enables newer rules and formats from the next entry on.

use quorate_model::FeatureLevel;

use crate::{Effect, Event, Outcome, State};

/// Raises the feature level to `level`, if given.
pub(super) fn apply(state: &mut State, level: Option<FeatureLevel>) -> (Outcome, Vec<Event>) {
    let before = state.feature_level();
    let raised = level.is_some_and(|level| state.raise_feature_level(level));
    let after = state.feature_level();
    let reaches = |level| before < level && level <= after;
    if reaches(FeatureLevel::KEYS) {
        state.record_backup_tokens();
    }
    let outcome = Outcome::FeatureLevelRaised {
        level: state.feature_level(),
        effect: if raised { Effect::Changed } else { Effect::Unchanged },
    };
    let events = reaches(FeatureLevel::TRAFFIC).then(|| state.derive_all_traffic());
    (outcome, events.unwrap_or_default())
}
