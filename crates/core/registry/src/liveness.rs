//! Liveness of instances: leases, which lapse unless they are renewed, and the health checks that members run.

mod guards;
pub(crate) mod leases;
mod lessor;
pub(crate) mod prober;
mod token_sessions;

pub(crate) use lessor::Lessor;
pub use lessor::{LeaseStatus, LeaseTiming};
pub use quorate_prober::{
    BoxIo, Dial, InstanceClient, InvalidCertificates, ProbeClient, ProbeConfig, ProbePolicy, Trust, parse_networks,
};
