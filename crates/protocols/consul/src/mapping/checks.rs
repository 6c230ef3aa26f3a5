//! The checks of an instance as checks of Consul: their ids and their states.

use quorate_consul_mapping::attributes::Attributes;
use quorate_model::{
    Availability, CheckName, CheckOutput, Health, Liveness, Probe, ResolvedInstance,
    traffic::{CHECK_ID_KEY, Impairment},
};
use xxhash_rust::xxh3::xxh3_64;

use super::entities::{Check, Indexes, MAINTENANCE, Status};

/// The id of the check that each node with an agent has.
pub(crate) const AGENT_HEALTH: &str = "serfHealth";

/// The id of the check of a node in maintenance.
pub(crate) const NODE_MAINTENANCE: &str = "_node_maintenance";

/// The id of the check of a service in maintenance, before the id of the service.
pub(crate) const SERVICE_MAINTENANCE: &str = "_service_maintenance:";

/// The name of the check with the default id.
const DEFAULT: &str = "service";

/// The beginning of names that contain the hash of an id.
const HASHED: &str = "x--";

/// The id of a service's check by default. `number` is that of the check, if there are several.
pub(crate) fn default_id(service: &str, number: Option<usize>) -> String {
    let number = number.map_or_default(|number| format!(":{number}"));
    format!("{DEFAULT}:{service}{number}")
}

/// The name of the instance's check with this id. Ids may be longer than names, and contain any character.
pub(crate) fn name(service: &str, id: &str) -> String {
    if id == default_id(service, None) {
        DEFAULT.to_owned()
    } else if id != DEFAULT && !id.starts_with(HASHED) && id.parse::<CheckName>().is_ok() {
        id.to_owned()
    } else {
        format!("{HASHED}{:016x}", xxh3_64(id.as_bytes()))
    }
}

/// The id of the check with this name. The attributes contain the ids that do not follow from their names.
pub(crate) fn id(service: &str, name: &str, attributes: &Attributes) -> String {
    match attributes.checks.get(name).and_then(|check| check.id.clone()) {
        Some(id) => id,
        None if name == DEFAULT => default_id(service, None),
        None => name.to_owned(),
    }
}

/// The TTL check with this id, in an instance of another API.
pub(crate) fn foreign_ttl_check(instance: &ResolvedInstance, id: &str) -> Option<CheckName> {
    let spec = instance.spec();
    let listed = default_id(instance.key().id.as_str(), None);
    let has_id = |name: &CheckName| {
        let mut entries = spec.metadata().iter();
        let of_file = entries.find(|(key, _)| key.as_str().strip_prefix(CHECK_ID_KEY) == Some(name.as_str()));
        id == of_file.map_or(name.as_str(), |(_, id)| id.as_str()) || id == format!("{listed}:{name}")
    };
    let mut checks = spec.checks().iter().enumerate();
    let found = checks.find(|(index, check)| spec.checks().options(*index).ttl.is_some() && has_id(&check.name));
    found
        .filter(|_| Attributes::of(instance).is_none())
        .map(|(_, check)| check.name.clone())
}

