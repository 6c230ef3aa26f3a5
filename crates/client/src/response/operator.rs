//! Responses about overrides and service settings.

use std::time::Duration;

use quorate_model::{AnyOverrideTarget, MinAvailable, OverrideKind, Revision, ServiceSettings, VersionEffect, Weight};
use quorate_proto::{
    cluster as pb,
    convert::{self, FieldContext as _, InvalidField},
};

use super::{
    ClusterResponse, Propagation, ResponsePage,
    parse::{parse_list, parse_optional},
};
use crate::{
    client::Paged,
    model::{OverrideSpec, VersionOverrideSpec},
};

/// An override.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OverrideState {
    /// Its target, weight and reason.
    pub spec: OverrideSpec,
    /// The revision at which it was last set.
    pub revision: Revision,
    /// Milliseconds since the Unix epoch when it was set, by the clock of a member. For display only.
    pub set_at_ms: u64,
    /// Its remaining time, in log time, counted from the state that was read. Absent if it does not expire.
    pub remaining: Option<Duration>,
}

/// An override of a version.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct VersionOverrideState {
    /// Its target, weight and reason.
    pub spec: VersionOverrideSpec,
    /// The revision at which it was last set.
    pub revision: Revision,
    /// Milliseconds since the Unix epoch when it was set, by the clock of a member. For display only.
    pub set_at_ms: u64,
    /// Its remaining time, in log time, counted from the state that was read. Absent if it does not expire.
    pub remaining: Option<Duration>,
}

/// The overrides of all kinds, each list ordered by target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Overrides {
    /// The overrides of instances and zones.
    pub overrides: Vec<OverrideState>,
    /// The overrides of versions.
    pub version_overrides: Vec<VersionOverrideState>,
}

/// The result of setting an override.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OverrideSet {
    /// Whether anything changed.
    pub changed: bool,
    /// The propagation of the change, if the request waited for it: see
    /// [`Client::with_propagation`](crate::Client::with_propagation).
    pub propagation: Option<Propagation>,
}

/// The result of clearing an override.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OverrideCleared {
    /// Whether it was set.
    pub existed: bool,
    /// The propagation of the change, if the request waited for it: see
    /// [`Client::with_propagation`](crate::Client::with_propagation).
    pub propagation: Option<Propagation>,
}

/// The settings of a service, with its minimum of available instances.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceConfig {
    /// The settings in effect, defaults included.
    pub settings: ServiceSettings,
    /// The minimum of available instances.
    pub min_available: MinAvailable,
    /// Whether any setting differs from its default.
    pub customized: bool,
}

/// The result of changing the settings of a service or its minimum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceConfigured {
    /// The settings after the change.
    pub settings: ServiceSettings,
    /// The minimum of available instances after the change.
    pub min_available: MinAvailable,
    /// The instances that count towards the minimum now. Members report it only if the request sets the minimum.
    pub available: u32,
    /// Whether anything changed.
    pub changed: bool,
}

// === impl VersionOverrideState ===

impl VersionOverrideState {
    /// Creates it from its fields.
    pub const fn new(
        spec: VersionOverrideSpec,
        revision: Revision,
        set_at_ms: u64,
        remaining: Option<Duration>,
    ) -> Self {
        Self {
            spec,
            revision,
            set_at_ms,
            remaining,
        }
    }
}

impl TryFrom<pb::Override> for VersionOverrideState {
    type Error = InvalidField;

    fn try_from(message: pb::Override) -> Result<Self, InvalidField> {
        let AnyOverrideTarget::Version(target) = convert::override_target(message.target)? else {
            return Err(InvalidField::missing("target.target", "a version"));
        };
        let weight = match target.effect {
            VersionEffect::Weight => Some(Weight::try_from(message.weight).field("weight")?),
            VersionEffect::Disable => None,
        };
        let reason = message.reason.parse().field("reason")?;
        let spec = VersionOverrideSpec::new(target, weight, reason).field("weight")?;
        let remaining = message.remaining_ms.map(Duration::from_millis);
        Ok(Self::new(
            spec,
            Revision::new(message.revision),
            message.set_at_ms,
            remaining,
        ))
    }
}

impl Paged for Overrides {
    fn append_page(self, next: Self) -> Self {
        Self {
            overrides: self.overrides.append_page(next.overrides),
            version_overrides: self.version_overrides.append_page(next.version_overrides),
        }
    }
}

impl TryFrom<pb::SetOverrideResponse> for ClusterResponse<OverrideSet> {
    type Error = InvalidField;

    fn try_from(message: pb::SetOverrideResponse) -> Result<Self, InvalidField> {
        let set = OverrideSet {
            changed: message.changed,
            propagation: parse_optional("propagation", message.propagation)?,
        };
        Self::new(message.header, set)
    }
}

impl TryFrom<pb::ClearOverrideResponse> for ClusterResponse<OverrideCleared> {
    type Error = InvalidField;

