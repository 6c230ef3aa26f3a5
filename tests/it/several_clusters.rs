//! Mirrors between clusters, and between Quorate and Consul.

mod command;
mod drains;
mod loops;
mod migration;
mod outages;
mod protocols;
mod sites;
