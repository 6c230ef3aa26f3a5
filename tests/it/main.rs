//! Tests that need more than one crate: of the tree itself, and of whole clusters.

mod agent;
mod architecture;
mod clients;
mod command_line;
mod consul;
mod deployment;
mod dns;
mod eureka;
mod frameworks;
mod grpc_api;
mod guarantees;
mod http;
mod keys;
mod leases_checks_guards;
mod members;
mod monitoring;
mod security;
mod several_clusters;
mod teams;
mod timeline;
mod traffic;
mod upgrades;
mod xds;
