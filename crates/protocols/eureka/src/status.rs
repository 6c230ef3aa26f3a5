//! The status of an instance.

use std::str::FromStr;

use quorate_model::{Availability, Health, InvalidValue, ResolvedInstance};
use serde::{Deserialize, Serialize};

use crate::attributes::Attributes;

/// All values that clients accept, in the order of their names, which is that of a hash.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Status {
    Down,
    OutOfService,
    Starting,
    Unknown,
    #[default]
    Up,
}

impl Status {
    /// The status that clients see.
    pub(crate) fn of(instance: &ResolvedInstance) -> Self {
        if instance.availability() != Availability::Enabled {
            return Self::OutOfService;
        }
        match instance.health() {
            // Eureka has no weights, and Spring treats the weight 0 in the metadata as 1.
            Health::Passing | Health::Warning if instance.weight().get() == 0 => Self::OutOfService,
            Health::Passing | Health::Warning => Self::Up,
            Health::Unknown => Self::Starting,
            Health::Critical => {
                let registered = Attributes::of(&instance.instance).map(|attributes| attributes.status);
                registered.filter(|status| status.is_critical()).unwrap_or(Self::Down)
            }
        }
    }

    /// The effect of a registration with this status. As in Eureka, no override hides `STARTING`, `DOWN` or `UNKNOWN`.
    pub(crate) const fn overridden(self, has_up_override: bool) -> Self {
        if has_up_override && matches!(self, Self::OutOfService) {
            Self::Up
        } else {
            self
        }
    }

    /// Whether a registration with this status fails its check.
    pub(crate) const fn is_critical(self) -> bool {
        matches!(self, Self::Down | Self::Starting | Self::Unknown)
    }

    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Down => "DOWN",
            Self::OutOfService => "OUT_OF_SERVICE",
            Self::Starting => "STARTING",
            Self::Unknown => "UNKNOWN",
            Self::Up => "UP",
        }
    }
}

impl FromStr for Status {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let mut all = [Self::Up, Self::Down, Self::Starting, Self::OutOfService, Self::Unknown].into_iter();
        all.find(|status| status.as_str().eq_ignore_ascii_case(text))
            .ok_or_else(|| {
                let problem = format!("{text:?} is not one of UP, DOWN, STARTING, OUT_OF_SERVICE, UNKNOWN");
                InvalidValue::new("status", problem)
            })
    }
}
