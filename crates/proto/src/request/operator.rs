//! Requests about overrides and service settings.

use quorate_model::{
    AnyOverrideTarget, Consistency, ExpiresAfter, GuardShare, LeaseTtl, MinAvailable, NamespaceName, OverrideReason,
    OverrideSpec, PageRequest, Propagate, ProtectMinimum, ServiceKey, ServiceName, SettingsPatch,
};

use crate::{
    cluster as pb,
    convert::{
        self, InvalidField,
        field::{self, FieldContext as _, optional, optional_to_wire, text},
    },
    request::{
        propagation,
        read::{page_size_to_wire, service_key},
    },
};

/// See `Operator.SetOverride`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetOverride {
    /// The override.
    pub spec: OverrideSpec,
    /// The lifetime; unlimited if absent.
    pub expires_after: Option<ExpiresAfter>,
    /// How long to wait for propagation; not at all if absent.
    pub propagate: Option<Propagate>,
    /// Whether services may fall below their minimums of available instances.
    pub force: bool,
    /// Whether the override may match no instance yet.
    pub in_advance: bool,
}

/// See `Operator.ClearOverride`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClearOverride {
    /// The target of the override.
    pub target: AnyOverrideTarget,
    /// Whether the service may fall below its minimum of available instances.
    pub force: bool,
    /// How long to wait for propagation; not at all if absent.
    pub propagate: Option<Propagate>,
}

/// See `Operator.ListOverrides`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListOverrides {
    /// The namespace.
    pub namespace: NamespaceName,
    /// Return only overrides that affect this service; all if absent.
    pub service: Option<ServiceName>,
    /// The required consistency of the read.
    pub consistency: Consistency,
    /// The requested page.
    pub page: PageRequest<AnyOverrideTarget>,
}

/// See `Operator.SetServiceSettings`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetServiceSettings {
    /// The service.
    pub service: ServiceKey,
    /// The changes.
    pub patch: SettingsPatch,
    /// The new minimum of available instances; unchanged if absent.
    pub min_available: Option<MinAvailable>,
    /// Whether all settings are reset to their defaults first.
    pub reset: bool,
}

/// See `Operator.GetServiceSettings`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetServiceSettings {
    /// The service.
    pub service: ServiceKey,
    /// The required consistency of the read.
    pub consistency: Consistency,
}

// === impl SetOverride ===

impl TryFrom<pb::SetOverrideRequest> for SetOverride {
    type Error = InvalidField;

    fn try_from(message: pb::SetOverrideRequest) -> Result<Self, InvalidField> {
        let target = convert::override_target(message.target)?;
        let weight = convert::weight(message.weight)?;
        let reason: OverrideReason = text("reason", message.reason)?;
        let expires_after = expires_after(message.expires_after_ms)?;
        Ok(Self {
            spec: OverrideSpec::new(target, weight, reason).field("weight")?,
            expires_after,
            propagate: propagation::from_wire(message.propagate)?,
            force: message.force,
            in_advance: message.in_advance,
        })
    }
}

impl From<SetOverride> for pb::SetOverrideRequest {
    fn from(request: SetOverride) -> Self {
        let spec = &request.spec;
        Self {
            target: Some(convert::override_target_to_wire(spec.target())),
            weight: spec.weight().map(|weight| weight.get().into()),
            reason: spec.reason().to_string(),
            expires_after_ms: request.expires_after.map_or(0, ExpiresAfter::as_ms),
            propagate: propagation::to_wire(request.propagate),
            force: request.force,
            in_advance: request.in_advance,
        }
    }
}

fn expires_after(ms: u64) -> Result<Option<ExpiresAfter>, InvalidField> {
    (ms > 0)
        .then(|| ExpiresAfter::from_ms(ms))
        .transpose()
        .field("expires_after_ms")
}

// === impl ClearOverride ===

impl TryFrom<pb::ClearOverrideRequest> for ClearOverride {
    type Error = InvalidField;

