//! Unmodified clients of Eureka: py-eureka-client, eureka-js-client and Prometheus.
//!
//! They connect only to the members, at loopback addresses: their data center is not Amazon, they have their own address
//! and host name, and Prometheus scrapes only itself.

mod clients;
mod failures;
mod odd_input;
