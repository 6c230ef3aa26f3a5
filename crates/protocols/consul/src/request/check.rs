//! Checks as clients define them.

use std::collections::BTreeMap;

use quorate_model::{Check, CheckName, CheckOptions, Probe, Verdict, limits};
use serde_json::Value as Json;

use super::{
    duration::ms,
    fields::{Fields, is_default},
    probe::{ActiveProbe, ProbeFields},
    service::take_scope,
};
use crate::refusal::Refusal;

/// The shortest `DeregisterCriticalServiceAfter`. Consul raises shorter times to it, and programs rely on that.
const DEREGISTER_AFTER_MS_MIN: u64 = 60_000;

/// A check of a service or a node.
#[derive(Debug, Clone)]
pub(crate) struct CheckDefinition {
    /// Its id on the node.
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) notes: String,
    /// The service that it belongs to; empty for a check of the node.
    pub(crate) service_id: String,
    /// The first status.
    pub(crate) status: Option<Verdict>,
    /// The first output.
    pub(crate) output: String,
    pub(crate) kind: CheckKind,
    /// The time after which the service is removed if the check stays critical.
    pub(crate) deregister_after_ms: Option<u64>,
}

/// The source of a check's results.
#[derive(Debug, Clone)]
pub(crate) enum CheckKind {
    /// The client reports them at least this often.
    Ttl { ttl_ms: u64 },
    /// Each registration in the catalog contains one. Has the fields that tell another program how to run the check.
    External(BTreeMap<String, Json>),
    /// Members run a probe.
    Probe(Box<ActiveProbe>),
}

/// The status with this name.
pub(crate) fn parse_status(name: &str) -> Option<Verdict> {
    match name {
        "passing" => Some(Verdict::Passing),
        "warning" => Some(Verdict::Warning),
        "critical" => Some(Verdict::Critical),
        _ => None,
    }
}

// === impl CheckDefinition ===

impl CheckDefinition {
    /// Removes `Check` and `Checks` from a registration.
    pub(super) fn take_all(fields: &mut Fields, max: usize) -> Result<Vec<Fields>, Refusal> {
        let single = Some(fields.object("Check")?).filter(|check| !check.is_default());
        let all: Vec<Fields> = single.into_iter().chain(fields.objects("Checks")?).collect();
        if all.len() > max {
            return Err(invalid(&format!("a registration has at most {max} checks")));
        }
        Ok(all)
    }

    /// Parses a check. One that `is_separate` from the registration of a service names its service.
    pub(crate) fn parse(mut fields: Fields, is_separate: bool) -> Result<Self, Refusal> {
        let mut check = Self::parse_texts(&mut fields)?;
        if is_separate {
            let ids = [fields.text("ID")?, check.id, check.name.clone()];
            check.id = ids.into_iter().find(|id| !id.is_empty()).unwrap_or_default();
            check.service_id = fields.text("ServiceID")?;
            fields.ignore(&["Token"]);
        }
        let scripts = [fields.texts("Args")?, fields.texts("ScriptArgs")?].concat();
        let container = fields.text("DockerContainerID")?;
        fields.ignore(&["Shell"]);
        fields.refuse(
            &["AliasNode", "AliasService", "UDP", "H2PING", "OSService"],
            "this kind of check",
        )?;
        let probe = ProbeFields::take(&mut fields)?;
        let ttl = fields.duration("TTL")?;
        let deregister_after = fields.duration("DeregisterCriticalServiceAfter")?;
        check.deregister_after_ms = deregister_after.map(|time| ms(time).max(DEREGISTER_AFTER_MS_MIN));
        fields.finish()?;
        if is_separate && check.name.is_empty() {
            return Err(Refusal::bad_request("Missing check name"));
        }
        let is_probed = !scripts.is_empty() || probe.has_target();
        if ttl.is_some() && probe.interval.is_some() {
            return Err(invalid("Interval and TTL cannot both be specified"));
        }
        if is_probed && probe.interval.is_none() {
            return Err(invalid("Interval must be > 0 for Script, HTTP, or TCP checks"));
        }
        if !scripts.is_empty() || !container.is_empty() {
            let text = "Scripts are disabled on this agent from remote calls; to enable, configure \
                        'enable_script_checks' to true";
            let advice = "Members never run scripts: run them on the host with `quorate agent --allow-scripts`";
            return Err(Refusal::internal(format!("{text}. {advice}")));
        }
        check.kind = match (probe.parse()?, ttl) {
            (Some(probe), _) => CheckKind::Probe(Box::new(probe)),
            (None, Some(ttl)) => CheckKind::Ttl {
                ttl_ms: ms(ttl).clamp(limits::LEASE_TTL_MS_MIN, limits::LEASE_TTL_MS_MAX),
            },
            (None, None) => return Err(invalid("TTL must be > 0 for TTL checks")),
        };
        Ok(check)
    }

