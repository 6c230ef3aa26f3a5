//! The services that are to be registered, and their checks.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_model::{
    Address, Check, CheckName, CheckOptions, CheckOutput, Checks, Endpoint, InstanceKey, InstanceSpec, InvalidValue,
    LeaseTtl, Metadata, Pace, Probe, SpecParts, Verdict, limits, traffic::CHECK_ID_KEY,
};

/// The metadata key with the name of the file that defines an instance.
pub(crate) const FILE_KEY: &str = "agent-file";

/// The name of the check that stands for those that cannot run.
pub(crate) const MISSING_CHECK: &str = "agent-definition";

/// The verdict of a check, with its output.
pub(crate) type CheckResult = (Verdict, CheckOutput);

/// All services of this process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Catalog {
    pub(crate) services: BTreeMap<InstanceKey, Arc<Service>>,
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
    /// The name as it is written, with any characters.
    pub(crate) label: String,
    /// The id by which a program reports over the Consul API.
    pub(crate) consul_id: Option<String>,
    pub(crate) kind: CheckKind,
    pub(crate) warning_is_critical: bool,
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
    /// Stands for a check that cannot run. It is always critical, with this reason.
    Missing(String),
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
                CheckKind::Ttl(ttl, verdict) => (Some(ttl), initial(check).or(Some(verdict))),
                CheckKind::Probe(_) | CheckKind::Script(..) | CheckKind::Missing(_) => (None, initial(check)),
            };
            (Check::new(check.name.clone(), Probe::Reported), options)
        });
        parts.checks = Checks::with_options(checks.collect())?;
        let ids = self.checks.iter().filter_map(|check| {
            let id = check.consul_id.clone().filter(|id| id != check.name.as_str())?;
            matches!(check.kind, CheckKind::Ttl(..)).then(|| (format!("{CHECK_ID_KEY}{}", check.name), id))
        });
        let entries = parts
            .metadata
            .iter()
            .map(|(key, value)| (key.to_string(), value.to_string()));
        parts.metadata = Metadata::parse(entries.chain(ids))?;
        InstanceSpec::new(parts)
    }

    pub(crate) fn has_check(&self, name: &CheckName) -> bool {
        self.checks.iter().any(|check| check.name == *name)
    }

    /// Whether one of its checks cannot run.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.checks.iter().any(|it| matches!(it.kind, CheckKind::Missing(_)))
    }

    /// Makes the service critical, because one of its checks cannot run. Keeps the first reason.
    pub(crate) fn set_incomplete(&mut self, reason: &str) {
        if self.is_incomplete() {
            return;
        }
        self.checks.retain(|check| check.name.as_str() != MISSING_CHECK);
        self.checks.truncate(limits::CHECKS_MAX - 1);
        self.checks.push(Arc::new(HostCheck {
            name: MISSING_CHECK.parse().expect("it is a valid name"),
            label: MISSING_CHECK.to_owned(),
            consul_id: None,
            kind: CheckKind::Missing(CheckOutput::from_lossy(reason).to_string()),
            warning_is_critical: false,
            pace: Pace::default(),
            timeout: Duration::ZERO,
        }));
    }

    /// The checks whose results this process reports.
    pub(crate) fn active_checks(&self) -> impl Iterator<Item = &Arc<HostCheck>> {
        let checks = self.checks.iter();
        checks.filter(|check| !matches!(check.kind, CheckKind::Ttl(..)))
    }
}
