//! Tokens, TLS, the audit, and the limits that protect callers from each other.

pub(crate) mod access;
mod audit;
mod change;
mod gateway;
mod secret;
mod shares;
mod tls;
mod writes_in_flight;
