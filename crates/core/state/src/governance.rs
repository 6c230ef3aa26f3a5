//! Exemptions from the minimum of available instances, and shortfalls.

use std::fmt;

use quorate_model::ServiceKey;

/// Why the minimum does not apply to a change of an availability.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exemption {
    /// An operator overrules the minimum.
    Force,
    /// The request uses the API of another registry. Its clients have no generations, and do not expect a refusal.
    ForeignApi,
}

/// A service that a refused change would have left with too few available instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortfall {
    /// The service.
    pub service: ServiceKey,
    /// The available instances that would remain.
    pub remaining: u32,
    /// The available instances that must remain.
    pub required: u32,
}

// === impl Shortfall ===

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} would have {} and needs {}",
            self.service, self.remaining, self.required
        )
    }
}
