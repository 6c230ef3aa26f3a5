//! Flags of `override` and `service`.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use quorate_client::model::{OverrideSpec, VersionOverrideSpec};
use quorate_model::{
    AnyOverrideTarget, ExpiresAfter, GuardShare, InstanceId, InstanceKey, LeaseTtl, MinAvailable, NamespaceName,
    OverrideReason, OverrideTarget, ProtectMinimum, ServiceKey, ServiceName, SettingsPatch, Version, VersionEffect,
    VersionTarget, Weight, ZoneName,
};

use super::{PropagateArgs, ReadArgs, duration, lease_ttl};
use crate::failure::Failure;

/// See [`ClientVerb::Override`](super::ClientVerb::Override).
#[derive(Debug, Args)]
pub(crate) struct OverrideArgs {
    #[command(subcommand)]
    pub(crate) verb: OverrideVerb,
}

/// The override command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum OverrideVerb {
    /// Set an override: disable an instance, a version or a zone, or change the weight of an instance or a version.
    ///
    /// An override stays in effect until it is cleared or expires, even if the instance is registered again. Exits with
    /// 3 if no instance matches, and with 7 if too few instances would remain available.
    Set(Box<OverrideSetArgs>),
    /// Clear an override.
    ///
    /// Exits with 3 if the override does not exist.
    Clear(OverrideClearArgs),
    /// List the overrides of the namespace, or those that affect one service.
    List(OverrideListArgs),
}

/// See [`OverrideVerb::Set`].
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("kind").required(true))]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct OverrideSetArgs {
    /// The service. With `--zone-out` it is optional; without it, the override applies to all services of the
    /// namespace.
    #[arg(required_unless_present = "zone_out")]
    pub(crate) service: Option<ServiceName>,
    /// The instance id.
    #[arg(long, conflicts_with = "zone_out", required_unless_present_any = ["zone_out", "version"])]
    id: Option<InstanceId>,
    /// All instances with exactly this version instead, also those that register later.
    #[arg(long, value_name = "V", conflicts_with_all = ["id", "zone_out"])]
    version: Option<Version>,
    /// Disable the instance or the version.
    #[arg(long, group = "kind")]
    disable: bool,
    /// Override the weight of the instance, or of each instance of the version: 0–65535.
    #[arg(long, value_name = "N", group = "kind")]
    weight: Option<Weight>,
    /// Disable all instances in this zone.
    #[arg(long, value_name = "ZONE", group = "kind")]
    zone_out: Option<ZoneName>,
    /// The reason, shown to other operators.
    #[arg(long, value_name = "TEXT")]
    reason: OverrideReason,
    /// Clear the override automatically after this time, such as `30m`, `24h` or `7d`.
    #[arg(long, value_parser = duration::parse_long, value_name = "TIME")]
    expires_after: Option<Duration>,
    /// Set the override even if a service then has fewer available instances than its minimum, or none.
    #[arg(long)]
    pub(crate) force: bool,
    /// Set the override even if no instance has the id, the version or the zone yet.
    #[arg(long)]
    pub(crate) in_advance: bool,
    /// Disable the zone in all namespaces that have instances there.
    #[arg(long, short = 'A', requires = "zone_out", conflicts_with_all = ["id", "version"])]
    pub(crate) all_namespaces: bool,
    #[command(flatten)]
    pub(crate) wait: PropagateArgs,
}

/// See [`OverrideVerb::Clear`].
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("kind").required(true))]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct OverrideClearArgs {
    /// The service. With `--zone-out` it is optional: omit it if it was omitted when the override was set.
    #[arg(required_unless_present = "zone_out")]
    pub(crate) service: Option<ServiceName>,
    /// The instance id.
    #[arg(long, conflicts_with = "zone_out", required_unless_present_any = ["zone_out", "version"])]
    id: Option<InstanceId>,
    /// All instances with exactly this version instead, also those that register later.
    #[arg(long, value_name = "V", conflicts_with_all = ["id", "zone_out"])]
    version: Option<Version>,
    /// Clear the override that disables the instance or the version.
    #[arg(long, group = "kind")]
    disable: bool,
    /// Clear the override of the weight of the instance or the version.
    #[arg(long, group = "kind")]
    weight: bool,
    /// Clear the override that disables this zone.
    #[arg(long, value_name = "ZONE", group = "kind")]
    zone_out: Option<ZoneName>,
    /// Clear the override even if the service then has fewer available instances than its minimum.
    #[arg(long)]
    pub(crate) force: bool,
    /// Clear the override of the zone in all namespaces.
    #[arg(long, short = 'A', requires = "zone_out", conflicts_with_all = ["id", "version"])]
    pub(crate) all_namespaces: bool,
    #[command(flatten)]
    pub(crate) wait: PropagateArgs,
}

