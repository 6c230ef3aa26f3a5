//! Tokens, TLS, the audit, and the limits that protect callers from each other.

pub(crate) mod access;
mod audit;
#[cfg(feature = "long")]
mod change;
mod gateway;
mod secret;
#[cfg(feature = "long")]
mod shares;
#[cfg(feature = "long")]
mod tls;
mod writes_in_flight;
