//! Availability, health, liveness and weight of instances, and the effective state that results from overrides and
//! guards.

use std::{fmt, str::FromStr, time::Duration};

use crate::{Instance, InvalidValue, Load, OverrideKind, OverrideKinds, limits};

/// Availability that the owner or an operator requests for an instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Availability {
    /// The instance accepts new work.
    #[default]
    Enabled,
    /// The instance finishes its current work and gets no new work.
    Draining,
    /// The instance gets no work.
    Disabled,
}

/// Health of an instance by its checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Health {
    /// All checks pass.
    Passing,
    /// The instance works, but needs attention.
    Warning,
    /// The instance does not work.
    Critical,
    /// A check has no result yet.
    Unknown,
}

/// State of the lease behind an instance. A lease has lapsed if it was not renewed within its TTL.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Liveness {
    /// The instance has no lease, and exists until it is removed.
    #[default]
    Persistent,
    /// The lease is renewed in time.
    Live,
    /// The lease has lapsed, but the instance stays in default responses: a guard keeps it, or it is a copy.
    Suspect,
    /// The lease has lapsed. Default responses do not contain the instance.
    Lapsed,
}

/// Time limit of a drain, after which the instance is disabled, in log time: 1 ms to 24 h.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DrainTime(u64);

/// Share of the load that an instance gets, relative to the other instances. With 0 it gets none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Weight(u16);

/// The state of an instance after overrides and guards are applied. Load balancing uses this state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct EffectiveState {
    /// The availability, including overrides.
    pub availability: Availability,
    /// The weight, including overrides.
    pub weight: Weight,
    /// The overrides that affect the instance.
    pub overrides: OverrideKinds,
    /// The liveness, including guards. [`EffectiveState::of`] ignores guards.
    pub liveness: Liveness,
    /// Time until a draining instance is disabled, in milliseconds of log time. Absent if it does not drain, has no
    /// time limit, or if the log time was not available.
    pub drain_remaining_ms: Option<u64>,
    /// Load of the lease's holder. Absent if none is reported, or if it was not looked up.
    pub load: Option<Load>,
}

// === impl Availability ===

impl Availability {
    /// The name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Enabled => "enabled",
            Self::Draining => "draining",
            Self::Disabled => "disabled",
        }
    }
}

impl fmt::Display for Availability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Availability {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        [Self::Enabled, Self::Draining, Self::Disabled]
            .into_iter()
            .find(|availability| availability.as_str() == text)
            .ok_or_else(|| {
                let problem = format!("{text:?} is not one of enabled, draining, disabled");
                InvalidValue::new("availability", problem)
            })
    }
}

// === impl Health ===

impl Health {
    /// The name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
            Self::Unknown => "unknown",
        }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Health {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        [Self::Passing, Self::Warning, Self::Critical, Self::Unknown]
            .into_iter()
            .find(|health| health.as_str() == text)
            .ok_or_else(|| {
                let problem = format!("{text:?} is not one of passing, warning, critical, unknown");
                InvalidValue::new("health", problem)
            })
    }
}

// === impl Liveness ===

impl Liveness {
    /// The name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Persistent => "persistent",
            Self::Live => "live",
            Self::Suspect => "suspect",
            Self::Lapsed => "lapsed",
        }
    }
}

impl fmt::Display for Liveness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

// === impl DrainTime ===

impl DrainTime {
    /// Creates it from milliseconds.
    pub fn from_ms(ms: u64) -> Result<Self, InvalidValue> {
        let max = limits::DRAIN_MS_MAX;
        if (1..=max).contains(&ms) {
            return Ok(Self(ms));
        }
        let problem = format!("{ms} ms is not one of 1–{max}");
        Err(InvalidValue::new("time limit of a drain", problem))
    }

    /// The duration in milliseconds.
    pub const fn as_ms(self) -> u64 {
        self.0
    }
}

impl TryFrom<Duration> for DrainTime {
    type Error = InvalidValue;

