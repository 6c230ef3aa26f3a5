//! Parses the query and the body of a request.

pub(super) mod check;
mod duration;
pub(super) mod external;
pub(super) mod fields;
pub(super) mod filter;
pub(super) mod parameters;
mod probe;
pub(super) mod service;