/// See [`OverrideVerb::List`].
#[derive(Debug, Args)]
pub(crate) struct OverrideListArgs {
    /// List only the overrides that affect this service.
    pub(crate) service: Option<ServiceName>,
    /// List the overrides of all namespaces.
    #[arg(long, short = 'A')]
    pub(crate) all_namespaces: bool,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

/// See [`ClientVerb::Service`](super::ClientVerb::Service).
#[derive(Debug, Args)]
pub(crate) struct ServiceArgs {
    #[command(subcommand)]
    pub(crate) verb: ServiceVerb,
}

/// The service command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum ServiceVerb {
    /// Change settings. Omitted settings keep their values.
    Set(ServiceSetArgs),
    /// Show the settings, including defaults.
    Show(ServiceShowArgs),
    /// Show the instances by state, the minimum, the load and the lookups of services.
    ///
    /// Exits with 3 if the service has neither instances nor settings.
    Metrics(ServiceMetricsArgs),
}

/// See [`ServiceVerb::Set`].
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("setting").required(true).multiple(true))]
pub(crate) struct ServiceSetArgs {
    /// The service, which need not have instances.
    pub(crate) service: ServiceName,
    /// The share of the leases that may lapse at once before the service is guarded, such as `20%`.
    ///
    /// The default is 15%.
    #[arg(long, value_parser = parse_share, value_name = "PERCENT", group = "setting")]
    guard_share: Option<GuardShare>,
    /// The recommended TTL of leases for instances of the service, such as `30s`.
    #[arg(long, value_parser = lease_ttl, value_name = "TIME", group = "setting")]
    default_ttl: Option<LeaseTtl>,
    /// Keep at least this many instances available when leases lapse. The default is 0.
    #[arg(long, value_parser = parse_minimum::<ProtectMinimum>, value_name = "N", group = "setting")]
    protect_minimum: Option<ProtectMinimum>,
    /// Refuse drains, disables and overrides that would leave fewer available instances. 0 removes the minimum.
    #[arg(long, value_parser = parse_minimum::<MinAvailable>, value_name = "N", group = "setting")]
    pub(crate) min_available: Option<MinAvailable>,
    /// Reset all settings to their defaults first.
    #[arg(long, group = "setting")]
    pub(crate) reset: bool,
}

/// See [`ServiceVerb::Show`].
#[derive(Debug, Args)]
pub(crate) struct ServiceShowArgs {
    /// The service.
    pub(crate) service: ServiceName,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

/// See [`ServiceVerb::Metrics`].
#[derive(Debug, Args)]
pub(crate) struct ServiceMetricsArgs {
    /// The service. By default, all services of the namespace.
    pub(crate) service: Option<ServiceName>,
    /// List the services of all namespaces.
    #[arg(long, short = 'A', conflicts_with = "service")]
    pub(crate) all_namespaces: bool,
}

/// The override that `override set` requests.
#[derive(Debug)]
pub(crate) enum AnyOverride {
    InstanceOrZone(OverrideSpec),
    Version(VersionOverrideSpec),
}

// === impl OverrideSetArgs ===

impl OverrideSetArgs {
    /// The override to set, in a namespace.
    pub(crate) fn spec(&self, namespace: &NamespaceName) -> Result<AnyOverride, Failure> {
        let weight = self.weight;
        let reason = self.reason.clone();
        let spec = match target(namespace, self.service.as_ref(), self.id.as_ref(), self.subject())? {
            AnyOverrideTarget::InstanceOrZone(target) => {
                OverrideSpec::new(target, weight, reason).map(AnyOverride::InstanceOrZone)
            }
            AnyOverrideTarget::Version(target) => {
                VersionOverrideSpec::new(target, weight, reason).map(AnyOverride::Version)
            }
        };
        spec.map_err(|problem| Failure::invalid_flag("--weight", &problem))
    }

    /// The lifetime of the override; unlimited if absent.
    pub(crate) fn expires_after(&self) -> Result<Option<ExpiresAfter>, Failure> {
        let time = self.expires_after.map(|time| ExpiresAfter::from_ms(milliseconds(time)));
        time.transpose()
            .map_err(|problem| Failure::invalid_flag("--expires-after", &problem))
    }

    fn subject(&self) -> OverrideSubject<'_> {
        OverrideSubject::new(self.zone_out.as_ref(), self.version.as_ref(), self.weight.is_some())
    }
}

