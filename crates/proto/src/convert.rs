//! Conversions between protobuf messages and model types. A model value is always valid.
//!
//! An empty text in a message means that the field is not specified. Unknown enum values and modes are rejected:
//! replacing them with a default could change the meaning of a request from a newer client.

use quorate_model::{
    Availability, AvailabilitySet, Consistency, Epoch, Health, HealthSet, Include, InvalidValue, Liveness,
    MaxStaleness, OverrideKind, OverrideKinds, Renewal, Revision, Weight,
};
use tonic::Status;

use crate::{
    registry::{self as pb, consistency::Mode},
    status::Reason,
};

mod access;
mod check;
mod explanation;
pub(crate) mod field;
mod filter;
mod guard;
mod instance;
mod issuer;
pub(crate) mod keys;
mod labels;
mod operator;
#[cfg(test)]
pub(crate) mod strategies;
#[cfg(test)]
pub(crate) mod tests;
mod traffic;

pub use access::*;
pub use check::*;
pub use explanation::*;
pub use field::FieldContext;
pub use guard::*;
pub use instance::instance_to_wire;
pub use issuer::{issuer, issuer_to_wire};
pub use keys::*;
pub use operator::*;
pub(crate) use {
    check::{check_states, check_states_to_wire, verdict},
    filter::{filter, filter_to_wire},
    instance::{holder, spec},
    operator::override_target_from_token,
};

/// A field of a message is invalid. The error contains its path and the allowed values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct InvalidField {
    field: String,
    problem: InvalidValue,
}

// === impl InvalidField ===

impl InvalidField {
    /// An error about `field`, given as its path within the message, such as `endpoints[1].port`.
    pub fn new(field: impl Into<String>, problem: InvalidValue) -> Self {
        let field = field.into();
        Self { field, problem }
    }

    /// An error about a missing field. `what` describes the expected value.
    pub fn missing(field: &'static str, what: &str) -> Self {
        Self::new(field, InvalidValue::new(field, format!("missing; expected {what}")))
    }

    /// The path of the field within its message.
    pub fn field(&self) -> &str {
        &self.field
    }

    /// The problem with its value.
    pub fn problem(&self) -> &InvalidValue {
        &self.problem
    }

    /// Prepends the name of the field `outer`, which holds the message with the invalid field.
    #[must_use]
    pub fn within(self, outer: &str) -> Self {
        Self::new(format!("{outer}.{}", self.field), self.problem)
    }
}

impl From<InvalidField> for Status {
    fn from(error: InvalidField) -> Self {
        Reason::InvalidArgument.status(error.to_string())
    }
}

/// Parses an availability, which must be specified.
pub fn availability(number: i32) -> Result<Availability, InvalidField> {
    let refused =
        |found: &str| InvalidValue::new("availability", format!("{found}; use ENABLED, DRAINING or DISABLED"));
    match pb::Availability::try_from(number) {
        Ok(pb::Availability::Enabled) => Ok(Availability::Enabled),
        Ok(pb::Availability::Draining) => Ok(Availability::Draining),
        Ok(pb::Availability::Disabled) => Ok(Availability::Disabled),
        Ok(pb::Availability::Unspecified) => Err(refused("not specified")),
        Err(_) => Err(refused(&format!("unknown value {number}"))),
    }
    .field("availability")
}

/// The protobuf value of an availability.
pub const fn availability_to_wire(availability: Availability) -> pb::Availability {
    match availability {
        Availability::Enabled => pb::Availability::Enabled,
        Availability::Draining => pb::Availability::Draining,
        Availability::Disabled => pb::Availability::Disabled,
    }
}

/// Parses a health.
pub fn health(number: i32) -> Result<Health, InvalidField> {
    match pb::Health::try_from(number) {
        Ok(pb::Health::Unknown) => Ok(Health::Unknown),
        Ok(pb::Health::Passing) => Ok(Health::Passing),
        Ok(pb::Health::Warning) => Ok(Health::Warning),
        Ok(pb::Health::Critical) => Ok(Health::Critical),
        Err(_) => Err(InvalidValue::new("health", format!("unknown value {number}"))),
    }
    .field("health")
}

/// The protobuf value of a health.
pub const fn health_to_wire(health: Health) -> pb::Health {
    match health {
        Health::Passing => pb::Health::Passing,
        Health::Warning => pb::Health::Warning,
        Health::Critical => pb::Health::Critical,
        Health::Unknown => pb::Health::Unknown,
    }
}

/// Parses a liveness.
pub fn liveness(number: i32) -> Result<Liveness, InvalidField> {
    match pb::Liveness::try_from(number) {
        Ok(pb::Liveness::Persistent) => Ok(Liveness::Persistent),
        Ok(pb::Liveness::Live) => Ok(Liveness::Live),
        Ok(pb::Liveness::Suspect) => Ok(Liveness::Suspect),
        Ok(pb::Liveness::Lapsed) => Ok(Liveness::Lapsed),
        Err(_) => Err(InvalidValue::new("liveness", format!("unknown value {number}"))),
    }
    .field("liveness")
}

/// The protobuf value of a liveness.
pub const fn liveness_to_wire(liveness: Liveness) -> pb::Liveness {
    match liveness {
        Liveness::Persistent => pb::Liveness::Persistent,
        Liveness::Live => pb::Liveness::Live,
        Liveness::Suspect => pb::Liveness::Suspect,
        Liveness::Lapsed => pb::Liveness::Lapsed,
    }
}

