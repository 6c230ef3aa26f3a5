//! Builds registrations: from definitions of clients, and from instances that exist already.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    sync::Arc,
    time::Duration,
};

use quorate_consul_mapping::{
    attributes::{Attributes, CHECK_PROTOCOL, CheckAttributes, KEY, NO_PORT, ServiceId, TaggedAddress, WEIGHT_UNIT},
    names, tags,
};
use quorate_model::{
    Address, Availability, Check, CheckOptions, Checks, Endpoint, Health, Holder, Incarnation, Instance, InstanceSpec,
    InvalidValue, LeaseTtl, Liveness, Locality, Metadata, ProtocolName, RemoveAfter, ResolvedInstance, SpecParts, Tags,
    Verdict, Version, Weight, limits,
};

use crate::{
    mapping::checks,
    request::{
        check::{CheckDefinition, CheckKind},
        external::NodeDefinition,
        optional,
        probe::Target,
        service::ServiceDefinition,
    },
};

/// The hosts by which a check names the host of the client, where an agent of Consul would run it.
const OWN_HOST: [&str; 6] = ["", "localhost", "127.0.0.1", "::1", "0.0.0.0", "::"];

/// A registration that is being changed: a service, or the record of a node.
#[derive(Debug, Clone)]
pub(super) struct Edit {
    endpoint: Target,
    protocol: Option<ProtocolName>,
    version: Option<Version>,
    /// The default if it is absent.
    weight: Option<u16>,
    region: String,
    zone: String,
    metadata: BTreeMap<String, String>,
    /// The stored tags.
    tags: Tags,
    /// The tags of a definition, which replace the stored ones.
    defined_tags: Option<Vec<String>>,
    owner: String,
    /// The checks, each with the endpoint that members probe.
    checks: Vec<(Check, CheckOptions, Option<Target>)>,
    /// A host that has responded to a member. Members check it while the service is there and has no other check.
    pub(super) reached_host: Option<String>,
    pub(super) attributes: Attributes,
    /// The status and the output of the checks that clients report, by name. A new generation starts without them.
    pub(super) results: BTreeMap<String, (Verdict, String)>,
    /// The checks that clients see as critical, or will after a rename. As in Consul, the `Status` of a repeated definition
    /// does not apply to them.
    critical: BTreeSet<String>,
    /// The registration before the change.
    before: Option<Arc<Instance>>,
    /// Whether a new generation has to start.
    pub(super) restarts: bool,
    /// The availability to set, if any.
    pub(super) availability: Option<Availability>,
    /// The id of the service; empty for a node.
    id: String,
    pub(super) node_address: String,
}

impl Edit {
    /// An empty registration.
    pub(super) fn new(id: &ServiceId, node_address: &str) -> Self {
        let mut owner = names::encode(&id.node, true);
        owner.truncate(limits::OWNER_LEN_MAX);
        Self {
            endpoint: Target {
                host: String::new(),
                port: NO_PORT.into(),
            },
            protocol: None,
            version: None,
            weight: None,
            region: String::new(),
            zone: String::new(),
            metadata: BTreeMap::new(),
            tags: Tags::default(),
            defined_tags: None,
            owner,
            checks: Vec::new(),
            reached_host: None,
            attributes: Attributes {
                uses_node_address: true,
                has_no_port: true,
                long_id: id.is_long().then(|| id.id.clone()),
                ..Attributes::default()
            },
            results: BTreeMap::new(),
            critical: BTreeSet::new(),
            before: None,
            restarts: false,
            availability: None,
            id: id.id.clone(),
            node_address: node_address.to_owned(),
        }
    }

