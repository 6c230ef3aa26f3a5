//! Conversions of overrides and service settings.

use quorate_model::{
    AnyOverrideTarget, GuardShare, InstanceKey, InvalidValue, LeaseTtl, LogTime, MinAvailable, NamespaceName, Override,
    OverrideTarget, ProtectMinimum, ServiceKey, ServiceName, ServiceSettings, VersionEffect, VersionTarget,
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
pub fn override_target(message: Option<pb::OverrideTarget>) -> Result<AnyOverrideTarget, InvalidField> {
    let message = message.ok_or_else(|| InvalidField::missing("target", "the target of the override"))?;
    target_from_wire(message).map_err(|error| error.within("target"))
}

fn target_from_wire(message: pb::OverrideTarget) -> Result<AnyOverrideTarget, InvalidField> {
    let namespace = field::namespace(message.namespace)?;
    let service: Option<ServiceName> = optional("service", message.service.clone())?;
    let of_version = |namespace, parts::Version { version }, effect| {
        let service = text("service", message.service)?;
        Ok(VersionTarget::new(ServiceKey { namespace, service }, text("version", version)?, effect).into())
    };
    match message.target {
        Some(parts::Target::Disable(parts::Disable { id })) => {
            instance_key(namespace, service, id).map(|key| OverrideTarget::Disable { key }.into())
        }
        Some(parts::Target::Weight(parts::Weight { id })) => {
            instance_key(namespace, service, id).map(|key| OverrideTarget::Weight { key }.into())
        }
        Some(parts::Target::ZoneOut(parts::ZoneOut { zone })) => Ok(AnyOverrideTarget::from(OverrideTarget::ZoneOut {
            namespace,
            service,
            zone: text("zone", zone)?,
        })),
        Some(parts::Target::VersionDisable(version)) => of_version(namespace, version, VersionEffect::Disable),
        Some(parts::Target::VersionWeight(version)) => of_version(namespace, version, VersionEffect::Weight),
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
pub fn override_target_to_wire(target: &AnyOverrideTarget) -> pb::OverrideTarget {
    pb::OverrideTarget {
        namespace: target.namespace().to_string(),
        service: optional_to_wire(target.service()),
        target: subject_to_wire(kind_name(target), target.subject().to_owned()),
    }
}

fn kind_name(target: &AnyOverrideTarget) -> &'static str {
    match target {
        AnyOverrideTarget::InstanceOrZone(target) => target.kind().as_str(),
        AnyOverrideTarget::Version(target) => target.effect.as_str(),
    }
}

/// The subject of an override within its service; `None` if no kind has this name.
fn subject_to_wire(kind: &str, subject: String) -> Option<parts::Target> {
    Some(match kind {
        "disable" => parts::Target::Disable(parts::Disable { id: subject }),
        "weight" => parts::Target::Weight(parts::Weight { id: subject }),
        "zone-out" => parts::Target::ZoneOut(parts::ZoneOut { zone: subject }),
        "version-disable" => parts::Target::VersionDisable(parts::Version { version: subject }),
        "version-weight" => parts::Target::VersionWeight(parts::Version { version: subject }),
        _ => return None,
    })
}

/// The page token for a target, unique within its namespace.
pub fn override_target_to_token(target: &AnyOverrideTarget) -> String {
    let service = optional_to_wire(target.service());
    let kind = kind_name(target);
    let subject = target.subject();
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
    let target = target_from_wire(pb::OverrideTarget {
        namespace: namespace.to_string(),
        service: service.to_owned(),
        target: subject_to_wire(kind, subject.to_owned()),
    });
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
