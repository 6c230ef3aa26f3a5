//! Mirrors between clusters, and between Quorate and Consul.

mod command;
#[cfg(feature = "long")]
mod drains;
#[cfg(feature = "long")]
mod loops;
mod migration;
#[cfg(feature = "long")]
mod outages;
#[cfg(feature = "long")]
mod protocols;
#[cfg(feature = "long")]
mod sites;
