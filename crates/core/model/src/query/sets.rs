//! Sets of health and availability states.

use std::fmt;

use crate::{Availability, Health};

/// Declares a set of the values of a small enum, stored as bits: it is copied with every query.
macro_rules! enum_set {
    ($(#[$doc:meta])* $name:ident of $value:ident { $($variant:ident)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
        pub struct $name(u8);

        impl $name {
            const ALL: &[$value] = &[$($value::$variant),*];

            const fn bit(value: $value) -> u8 {
                // Exhaustive, so that new variants cannot be missed.
                match value {
                    $($value::$variant => 1 << $value::$variant as u8,)*
                }
            }

            /// Adds `value` to the set.
            #[must_use]
            pub const fn with(self, value: $value) -> Self {
                Self(self.0 | Self::bit(value))
            }

            /// Whether `value` is in the set.
            pub const fn contains(self, value: $value) -> bool {
                self.0 & Self::bit(value) != 0
            }

            /// Whether the set is empty.
            pub const fn is_empty(self) -> bool {
                self.0 == 0
            }

            /// Iterates over the values in order.
            pub fn iter(self) -> impl Iterator<Item = $value> {
                Self::ALL.iter().copied().filter(move |value| self.contains(*value))
            }
        }

        impl FromIterator<$value> for $name {
            fn from_iter<I: IntoIterator<Item = $value>>(values: I) -> Self {
                values.into_iter().fold(Self::default(), Self::with)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_set().entries(self.iter()).finish()
            }
        }
    };
}

enum_set! {
    /// A set of health states.
    HealthSet of Health { Passing Warning Critical Unknown }
}

enum_set! {
    /// A set of availability states.
    AvailabilitySet of Availability { Enabled Draining Disabled }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_contains_the_added_values() {
        for value in HealthSet::ALL {
            let alone = HealthSet::default().with(*value);
            assert_eq!(alone.iter().collect::<Vec<_>>(), [*value]);
            assert!(!alone.is_empty());
        }
        let some: AvailabilitySet = [Availability::Disabled, Availability::Enabled].into_iter().collect();
        assert!(some.contains(Availability::Enabled) && !some.contains(Availability::Draining));
        assert_eq!(format!("{some:?}"), "{Enabled, Disabled}");
        assert!(HealthSet::default().is_empty());
    }
}
