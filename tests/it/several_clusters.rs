//! Mirrors between clusters, and between Quorate and Consul.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod command;
mod drains;
mod failover;
mod loops;
mod migration;
mod outages;
mod protocols;
mod releases;
mod sites;
