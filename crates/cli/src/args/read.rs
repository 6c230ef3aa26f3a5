//! Options of the commands that read the catalog.

use std::num::NonZeroU64;

use clap::Args;
use quorate_client::PointInTime;
use quorate_model::{
    Address, Availability, Consistency, Epoch, Filter, Health, Include, MaxStaleness, OriginFilter, Port, ProtocolName,
    RegionName, Revision, Selector, Selectors, ServiceName, Tag, VersionRequirement, ZoneName,
};

use super::{duration, tag_set, timeline};
use crate::failure::Failure;

/// The flags of `resolve` that do not apply to the past: the timeline has only the response without a filter.
const PRESENT_ONLY: [&str; 14] = [
    "zone",
    "region",
    "explain",
    "version",
    "tags",
    "metadata",
    "address",
    "port",
    "protocol",
    "origin",
    "health",
    "availability",
    "all",
    "consistency",
];

/// Options of all commands that read.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct ReadArgs {
    /// The required consistency of the read.
    ///
    /// `linearizable` includes every write that was acknowledged before. `bounded=500ms` is at most that old.
    /// `at-least=REV` or `at-least=EPOCH:REV` includes everything up to that revision. `stale` is the current state of
    /// the contacted member, and works without a quorum.
    #[arg(long, value_parser = consistency, value_name = "MODE", default_value = "linearizable")]
    pub(crate) consistency: Consistency,
}

/// See [`ClientVerb::Services`](super::ClientVerb::Services).
#[derive(Debug, Args)]
pub(crate) struct ServicesArgs {
    /// List the services of all namespaces.
    #[arg(long, short = 'A')]
    pub(crate) all_namespaces: bool,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

/// See [`ClientVerb::Instances`](super::ClientVerb::Instances).
#[derive(Debug, Args)]
pub(crate) struct InstancesArgs {
    /// The service. By default, all services.
    pub(crate) service: Option<ServiceName>,
    /// Only instances that have an endpoint with this IP address or host name.
    #[arg(long, value_name = "HOST", value_parser = Address::from_input)]
    pub(crate) address: Option<Address>,
    /// Only instances in this region.
    #[arg(long)]
    pub(crate) region: Option<RegionName>,
    /// Only the copies that the mirror with this name has made, or with `local` only instances that are not copies.
    #[arg(long, value_name = "NAME|local")]
    pub(crate) origin: Option<OriginFilter>,
    /// List the instances of all namespaces.
    #[arg(long, short = 'A')]
    pub(crate) all_namespaces: bool,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

/// See [`ClientVerb::Resolve`](super::ClientVerb::Resolve).
#[derive(Debug, Args)]
pub(crate) struct ResolveArgs {
    /// The service.
    pub(crate) service: ServiceName,
    /// Only instances in this zone.
    #[arg(long)]
    zone: Option<ZoneName>,
    /// Only instances in this region.
    #[arg(long, conflicts_with = "explain")]
    pub(crate) region: Option<RegionName>,
    /// List all instances, each with the reason why it is returned or not.
    #[arg(long)]
    pub(crate) explain: bool,
    /// List the instances of this earlier time, such as `10m`, `03:12`, a date, or RFC 3339. Takes no filter.
    #[arg(long, value_name = "TIME", value_parser = timeline::time, conflicts_with_all = PRESENT_ONLY)]
    at: Option<u64>,
    /// The same for a revision.
    #[arg(long, value_name = "REV", conflicts_with = "at", conflicts_with_all = PRESENT_ONLY)]
    at_revision: Option<NonZeroU64>,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

/// Selects instances.
#[derive(Debug, Args)]
pub(super) struct FilterArgs {
    /// Only instances of this version, or of a range such as `^1.2` or `>=1.2, <3`.
    #[arg(long, value_name = "REQ")]
    version: Option<VersionRequirement>,
    /// Only instances with this tag; may be repeated.
    #[arg(long = "tag", value_name = "T")]
    tags: Vec<Tag>,
    /// Only instances whose metadata matches: `k=v`, `k!=v`, `k` (exists) or `!k` (does not exist); may be repeated.
    #[arg(long = "meta", value_name = "SEL")]
    metadata: Vec<Selector>,
    /// Only instances that have an endpoint with this address.
    #[arg(long, value_name = "HOST", value_parser = Address::from_input)]
    address: Option<Address>,
    /// Only instances that have an endpoint with this port.
    #[arg(long, value_name = "N")]
    port: Option<Port>,
    /// Only instances that have an endpoint with this protocol.
    #[arg(long, value_name = "P")]
    protocol: Option<ProtocolName>,
    /// Only the copies that the mirror with this name has made, including idle standby copies, or with `local` only
    /// instances that are not copies.
    #[arg(long, value_name = "NAME|local")]
    origin: Option<OriginFilter>,
    /// Include instances with this health, instead of passing and warning; may be repeated.
    #[arg(long, value_name = "H")]
    health: Vec<Health>,
    /// Include instances with this availability, instead of enabled; may be repeated.
    #[arg(long, value_name = "A")]
    availability: Vec<Availability>,
    /// Include draining, disabled and unhealthy instances, and idle standby copies.
    #[arg(long)]
    all: bool,
}

// === impl ResolveArgs ===

impl ResolveArgs {
    /// The requested point in the timeline; absent for the present.
    pub(crate) fn point_in_time(&self) -> Option<PointInTime> {
        let revision = self
            .at_revision
            .map(|revision| PointInTime::Revision(Revision::new(revision.get())));
        self.at.map(PointInTime::UnixMs).or(revision)
    }

