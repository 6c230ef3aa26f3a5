//! Selects one instance, or the instances of a host.

use clap::Args;
use quorate_model::{Address, InstanceId, ServiceName};

use super::InstanceArgs;

/// The instances whose availability a command changes.
#[derive(Debug, Args)]
pub(crate) struct TargetArgs {
    /// The service. With --address, all services by default.
    #[arg(required_unless_present = "address")]
    pub(crate) service: Option<ServiceName>,
    /// The instance id, unique within the service.
    #[arg(long, required_unless_present = "address")]
    id: Option<InstanceId>,
    /// All instances that have an endpoint with this IP address or host name.
    ///
    /// The copies of mirrors are skipped: only an override changes them.
    #[arg(long, value_name = "HOST", value_parser = Address::from_input, conflicts_with_all = ["id", "if_revision", "if_absent"])]
    pub(crate) address: Option<Address>,
    /// The instances at --address in all namespaces.
    #[arg(long, short = 'A', conflicts_with = "id")]
    pub(crate) all_namespaces: bool,
}

// === impl TargetArgs ===

impl TargetArgs {
    /// The instance, unless the target is a host.
    pub(crate) fn instance(&self) -> Option<InstanceArgs> {
        let (service, id) = self.service.clone().zip(self.id.clone())?;
        Some(InstanceArgs { service, id })
    }
}
