//! The HTTP API of real members.

mod bad_input;
pub(crate) mod client;
#[cfg(feature = "long")]
mod events;
#[cfg(feature = "long")]
mod explanations;
#[cfg(feature = "long")]
mod half_close;
mod openapi;
mod same_answers;
#[cfg(feature = "long")]
mod simple;
