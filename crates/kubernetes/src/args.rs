//! The command line.

mod connection;

use std::{collections::BTreeSet, net::SocketAddr, str::FromStr, time::Duration};

use clap::{ArgGroup, Parser, ValueEnum};
use jiff::SignedDuration;
use quorate_client::model::{ClusterId, LeaseTtl, NamespaceName, Owner, ServiceName, ServicePattern};
use tracing::Level;

pub(crate) use self::connection::{KubernetesArgs, QuorateArgs};
use crate::objects::is_dns_label;

/// Leaves room for a prefix in an owner, and for a pod name of usual length in an instance id.
const CLUSTER_NAME_LEN_MAX: usize = 40;

/// Syncs services between Kubernetes and Quorate.
///
/// Exits with 2 for invalid flags, and with 1 for an unusable file or port, or a taken cluster name. --dry-run and
/// --purge also exit with 1 if a request fails, while a running sync reports that and retries.
#[derive(Debug, Parser)]
#[command(name = "quorate-kubernetes", version)]
#[command(group = ArgGroup::new("directions").args(["import", "export"]).required(true).multiple(true))]
pub(crate) struct Args {
    /// The name of this Kubernetes cluster in Quorate. Each cluster needs its own.
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster_name: ClusterName,
    /// Register the pods of the Services in this namespace that have the label quorate.io/sync=true.
    ///
    /// A pod gets up to 16 endpoints, and the metadata k8s-cluster, k8s-pod and k8s-node. Removing the label
    /// deregisters the pods, and their state overrules a minimum of available instances. Without the annotation
    /// quorate.io/main-port on the Service, the main port is the alphabetically first.
    #[arg(long, value_name = "NS", value_delimiter = ',', value_parser = parse_namespace)]
    import: Vec<NamespaceName>,
    /// Publish these services in the Kubernetes namespace of the same name: shop/db, shop/db* or shop/*.
    ///
    /// A name must be a lower-case DNS label that begins with a letter. An existing Service of another owner stays as
    /// it is. A port gets the number that most instances use, and keeps it. IPv6 addresses get traffic only if the
    /// Service has that IP family.
    #[arg(long, value_name = "NS/PATTERN", value_delimiter = ',')]
    pub(crate) export: Vec<ExportPattern>,
    /// The objects that represent an exported service.
    ///
    /// A service entry has no `addresses`, so Istio matches a TCP port by its number alone: let its DNS proxy allocate
    /// addresses, or add them. The sync maintains only `ports` and `endpoints`.
    #[arg(long, value_name = "KIND", value_enum, default_value_t)]
    pub(crate) export_as: ExportKind,
    /// Let the Quorate cluster with this id replace the exports of an earlier one, such as after a restore.
    #[arg(long, value_name = "ID", value_parser = parse_cluster_id)]
    pub(crate) accept_cluster: Option<ClusterId>,
    /// Print the changes instead of making them, and exit.
    ///
    /// This cannot notice missing write permissions in Kubernetes, quotas, admission policies or a missing namespace.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Remove all imports and exports of this cluster name in the given namespaces, release the name, and exit.
    ///
    /// Stop the sync first, or it creates everything again.
    #[arg(long)]
    pub(crate) purge: bool,
    /// Limit --purge to the exports that match --export, and keep the cluster name.
    #[arg(long, requires = "purge", conflicts_with = "import")]
    pub(crate) only_matching: bool,
    /// How long imported instances stay in responses while the sync cannot confirm them.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_ttl)]
    pub(crate) lease_ttl: LeaseTtl,
    /// How long an export without instances keeps its Service and cluster address.
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_duration)]
    pub(crate) keep_empty: Duration,
    /// The address for /livez, /readyz, /metrics and /problems.
    ///
    /// /readyz returns 200 while both sides are current and no request is denied, and otherwise 503 with the reasons.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7390")]
    pub(crate) listen: SocketAddr,
    /// The format of the log.
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    pub(crate) log_format: LogFormat,
    /// error, warn, info, or debug, which logs each change.
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    pub(crate) log_level: Level,
    #[command(flatten, next_help_heading = "Kubernetes")]
    pub(crate) kubernetes: KubernetesArgs,
    #[command(flatten, next_help_heading = "Quorate")]
    pub(crate) quorate: QuorateArgs,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum ExportKind {
    /// A Service without a selector, with endpoint slices.
    #[default]
    Service,
    /// A service entry of Istio, with zones, weights and versions.
    ServiceEntry,
}

#[derive(Debug, Clone, Copy, Default, ValueEnum)]
pub(crate) enum LogFormat {
    #[default]
    Text,
    Json,
}

/// A short DNS label, which is therefore valid in labels, keys, owners and instance ids.
#[derive(Debug, Clone)]
pub(crate) struct ClusterName(String);

