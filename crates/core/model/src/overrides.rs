//! Overrides: settings of operators that take precedence over registrations.

use std::{cmp::Ordering, fmt};

use crate::{
    AnyOverrideTarget, InstanceKey, InvalidValue, LogTime, NamespaceName, OverrideReason, Revision, ServiceName,
    Weight, ZoneName, limits, traffic::Scale,
};

/// The kinds of overrides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OverrideKind {
    /// Disables an instance.
    Disable,
    /// Replaces the weight of an instance.
    Weight,
    /// Disables all instances in a zone.
    ZoneOut,
}

/// The kinds of overrides that affect an instance.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct OverrideKinds(u8, Scale);

/// Target of an override. It identifies the override: there is at most one for each target.
///
/// Targets are ordered by namespace, then by service (those of a whole namespace first), kind, and instance or zone.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum OverrideTarget {
    /// Disables an instance, across registrations.
    Disable {
        /// The instance, which need not exist.
        key: InstanceKey,
    },
    /// Replaces the weight that the client registered for an instance.
    Weight {
        /// The instance, which need not exist.
        key: InstanceKey,
    },
    /// Disables the instances in a zone.
    ZoneOut {
        /// The namespace.
        namespace: NamespaceName,
        /// The service. All services of the namespace, if absent.
        service: Option<ServiceName>,
        /// The zone.
        zone: ZoneName,
    },
}

/// An override as the operator requests it: target, reason, and the new weight if the target is a weight.
///
/// Only the released API of the client narrows `T`, to instances and zones or to versions.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct OverrideSpec<T = AnyOverrideTarget> {
    target: T,
    weight: Option<Weight>,
    reason: OverrideReason,
}

/// Time until an override expires: 1 ms to [`limits::OVERRIDE_EXPIRY_MS_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ExpiresAfter(u64);

/// A stored override.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Override<T = AnyOverrideTarget> {
    /// Target, weight and reason.
    pub spec: OverrideSpec<T>,
    /// The revision at which it was last set.
    pub revision: Revision,
    /// Wall-clock milliseconds since the Unix epoch when it was last set; for display only.
    pub set_at_ms: u64,
    /// When it expires. Never, if absent.
    pub expires_at: Option<LogTime>,
}

// === impl OverrideKind ===

impl OverrideKind {
    /// All kinds, in order.
    pub const ALL: [Self; 3] = [Self::Disable, Self::Weight, Self::ZoneOut];

    /// The name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Disable => "disable",
            Self::Weight => "weight",
            Self::ZoneOut => "zone-out",
        }
    }

    const fn bit(self) -> u8 {
        match self {
            Self::Disable => 1,
            Self::Weight => 2,
            Self::ZoneOut => 4,
        }
    }
}

impl fmt::Display for OverrideKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

// === impl OverrideKinds ===

impl OverrideKinds {
    /// The empty set.
    pub const NONE: Self = Self(0, Scale::Fine);

    /// Marks an idle standby copy. It is stored here because a new field of `EffectiveState` or a new kind would break
    /// programs. It is not an element of the set.
    const IDLE: u8 = 0x80;

    pub(crate) const fn with_idle(self, is_idle: bool) -> Self {
        Self(
            if is_idle {
                self.0 | Self::IDLE
            } else {
                self.0 & !Self::IDLE
            },
            self.1,
        )
    }

    pub(crate) const fn is_idle(self) -> bool {
        self.0 & Self::IDLE != 0
    }

    /// The scale of the effective weight is stored here for the same reason as [`Self::IDLE`].
    pub(crate) const fn with_scale(self, scale: Scale) -> Self {
        Self(self.0, scale)
    }

    pub(crate) const fn scale(self) -> Scale {
        self.1
    }

    /// Adds `kind` to the set.
    #[must_use]
    pub const fn with(self, kind: OverrideKind) -> Self {
        Self(self.0 | kind.bit(), self.1)
    }