    fn try_from(message: pb::ClearOverrideRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            target: convert::override_target(message.target)?,
            force: message.force,
            propagate: propagation::from_wire(message.propagate)?,
        })
    }
}

impl From<ClearOverride> for pb::ClearOverrideRequest {
    fn from(request: ClearOverride) -> Self {
        Self {
            target: Some(convert::override_target_to_wire(&request.target)),
            propagate: propagation::to_wire(request.propagate),
            force: request.force,
        }
    }
}

// === impl ListOverrides ===

impl TryFrom<pb::ListOverridesRequest> for ListOverrides {
    type Error = InvalidField;

    fn try_from(message: pb::ListOverridesRequest) -> Result<Self, InvalidField> {
        let namespace = field::namespace(message.namespace)?;
        let after = convert::override_target_from_token(&namespace, &message.page_token)?;
        Ok(Self {
            service: optional("service", message.service)?,
            consistency: convert::consistency(message.consistency)?,
            page: PageRequest::new(usize::try_from(message.page_size).unwrap_or(usize::MAX), after),
            namespace,
        })
    }
}

impl From<ListOverrides> for pb::ListOverridesRequest {
    fn from(request: ListOverrides) -> Self {
        Self {
            page_size: page_size_to_wire(&request.page),
            page_token: request
                .page
                .after
                .as_ref()
                .map_or_default(convert::override_target_to_token),
            namespace: request.namespace.into(),
            service: optional_to_wire(request.service.as_ref()),
            consistency: Some(convert::consistency_to_wire(request.consistency)),
        }
    }
}

// === impl SetServiceSettings ===

impl TryFrom<pb::SetServiceSettingsRequest> for SetServiceSettings {
    type Error = InvalidField;

    fn try_from(message: pb::SetServiceSettingsRequest) -> Result<Self, InvalidField> {
        let guard_share = message.guard_share_percent.map(GuardShare::from_percent).transpose();
        let default_ttl = message.default_ttl_ms.map(LeaseTtl::from_ms).transpose();
        let protect_minimum = message.protect_minimum.map(ProtectMinimum::try_from).transpose();
        let min_available = message.min_available.map(MinAvailable::try_from).transpose();
        Ok(Self {
            service: service_key(message.namespace, message.service)?,
            patch: SettingsPatch {
                guard_share: guard_share.field("guard_share_percent")?,
                default_ttl: default_ttl.field("default_ttl_ms")?,
                protect_minimum: protect_minimum.field("protect_minimum")?,
            },
            min_available: min_available.field("min_available")?,
            reset: message.reset,
        })
    }
}

impl From<SetServiceSettings> for pb::SetServiceSettingsRequest {
    fn from(request: SetServiceSettings) -> Self {
        let patch = request.patch;
        Self {
            namespace: request.service.namespace.into(),
            service: request.service.service.into(),
            guard_share_percent: patch.guard_share.map(|share| share.as_percent().into()),
            default_ttl_ms: patch.default_ttl.map(LeaseTtl::as_ms),
            protect_minimum: patch.protect_minimum.map(|minimum| minimum.get().into()),
            min_available: request.min_available.map(|minimum| minimum.get().into()),
            reset: request.reset,
        }
    }
}

// === impl GetServiceSettings ===

impl TryFrom<pb::GetServiceSettingsRequest> for GetServiceSettings {
    type Error = InvalidField;

    fn try_from(message: pb::GetServiceSettingsRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            service: service_key(message.namespace, message.service)?,
            consistency: convert::consistency(message.consistency)?,
        })
    }
}

impl From<GetServiceSettings> for pb::GetServiceSettingsRequest {
    fn from(request: GetServiceSettings) -> Self {
        Self {
            namespace: request.service.namespace.into(),
            service: request.service.service.into(),
            consistency: Some(convert::consistency_to_wire(request.consistency)),
        }
    }
}
