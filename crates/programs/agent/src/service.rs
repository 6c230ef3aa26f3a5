//! The services that are to be registered, and their checks.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorate_model::{
    Address, Check, CheckName, CheckOptions, CheckOutput, Checks, Endpoint, InstanceKey, InstanceSpec, InvalidValue,
    LeaseTtl, MetadataKey, Pace, Probe, SpecParts, Verdict,
};

/// The metadata key with the name of the file that defines an instance.
pub(crate) const FILE_KEY: &str = "agent-file";

/// The verdict of a check, with its output.
pub(crate) type CheckResult = (Verdict, CheckOutput);

/// All services of this process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Catalog {
    pub(crate) services: BTreeMap<InstanceKey, Arc<Service>>,
    /// Files that have not been valid since the start. Their instances from an earlier process stay registered.
    pub(crate) unread_files: BTreeSet<String>,
}

/// An instance to register.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Service {
    /// Without checks.
    pub(crate) parts: SpecParts,
    /// Whether the address of the host replaces that of the endpoint.
    pub(crate) uses_host_address: bool,
    pub(crate) checks: Vec<Arc<HostCheck>>,
}

/// A check whose result is reported from the host.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct HostCheck {
    pub(crate) name: CheckName,
    pub(crate) kind: CheckKind,
    /// The interval and the thresholds.
    pub(crate) pace: Pace,
    /// Unlike that of `pace`, it may be longer than the interval.
    pub(crate) timeout: Duration,
}

/// The origin of the results of a check.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum CheckKind {
    Probe(Box<(Probe, CheckOptions, Endpoint)>),
    /// A program, and its arguments.
    Script(String, Vec<String>),
    /// The program reports results itself. Contains the health before its first report.
    Ttl(LeaseTtl, Verdict),
}

/// The name of the file that has defined an instance.
pub(crate) fn file_of(spec: &InstanceSpec) -> Option<String> {
    let key: MetadataKey = FILE_KEY.parse().ok()?;
    spec.metadata().get(&key).map(ToString::to_string)
}

/// Replaces the characters that names cannot contain, and shortens the text.
pub(crate) fn to_name(text: &str, len_max: usize) -> String {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
    let characters = text.chars().take(len_max);
    characters.map(|it| if is_allowed(it) { it } else { '_' }).collect()
}

// === impl Service ===

impl Service {
    /// The registration. A check that the cluster does not know yet starts with the health that `initial` returns.
    pub(crate) fn spec(
        &self,
        host: &Address,
        initial: impl Fn(&HostCheck) -> Option<Verdict>,
    ) -> Result<InstanceSpec, InvalidValue> {
        let mut parts = self.parts.clone();
        if self.uses_host_address {
            let mut endpoint = parts.endpoints.as_slice()[0].clone();
            endpoint.address = host.clone();
            parts.endpoints = endpoint.into();
        }
        let checks = self.checks.iter().map(|check| {
            let mut options = CheckOptions::default();
            (options.ttl, options.initial) = match check.kind {
                CheckKind::Ttl(ttl, verdict) => (Some(ttl), Some(verdict)),
                CheckKind::Probe(_) | CheckKind::Script(..) => (None, initial(check)),
            };
            (Check::new(check.name.clone(), Probe::Reported), options)
        });
        parts.checks = Checks::with_options(checks.collect())?;
        InstanceSpec::new(parts)
    }

    /// The checks that this process runs.
    pub(crate) fn active_checks(&self) -> impl Iterator<Item = &Arc<HostCheck>> {
        let checks = self.checks.iter();
        checks.filter(|check| !matches!(check.kind, CheckKind::Ttl(..)))
    }
}