    /// Whether `kind` is in the set.
    pub const fn contains(self, kind: OverrideKind) -> bool {
        self.0 & kind.bit() != 0
    }

    /// Whether the set is empty.
    pub const fn is_empty(self) -> bool {
        self.0 & !Self::IDLE == 0
    }

    /// Iterates over the kinds in order.
    pub fn iter(self) -> impl Iterator<Item = OverrideKind> {
        OverrideKind::ALL.into_iter().filter(move |kind| self.contains(*kind))
    }
}

impl FromIterator<OverrideKind> for OverrideKinds {
    fn from_iter<I: IntoIterator<Item = OverrideKind>>(kinds: I) -> Self {
        kinds.into_iter().fold(Self::NONE, Self::with)
    }
}

impl fmt::Debug for OverrideKinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

// === impl OverrideTarget ===

impl OverrideTarget {
    /// The kind of an override with this target.
    pub const fn kind(&self) -> OverrideKind {
        match self {
            Self::Disable { .. } => OverrideKind::Disable,
            Self::Weight { .. } => OverrideKind::Weight,
            Self::ZoneOut { .. } => OverrideKind::ZoneOut,
        }
    }

    /// The instance, if the target is one.
    pub const fn instance(&self) -> Option<&InstanceKey> {
        match self {
            Self::Disable { key } | Self::Weight { key } => Some(key),
            Self::ZoneOut { .. } => None,
        }
    }

    /// The namespace.
    pub const fn namespace(&self) -> &NamespaceName {
        match self {
            Self::Disable { key } | Self::Weight { key } => &key.namespace,
            Self::ZoneOut { namespace, .. } => namespace,
        }
    }

    /// The service. `None` for a whole namespace.
    pub const fn service(&self) -> Option<&ServiceName> {
        match self {
            Self::Disable { key } | Self::Weight { key } => Some(&key.service),
            Self::ZoneOut { service, .. } => service.as_ref(),
        }
    }

    /// The id of the instance or the name of the zone.
    pub fn subject(&self) -> &str {
        match self {
            Self::Disable { key } | Self::Weight { key } => key.id.as_str(),
            Self::ZoneOut { zone, .. } => zone.as_str(),
        }
    }

    fn order(&self) -> (&NamespaceName, Option<&ServiceName>, OverrideKind, &str) {
        (self.namespace(), self.service(), self.kind(), self.subject())
    }
}

impl Ord for OverrideTarget {
    fn cmp(&self, other: &Self) -> Ordering {
        self.order().cmp(&other.order())
    }
}

impl PartialOrd for OverrideTarget {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for OverrideTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = self.service().map_or("*", ServiceName::as_str);
        write!(f, "{} {}/{service}/{}", self.kind(), self.namespace(), self.subject())
    }
}

// === impl OverrideSpec ===

impl<T: Clone + Into<AnyOverrideTarget>> OverrideSpec<T> {
    /// Validates the parts together: a weight is required for [`OverrideKind::Weight`], and not allowed for the other
    /// kinds.
    pub fn new(target: T, weight: Option<Weight>, reason: OverrideReason) -> Result<Self, InvalidValue> {
        let problem = match (target.clone().into().kind(), weight) {
            (OverrideKind::Weight, Some(_)) | (OverrideKind::Disable | OverrideKind::ZoneOut, None) => {
                return Ok(Self { target, weight, reason });
            }
            (OverrideKind::Weight, None) => "an override of a weight requires the new weight",
            (OverrideKind::Disable | OverrideKind::ZoneOut, Some(_)) => {
                "only an override of a weight can have a weight"
            }
        };
        Err(InvalidValue::new("override", problem))
    }

    /// The same override, with the type for targets of any kind.
    pub fn widen(self) -> OverrideSpec {
        let target = self.target.into();
        let weight = self.weight;
        let reason = self.reason;
        OverrideSpec { target, weight, reason }
    }

    /// The target.
    pub fn target(&self) -> &T {
        &self.target
    }