    /// The registration of an instance as it is.
    pub(super) fn of(instance: &ResolvedInstance, id: &ServiceId, node_address: &str) -> Self {
        let spec = instance.spec();
        let attributes = Attributes::of(instance).unwrap_or_default();
        let endpoints = spec.endpoints().as_slice();
        let target = |endpoint: &Endpoint| Target {
            host: endpoint.address.to_string(),
            port: endpoint.port.get().into(),
        };
        let checks = spec.checks().iter().enumerate().map(|(index, check)| {
            let probed = endpoints.get(usize::from(check.endpoint.get()));
            (
                check.clone(),
                spec.checks().options(index).clone(),
                probed.filter(|_| check.probe.is_active()).map(target),
            )
        });
        let has_expired =
            |check: &Check| instance.liveness() == Liveness::Lapsed && attributes.has_ttl(check.name.as_str());
        let critical = instance.instance.checks().filter(|(check, state)| {
            let is_healthy = matches!(state.health, Health::Passing | Health::Warning);
            has_expired(check) || !(is_healthy || is_status_withheld(&instance.instance, check))
        });
        let results = instance.instance.checks().filter_map(|(check, state)| {
            let verdict = Verdict::try_from(state.health)
                .ok()
                .filter(|_| !check.probe.is_active() && !has_expired(check))?;
            Some((check.name.to_string(), (verdict, state.output.to_string())))
        });
        let metadata = spec
            .metadata()
            .iter()
            .map(|(key, value)| (key.to_string(), value.to_string()));
        Self {
            endpoint: target(&endpoints[0]),
            protocol: endpoints[0].protocol.clone(),
            version: spec.version().cloned(),
            weight: Some(spec.weight().get()),
            region: text(spec.locality().region.as_ref()),
            zone: text(spec.locality().zone.as_ref()),
            metadata: metadata.collect(),
            tags: spec.tags().clone(),
            checks: checks.filter(|(check, ..)| !check.is_of_host()).collect(),
            reached_host: spec
                .checks()
                .iter()
                .any(Check::is_of_host)
                .then(|| endpoints[0].address.to_string()),
            results: results.collect(),
            critical: critical.map(|(check, _)| check.name.to_string()).collect(),
            before: Some(Arc::clone(&instance.instance)),
            attributes,
            ..Self::new(id, node_address)
        }
    }

    /// Under a new name, other members run the probes, and know no earlier failures. So a probe waits for a first result,
    /// unless the old registration has lasted long enough for the probe to fail.
    pub(super) fn restart_recent_probes(&mut self, age_ms: u64) {
        for (check, options, _) in &self.checks {
            let round = check.pace.interval() + options.timeout.map_or(check.pace.timeout(), Duration::from);
            let is_recent = Duration::from_millis(age_ms) < round * check.pace.fall().into();
            let has_failed = self.before.as_ref().is_some_and(|it| is_status_withheld(it, check));
            if check.probe.is_active() && is_recent || has_failed {
                self.critical.insert(check.name.to_string());
            }
        }
    }

    /// Replaces everything that the definition of a service contains. Other checks stay.
    pub(super) fn define(&mut self, service: &ServiceDefinition) {
        self.endpoint.host.clone_from(&service.address);
        self.endpoint.port = if service.port == 0 { NO_PORT } else { service.port }.into();
        if !self.attributes.ports.is_empty() {
            self.protocol = None;
        }
        self.weight = service
            .weights
            .map(|weights| weights.passing.saturating_mul(WEIGHT_UNIT));
        self.metadata.clone_from(&service.meta);
        self.region.clone_from(&service.region);
        self.zone.clone_from(&service.zone);
        self.defined_tags = Some(service.tags.clone());
        self.reached_host = None;
        self.attributes = Attributes {
            is_external: service.is_external,
            uses_node_address: service.address.is_empty(),
            address: spelling(&service.address),
            has_no_port: service.port == 0,
            ports: service.ports.clone(),
            tagged_addresses: service.tagged_addresses.clone(),
            enable_tag_override: service.enable_tag_override,
            weights: service.weights,
            ..std::mem::take(&mut self.attributes)
        };
        for check in &service.checks {
            self.put_check(check);
        }
    }

    /// Replaces everything that the definition of an external node contains.
    pub(super) fn define_node(&mut self, node: &NodeDefinition) {
        self.node_address.clone_from(&node.address);
        self.metadata.clone_from(&node.meta);
        let tagged = node.tagged_addresses.clone().into_iter();
        self.attributes.tagged_addresses = tagged
            .map(|(tag, address)| (tag, TaggedAddress { address, port: 0 }))
            .collect();
        self.attributes.node_id.clone_from(&node.id);
        self.attributes.address = spelling(&node.address);
        self.attributes.is_external = true;
    }

