//! The load that clients report with their leases.

use std::{fmt, num::NonZeroU32, str::FromStr};

use crate::{InvalidValue, limits};

/// Load of the holder of a lease, as the client reports it: 0 to [`limits::LOAD_MAX`]. The client chooses the unit,
/// such as requests in flight. It must be the same for all instances of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Load(
    /// The load plus 1, so that an option needs no extra memory: members store one for each lease.
    NonZeroU32,
);

// === impl Load ===

impl Load {
    /// The load.
    pub const fn get(self) -> u32 {
        self.0.get() - 1
    }

    /// Decodes the number in a message: 0 if no load is reported, else the load plus 1.
    pub fn from_number(encoded: u32) -> Result<Option<Self>, InvalidValue> {
        encoded.checked_sub(1).map(Self::try_from).transpose()
    }

    /// Encodes the load for a message, see [`Load::from_number`].
    pub fn to_number(load: Option<Self>) -> u32 {
        load.map_or(0, |load| load.0.get())
    }

    fn out_of_range(found: impl fmt::Display) -> InvalidValue {
        InvalidValue::new("load", format!("{found} is not one of 0–{}", limits::LOAD_MAX))
    }
}

impl TryFrom<u32> for Load {
    type Error = InvalidValue;

    fn try_from(load: u32) -> Result<Self, InvalidValue> {
        let fits = Some(load).filter(|load| *load <= limits::LOAD_MAX);
        let number = fits.and_then(|load| NonZeroU32::new(load + 1));
        number.map(Self).ok_or_else(|| Self::out_of_range(load))
    }
}

impl FromStr for Load {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let number: u32 = text.parse().map_err(|_| Self::out_of_range(format_args!("{text:?}")))?;
        Self::try_from(number)
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loads_are_0_to_a_million() {
        for (load, fits) in [(0, true), (1_000_000, true), (1_000_001, false), (u32::MAX, false)] {
            assert_eq!(Load::try_from(load).map(Load::get).ok(), fits.then_some(load), "{load}");
            assert_eq!(load.to_string().parse::<Load>().is_ok(), fits, "{load}");
        }
        assert!("-1".parse::<Load>().is_err());
        assert!("".parse::<Load>().is_err());
    }

    #[test]
    fn load_round_trips_through_the_wire_format() {
        for load in [None, Load::try_from(0).ok(), Load::try_from(limits::LOAD_MAX).ok()] {
            assert_eq!(Load::from_number(Load::to_number(load)), Ok(load));
        }
        assert_eq!(Load::to_number(Load::try_from(7).ok()), 8);
        assert!(Load::from_number(limits::LOAD_MAX + 2).is_err());
        assert!(Load::from_number(u32::MAX).is_err());
    }

    #[test]
    fn optional_load_needs_no_extra_memory() {
        assert_eq!(size_of::<Option<Load>>(), size_of::<u32>());
    }
}