    /// The new weight, if the target is a weight.
    pub fn weight(&self) -> Option<Weight> {
        self.weight
    }

    /// Why it was set.
    pub fn reason(&self) -> &OverrideReason {
        &self.reason
    }
}

// === impl Override ===

impl<T> Override<T> {
    /// Creates an override from its fields.
    pub const fn new(spec: OverrideSpec<T>, revision: Revision, set_at_ms: u64, expires_at: Option<LogTime>) -> Self {
        Self {
            spec,
            revision,
            set_at_ms,
            expires_at,
        }
    }
}

// === impl ExpiresAfter ===

impl ExpiresAfter {
    /// Creates it from milliseconds.
    pub fn from_ms(ms: u64) -> Result<Self, InvalidValue> {
        let max = limits::OVERRIDE_EXPIRY_MS_MAX;
        if (1..=max).contains(&ms) {
            return Ok(Self(ms));
        }
        let problem = format!("{ms} ms is not one of 1–{max}");
        Err(InvalidValue::new("expiry of an override", problem))
    }

    /// The duration in milliseconds.
    pub const fn as_ms(self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(service: &str, id: &str) -> InstanceKey {
        InstanceKey {
            namespace: NamespaceName::default(),
            service: service.parse().unwrap(),
            id: id.parse().unwrap(),
        }
    }

    fn zone_out(service: Option<&str>, zone: &str) -> OverrideTarget {
        OverrideTarget::ZoneOut {
            namespace: NamespaceName::default(),
            service: service.map(|service| service.parse().unwrap()),
            zone: zone.parse().unwrap(),
        }
    }

    #[test]
    fn override_kinds_are_a_set() {
        let kinds: OverrideKinds = [OverrideKind::ZoneOut, OverrideKind::Disable].into_iter().collect();
        assert!(kinds.contains(OverrideKind::Disable) && !kinds.contains(OverrideKind::Weight));
        assert_eq!(
            kinds.iter().collect::<Vec<_>>(),
            [OverrideKind::Disable, OverrideKind::ZoneOut]
        );
        assert_eq!(format!("{kinds:?}"), "{Disable, ZoneOut}");
        assert!(OverrideKinds::NONE.is_empty() && !kinds.is_empty());
        assert_eq!(
            OverrideKind::ALL.into_iter().collect::<OverrideKinds>().iter().count(),
            3
        );
    }

    #[test]
    fn targets_are_ordered_by_service_kind_and_subject() {
        let sorted = [
            zone_out(None, "b"),
            OverrideTarget::Disable { key: key("api", "z") },
            OverrideTarget::Weight { key: key("api", "a") },
            zone_out(Some("api"), "a"),
            OverrideTarget::Disable { key: key("web", "a") },
        ];
        assert!(sorted.is_sorted());
        assert_eq!(sorted[0].to_string(), "zone-out default/*/b");
        assert_eq!(sorted[2].to_string(), "weight default/api/a");
    }

    #[test]
    fn weight_is_required_for_weight_overrides_only() {
        let reason: OverrideReason = "broken".parse().unwrap();
        let new = |target, weight| OverrideSpec::new(target, weight, reason.clone());
        let (disable, weight) = (
            OverrideTarget::Disable { key: key("web", "a") },
            OverrideTarget::Weight { key: key("web", "a") },
        );
        assert!(new(disable.clone(), None).is_ok());
        assert!(new(disable, Some(Weight::new(1))).is_err());
        assert!(new(weight.clone(), None).is_err());
        assert_eq!(
            new(weight, Some(Weight::new(0))).unwrap().weight(),
            Some(Weight::new(0))
        );
        assert!(new(zone_out(None, "a"), Some(Weight::new(1))).is_err());
    }

    #[test]
    fn expiry_is_1_ms_to_a_year() {
        for (ms, fits) in [(0, false), (1, true), (31_536_000_000, true), (31_536_000_001, false)] {
            assert_eq!(ExpiresAfter::from_ms(ms).is_ok(), fits, "{ms}");
        }
    }
}
