//! The team of a service, for the limits of work that no request causes directly: probes, and lookups of host names.

use quorate_model::ServiceKey;
use quorate_prober::Team;

use crate::ReadableCatalog;

impl ReadableCatalog {
    /// The same value for all services that the same roles may register.
    pub fn team_of(&self, service: &ServiceKey) -> Team {
        self.state.access().team_of(service)
    }
}
