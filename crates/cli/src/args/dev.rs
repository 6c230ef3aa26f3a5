//! Flags of `dev`.

use std::path::PathBuf;

use clap::Args;
use quorate_model::limits;
use quorate_server::StorageEngine;

/// The largest cluster: the limit of voters.
const NODES_MAX: u8 = 7;
const _: () = assert!(NODES_MAX as usize == limits::VOTERS_MAX, "dev promotes every member");

/// The number of ports after the base port that a cluster may use: peer ports start at 101.
const PORTS: u16 = 100 + NODES_MAX as u16;

/// See [`Verb::Dev`](super::Verb::Dev).
#[derive(Debug, Args)]
pub(crate) struct DevArgs {
    /// The number of members.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=i64::from(NODES_MAX)))]
    pub(crate) nodes: u8,
    /// Keep all data in memory.
    #[arg(long, conflicts_with = "data_dir")]
    pub(crate) memory: bool,
    /// Keep the data in this directory for later runs. By default, it is stored in a temporary directory and deleted at
    /// exit.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// The storage engine of the raft logs of new members: `sled` or `segments`.
    #[arg(long, value_name = "ENGINE", default_value_t, conflicts_with = "memory")]
    pub(crate) storage_engine: StorageEngine,
    /// The base port. Members listen for clients from the next port on, and for peers 100 ports above that.
    ///
    /// The ports for the Consul API begin 1,200 above it, for DNS 1,300, and for Eureka 1,461: 8500, 8600 and 8761.
    #[arg(long, value_name = "PORT", default_value_t = 7300, value_parser = clap::value_parser!(u16).range(1..=i64::from(u16::MAX - PORTS)))]
    pub(crate) base_port: u16,
    /// Require TLS for all connections.
    ///
    /// The certificates are created in the data directory. Clients need the printed variable `QUORATE_TLS_CA_FILE`.
    #[arg(long)]
    pub(crate) tls: bool,
    /// Fill the cluster with a small shop: services with checks and callers, keys, a lock, and a failing instance.
    #[arg(long, conflicts_with = "data_dir")]
    pub(crate) demo: bool,
}