/// One service, or all services with a prefix, in one namespace.
#[derive(Debug, Clone)]
pub(crate) struct ExportPattern {
    pub(crate) namespace: NamespaceName,
    /// The pattern of the service, without its `*`.
    pub(crate) text: String,
    pub(crate) is_prefix: bool,
}

impl Args {
    /// Whether the program exits after it has handled each service once.
    pub(crate) fn is_single_pass(&self) -> bool {
        self.dry_run || self.purge
    }

    /// Whether a pattern of `--export` matches the service.
    pub(crate) fn exports(&self, namespace: &NamespaceName, service: &ServiceName) -> bool {
        let matches = |pattern: &ExportPattern| pattern.namespace == *namespace && pattern.matches(service);
        self.export.iter().any(matches)
    }

    pub(crate) fn import_namespaces(&self) -> BTreeSet<&NamespaceName> {
        self.import.iter().collect()
    }

    pub(crate) fn export_namespaces(&self) -> BTreeSet<&NamespaceName> {
        self.export.iter().map(|pattern| &pattern.namespace).collect()
    }
}

impl ClusterName {
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// The owner of the instances and leases of this cluster.
    pub(crate) fn owner(&self) -> Owner {
        Owner::try_from(format!("kubernetes/{}", self.0)).expect("a cluster name is a short DNS label")
    }
}

impl FromStr for ClusterName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if is_dns_label(text) && text.len() <= CLUSTER_NAME_LEN_MAX {
            return Ok(Self(text.to_owned()));
        }
        Err(format!(
            "write 1 to {CLUSTER_NAME_LEN_MAX} characters of a-z, 0-9 and -, without - at either end"
        ))
    }
}

impl ExportPattern {
    pub(crate) fn matches(&self, service: &ServiceName) -> bool {
        let rest = service.as_str().strip_prefix(&self.text);
        rest.is_some_and(|rest| self.is_prefix || rest.is_empty())
    }
}

impl FromStr for ExportPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (namespace, service) = text
            .split_once('/')
            .ok_or("write a namespace and a service, such as shop/db, shop/db* or shop/*")?;
        let namespace = parse_namespace(namespace)?;
        text.parse::<ServicePattern>().map_err(|error| error.to_string())?;
        Ok(Self {
            namespace,
            text: service.trim_end_matches('*').to_owned(),
            is_prefix: service.ends_with('*'),
        })
    }
}

fn parse_namespace(text: &str) -> Result<NamespaceName, String> {
    let name = text.parse().ok().filter(|_| is_dns_label(text));
    name.ok_or_else(|| format!("{text:?} is not the name of a Kubernetes namespace; list each namespace by its name"))
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = text.parse::<SignedDuration>().and_then(Duration::try_from);
    duration.map_err(|_| "write hours, minutes or seconds, such as 24h, 10m or 90s".to_owned())
}

fn parse_cluster_id(text: &str) -> Result<ClusterId, String> {
    text.parse()
        .map_err(|_| "copy the id of 32 hexadecimal digits from the log of the sync".to_owned())
}

fn parse_ttl(text: &str) -> Result<LeaseTtl, String> {
    LeaseTtl::try_from(parse_duration(text)?).map_err(|_| "write a time from 2s to 24h".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Args, String> {
        let words = ["quorate-kubernetes"].into_iter().chain(line.split_whitespace());
        Args::try_parse_from(words).map_err(|error| error.to_string())
    }

    #[test]
    fn namespaces_can_be_listed_and_repeated() {
        let args = parse("--cluster-name east --import a,b --import a --export c/db*,c/web --export d/*").unwrap();
        assert_eq!((args.import_namespaces().len(), args.export_namespaces().len()), (2, 2));
        let matches = |index: usize, name: &str| args.export[index].matches(&name.parse().unwrap());
        assert!(matches(0, "db") && matches(0, "db-2") && !matches(0, "d"));
        assert!(matches(1, "web") && !matches(1, "web-2") && matches(2, "any"));
    }

    #[test]
    fn invalid_arguments_are_explained() {
        for (line, expected) in [
            ("--import a", "--cluster-name"),
            ("--cluster-name east", "--import"),
            ("--cluster-name East --import a", "a-z"),
            ("--cluster-name east --import *", "each namespace"),
            ("--cluster-name east --export */db", "each namespace"),
            ("--cluster-name east --export a/b --only-matching", "--purge"),
            (
                "--cluster-name east --import a --purge --only-matching",
                "cannot be used",
            ),
            ("--cluster-name east --export db", "shop/db"),
            ("--cluster-name east --export a/d*b", "may end with *"),
            ("--cluster-name east --import a --lease-ttl 1s", "from 2s to 24h"),
            ("--cluster-name east --import a --accept-cluster x", "from the log"),
            ("--cluster-name east --import a --keep-empty=-1h", "24h"),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}