    /// Adds a check, or replaces the one with the same id. A TTL check keeps its status.
    pub(super) fn put_check(&mut self, definition: &CheckDefinition) {
        let name = checks::name(&self.id, &definition.id);
        let position = self.checks.iter().position(|(check, ..)| check.name.as_str() == name);
        let known = self.results.remove(&name);
        let has_shared_id = self
            .attributes
            .checks
            .get(&name)
            .is_some_and(|check| check.has_shared_id);
        self.remove_check(&definition.id);
        let given = definition.status.map(|status| (status, definition.output.clone()));
        let (target, ttl_ms, result) = match &definition.kind {
            CheckKind::Ttl { ttl_ms } => (
                None,
                Some(*ttl_ms),
                known.or(given.filter(|_| !self.critical.contains(&name))),
            ),
            CheckKind::External(_) => (None, None, given),
            CheckKind::Probe(active) => {
                let mut target = active.target.clone();
                if OWN_HOST.contains(&target.host.as_str()) {
                    target.host.clone_from(&self.node_address);
                }
                (Some(target), None, None)
            }
        };
        let attributes = CheckAttributes {
            id: Some(definition.id.clone()).filter(|id| *id != checks::id(&self.id, &name, &self.attributes)),
            name: Some(definition.name.clone()).filter(|name| !name.is_empty()),
            notes: definition.notes.clone(),
            external: match &definition.kind {
                CheckKind::External(fields) => fields.clone(),
                CheckKind::Ttl { .. } | CheckKind::Probe(_) => BTreeMap::new(),
            },
            ttl_ms,
            has_shared_id,
            // Checks of a node remove nothing.
            deregister_after_ms: definition.deregister_after_ms.filter(|_| !self.id.is_empty()),
        };
        self.attributes.checks.insert(name.clone(), attributes);
        self.results.extend(result.map(|result| (name.clone(), result)));
        let (check, options) = definition.check(name.parse().expect("the names of checks are valid"));
        // The order stays, so that a repeated registration is no change.
        self.checks
            .insert(position.unwrap_or(self.checks.len()), (check, options, target));
    }

    pub(super) fn remove_check(&mut self, id: &str) {
        let removed = checks::name(&self.id, id);
        self.retain_names(|name| name != removed);
    }

    /// Removes all checks but these.
    pub(super) fn retain_checks(&mut self, kept: &[CheckDefinition]) {
        let kept: Vec<String> = kept.iter().map(|check| checks::name(&self.id, &check.id)).collect();
        self.retain_names(|name| kept.iter().any(|kept| kept == name));
    }

    fn retain_names(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.checks.retain(|(check, ..)| is_kept(check.name.as_str()));
        self.attributes.checks.retain(|name, _| is_kept(name));
        self.results.retain(|name, _| is_kept(name));
    }

    /// Whether this is the record of a node, and contains nothing.
    pub(super) fn is_empty_record(&self) -> bool {
        self.id.is_empty()
            && self.checks.is_empty()
            && !self.attributes.is_external
            && !self.attributes.is_in_maintenance()
    }

    /// The options of a check, with the times that the state machine enforces. A single TTL is that of the lease.
    fn with_deadlines(&self, check: &Check, options: &CheckOptions) -> CheckOptions {
        let Some(attributes) = self.attributes.checks.get(check.name.as_str()) else {
            return CheckOptions::default();
        };
        let has_several = self
            .attributes
            .checks
            .values()
            .filter(|check| check.ttl_ms.is_some())
            .count()
            > 1;
        let mut options = options.clone();
        options.initial.take_if(|_| self.critical.contains(check.name.as_str()));
        options.ttl = attributes
            .ttl_ms
            .filter(|_| has_several)
            .and_then(|ms| LeaseTtl::from_ms(ms).ok());
        let remove_after_ms = attributes
            .deregister_after_ms
            .map(|ms| ms.min(limits::REMOVE_AFTER_MS_MAX));
        options.remove_after = remove_after_ms.and_then(|ms| RemoveAfter::from_ms(ms).ok());
        options
    }

    /// The health with which an unchanged probe enters a new generation, so that its instance stays in responses.
    fn continued_health(&self, check: &Check, target: &Target, incarnation: Incarnation) -> Option<Verdict> {
        let before = self.before.as_ref()?;
        let (old, state) = before
            .checks()
            .find(|(old, _)| old.name == check.name && old.probe == check.probe)?;
        let probed = before
            .spec()
            .endpoints()
            .as_slice()
            .get(usize::from(old.endpoint.get()))?;
        let is_same = endpoint((target, probed.protocol.clone())).is_ok_and(|it| it == *probed);
        let is_needed = before.spec().holder().incarnation != Some(incarnation);
        Verdict::try_from(state.health)
            .ok()
            .filter(|_| is_same && is_needed && !self.critical.contains(check.name.as_str()))
    }

