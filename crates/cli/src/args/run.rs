//! Flags of `run`.

use std::{
    ffi::OsString,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use clap::Args;
use quorate_agent::{Host, WrapperOptions};
use quorate_model::{
    Address, InstanceId, InstanceKey, InstanceSpec, LeaseTtl, MemberAddress, NamespaceName, Port, Propagate,
    ServiceName,
};

use super::{
    check::ProbeArgs,
    duration, lease_ttl,
    register::{AttributeArgs, destination},
    wait_time,
};
use crate::failure::Failure;

/// See [`ClientVerb::Run`](super::ClientVerb::Run).
#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// The service.
    #[arg(long, value_name = "NAME")]
    service: ServiceName,
    /// The port on which the command listens.
    #[arg(long, value_name = "N")]
    port: Port,
    /// The instance id, unique within the service. By default, the host name, a hyphen and the port.
    #[arg(long)]
    id: Option<InstanceId>,
    /// The address of the instance. By default, the local address towards the cluster.
    #[arg(long, value_name = "HOST", value_parser = destination)]
    pub(crate) address: Option<Address>,
    #[command(flatten)]
    attributes: AttributeArgs,
    #[command(flatten)]
    probes: ProbeArgs,
    /// Connect to this address to check the command, if this host cannot reach the registered one.
    #[arg(long, value_name = "HOST:PORT")]
    check_at: Option<MemberAddress>,
    /// The instance lapses after this time if this process is killed.
    #[arg(long, value_name = "TIME", value_parser = lease_ttl, default_value = "15s")]
    ttl: LeaseTtl,
    /// The longest wait until no client in reach uses the instance, as for `drain --wait`.
    #[arg(long, value_name = "TIME", value_parser = wait_time, default_value = "80s")]
    pub(crate) wait_timeout: Propagate,
    /// The time from then until the command gets the signal: for running requests, and for clients with other caches.
    ///
    /// Give it 5s for clients that use blocking queries of the Consul API.
    #[arg(long, value_name = "TIME", value_parser = stop_delay, default_value = "2s")]
    pub(crate) stop_delay: Duration,
    /// The program and its arguments.
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}

// === impl RunArgs ===

impl RunArgs {
    /// The instance of the command.
    pub(crate) fn options(&self, namespace: NamespaceName) -> Result<WrapperOptions, Failure> {
        let default_id = || format!("{}-{}", Host::name(), self.port).parse();
        let id = self.id.clone().map_or_else(default_id, Ok);
        let parts = (self.attributes).parts(IpAddr::from(Ipv4Addr::LOCALHOST).into(), self.port)?;
        InstanceSpec::new(parts.clone()).map_err(|problem| Failure::Usage(problem.to_string()))?;
        Ok(WrapperOptions {
            key: InstanceKey {
                namespace,
                service: self.service.clone(),
                id: id.map_err(|problem| Failure::invalid_flag("--id", &problem))?,
            },
            parts,
            checks: self.probes.checks(None)?,
            check_at: self.check_at.as_ref().map(|at| (at.host().clone(), at.port())),
            ttl: self.ttl,
        })
    }
}

fn stop_delay(text: &str) -> Result<Duration, String> {
    if matches!(text, "0" | "0s" | "0ms") {
        return Ok(Duration::ZERO);
    }
    duration::parse(text)
}