    fn try_from(time: Duration) -> Result<Self, InvalidValue> {
        Self::from_ms(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
    }
}

impl From<DrainTime> for Duration {
    fn from(time: DrainTime) -> Self {
        Self::from_millis(time.0)
    }
}

impl fmt::Display for DrainTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms", self.0)
    }
}

// === impl Weight ===

impl Weight {
    /// Creates it from a number.
    pub const fn new(weight: u16) -> Self {
        Self(weight)
    }

    /// The number.
    pub const fn get(self) -> u16 {
        self.0
    }

    fn out_of_range(found: impl fmt::Display) -> InvalidValue {
        InvalidValue::new("weight", format!("{found} is not one of 0–{}", u16::MAX))
    }
}

impl Default for Weight {
    fn default() -> Self {
        Self(100)
    }
}

impl TryFrom<u32> for Weight {
    type Error = InvalidValue;

    fn try_from(weight: u32) -> Result<Self, InvalidValue> {
        u16::try_from(weight).map(Self).map_err(|_| Self::out_of_range(weight))
    }
}

impl FromStr for Weight {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        text.parse()
            .map(Self)
            .map_err(|_| Self::out_of_range(format_args!("{text:?}")))
    }
}

impl fmt::Display for Weight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

// === impl EffectiveState ===

impl EffectiveState {
    /// The state of `instance` without overrides and guards.
    pub fn of(instance: &Instance) -> Self {
        Self {
            availability: instance.availability(),
            weight: instance.own_weight(),
            overrides: OverrideKinds::NONE,
            liveness: instance.liveness(),
            drain_remaining_ms: None,
            load: None,
        }
    }

    /// Applies an override that disables the instance or its zone.
    #[must_use]
    pub fn disabled_by(self, kind: OverrideKind) -> Self {
        Self {
            availability: Availability::Disabled,
            overrides: self.overrides.with(kind),
            ..self
        }
    }

    /// Disables a standby copy that is not needed, unless an override disables it already.
    #[must_use]
    pub fn idle(self) -> Self {
        if self.availability != Availability::Enabled {
            return self;
        }
        Self {
            availability: Availability::Disabled,
            overrides: self.overrides.with_idle(true),
            ..self
        }
    }

    /// Whether the instance is a standby copy that is disabled only because other instances serve its service.
    pub const fn is_idle(&self) -> bool {
        self.overrides.is_idle()
    }

    /// The state that an idle standby copy would have if it were needed. Other states stay the same.
    #[must_use]
    pub fn activated(self) -> Self {
        if !self.is_idle() {
            return self;
        }
        Self {
            availability: Availability::Enabled,
            overrides: self.overrides.with_idle(false),
            ..self
        }
    }

    /// Applies an override that replaces the weight.
    #[must_use]
    pub fn with_weight(self, weight: Weight) -> Self {
        Self {
            weight,
            overrides: self.overrides.with(OverrideKind::Weight),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weight_is_0_to_65535_and_100_by_default() {
        assert_eq!(Weight::default().get(), 100);
        assert_eq!("0".parse(), Ok(Weight::new(0)));
        assert_eq!(Weight::try_from(65_535_u32), Ok(Weight::new(u16::MAX)));
        assert!(Weight::try_from(65_536_u32).is_err());
        assert!("-1".parse::<Weight>().is_err());
    }

    #[test]
    fn availability_round_trips_as_text() {
        for availability in [Availability::Enabled, Availability::Draining, Availability::Disabled] {
            assert_eq!(availability.to_string().parse(), Ok(availability));
        }
        assert!("Enabled".parse::<Availability>().is_err());
    }

    #[test]
    fn drain_time_is_1_ms_to_a_day() {
        for (ms, fits) in [(0, false), (1, true), (86_400_000, true), (86_400_001, false)] {
            assert_eq!(DrainTime::from_ms(ms).is_ok(), fits, "{ms}");
        }
        assert!(DrainTime::try_from(Duration::ZERO).is_err());
    }

    #[test]
    fn health_round_trips_as_text() {
        for health in [Health::Passing, Health::Warning, Health::Critical, Health::Unknown] {
            assert_eq!(health.to_string().parse(), Ok(health));
        }
        assert!("ok".parse::<Health>().is_err());
    }
}