    /// The instance to register. Fails if it is invalid.
    pub(super) fn to_spec(&self, incarnation: Incarnation) -> Result<InstanceSpec, InvalidValue> {
        let mut targets = vec![self.endpoint.clone()];
        if self.attributes.uses_node_address {
            targets[0].host.clone_from(&self.node_address);
        }
        let mut protocols = vec![self.protocol.clone()];
        for named in &self.attributes.ports {
            let protocol = Some(named.name.parse()?);
            if named.default {
                protocols[0] = protocol;
            } else {
                let host = targets[0].host.clone();
                let port = named.port.into();
                targets.push(Target { host, port });
                protocols.push(protocol);
            }
        }
        let mut checks = Vec::new();
        for (check, options, target) in &self.checks {
            let index = target.as_ref().map_or(0, |target| find_or_add(&mut targets, target));
            let endpoint = index.try_into()?;
            let mut options = self.with_deadlines(check, options);
            let continued = target
                .as_ref()
                .and_then(|it| self.continued_health(check, it, incarnation));
            options.initial = continued.or(options.initial);
            checks.push((
                Check {
                    endpoint,
                    ..check.clone()
                },
                options,
            ));
        }
        if checks.is_empty() && self.reached_host.as_ref() == Some(&targets[0].host) {
            let mut options = CheckOptions::default();
            options.initial = Some(Verdict::Passing);
            options.remove_after = Some(RemoveAfter::from_ms(limits::REMOVE_AFTER_MS_MAX)?);
            checks.push((Check::of_host(), options));
        }
        let protocols = protocols.into_iter().chain(iter::repeat(optional(CHECK_PROTOCOL)?));
        let endpoints: Result<Vec<Endpoint>, _> = targets.iter().zip(protocols).map(endpoint).collect();
        let mut parts = SpecParts {
            endpoints: endpoints?.try_into()?,
            version: self.version.clone(),
            weight: self
                .weight
                .map_or(Ok(Weight::default()), |weight| u32::from(weight).try_into())?,
            locality: Locality {
                region: optional(&self.region)?,
                zone: optional(&self.zone)?,
            },
            metadata: Metadata::default(),
            tags: self.tags.clone(),
            holder: Holder {
                owner: optional(&self.owner)?,
                incarnation: Some(incarnation),
            },
            checks: Checks::with_options(checks)?,
        };
        if let Some(list) = &self.defined_tags {
            return tags::to_spec(&parts, &self.metadata, &self.attributes, list);
        }
        let mut metadata = self.metadata.clone();
        metadata.insert(KEY.to_owned(), self.attributes.to_text());
        parts.metadata = Metadata::parse(metadata)?;
        InstanceSpec::new(parts)
    }
}

/// Whether the state machine withholds the `Status` of a probe that has failed. The `Status` has to stay in the
/// registration then, so that the probe keeps running every second.
fn is_status_withheld(instance: &Instance, check: &Check) -> bool {
    instance.checks().enumerate().any(|(index, (current, state))| {
        let has_status = instance.spec().checks().options(index).initial.is_some();
        current.name == check.name && current.probe.is_active() && has_status && state.health == Health::Unknown
    })
}

/// An address as the client has written it, if an endpoint would show it differently.
fn spelling(address: &str) -> Option<String> {
    Address::from_input(address)
        .is_ok_and(|parsed| parsed.to_string() != address)
        .then(|| address.to_owned())
}

fn text(value: Option<&impl ToString>) -> String {
    value.map_or_default(ToString::to_string)
}

fn endpoint((target, protocol): (&Target, Option<ProtocolName>)) -> Result<Endpoint, InvalidValue> {
    let address = Address::from_input(&target.host)?;
    address.check_destination()?;
    Ok(Endpoint {
        address,
        port: target.port.try_into()?,
        protocol,
    })
}

/// The index of the endpoint that a check probes.
fn find_or_add(targets: &mut Vec<Target>, target: &Target) -> u32 {
    let index = targets.iter().position(|other| other == target).unwrap_or_else(|| {
        targets.push(target.clone());
        targets.len() - 1
    });
    u32::try_from(index).expect("an instance has few endpoints")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::fields::Fields;

    #[test]
    fn host_is_checked_only_if_it_was_reached_and_its_service_has_no_check() {
        for (body, reached, expected) in [
            (r#"{"Name": "web"}"#, Some("10.0.0.5"), true),
            (r#"{"Name": "web"}"#, None, false),
            (r#"{"Name": "web", "Address": "10.0.0.6"}"#, Some("10.0.0.5"), false),
            (r#"{"Name": "web", "Check": {"TTL": "10s"}}"#, Some("10.0.0.5"), false),
        ] {
            let mut edit = Edit::new(&ServiceId::new("10.0.0.5", "web"), "10.0.0.5");
            edit.define(&ServiceDefinition::parse(Fields::parse(body.as_bytes()).unwrap()).unwrap());
            edit.reached_host = reached.map(str::to_owned);
            let spec = edit.to_spec(1.try_into().unwrap()).unwrap();
            assert_eq!(spec.checks().iter().any(Check::is_of_host), expected, "{body}");
        }
    }
}
