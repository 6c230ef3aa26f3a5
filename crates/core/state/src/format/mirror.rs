//! Conversions between enums in memory and in the stored format.

/// Implements `From` in both directions for two enums with the same variants and no data.
macro_rules! mirror {
    ($memory:ident, $stored:ident: $($variant:ident),*) => {
        impl From<$memory> for $stored {
            fn from(value: $memory) -> Self {
                match value { $($memory::$variant => Self::$variant,)* }
            }
        }

        impl From<$stored> for $memory {
            fn from(value: $stored) -> Self {
                match value { $($stored::$variant => Self::$variant,)* }
            }
        }
    };
}

pub(super) use mirror;
