//! Parameters of a load benchmark.

use std::time::Duration;

use clap::ValueEnum;
use quorate_model::MemberAddress;
use serde::Serialize;

/// Instances in a request of [`Workload::RegisterBatch`].
pub(crate) const BATCH_LEN: u64 = 100;

/// Leases that each caller of [`Workload::Renew`] has: as many as a process with many instances.
pub(crate) const LEASES_PER_CALLER: usize = 128;

/// The operation that callers repeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Register a new instance with its own lease.
    Register,
    /// Register a new instance without a lease.
    RegisterPersistent,
    /// Register 100 new instances in one request.
    RegisterBatch,
    /// Register an existing instance again, unchanged.
    Reregister,
    /// Deregister an instance that was registered before the measurement.
    ///
    /// More instances are registered during the measurement when none are left. That time is not measured.
    Deregister,
    /// Resolve a service with stale consistency.
    Resolve,
    /// Resolve a service with a staleness of at most one second.
    ResolveBounded,
    /// Resolve a service at the revision of its last registration or later.
    ResolveAtLeast,
    /// Resolve a service with linearizable consistency.
    ResolveLinearizable,
    /// Pick one instance of a service.
    Pick,
    /// 90 % resolve, 9 % register again unchanged, 1 % register a new instance.
    Mixed,
    /// Renew 128 leases with one message.
    Renew,
    /// Renew 128 leases with a message for each.
    RenewEach,
    /// Renew one lease.
    RenewOne,
}

/// Parameters of a load benchmark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadPlan {
    /// Servers that are called. Callers are spread over them.
    pub endpoints: Vec<MemberAddress>,
    /// The operation.
    pub workload: Workload,
    /// Number of callers: 1 to [`CALLERS_MAX`](crate::CALLERS_MAX).
    pub callers: usize,
    /// Connections that the callers share. By default one for every 16 callers.
    pub connections: Option<usize>,
    /// Calls a second in total, spread evenly over the callers. A call that is due before its caller has received the
    /// last response starts late, and the delay is part of its latency. By default, each caller starts the next call
    /// when it has received a response.
    pub rate: Option<u32>,
    /// Instances in the resolved service.
    pub instances: usize,
    /// Duration of the measurement.
    pub time: Duration,
    /// Ids of the server processes to measure. If empty, all processes on this machine that listen at the endpoints.
    pub pids: Vec<u32>,
}

// === impl Workload ===

impl Workload {
    /// Whether the workload reads instances, which are registered before the run.
    pub fn reads(self) -> bool {
        match self {
            Self::Register
            | Self::RegisterPersistent
            | Self::RegisterBatch
            | Self::Reregister
            | Self::Deregister
            | Self::Renew
            | Self::RenewEach
            | Self::RenewOne => false,
            Self::Resolve
            | Self::ResolveBounded
            | Self::ResolveAtLeast
            | Self::ResolveLinearizable
            | Self::Pick
            | Self::Mixed => true,
        }
    }

    /// Whether the workload renews leases.
    pub fn renews(self) -> bool {
        matches!(self, Self::Renew | Self::RenewEach | Self::RenewOne)
    }

    /// Number of instances or leases that one call writes or renews.
    pub fn items(self) -> u64 {
        match self {
            Self::RegisterBatch => BATCH_LEN,
            Self::Renew | Self::RenewEach => LEASES_PER_CALLER as u64,
            Self::Register
            | Self::RegisterPersistent
            | Self::Reregister
            | Self::Deregister
            | Self::Resolve
            | Self::ResolveBounded
            | Self::ResolveAtLeast
            | Self::ResolveLinearizable
            | Self::Pick
            | Self::Mixed
            | Self::RenewOne => 1,
        }
    }
}
