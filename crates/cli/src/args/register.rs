//! Flags of `register`.

use clap::Args;
use quorate_client::{Lifetime, RegisterOptions};
use quorate_model::{
    Address, Endpoint, Holder, InstanceSpec, InvalidValue, LeaseTtl, Load, Locality, Metadata, Owner, Port,
    ProtocolName, RegionName, SpecParts, Tag, Takeover, Version, Weight, ZoneName,
};

use super::{ConditionArgs, InstanceArgs, check::CheckArgs, lease_ttl, tag_set};
use crate::failure::Failure;

/// See [`ClientVerb::Register`](super::ClientVerb::Register).
#[derive(Debug, Args)]
pub(crate) struct RegisterArgs {
    #[command(flatten)]
    pub(crate) instance: InstanceArgs,
    /// The address of the instance: an IP address or a host name.
    #[arg(long, value_name = "HOST", value_parser = destination)]
    address: Address,
    /// The port of the instance.
    #[arg(long, value_name = "N")]
    port: Port,
    #[command(flatten)]
    attributes: AttributeArgs,
    /// A stable name of the owner. Other owners cannot register the same id.
    #[arg(long, value_name = "O")]
    owner: Option<Owner>,
    /// Take the id over from another owner.
    #[arg(long)]
    takeover: bool,
    /// Let the registration lapse if it is not renewed within this time, such as `15s`. Registering the same instance
    /// again renews it.
    #[arg(long, value_name = "TIME", value_parser = lease_ttl, conflicts_with = "persistent")]
    pub(crate) ttl: Option<LeaseTtl>,
    /// Keep the instance registered until it is deregistered: the default.
    #[arg(long)]
    persistent: bool,
    /// Keep running and renew the registration, then deregister the instance on SIGINT, SIGTERM or SIGHUP.
    ///
    /// If the command is killed, the registration lapses after the time of --ttl, by default 15 s.
    #[arg(long, conflicts_with_all = ["persistent", "if_revision", "if_absent"])]
    pub(crate) keep_alive: bool,
    /// The load to report while the command runs, for `pick --policy least-load`: 0 to 1000000.
    #[arg(long, value_name = "N", requires = "keep_alive")]
    pub(crate) load: Option<Load>,
    #[command(flatten)]
    check: CheckArgs,
    #[command(flatten)]
    pub(crate) condition: ConditionArgs,
}

/// The attributes of an instance, by which clients select it.
#[derive(Debug, Args)]
pub(super) struct AttributeArgs {
    /// The protocol of the instance, such as `grpc`.
    #[arg(long, value_name = "P")]
    protocol: Option<ProtocolName>,
    /// The version of the instance.
    #[arg(long, value_name = "V")]
    version: Option<Version>,
    /// The region of the instance.
    #[arg(long)]
    region: Option<RegionName>,
    /// The zone of the instance.
    #[arg(long)]
    zone: Option<ZoneName>,
    /// The share of the traffic, relative to the other instances.
    #[arg(long, value_name = "N", default_value_t)]
    weight: Weight,
    /// A tag for filters; may be repeated.
    #[arg(long = "tag", value_name = "T")]
    tags: Vec<Tag>,
    /// Metadata for filters; may be repeated.
    #[arg(long = "meta", value_name = "K=V", value_parser = key_and_value)]
    metadata: Vec<(String, String)>,
}

// === impl RegisterArgs ===

impl RegisterArgs {
    /// The registration to send.
    pub(crate) fn registration(&self) -> Result<RegisterOptions, Failure> {
        let parts = SpecParts {
            holder: Holder {
                owner: self.owner.clone(),
                incarnation: None,
            },
            checks: self.check.checks()?,
            ..self.attributes.parts(self.address.clone(), self.port)?
        };
        Ok(RegisterOptions {
            spec: InstanceSpec::new(parts).map_err(|problem| Failure::Usage(problem.to_string()))?,
            takeover: if self.takeover {
                Takeover::Allowed
            } else {
                Takeover::Forbidden
            },
            lifetime: self.lifetime(),
        })
    }

    fn lifetime(&self) -> Lifetime {
        self.ttl.map_or(Lifetime::Persistent, Lifetime::Ttl)
    }
}

// === impl AttributeArgs ===

impl AttributeArgs {
    /// An instance with these attributes, without a holder and checks.
    pub(super) fn parts(&self, address: Address, port: Port) -> Result<SpecParts, Failure> {
        let endpoint = Endpoint {
            address,
            port,
            protocol: self.protocol.clone(),
        };
        Ok(SpecParts {
            version: self.version.clone(),
            weight: self.weight,
            locality: Locality {
                region: self.region.clone(),
                zone: self.zone.clone(),
            },
            metadata: self.metadata()?,
            tags: tag_set(&self.tags)?,
            ..SpecParts::new(endpoint.into())
        })
    }

    fn metadata(&self) -> Result<Metadata, Failure> {
        let pairs = self.metadata.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        Metadata::parse(pairs).map_err(|problem| Failure::invalid_flag("--meta", &problem))
    }
}

/// Parses the address of an instance. Clients must be able to connect to it.
pub(super) fn destination(text: &str) -> Result<Address, InvalidValue> {
    let address = Address::from_input(text)?;
    address.check_destination().map(|()| address)
}

fn key_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
