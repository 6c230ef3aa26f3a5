//! Conversions of overrides and service settings.

use quorate_model::{
    AnyOverrideTarget, GuardShare, InstanceKey, InvalidValue, LeaseTtl, LogTime, MinAvailable, NamespaceName, Override,
    OverrideKind, OverrideTarget, ProtectMinimum, ServiceKey, ServiceName, ServiceSettings, VersionEffect,
    VersionOverride, VersionTarget,
};

use crate::{
    cluster::{self as pb, override_target as parts},
    convert::{
        InvalidField,
        field::{self, FieldContext as _, optional, optional_to_wire, text},
    },
};

/// Separates the parts of a page token. Names never contain it.
const TOKEN_SEPARATOR: char = '/';

/// Parses the target of an override, which must be specified.
pub fn override_target(message: Option<pb::OverrideTarget>) -> Result<OverrideTarget, InvalidField> {
    let message = message.ok_or_else(|| InvalidField::missing("target", "the target of the override"))?;
    target_from_wire(message).map_err(|error| error.within("target"))
}

fn target_from_wire(message: pb::OverrideTarget) -> Result<OverrideTarget, InvalidField> {
    let namespace = field::namespace(message.namespace)?;
    let service: Option<ServiceName> = optional("service", message.service)?;
    match message.target {
        Some(parts::Target::Disable(parts::Disable { id })) => Ok(OverrideTarget::Disable {
            key: instance_key(namespace, service, id)?,
        }),
        Some(parts::Target::Weight(parts::Weight { id })) => Ok(OverrideTarget::Weight {
            key: instance_key(namespace, service, id)?,
        }),
        Some(parts::Target::ZoneOut(parts::ZoneOut { zone })) => Ok(OverrideTarget::ZoneOut {
            namespace,
            service,
            zone: text("zone", zone)?,
        }),
        Some(parts::Target::VersionDisable(_) | parts::Target::VersionWeight(_)) => {
            Err(InvalidField::missing("target", "an instance or a zone"))
        }
        // The kind of a newer API version is decoded as no kind.
        None => Err(InvalidField::missing(
            "target",
            "a kind that this version supports: disable, weight, zone_out, version_disable or version_weight",
        )),
    }
}

fn instance_key(
    namespace: NamespaceName,
    service: Option<ServiceName>,
    id: String,
) -> Result<InstanceKey, InvalidField> {
    Ok(InstanceKey {
        namespace,
        service: service.ok_or_else(|| InvalidField::missing("service", "the service of the instance"))?,
        id: text("id", id)?,
    })
}

/// The message for the target of an override.
pub fn override_target_to_wire(target: &OverrideTarget) -> pb::OverrideTarget {
    pb::OverrideTarget {
        namespace: target.namespace().to_string(),
        service: optional_to_wire(target.service()),
        target: Some(override_subject_to_wire(target.kind(), target.subject().to_owned())),
    }
}

/// The subject of an override within its service: an instance id or a zone.
fn override_subject_to_wire(kind: OverrideKind, subject: String) -> parts::Target {
    match kind {
        OverrideKind::Disable => parts::Target::Disable(parts::Disable { id: subject }),
        OverrideKind::Weight => parts::Target::Weight(parts::Weight { id: subject }),
        OverrideKind::ZoneOut => parts::Target::ZoneOut(parts::ZoneOut { zone: subject }),
    }
}

/// The page token for a target, unique within its namespace.
pub fn override_target_to_token(target: &AnyOverrideTarget) -> String {
    let (service, kind, subject) = match target {
        AnyOverrideTarget::InstanceOrZone(target) => (target.service(), target.kind().as_str(), target.subject()),
        AnyOverrideTarget::Version(target) => (
            Some(&target.service.service),
            target.effect.as_str(),
            target.version.as_str(),
        ),
    };
    let service = optional_to_wire(service);
    format!("{service}{TOKEN_SEPARATOR}{kind}{TOKEN_SEPARATOR}{subject}")
}

/// The target in a namespace for a page token; `None` if the token is empty.
pub(crate) fn override_target_from_token(
    namespace: &NamespaceName,
    token: &str,
) -> Result<Option<AnyOverrideTarget>, InvalidField> {
    if token.is_empty() {
        return Ok(None);
    }
    let refused = || {
        InvalidField::new(
            "page_token",
            InvalidValue::new("page token", "it was not returned by a list of overrides"),
        )
    };
    let mut parts = token.splitn(3, TOKEN_SEPARATOR);
    let (Some(service), Some(kind), Some(subject)) = (parts.next(), parts.next(), parts.next()) else {
        return Err(refused());
    };
    let message = |target| pb::OverrideTarget {
        namespace: namespace.to_string(),
        service: service.to_owned(),
        target: Some(target),
    };
    let effects = [VersionEffect::Disable, VersionEffect::Weight];
    let target = if let Some(effect) = effects.into_iter().find(|known| known.as_str() == kind) {
        version_target_from_wire(message(version_subject_to_wire(effect, subject.to_owned())))
            .map(AnyOverrideTarget::Version)
    } else {
        let kind = OverrideKind::ALL.into_iter().find(|known| known.as_str() == kind);
        let subject = override_subject_to_wire(kind.ok_or_else(refused)?, subject.to_owned());
        target_from_wire(message(subject)).map(AnyOverrideTarget::InstanceOrZone)
    };
    target.map(Some).map_err(|_| refused())
}