    /// Parses a check of a registration in the catalog.
    pub(crate) fn parse_external(mut fields: Fields) -> Result<Self, Refusal> {
        let mut check = Self::parse_texts(&mut fields)?;
        check.service_id = fields.text("ServiceID")?;
        check.output = fields.text("Output")?;
        check_external_fields(fields.clone())?;
        let external = ["Type", "Definition", "Interval", "Timeout", "ExposedPort"].into_iter();
        let external = external.filter_map(|name| Some((name.to_owned(), fields.take(name)?)));
        check.kind = CheckKind::External(external.filter(|(_, value)| !is_default(value)).collect());
        // Clients send objects from responses back.
        fields.ignore(&["Node", "ServiceName", "ServiceTags", "CreateIndex", "ModifyIndex"]);
        fields.finish()?;
        check.status = check.status.or(Some(Verdict::Critical));
        if check.id.is_empty() {
            check.id.clone_from(&check.name);
        }
        Ok(check)
    }

    fn parse_texts(fields: &mut Fields) -> Result<Self, Refusal> {
        take_scope(fields)?;
        let status = fields.text("Status")?;
        let parsed = parse_status(&status);
        if parsed.is_none() && !status.is_empty() {
            let text = "Status for checks must 'passing', 'warning', 'critical'";
            return Err(Refusal::bad_request(text));
        }
        Ok(Self {
            id: fields.text("CheckID")?,
            name: fields.text("Name")?,
            notes: fields.text("Notes")?,
            service_id: String::new(),
            status: parsed,
            output: String::new(),
            kind: CheckKind::External(BTreeMap::new()),
            deregister_after_ms: None,
        })
    }

    /// The check of an instance, for its first endpoint.
    pub(crate) fn check(&self, name: CheckName) -> (Check, CheckOptions) {
        let CheckKind::Probe(active) = &self.kind else {
            return (Check::new(name, Probe::Reported), CheckOptions::default());
        };
        let mut options = active.options.clone();
        // A check without a result is shown as critical, and is probed sooner.
        options.initial = self.status.filter(|status| *status != Verdict::Critical);
        (
            Check {
                pace: active.pace,
                ..Check::new(name, active.probe.clone())
            },
            options,
        )
    }
}

/// Refuses values that clients could not decode in a response, and those that may be secret: every reader of the service
/// gets them.
fn check_external_fields(mut fields: Fields) -> Result<(), Refusal> {
    for name in ["Type", "Interval", "Timeout"] {
        fields.text(name)?;
    }
    fields.integer("ExposedPort")?;
    let mut definition = fields.object("Definition")?;
    definition.refuse(&["Header", "Body"], "this part of the definition of a check")?;
    if definition.text("HTTP")?.contains(['?', '@']) {
        return Err(Refusal::unsupported(
            "a query or a user in the definition of a check (HTTP)",
        ));
    }
    for name in ["Method", "TCP", "UDP", "GRPC", "OSService", "TLSServerName"] {
        definition.text(name)?;
    }
    for name in ["TLSSkipVerify", "TCPUseTLS", "GRPCUseTLS", "DisableRedirects"] {
        definition.boolean(name)?;
    }
    for name in ["Interval", "Timeout", "TTL", "DeregisterCriticalServiceAfter"] {
        definition.duration(name)?;
    }
    if definition.is_default() {
        Ok(())
    } else {
        definition.finish()
    }
}

pub(super) fn invalid(problem: &str) -> Refusal {
    Refusal::bad_request(format!("Invalid check: {problem}"))
}
