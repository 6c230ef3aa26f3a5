//! Builds the messages of `envoy-types`, which are not exhaustive, and so have no struct expressions.

/// Takes a struct expression. The fields that it omits have their defaults.
#[doc(hidden)]
#[macro_export]
macro_rules! message {
    ($type:path { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        let mut message = <$type>::default();
        $(message.$field = $crate::message!(@value $field $($value)?);)*
        message
    }};
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
}