/// The checks of a service, or of a node if `service_id` is empty. Instances of other APIs have no attributes.
pub(crate) fn of(
    instance: &ResolvedInstance,
    attributes: Option<&Attributes>,
    service_id: &str,
    service_name: &str,
) -> Vec<Check> {
    let indexes = Indexes::of(&instance.instance);
    let default_name = || format!("Service '{service_name}' check");
    let checks = instance.instance.checks().enumerate().map(|(index, (check, state))| {
        let initial = instance.spec().checks().options(index).initial;
        let name = check.name.as_str();
        let stored = attributes.and_then(|attributes| attributes.checks.get(name));
        let stored = stored.cloned().unwrap_or_default();
        Check {
            id: match attributes {
                Some(attributes) => id(service_id, name, attributes),
                None => format!("{}:{name}", default_id(service_id, None)),
            },
            name: stored.name.unwrap_or_else(default_name),
            status: status(state.health),
            withheld: initial
                .filter(|_| state.health == Health::Unknown)
                .map(|it| status(it.into())),
            notes: stored.notes,
            external: stored.external,
            output: state.output.to_string(),
            kind: match check.probe {
                Probe::Http(_) => "http",
                Probe::Tcp => "tcp",
                Probe::Grpc(_) => "grpc",
                Probe::Reported if stored.ttl_ms.is_some() => "ttl",
                Probe::Reported => "",
            },
            indexes,
        }
    });
    let mut checks: Vec<Check> = checks.collect();
    // The program has not registered the check of its host, so that check appears only when it fails.
    if attributes.is_some() && instance.spec().checks().iter().any(quorate_model::Check::is_of_host) {
        checks.retain(|check| check.status == Status::Critical);
        for check in &mut checks {
            check.id = format!("_host:{service_id}");
            check.withheld = None;
        }
    }
    if attributes.is_none() && instance.instance.lease().is_some() {
        checks.push(Check {
            id: default_id(service_id, None),
            name: default_name(),
            kind: "ttl",
            indexes,
            ..Check::default()
        });
    }
    if instance.liveness() == Liveness::Lapsed {
        for check in checks.iter_mut().filter(|check| check.kind == "ttl") {
            (check.status, check.output) = (Status::Critical, CheckOutput::expired(&check.output).into());
        }
    }
    // A node shows its checks itself.
    if let Some(cause @ (Impairment::SourceWarns | Impairment::NoEndpoint)) = instance.instance.traffic().impairment {
        checks.push(of_cause(instance, cause, service_id, service_name));
    }
    checks.extend(maintenance(instance, attributes, service_id));
    checks.sort_by(|one, other| one.id.cmp(&other.id));
    checks
}

/// Shows each withheld `Status`, beside a critical check that keeps the health of the service the same. Nomad restarts
/// a task whose own check is critical, so a slow start would never pass after a failure.
pub(crate) fn separate_withheld(checks: &mut Vec<Check>) {
    let causes = checks.iter_mut().filter_map(|check| {
        let declared = check.withheld.take()?;
        let cause = Check {
            id: format!("_earlier_failure:{}", check.id),
            ..check.clone()
        };
        check.status = declared;
        Some(cause)
    });
    let causes: Vec<Check> = causes.collect();
    checks.extend(causes);
}

/// The check that shows an impairment.
pub(super) fn of_cause(instance: &ResolvedInstance, cause: Impairment, service_id: &str, service_name: &str) -> Check {
    Check {
        id: format!("_{}:{service_id}", cause.check_name()),
        name: format!("Service '{service_name}' check"),
        status: status(cause.health()),
        output: cause.description().to_owned(),
        indexes: Indexes::of(&instance.instance),
        ..Check::default()
    }
}

fn status(health: Health) -> Status {
    match health {
        Health::Passing => Status::Passing,
        Health::Warning => Status::Warning,
        Health::Critical | Health::Unknown => Status::Critical,
    }
}

/// The check that shows that an instance gets no traffic.
fn maintenance(instance: &ResolvedInstance, attributes: Option<&Attributes>, service_id: &str) -> Option<Check> {
    let is_only_drained_node = service_id.is_empty() && !instance.instance.is_in_maintenance();
    if instance.availability() == Availability::Enabled || is_only_drained_node {
        return None;
    }
    let (id, name, object) = if service_id.is_empty() {
        (NODE_MAINTENANCE.to_owned(), "Node Maintenance Mode", "node")
    } else {
        (
            format!("{SERVICE_MAINTENANCE}{service_id}"),
            "Service Maintenance Mode",
            "service",
        )
    };
    let reason = attributes.and_then(|attributes| attributes.maintenance.clone());
    let notes = reason.filter(|reason| !reason.is_empty()).unwrap_or_else(|| {
        format!("Maintenance mode is enabled for this {object}, but no reason was provided. This is a default message.")
    });
    Some(Check {
        id,
        name: name.to_owned(),
        status: Status::Critical,
        notes,
        kind: MAINTENANCE,
        indexes: Indexes::of(&instance.instance),
        ..Check::default()
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn different_ids_have_different_valid_names() {
        let hashed = name("web-1", "my check");
        let ids = [
            "service:web-1",
            "service",
            "service:web-1:2",
            "mine",
            "my check",
            &hashed,
            &"x".repeat(200),
        ];
        let names: BTreeSet<CheckName> = ids.iter().map(|id| name("web-1", id).parse().unwrap()).collect();
        assert_eq!(names.len(), ids.len());
    }
}
