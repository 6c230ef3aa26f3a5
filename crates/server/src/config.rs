//! The configuration of a node, merged from several layers and validated.
//!
//! A value comes from the first layer that contains it: command-line flags, environment variables, the configuration
//! file, defaults. A key has the same name in each layer: `listen_client` in the file is `--listen-client` and
//! `QUORATE_LISTEN_CLIENT`. An empty environment variable counts as not set.
//!
//! # Invariants
//! * A [`Config`] is valid: a node can start with it, as far as that can be checked without side effects.

mod access;
mod consul;
mod data_location;
mod dns;
mod environment;
mod error;
mod eureka;
mod gateway;
mod layers;
mod limits;
mod listeners;
mod logging;
mod name;
mod notation;
mod overrides;
mod probes;
mod reachability;
mod retention;
mod secret;
mod settings;
mod standalone;
mod start;
mod suggestion;
mod timeline;
mod timing;
mod tls;
mod traces;

use std::{path::Path, time::Duration};

use quorate_consensus::{Retention, Timing};
use quorate_files::expand_home;
use quorate_model::{MemberName, ZoneName};

use environment::Environment;
use layers::Layers;

pub use access::AccessConfig;
pub use consul::ConsulConfig;
pub use data_location::DataLocation;
pub use dns::DnsConfig;
pub use environment::{UnknownVariable, misspelled_client_variables};
pub use error::{ConfigError, Origin};
pub use eureka::EurekaConfig;
pub use limits::{DiskReserve, Limits, client_threads_default};
pub use listeners::{ListenerConfig, ListenerConfigs};
pub use logging::{LogFormat, Logging};
pub use overrides::ConfigOverrides;
pub use probes::ProbeConfig;
pub use reachability::Unreachable;
pub use secret::LocalAccess;
pub(crate) use secret::SecretConfig;
pub use standalone::standalone_secret_to_create;
pub use start::{BootstrapRule, Formation, JoinRole, StartMode};
pub use tls::{Authorities, TlsConfig, TlsConfigs, TlsFiles};
pub use traces::TraceConfig;

/// The configuration of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    name: MemberName,
    zone: Option<ZoneName>,
    listeners: ListenerConfigs,
    dns: Option<DnsConfig>,
    consul: Option<ConsulConfig>,
    eureka: Option<EurekaConfig>,
    datacenter: String,
    tls: TlsConfigs,
    access: AccessConfig,
    data_location: DataLocation,
    start_mode: StartMode,
    rejoins: bool,
    timing: Timing,
    replace_after: Duration,
    retention: Retention,
    timeline: Option<quorate_timeline::Retention>,
    limits: Limits,
    gateway: quorate_gateway::Settings,
    probes: ProbeConfig,
    logging: Logging,
    traces: Option<TraceConfig>,
    unknown_variables: Vec<UnknownVariable>,
}

// === impl Config ===

impl Config {
    /// Loads the configuration from its layers: `overrides`, the environment of the process, `file`, defaults.
    ///
    /// Only reads files and has no side effects, so that `--check-config` can use it.
    pub fn load(file: Option<&Path>, overrides: &ConfigOverrides) -> Result<Self, ConfigError> {
        let file = file.map(expand_home);
        Self::layered(file.as_deref(), &Environment::from_process(), overrides)
    }