// === impl OverrideClearArgs ===

impl OverrideClearArgs {
    /// The override to clear, in a namespace.
    pub(crate) fn target(&self, namespace: &NamespaceName) -> Result<AnyOverrideTarget, Failure> {
        let subject = OverrideSubject::new(self.zone_out.as_ref(), self.version.as_ref(), self.weight);
        target(namespace, self.service.as_ref(), self.id.as_ref(), subject)
    }
}

// === impl ServiceSetArgs ===

impl ServiceSetArgs {
    /// The settings to change.
    pub(crate) fn patch(&self) -> SettingsPatch {
        SettingsPatch {
            guard_share: self.guard_share,
            default_ttl: self.default_ttl,
            protect_minimum: self.protect_minimum,
        }
    }
}

/// The property that an override changes.
#[derive(Clone, Copy)]
enum OverrideSubject<'a> {
    Availability,
    Weight,
    Zone(&'a ZoneName),
    Version(&'a Version, VersionEffect),
}

impl<'a> OverrideSubject<'a> {
    fn new(zone: Option<&'a ZoneName>, version: Option<&'a Version>, is_weight: bool) -> Self {
        match (zone, version, is_weight) {
            (Some(zone), ..) => Self::Zone(zone),
            (None, Some(version), true) => Self::Version(version, VersionEffect::Weight),
            (None, Some(version), false) => Self::Version(version, VersionEffect::Disable),
            (None, None, true) => Self::Weight,
            (None, None, false) => Self::Availability,
        }
    }
}

fn target(
    namespace: &NamespaceName,
    service: Option<&ServiceName>,
    id: Option<&InstanceId>,
    subject: OverrideSubject<'_>,
) -> Result<AnyOverrideTarget, Failure> {
    let instance = || match (service, id) {
        (Some(service), Some(id)) => Ok(InstanceKey {
            namespace: namespace.clone(),
            service: service.clone(),
            id: id.clone(),
        }),
        (None, _) | (_, None) => Err(Failure::Usage("specify an instance with SERVICE and --id".to_owned())),
    };
    Ok(AnyOverrideTarget::InstanceOrZone(match subject {
        OverrideSubject::Availability => OverrideTarget::Disable { key: instance()? },
        OverrideSubject::Weight => OverrideTarget::Weight { key: instance()? },
        OverrideSubject::Zone(zone) => OverrideTarget::ZoneOut {
            namespace: namespace.clone(),
            service: service.cloned(),
            zone: zone.clone(),
        },
        OverrideSubject::Version(version, effect) => {
            let service = service.ok_or_else(|| Failure::Usage("specify the SERVICE of --version".to_owned()))?;
            let service = ServiceKey {
                namespace: namespace.clone(),
                service: service.clone(),
            };
            return Ok(AnyOverrideTarget::Version(VersionTarget::new(
                service,
                version.clone(),
                effect,
            )));
        }
    }))
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn parse_share(text: &str) -> Result<GuardShare, String> {
    let number = text.strip_suffix('%').unwrap_or(text);
    let percent = number
        .parse()
        .map_err(|_| format!("{text:?} is not a percentage from 1% to 100%"))?;
    GuardShare::from_percent(percent).map_err(|problem| problem.to_string())
}

fn parse_minimum<T: TryFrom<u32, Error = quorate_model::InvalidValue>>(text: &str) -> Result<T, String> {
    let count: u32 = text.parse().map_err(|_| format!("{text:?} is not a number"))?;
    T::try_from(count).map_err(|problem| problem.to_string())
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::{
        super::{Cli, ClientVerb, Verb},
        *,
    };

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(["quorate"].into_iter().chain(line.split_whitespace()))
    }

    fn set(line: &str) -> OverrideSetArgs {
        match parse(line).unwrap().verb {
            Verb::Client(ClientVerb::Override(OverrideArgs {
                verb: OverrideVerb::Set(args),
            })) => *args,
            verb @ (Verb::Server(_)
            | Verb::Dev(_)
            | Verb::Client(_)
            | Verb::Secret(_)
            | Verb::Snapshot(_)
            | Verb::Tls(_)
            | Verb::Xds(_)
            | Verb::Bench(_)
            | Verb::Context(_)
            | Verb::Completion(_)
            | Verb::Manual(_)
            | Verb::Version) => {
                panic!("{verb:?}")
            }
        }
    }

    fn clear(line: &str) -> OverrideClearArgs {
        match parse(line).unwrap().verb {
            Verb::Client(ClientVerb::Override(OverrideArgs {
                verb: OverrideVerb::Clear(args),
            })) => args,
            verb @ (Verb::Server(_)
            | Verb::Dev(_)
            | Verb::Client(_)
            | Verb::Secret(_)
            | Verb::Snapshot(_)
            | Verb::Tls(_)
            | Verb::Xds(_)
            | Verb::Bench(_)
            | Verb::Context(_)
            | Verb::Completion(_)
            | Verb::Manual(_)
            | Verb::Version) => {
                panic!("{verb:?}")
            }
        }
    }

    /// The target of an override, its text, and the weight.
    fn parts(args: &OverrideSetArgs) -> (AnyOverrideTarget, String, Option<Weight>) {
        match args.spec(&NamespaceName::default()).unwrap() {
            AnyOverride::InstanceOrZone(spec) => (
                AnyOverrideTarget::InstanceOrZone(spec.target().clone()),
                spec.target().to_string(),
                spec.weight(),
            ),
            AnyOverride::Version(spec) => (
                AnyOverrideTarget::Version(spec.target().clone()),
                spec.target().to_string(),
                spec.weight(),
            ),
        }
    }

    #[test]
    fn override_is_cleared_with_the_same_options() {
        let namespace = NamespaceName::default();
        for (options, text) in [
            ("web --id a --disable", "disable default/web/a"),
            ("web --zone-out eu-1", "zone-out default/web/eu-1"),
            ("--zone-out eu-1", "zone-out default/*/eu-1"),
            ("web --version 2.0.1 --disable", "version-disable default/web/2.0.1"),
        ] {
            let spec = set(&format!("override set {options} --reason because"));
            let (target, shown, _) = parts(&spec);
            assert_eq!(shown, text);
            let cleared = clear(&format!("override clear {options}")).target(&namespace).unwrap();
            assert_eq!(cleared, target);
        }
        let weight = set("override set web --id a --weight 7 --reason because --expires-after 7d");
        assert_eq!(weight.expires_after().unwrap().unwrap().as_ms(), 7 * 24 * 3_600_000);
        for subject in ["--id a", "--version 2.0.1"] {
            let (target, _, weight) = parts(&set(&format!("override set web {subject} --weight 7 --reason r")));
            let cleared = clear(&format!("override clear web {subject} --weight")).target(&namespace);
            assert_eq!((cleared.unwrap(), weight), (target, Some(Weight::new(7))));
        }
    }

    #[test]
    fn override_needs_exactly_one_kind_and_a_reason() {
        for line in [
            "override set web --id a --reason r",
            "override set web --id a --disable",
            "override set web --id a --disable --weight 3 --reason r",
            "override set web --disable --reason r",
            "override set --id a --disable --reason r",
            "override set web --id a --zone-out z --reason r",
            "override set web --id a --disable --reason r --expires-after 366d",
            "override set web --id a --version 2.0 --disable --reason r",
            "override set web --version 2.0 --zone-out z --reason r",
            "override set --version 2.0 --disable --reason r",
            "override clear web --id a",
            "override clear web --zone-out z --disable",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn settings_accept_percentages_and_durations() {
        let patch = |line: &str| match parse(line).unwrap().verb {
            Verb::Client(ClientVerb::Service(ServiceArgs {
                verb: ServiceVerb::Set(args),
            })) => args.patch(),
            verb @ (Verb::Server(_)
            | Verb::Dev(_)
            | Verb::Client(_)
            | Verb::Secret(_)
            | Verb::Snapshot(_)
            | Verb::Tls(_)
            | Verb::Xds(_)
            | Verb::Bench(_)
            | Verb::Context(_)
            | Verb::Completion(_)
            | Verb::Manual(_)
            | Verb::Version) => {
                panic!("{verb:?}")
            }
        };
        let changes = patch("service set web --guard-share 20% --default-ttl 30s --protect-minimum 2");
        assert_eq!(changes.guard_share.unwrap().as_percent(), 20);
        assert_eq!(changes.default_ttl.unwrap().as_ms(), 30_000);
        assert_eq!(changes.protect_minimum.unwrap().get(), 2);
        assert_eq!(
            patch("service set web --guard-share 20").guard_share,
            changes.guard_share
        );
        assert_eq!(patch("service set web --reset"), SettingsPatch::default());
        for line in [
            "service set web",
            "service set web --guard-share 0",
            "service set web --guard-share 101%",
            "service set web --default-ttl 1s",
            "service set web --protect-minimum 10001",
            "service set web --min-available 10001",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
