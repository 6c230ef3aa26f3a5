//! Filters of instances.

use crate::{
    Address, Availability, AvailabilitySet, EffectiveState, Endpoint, Health, HealthSet, Instance, Liveness,
    OriginFilter, Port, ProtocolName, Selectors, Tags, VersionRequirement, ZoneName,
};

/// Which instances a query returns, unless it lists the states explicitly.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Include {
    /// Enabled instances with passing or warning health, and with a live or suspect lease, or none.
    #[default]
    Available,
    /// All instances, including draining, disabled, unhealthy and lapsed ones.
    All,
}

/// Selects instances of a service. An instance has to match all fields that are set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Filter {
    /// Requirement on the version. Instances without a version do not match.
    pub version: Option<VersionRequirement>,
    /// Address of an endpoint.
    pub address: Option<Address>,
    /// Port of the same endpoint.
    pub port: Option<Port>,
    /// Protocol of the same endpoint, in upper or lower case.
    pub protocol: Option<ProtocolName>,
    /// Tags that the instance must have.
    pub tags: Tags,
    /// Conditions on the metadata.
    pub metadata: Selectors,
    /// Zone of the instance.
    pub zone: Option<ZoneName>,
    /// Default states to include.
    pub include: Include,
    /// Allowed health. If empty, `include` decides.
    pub health: HealthSet,
    /// Allowed availability. If empty, `include` decides.
    pub availability: AvailabilitySet,
}

/// The part of a [`Filter`] that an instance does not match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Mismatch {
    /// [`Filter::version`].
    Version,
    /// No endpoint has the address, the port and the protocol.
    Endpoint,
    /// [`Filter::tags`].
    Tags,
    /// [`Filter::metadata`], or [`Filter::origin`].
    Metadata,
    /// [`Filter::zone`].
    Zone,
    /// The health.
    Health,
    /// The lease has lapsed.
    Liveness,
    /// The effective availability.
    Availability,
}

// === impl Include ===

impl Include {
    /// Whether a filter without other conditions matches `instance` with this effective state.
    pub(crate) fn accepts(self, instance: &Instance, state: EffectiveState) -> bool {
        self.accepts_health(instance.health())
            && self.accepts_liveness(state.liveness)
            && self.accepts_availability(state.availability)
    }

    fn accepts_health(self, found: Health) -> bool {
        match (self, found) {
            (Self::All, _) | (Self::Available, Health::Passing | Health::Warning) => true,
            (Self::Available, Health::Critical | Health::Unknown) => false,
        }
    }

    fn accepts_liveness(self, found: Liveness) -> bool {
        match (self, found) {
            (Self::All, _) | (Self::Available, Liveness::Persistent | Liveness::Live | Liveness::Suspect) => true,
            (Self::Available, Liveness::Lapsed) => false,
        }
    }

    fn accepts_availability(self, found: Availability) -> bool {
        match (self, found) {
            (Self::All, _) | (Self::Available, Availability::Enabled) => true,
            (Self::Available, Availability::Draining | Availability::Disabled) => false,
        }
    }
}

// === impl Filter ===

impl Filter {
    /// Restricts the filter to the copies of one origin, or to the instances that are not copies. The origin is stored
    /// with `metadata`, so set that field first.
    #[must_use]
    pub fn with_origin(mut self, origin: OriginFilter) -> Self {
        self.metadata.origin = Some(Box::new(origin));
        self
    }

    /// The required origin.
    pub fn origin(&self) -> Option<&OriginFilter> {
        self.metadata.origin.as_deref()
    }

    /// Whether an instance has the required origin.
    pub fn matches_origin(&self, instance: &Instance) -> bool {
        self.origin().is_none_or(|origin| origin.matches(instance.origin()))
    }

    /// Whether `instance` with this effective state matches.
    pub fn matches(&self, instance: &Instance, state: &EffectiveState) -> bool {
        self.mismatch(instance, state).is_none()
    }

    /// The first part that `instance` with this effective state does not match, in the order of [`Mismatch`]. `None` if
    /// it matches.
    pub fn mismatch(&self, instance: &Instance, state: &EffectiveState) -> Option<Mismatch> {
        let spec = instance.spec();
        if !self.matches_version(instance) {
            return Some(Mismatch::Version);
        }
        if !spec.endpoints().iter().any(|endpoint| self.matches_endpoint(endpoint)) {
            return Some(Mismatch::Endpoint);
        }
        if !self.tags.is_subset(spec.tags()) {
            return Some(Mismatch::Tags);
        }
        if !self.metadata.matches(spec.metadata()) || !self.matches_origin(instance) {
            return Some(Mismatch::Metadata);
        }
        if !matches_optional(self.zone.as_ref(), spec.locality().zone.as_ref()) {
            return Some(Mismatch::Zone);
        }
        if !self.matches_health(instance.health()) {
            return Some(Mismatch::Health);
        }
        if !self.include.accepts_liveness(state.liveness) {
            return Some(Mismatch::Liveness);
        }
        // A query for one origin gets its standby copies whether the service needs them or not.
        let state = self.origin().map_or(*state, |_| state.activated());
        (!self.matches_availability(state.availability)).then_some(Mismatch::Availability)
    }

    fn matches_health(&self, found: Health) -> bool {
        if !self.health.is_empty() {
            return self.health.contains(found);
        }
        self.include.accepts_health(found)
    }

    /// Whether the filter accepts this availability.
    pub fn matches_availability(&self, found: Availability) -> bool {
        if !self.availability.is_empty() {
            return self.availability.contains(found);
        }
        self.include.accepts_availability(found)
    }

    fn matches_version(&self, instance: &Instance) -> bool {
        self.version
            .as_ref()
            .is_none_or(|required| instance.version().is_some_and(|version| required.matches(version)))
    }

    /// Whether an endpoint matches the address, port and protocol of the filter.
    pub fn matches_endpoint(&self, endpoint: &Endpoint) -> bool {
        matches_optional(self.address.as_ref(), Some(&endpoint.address))
            && matches_optional(self.port.as_ref(), Some(&endpoint.port))
            && self.protocol.as_ref().is_none_or(|required| {
                let found = endpoint.protocol.as_ref();
                found.is_some_and(|found| found.as_str().eq_ignore_ascii_case(required.as_str()))
            })
    }
}

fn matches_optional<T: PartialEq>(required: Option<&T>, found: Option<&T>) -> bool {
    required.is_none() || required == found
}

#[cfg(test)]
mod tests;