    fn layered(
        file: Option<&Path>,
        environment: &Environment,
        overrides: &ConfigOverrides,
    ) -> Result<Self, ConfigError> {
        let layers = Layers::read(file, environment, overrides)?;
        let settings = layers.settings()?;
        let data_location = DataLocation::parse(&settings, &layers)?;
        let listeners = ListenerConfigs::parse(&settings, &layers)?;
        let limits = Limits::parse(&settings, &layers)?;
        let tls = TlsConfigs::parse(&settings, &layers, &listeners)?;
        Ok(Self {
            name: name::parse(&settings, &layers)?,
            zone: name::parse_zone(&settings, &layers)?,
            dns: DnsConfig::parse(&settings, &layers)?,
            consul: ConsulConfig::parse(&settings, &layers)?,
            eureka: EurekaConfig::parse(&settings, &layers)?,
            datacenter: consul::parse_datacenter(&settings, &layers)?,
            access: AccessConfig::parse(&settings, &layers, &data_location, &tls, &listeners)?,
            start_mode: StartMode::parse(&settings, &layers, &data_location, &listeners)?,
            rejoins: start::parse_rejoin(&settings, &layers)?,
            timing: timing::parse(&settings, &layers)?,
            replace_after: timing::parse_replace_after(&settings, &layers)?,
            retention: retention::parse(&settings, &layers)?,
            timeline: timeline::parse(&settings, &layers, data_location == DataLocation::Memory)?,
            gateway: gateway::parse(&settings, &layers, limits, &tls)?,
            probes: ProbeConfig::parse(&settings, &layers)?,
            logging: Logging::parse(&settings, &layers)?,
            traces: TraceConfig::parse(&settings, &layers)?,
            unknown_variables: environment.unknown(&layers::defaults()),
            limits,
            listeners,
            tls,
            data_location,
        })
    }

    /// The name of the member.
    pub fn name(&self) -> &MemberName {
        &self.name
    }

    /// The zone of the member, if it has one.
    pub fn zone(&self) -> Option<&ZoneName> {
        self.zone.as_ref()
    }

    /// The addresses that the node listens on and advertises.
    pub fn listeners(&self) -> &ListenerConfigs {
        &self.listeners
    }

    /// The DNS server, if it is on.
    pub fn dns(&self) -> Option<&DnsConfig> {
        self.dns.as_ref()
    }

    /// The Consul API, if it is on.
    pub fn consul(&self) -> Option<&ConsulConfig> {
        self.consul.as_ref()
    }

    /// The Eureka API, if it is on.
    pub fn eureka(&self) -> Option<&EurekaConfig> {
        self.eureka.as_ref()
    }

    /// The name of the cluster in the Consul API and in the DNS names of Consul, in lower case.
    pub fn datacenter(&self) -> &str {
        &self.datacenter
    }

    /// TLS on the listeners, and on connections to other members.
    pub fn tls(&self) -> &TlsConfigs {
        &self.tls
    }

    /// The settings for access control.
    pub fn access(&self) -> &AccessConfig {
        &self.access
    }

    /// The location of the data.
    pub fn data_location(&self) -> &DataLocation {
        &self.data_location
    }

    /// How a node without data joins or creates a cluster.
    pub fn start_mode(&self) -> &StartMode {
        &self.start_mode
    }

    /// Whether the node joins again after the loss of its data, or a removal.
    pub fn rejoins(&self) -> bool {
        self.rejoins
    }

    /// The raft timing.
    pub fn timing(&self) -> Timing {
        self.timing
    }

    /// The silence after which a voter is replaced by a spare.
    pub fn replace_after(&self) -> Duration {
        self.replace_after
    }

    /// When the raft log is compacted.
    pub fn retention(&self) -> Retention {
        self.retention
    }

    /// The limits of the timeline, if it is on.
    pub fn timeline(&self) -> Option<quorate_timeline::Retention> {
        self.timeline
    }

    /// Resource limits of the node.
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// The trusted proxies, and the host names that browsers may use.
    pub fn gateway(&self) -> &quorate_gateway::Settings {
        &self.gateway
    }

    /// The networks that health checks may probe, and the trusted certificate authorities.
    pub fn probes(&self) -> &ProbeConfig {
        &self.probes
    }

    /// Environment variables with the prefix `QUORATE_` that match no setting.
    pub fn unknown_variables(&self) -> &[UnknownVariable] {
        &self.unknown_variables
    }

    /// The format and filter of the log on stderr.
    pub fn logging(&self) -> &Logging {
        &self.logging
    }

    /// The export of traces, if it is on.
    pub fn traces(&self) -> Option<&TraceConfig> {
        self.traces.as_ref()
    }
}

#[cfg(test)]
mod tests;