    fn try_from(message: pb::ClearOverrideResponse) -> Result<Self, InvalidField> {
        let cleared = OverrideCleared {
            existed: message.existed,
            propagation: parse_optional("propagation", message.propagation)?,
        };
        Self::new(message.header, cleared)
    }
}

impl TryFrom<pb::ListOverridesResponse> for ClusterResponse<ResponsePage<Overrides>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListOverridesResponse) -> Result<Self, InvalidField> {
        let items = Overrides {
            overrides: parse_list("overrides", message.overrides)?,
            version_overrides: parse_list("version_overrides", message.version_overrides)?,
        };
        let next_page_token = message.next_page_token;
        Self::new(message.header, ResponsePage { items, next_page_token })
    }
}

impl TryFrom<pb::Override> for OverrideState {
    type Error = InvalidField;

    fn try_from(message: pb::Override) -> Result<Self, InvalidField> {
        let AnyOverrideTarget::InstanceOrZone(target) = convert::override_target(message.target)? else {
            return Err(InvalidField::missing("target.target", "an instance or a zone"));
        };
        let weight = match target.kind() {
            OverrideKind::Weight => Some(Weight::try_from(message.weight).field("weight")?),
            OverrideKind::Disable | OverrideKind::ZoneOut => None,
        };
        let reason = message.reason.parse().field("reason")?;
        Ok(Self {
            spec: OverrideSpec::new(target, weight, reason).field("weight")?,
            revision: Revision::new(message.revision),
            set_at_ms: message.set_at_ms,
            remaining: message.remaining_ms.map(Duration::from_millis),
        })
    }
}

impl TryFrom<pb::GetServiceSettingsResponse> for ClusterResponse<ServiceConfig> {
    type Error = InvalidField;

    fn try_from(message: pb::GetServiceSettingsResponse) -> Result<Self, InvalidField> {
        let (settings, min_available) = settings(message.settings)?;
        let state = ServiceConfig {
            settings,
            min_available,
            customized: message.customized,
        };
        Self::new(message.header, state)
    }
}

impl TryFrom<pb::SetServiceSettingsResponse> for ClusterResponse<ServiceConfigured> {
    type Error = InvalidField;

    fn try_from(message: pb::SetServiceSettingsResponse) -> Result<Self, InvalidField> {
        let (settings, min_available) = settings(message.settings)?;
        let set = ServiceConfigured {
            settings,
            min_available,
            available: message.available,
            changed: message.changed,
        };
        Self::new(message.header, set)
    }
}

fn settings(message: Option<pb::ServiceSettings>) -> Result<(ServiceSettings, MinAvailable), InvalidField> {
    let message = message.ok_or_else(|| InvalidField::missing("settings", "the settings"))?;
    let minimum = MinAvailable::try_from(message.min_available).field("settings.min_available")?;
    let settings = ServiceSettings::try_from(message).map_err(|error| error.within("settings"))?;
    Ok((settings, minimum))
}

#[cfg(test)]
mod tests {
    use quorate_model::{LogTime, Override, OverrideTarget};

    use super::*;
    use crate::testing::header;

    fn zone_out() -> OverrideSpec {
        let target = OverrideTarget::ZoneOut {
            namespace: "default".parse().unwrap(),
            service: None,
            zone: "a".parse().unwrap(),
        };
        OverrideSpec::new(target, None, "fire in the data centre".parse().unwrap()).unwrap()
    }

    fn parse_overrides(overrides: Vec<pb::Override>) -> Result<Vec<OverrideState>, InvalidField> {
        let message = pb::ListOverridesResponse {
            header: Some(header(7)),
            overrides,
            ..pb::ListOverridesResponse::default()
        };
        ClusterResponse::<ResponsePage<Overrides>>::try_from(message).map(|response| response.value.items.overrides)
    }

    #[test]
    fn override_is_parsed_as_it_was_encoded() {
        let current = Override {
            spec: zone_out().widen(),
            revision: Revision::new(7),
            set_at_ms: 9,
            expires_at: Some(LogTime::from_ms(1_500)),
        };
        let message = convert::override_to_wire(&current, LogTime::from_ms(1_000));
        let expected = OverrideState {
            spec: zone_out(),
            revision: Revision::new(7),
            set_at_ms: 9,
            remaining: Some(Duration::from_millis(500)),
        };
        assert_eq!(parse_overrides(vec![message]), Ok(vec![expected]));
    }

    #[test]
    fn incomplete_response_is_rejected_with_the_name_of_the_field() {
        let error = parse_overrides(vec![pb::Override::default()]).unwrap_err();
        assert_eq!(error.field(), "overrides[0].target");
        let without_settings = pb::GetServiceSettingsResponse {
            header: Some(header(7)),
            ..pb::GetServiceSettingsResponse::default()
        };
        assert_eq!(
            ClusterResponse::<ServiceConfig>::try_from(without_settings)
                .unwrap_err()
                .field(),
            "settings"
        );
    }
}