    /// The filter that selects the instances.
    pub(crate) fn filter(&self) -> Result<Filter, Failure> {
        Ok(Filter {
            zone: self.zone.clone(),
            ..self.filter.filter()?
        })
    }
}

// === impl FilterArgs ===

impl FilterArgs {
    /// The filter, without a zone.
    pub(super) fn filter(&self) -> Result<Filter, Failure> {
        let metadata = Selectors::try_from(self.metadata.clone());
        let filter = Filter {
            version: self.version.clone(),
            address: self.address.clone(),
            port: self.port,
            protocol: self.protocol.clone(),
            tags: tag_set(&self.tags)?,
            metadata: metadata.map_err(|problem| Failure::invalid_flag("--meta", &problem))?,
            zone: None,
            include: if self.all { Include::All } else { Include::Available },
            health: self.health.iter().copied().collect(),
            availability: self.availability.iter().copied().collect(),
        };
        Ok(self.origin.iter().cloned().fold(filter, Filter::with_origin))
    }
}

fn consistency(text: &str) -> Result<Consistency, String> {
    match text.split_once('=') {
        None if text == "stale" => Ok(Consistency::Stale),
        None if text == "linearizable" => Ok(Consistency::Linearizable),
        Some(("bounded", time)) => bounded(time),
        Some(("at-least", seen)) => at_least(seen),
        Some(_) | None => {
            Err("expected stale, bounded=TIME, at-least=REV, at-least=EPOCH:REV or linearizable".to_owned())
        }
    }
}

fn bounded(time: &str) -> Result<Consistency, String> {
    let time = duration::parse(time)?;
    let ms = u64::try_from(time.as_millis()).expect("a time on the command line is a day at most");
    let max_staleness = MaxStaleness::from_ms(ms).map_err(|problem| problem.to_string())?;
    Ok(Consistency::Bounded { max_staleness })
}

fn at_least(seen: &str) -> Result<Consistency, String> {
    let refused = |problem: quorate_model::InvalidValue| format!("{problem}; examples: at-least=42, at-least=7:42");
    let (epoch, revision) = match seen.split_once(':') {
        Some((epoch, revision)) => (Some(epoch.parse().map_err(refused)?), revision),
        None => (None, seen),
    };
    if epoch == Some(Epoch::ZERO) {
        return Err("epoch 0 does not exist; omit it".to_owned());
    }
    let revision: Revision = revision.parse().map_err(refused)?;
    Ok(Consistency::AtLeast { epoch, revision })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consistency_modes_are_parsed() {
        let at_least = |epoch: Option<u64>, revision| Consistency::AtLeast {
            epoch: epoch.map(Epoch::new),
            revision: Revision::new(revision),
        };
        let max_staleness = MaxStaleness::from_ms(500).unwrap();
        for (text, expected) in [
            ("stale", Consistency::Stale),
            ("linearizable", Consistency::Linearizable),
            ("bounded=500ms", Consistency::Bounded { max_staleness }),
            ("at-least=42", at_least(None, 42)),
            ("at-least=7:42", at_least(Some(7), 42)),
        ] {
            assert_eq!(consistency(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn invalid_consistency_is_rejected_with_the_valid_modes() {
        for (text, part) in [
            ("Stale", "expected stale, bounded=TIME"),
            ("stale=1", "expected stale"),
            ("bounded", "expected stale"),
            ("bounded=0ms", "500ms"),
            ("bounded=5", "500ms"),
            ("at-least=", "at-least=42"),
            ("at-least=x", "at-least=42"),
            ("at-least=7:", "at-least=7:42"),
            ("at-least=0:42", "epoch 0 does not exist"),
        ] {
            let error = consistency(text).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