/// Parses the result of a renewal, which must be specified.
pub fn renewal(number: i32) -> Result<Renewal, InvalidField> {
    match pb::RenewalState::try_from(number) {
        Ok(pb::RenewalState::Live) => Ok(Renewal::Live),
        Ok(pb::RenewalState::Revived) => Ok(Renewal::Revived),
        Ok(pb::RenewalState::Unknown) => Ok(Renewal::Unknown),
        Ok(pb::RenewalState::Unspecified) | Err(_) => Err(InvalidValue::new(
            "state of a renewal",
            format!("unknown value {number}"),
        )),
    }
    .field("state")
}

/// The protobuf value of the result of a renewal.
pub const fn renewal_to_wire(renewal: Renewal) -> pb::RenewalState {
    match renewal {
        Renewal::Live => pb::RenewalState::Live,
        Renewal::Revived => pb::RenewalState::Revived,
        Renewal::Unknown => pb::RenewalState::Unknown,
    }
}

/// Parses the consistency of a read. The default is stale.
pub fn consistency(message: Option<pb::Consistency>) -> Result<Consistency, InvalidField> {
    let Some(message) = message else {
        return Ok(Consistency::Stale);
    };
    match message.mode {
        Some(Mode::Stale(_)) => Ok(Consistency::Stale),
        Some(Mode::Linearizable(_)) => Ok(Consistency::Linearizable),
        Some(Mode::Bounded(bounded)) => {
            let max_staleness = MaxStaleness::from_ms(bounded.max_staleness_ms);
            let max_staleness = max_staleness.field("consistency.bounded.max_staleness_ms")?;
            Ok(Consistency::Bounded { max_staleness })
        }
        Some(Mode::AtLeast(seen)) => Ok(Consistency::AtLeast {
            epoch: (seen.epoch != 0).then(|| Epoch::new(seen.epoch)),
            revision: Revision::new(seen.revision),
        }),
        // The mode of a newer API version is decoded as no mode.
        None => Err(InvalidField::missing(
            "consistency",
            "a mode that this version supports: stale, bounded, at_least or linearizable",
        )),
    }
}

/// The message for the consistency of a read.
pub fn consistency_to_wire(consistency: Consistency) -> pb::Consistency {
    let mode = match consistency {
        Consistency::Stale => Mode::Stale(pb::consistency::Stale {}),
        Consistency::Bounded { max_staleness } => Mode::Bounded(pb::consistency::Bounded {
            max_staleness_ms: max_staleness.as_ms(),
        }),
        Consistency::AtLeast { epoch, revision } => Mode::AtLeast(pb::consistency::AtLeast {
            epoch: epoch.map_or(0, Epoch::get),
            revision: revision.get(),
        }),
        Consistency::Linearizable => Mode::Linearizable(pb::consistency::Linearizable {}),
    };
    pb::Consistency { mode: Some(mode) }
}

/// Parses which instances to include. The default is the available ones.
pub fn include(number: i32) -> Result<Include, InvalidField> {
    match pb::Include::try_from(number) {
        Ok(pb::Include::Unspecified | pb::Include::Available) => Ok(Include::Available),
        Ok(pb::Include::All) => Ok(Include::All),
        Err(_) => Err(InvalidValue::new(
            "include",
            format!("unknown value {number}; use AVAILABLE or ALL"),
        )),
    }
    .field("include")
}

/// The protobuf value for which instances to include.
pub const fn include_to_wire(include: Include) -> pb::Include {
    match include {
        Include::Available => pb::Include::Available,
        Include::All => pb::Include::All,
    }
}

/// Parses a set of health states; empty accepts all.
pub(crate) fn health_set(numbers: &[i32]) -> Result<HealthSet, InvalidField> {
    numbers.iter().map(|number| health(*number)).collect()
}

/// Parses a set of availability states; empty accepts all.
pub(crate) fn availability_set(numbers: &[i32]) -> Result<AvailabilitySet, InvalidField> {
    numbers.iter().map(|number| availability(*number)).collect()
}

/// Parses a set of override kinds.
pub(crate) fn override_kinds(numbers: &[i32]) -> Result<OverrideKinds, InvalidField> {
    numbers.iter().map(|number| override_kind(*number)).collect()
}

fn override_kind(number: i32) -> Result<OverrideKind, InvalidField> {
    match pb::OverrideKind::try_from(number) {
        Ok(pb::OverrideKind::Disable) => Ok(OverrideKind::Disable),
        Ok(pb::OverrideKind::Weight) => Ok(OverrideKind::Weight),
        Ok(pb::OverrideKind::ZoneOut) => Ok(OverrideKind::ZoneOut),
        Ok(pb::OverrideKind::Unspecified) | Err(_) => {
            Err(InvalidValue::new("kind of override", format!("unknown value {number}")))
        }
    }
    .field("overrides")
}

/// The protobuf value of an override kind.
pub(crate) const fn override_kind_to_wire(kind: OverrideKind) -> pb::OverrideKind {
    match kind {
        OverrideKind::Disable => pb::OverrideKind::Disable,
        OverrideKind::Weight => pb::OverrideKind::Weight,
        OverrideKind::ZoneOut => pb::OverrideKind::ZoneOut,
    }
}

pub(crate) fn weight(number: Option<u32>) -> Result<Option<Weight>, InvalidField> {
    number.map(Weight::try_from).transpose().field("weight")
}