/// The message for an override, with its remaining time at the log time `now`.
pub fn override_to_wire(current: &Override, now: LogTime) -> pb::Override {
    let spec = &current.spec;
    pb::Override {
        target: Some(override_target_to_wire(spec.target())),
        weight: spec.weight().map_or(0, |weight| weight.get().into()),
        reason: spec.reason().to_string(),
        revision: current.revision.get(),
        set_at_ms: current.set_at_ms,
        remaining_ms: current.expires_at.map(|at| at.ms_since(now)),
    }
}

/// Whether the target of an override is a version.
pub fn is_version_target(message: Option<&pb::OverrideTarget>) -> bool {
    let target = message.and_then(|message| message.target.as_ref());
    matches!(
        target,
        Some(parts::Target::VersionDisable(_) | parts::Target::VersionWeight(_))
    )
}

/// Parses the target of an override, which must be a version.
pub fn version_target(message: Option<pb::OverrideTarget>) -> Result<VersionTarget, InvalidField> {
    let message = message.ok_or_else(|| InvalidField::missing("target", "the target of the override"))?;
    version_target_from_wire(message).map_err(|error| error.within("target"))
}

fn version_target_from_wire(message: pb::OverrideTarget) -> Result<VersionTarget, InvalidField> {
    let (parts::Version { version }, effect) = match message.target {
        Some(parts::Target::VersionDisable(version)) => (version, VersionEffect::Disable),
        Some(parts::Target::VersionWeight(version)) => (version, VersionEffect::Weight),
        Some(parts::Target::Disable(_) | parts::Target::Weight(_) | parts::Target::ZoneOut(_)) | None => {
            return Err(InvalidField::missing("target", "version_disable or version_weight"));
        }
    };
    let service = ServiceKey {
        namespace: field::namespace(message.namespace)?,
        service: text("service", message.service)?,
    };
    Ok(VersionTarget::new(service, text("version", version)?, effect))
}

/// The message for the target of an override of a version.
pub fn version_target_to_wire(target: &VersionTarget) -> pb::OverrideTarget {
    pb::OverrideTarget {
        namespace: target.service.namespace.to_string(),
        service: target.service.service.to_string(),
        target: Some(version_subject_to_wire(target.effect, target.version.to_string())),
    }
}

fn version_subject_to_wire(effect: VersionEffect, version: String) -> parts::Target {
    match effect {
        VersionEffect::Disable => parts::Target::VersionDisable(parts::Version { version }),
        VersionEffect::Weight => parts::Target::VersionWeight(parts::Version { version }),
    }
}

/// The message for an override of a version, with its remaining time at the log time `now`.
pub fn version_override_to_wire(current: &VersionOverride, now: LogTime) -> pb::Override {
    let spec = &current.spec;
    pb::Override {
        target: Some(version_target_to_wire(spec.target())),
        weight: spec.weight().map_or(0, |weight| weight.get().into()),
        reason: spec.reason().to_string(),
        revision: current.revision.get(),
        set_at_ms: current.set_at_ms,
        remaining_ms: current.expires_at.map(|at| at.ms_since(now)),
    }
}

// === impl ServiceSettings ===

/// The message for the settings of a service and its minimum of available instances.
pub fn settings_to_wire(settings: ServiceSettings, min_available: MinAvailable) -> pb::ServiceSettings {
    pb::ServiceSettings {
        guard_share_percent: settings.guard_share.as_percent().into(),
        default_ttl_ms: settings.default_ttl.as_ms(),
        protect_minimum: settings.protect_minimum.get().into(),
        min_available: min_available.get().into(),
    }
}

impl From<ServiceSettings> for pb::ServiceSettings {
    fn from(settings: ServiceSettings) -> Self {
        settings_to_wire(settings, MinAvailable::NONE)
    }
}

impl TryFrom<pb::ServiceSettings> for ServiceSettings {
    type Error = InvalidField;

    fn try_from(message: pb::ServiceSettings) -> Result<Self, InvalidField> {
        Ok(Self {
            guard_share: GuardShare::from_percent(message.guard_share_percent).field("guard_share_percent")?,
            default_ttl: LeaseTtl::from_ms(message.default_ttl_ms).field("default_ttl_ms")?,
            protect_minimum: ProtectMinimum::try_from(message.protect_minimum).field("protect_minimum")?,
        })
    }
}
