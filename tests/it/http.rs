//! The HTTP API of real members.

mod bad_input;
pub(crate) mod client;
mod events;
mod explanations;
mod half_close;
mod openapi;
mod same_answers;
mod simple;
