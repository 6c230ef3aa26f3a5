//! Access control of running clusters.

mod callers;
mod consul_clients;
mod consul_keys;
mod dns_clients;
mod from_creation;
mod matrix;
pub(super) mod mirrors;
mod quotas;
mod revoked;
mod rights;
pub(crate) mod setup;
mod tokens;
