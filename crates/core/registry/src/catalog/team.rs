//! The team of a service, for the limits of work that no request causes directly: probes, and lookups of host names.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use quorate_model::{ServiceAction, ServiceKey};
use quorate_prober::Team;
use quorate_state::State;

use crate::ReadableCatalog;

/// A hash of the roles that may register a service, apart from their rules for all services.
pub(crate) fn team_of(view: &State, service: &ServiceKey) -> Team {
    let mut hasher = None;
    for role in view.access().roles() {
        let mut patterns = role.service_patterns(ServiceAction::Register);
        if patterns.any(|pattern| pattern.matches(service) && !pattern.covers_all()) {
            role.name().as_str().hash(hasher.get_or_insert_with(DefaultHasher::new));
        }
    }
    hasher.as_ref().map(DefaultHasher::finish)
}

impl ReadableCatalog {
    /// The same value for all services that the same roles may register.
    pub fn team_of(&self, service: &ServiceKey) -> Team {
        team_of(&self.state, service)
    }
}
