//! Settings of a service for its guard and its leases.

use std::fmt;

use crate::{InvalidValue, LeaseTtl, limits};

/// Share of a service's leased instances that may lapse within one TTL without raising its guard, in percent: 1–100.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GuardShare(u8);

/// Minimum number of instances that the guard of a service protects: 0 to [`limits::INSTANCES_PER_SERVICE_MAX`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProtectMinimum(u16);

/// Number of available instances that drains and overrides of operators must leave: 0 (no minimum) to
/// [`limits::INSTANCES_PER_SERVICE_MAX`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MinAvailable(u16);

/// Settings of a service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct ServiceSettings {
    /// Share of leased instances that may lapse within one TTL.
    pub guard_share: GuardShare,
    /// TTL of leases for the service if the client requests none.
    pub default_ttl: LeaseTtl,
    /// Minimum number of instances that the guard protects.
    pub protect_minimum: ProtectMinimum,
}

/// A change of settings. Absent fields stay as they are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct SettingsPatch {
    /// The new share.
    pub guard_share: Option<GuardShare>,
    /// The new TTL.
    pub default_ttl: Option<LeaseTtl>,
    /// The new minimum.
    pub protect_minimum: Option<ProtectMinimum>,
}

// === impl GuardShare ===

impl GuardShare {
    /// Creates it from a percentage.
    pub fn from_percent(percent: u32) -> Result<Self, InvalidValue> {
        u8::try_from(percent)
            .ok()
            .filter(|percent| (1..=100).contains(percent))
            .map(Self)
            .ok_or_else(|| InvalidValue::new("guard share", format!("{percent} % is not one of 1–100")))
    }

    /// The percentage.
    pub const fn as_percent(self) -> u8 {
        self.0
    }
}

impl Default for GuardShare {
    fn default() -> Self {
        Self(15)
    }
}

impl fmt::Display for GuardShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} %", self.0)
    }
}

// === impl ProtectMinimum ===

impl ProtectMinimum {
    /// The number.
    pub const fn get(self) -> u16 {
        self.0
    }
}

impl TryFrom<u32> for ProtectMinimum {
    type Error = InvalidValue;

    fn try_from(count: u32) -> Result<Self, InvalidValue> {
        instance_count("protected minimum", count).map(Self)
    }
}

impl fmt::Display for ProtectMinimum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

// === impl MinAvailable ===

impl MinAvailable {
    /// No minimum.
    pub const NONE: Self = Self(0);

    /// The number.
    pub const fn get(self) -> u16 {
        self.0
    }

    /// Whether there is a minimum.
    pub const fn is_set(self) -> bool {
        self.0 > 0
    }
}

impl TryFrom<u32> for MinAvailable {
    type Error = InvalidValue;

    fn try_from(count: u32) -> Result<Self, InvalidValue> {
        instance_count("minimum of available instances", count).map(Self)
    }
}

impl fmt::Display for MinAvailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Validates a number of instances of one service.
fn instance_count(name: &'static str, count: u32) -> Result<u16, InvalidValue> {
    let max = limits::INSTANCES_PER_SERVICE_MAX;
    u16::try_from(count)
        .ok()
        .filter(|count| usize::from(*count) <= max)
        .ok_or_else(|| InvalidValue::new(name, format!("{count} is not one of 0–{max}")))
}

// === impl ServiceSettings ===

impl ServiceSettings {
    /// Whether a setting differs from its default.
    pub fn is_customized(&self) -> bool {
        *self != Self::default()
    }

    /// Returns the settings with `patch` applied.
    #[must_use]
    pub fn patched(&self, patch: &SettingsPatch) -> Self {
        Self {
            guard_share: patch.guard_share.unwrap_or(self.guard_share),
            default_ttl: patch.default_ttl.unwrap_or(self.default_ttl),
            protect_minimum: patch.protect_minimum.unwrap_or(self.protect_minimum),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_out_of_range_are_rejected() {
        for (percent, fits) in [(0, false), (1, true), (100, true), (101, false), (256 + 15, false)] {
            assert_eq!(GuardShare::from_percent(percent).is_ok(), fits, "{percent}");
        }
        for (count, fits) in [(0_u32, true), (10_000, true), (10_001, false), (65_536, false)] {
            assert_eq!(ProtectMinimum::try_from(count).is_ok(), fits, "{count}");
            assert_eq!(MinAvailable::try_from(count).is_ok(), fits, "{count}");
        }
    }

    #[test]
    fn patch_replaces_only_given_settings() {
        let patch = SettingsPatch {
            protect_minimum: Some(ProtectMinimum(3)),
            ..SettingsPatch::default()
        };
        let patched = ServiceSettings::default().patched(&patch);
        assert!(patched.is_customized() && !ServiceSettings::default().is_customized());
        let (share, ttl) = (patched.guard_share.as_percent(), patched.default_ttl.as_ms());
        assert_eq!((share, ttl, patched.protect_minimum.get()), (15, 15_000, 3));
    }
}
