//! The team of a service, for the limits of work that no request causes directly: probes, and lookups of host names.

use quorate_model::ServiceKey;
use quorate_prober::Team;
use quorate_state::State;

use crate::ReadableCatalog;

/// A hash of the roles that may register a service, apart from their rules for all services.
pub(crate) fn team_of(view: &State, service: &ServiceKey) -> Team {
    view.access().team_of(service)
}

impl ReadableCatalog {
    /// The same value for all services that the same roles may register.
    pub fn team_of(&self, service: &ServiceKey) -> Team {
        team_of(&self.state, service)
    }
}
