//! Parses the query and the body of a request.

pub(crate) mod check;
pub(crate) mod external;
pub(crate) mod fields;
pub(crate) mod filter;
pub(crate) mod parameters;
pub(crate) mod probe;
pub(crate) mod service;
pub(crate) mod session;
pub(crate) mod transaction;

use quorate_consul_mapping::duration;
use quorate_model::InvalidValue;

/// Parses a text of which an empty one means that it is absent.
pub(crate) fn optional<T: TryFrom<String, Error = InvalidValue>>(text: &str) -> Result<Option<T>, InvalidValue> {
    (!text.is_empty()).then(|| text.to_owned().try_into()).transpose()
}
