//! Access control of running clusters.

#[cfg(feature = "long")]
mod callers;
mod consul_clients;
mod consul_keys;
mod dns_clients;
#[cfg(feature = "long")]
mod from_creation;
mod logins;
mod matrix;
pub(super) mod mirrors;
mod quotas;
#[cfg(feature = "long")]
mod revoked;
#[cfg(feature = "long")]
mod rights;
pub(crate) mod setup;
#[cfg(feature = "long")]
mod tokens;
