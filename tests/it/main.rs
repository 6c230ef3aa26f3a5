//! Tests that need more than one crate, most of them with whole clusters.
//!
//! The default run has a test of every guarantee, and one path through each API and command. The other tests belong to
//! a part of `.ci/long`, and are compiled only with the feature `long`.

#![cfg_attr(
    not(feature = "long"),
    allow(
        dead_code,
        unused_imports,
        unused_macros,
        reason = "the long tests use the other helpers"
    )
)]

mod agent;
#[cfg(feature = "long")]
mod clients;
mod command_line;
mod consul;
mod deployment;
mod dns;
mod eureka;
#[cfg(feature = "long")]
mod frameworks;
mod grpc_api;
mod guarantees;
mod http;
mod keys;
mod leases_checks_guards;
mod manual;
mod members;
mod monitoring;
mod security;
mod several_clusters;
mod teams;
#[cfg(feature = "long")]
mod timeline;
mod traffic;
mod upgrades;
mod xds;
