//! Compares Quorate with other products: starts a cluster of each on this machine and measures them one after the
//! other.
//!
//! All clusters are durable and configured as their documentation recommends. The result includes the command that
//! started each. While one cluster is measured, the others are idle. Results are stored in the directory of the run, so
//! that an interrupted run continues with the first missing window.
//!
//! Stages with calls or watchers share one cluster of each product, so that the JVM stays warm. All other stages start a
//! fresh cluster for each window.

use std::{path::PathBuf, time::Duration};

use crate::Peer;

mod churn;
mod cluster;
mod comparison;
mod failover;
mod fleet;
mod idle;
mod journal;
mod keys;
mod medians;
mod member;
mod memory;
mod network;
mod partial;
mod preload;
mod restart;
mod run;
mod security;
mod stage;

pub(crate) use comparison::{Comparison, Row};
pub(crate) use fleet::CLIENTS_STEP;
pub(crate) use journal::Window;
pub(crate) use network::enter_own_namespace;
pub(crate) use run::run;
pub(crate) use stage::{Stage, Unit};

/// What to compare, and how.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ComparePlan {
    /// The products.
    pub(crate) peers: Vec<Peer>,
    /// The measurements.
    pub(crate) stages: Vec<Stage>,
    /// Duration of one measurement window.
    pub(crate) window: Duration,
    /// Windows for each stage and product.
    pub(crate) repeats: u32,
    /// Servers in each cluster.
    pub(crate) members: u16,
    /// Preloaded idle instances.
    pub(crate) loaded: u64,
    /// Clients of a fleet, and instances of the stage `churn`.
    pub(crate) clients: u32,
    /// Storage engine of Quorate's raft log, as in its setting `storage_engine`.
    pub(crate) storage_engine: String,
    /// Directory for data, logs and results.
    pub(crate) directory: PathBuf,
    /// Path of the `quorate` binary.
    pub(crate) program: PathBuf,
}
