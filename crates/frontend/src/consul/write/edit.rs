//! Builds registrations: from definitions of clients, and from instances that exist already.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{Incarnation, InstanceKey, InstanceSpec, Liveness, ResolvedInstance, Tag, Verdict, limits};
use quorate_proto::{
    convert,
    registry::{Check, Endpoint, RegisterRequest},
    request::{Keyed, Register},
};
use tonic::Status;

use crate::consul::{
    mapping::{
        attributes::{Attributes, CHECK_PROTOCOL, CheckAttributes, KEY, NO_PORT, ServiceId, TaggedAddress},
        checks, names,
        view::WEIGHT_UNIT,
    },
    refusal::Refusal,
    request::{
        check::{CheckDefinition, CheckKind},
        external::NodeDefinition,
        service::ServiceDefinition,
    },
};

/// The hosts by which a check names the host of the client, where an agent of Consul would run it.
const OWN_HOST: [&str; 6] = ["", "localhost", "127.0.0.1", "::1", "0.0.0.0", "::"];

/// A registration that is being changed: a service, or the record of a node.
#[derive(Debug, Clone)]
pub(super) struct Edit {
    /// Without endpoints and checks.
    request: RegisterRequest,
    endpoint: Endpoint,
    /// The checks, each with the endpoint that members probe.
    checks: Vec<(Check, Option<Endpoint>)>,
    pub(super) attributes: Attributes,
    /// The status and the output of the checks that clients report, by name. A new generation starts without them.
    pub(super) results: BTreeMap<String, (Verdict, String)>,
    /// Whether a new generation has to start.
    pub(super) restarts: bool,
    /// The id of the service; empty for a node.
    id: String,
    node_address: String,
}

impl Edit {
    /// An empty registration.
    pub(super) fn new(key: &InstanceKey, id: &ServiceId, node_address: &str) -> Self {
        let mut owner = names::encode(&id.node, true);
        owner.truncate(limits::OWNER_LEN_MAX);
        Self {
            request: RegisterRequest {
                namespace: key.namespace.to_string(),
                service: key.service.to_string(),
                id: key.id.to_string(),
                owner,
                ..RegisterRequest::default()
            },
            endpoint: Endpoint {
                port: NO_PORT.into(),
                ..Endpoint::default()
            },
            checks: Vec::new(),
            attributes: Attributes {
                uses_node_address: true,
                has_no_port: true,
                ..Attributes::default()
            },
            results: BTreeMap::new(),
            restarts: false,
            id: id.id.clone(),
            node_address: node_address.to_owned(),
        }
    }

    /// The registration of an instance as it is.
    pub(super) fn of(instance: &ResolvedInstance, id: &ServiceId, node_address: &str) -> Self {
        let (spec, empty) = (instance.spec(), Self::new(instance.key(), id, node_address));
        let attributes = Attributes::of(instance).unwrap_or_default();
        let endpoints = spec.endpoints().iter().map(|endpoint| Endpoint {
            address: endpoint.address.to_string(),
            port: endpoint.port.get().into(),
            protocol: text(endpoint.protocol.as_ref()),
        });
        let endpoints: Vec<Endpoint> = endpoints.collect();
        let targets = spec.checks().iter().map(|check| {
            endpoints
                .get(usize::from(check.endpoint.get()))
                .filter(|_| check.probe.is_active())
                .cloned()
        });
        let results = instance.instance.checks().filter_map(|(check, state)| {
            let has_expired = instance.liveness() == Liveness::Lapsed && attributes.has_ttl(check.name.as_str());
            let verdict = Verdict::try_from(state.health)
                .ok()
                .filter(|_| !check.probe.is_active() && !has_expired)?;
            Some((check.name.to_string(), (verdict, state.output.to_string())))
        });
        let metadata = spec
            .metadata()
            .iter()
            .map(|(key, value)| (key.to_string(), value.to_string()));
        Self {
            request: RegisterRequest {
                version: text(spec.version()),
                weight: Some(spec.weight().get().into()),
                region: text(spec.locality().region.as_ref()),
                zone: text(spec.locality().zone.as_ref()),
                metadata: metadata.collect(),
                tags: spec.tags().iter().map(ToString::to_string).collect(),
                ..empty.request
            },
            endpoint: endpoints[0].clone(),
            checks: convert::checks_to_wire(spec.checks())
                .into_iter()
                .zip(targets)
                .collect(),
            results: results.collect(),
            attributes,
            ..empty
        }
    }

    /// Replaces everything that the definition of a service contains. Other checks stay.
    pub(super) fn define(&mut self, service: &ServiceDefinition) {
        self.endpoint.address.clone_from(&service.address);
        self.endpoint.port = if service.port == 0 { NO_PORT } else { service.port }.into();
        self.request.weight = service
            .weights
            .map(|weights| weights.passing.saturating_mul(WEIGHT_UNIT).into());
        self.request.metadata = service.meta.clone().into_iter().collect();
        (self.request.region, self.request.zone) = (service.region.clone(), service.zone.clone());
        // Proxies read their rules from tags, which may be too long for the registry.
        let valid: BTreeSet<&String> = service.tags.iter().filter(|tag| tag.parse::<Tag>().is_ok()).collect();
        self.request.tags = valid.into_iter().take(limits::TAGS_MAX).cloned().collect();
        self.attributes = Attributes {
            is_external: service.is_external,
            uses_node_address: service.address.is_empty(),
            has_no_port: service.port == 0,
            tags: Some(service.tags.clone()).filter(|original| *original != self.request.tags),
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
        self.request.metadata = node.meta.clone().into_iter().collect();
        let tagged = node.tagged_addresses.clone().into_iter();
        self.attributes.tagged_addresses = tagged
            .map(|(tag, address)| (tag, TaggedAddress { address, port: 0 }))
            .collect();
        self.attributes.node_id.clone_from(&node.id);
        self.attributes.is_external = true;
    }

    /// Adds a check, or replaces the one with the same id. A TTL check keeps its status.
    pub(super) fn put_check(&mut self, definition: &CheckDefinition) {
        let name = checks::name(&self.id, &definition.id);
        let position = self.checks.iter().position(|(check, _)| check.name == name);
        let known = self.results.remove(&name);
        self.remove_check(&definition.id);
        let given = definition.status.map(|status| (status, definition.output.clone()));
        let (target, ttl_ms, result) = match &definition.kind {
            CheckKind::Ttl { ttl_ms } => (None, Some(*ttl_ms), known.or(given)),
            CheckKind::External => (None, None, given),
            CheckKind::Probe(target, _) => {
                let mut target = target.clone();
                if OWN_HOST.contains(&target.address.as_str()) {
                    target.address.clone_from(&self.node_address);
                }
                (Some(target), None, None)
            }
        };
        let attributes = CheckAttributes {
            id: Some(definition.id.clone()).filter(|id| *id != checks::id(&self.id, &name, &self.attributes)),
            name: Some(definition.name.clone()).filter(|name| !name.is_empty()),
            notes: definition.notes.clone(),
            ttl_ms,
            // Checks of a node remove nothing.
            deregister_after_ms: definition.deregister_after_ms.filter(|_| !self.id.is_empty()),
        };
        self.attributes.checks.insert(name.clone(), attributes);
        self.results.extend(result.map(|result| (name.clone(), result)));
        let check = (
            Check {
                name,
                ..definition.check()
            },
            target,
        );
        // The order stays, so that a repeated registration is no change.
        self.checks.insert(position.unwrap_or(self.checks.len()), check);
    }

    pub(super) fn remove_check(&mut self, id: &str) {
        let removed = checks::name(&self.id, id);
        self.retain_names(|name| *name != removed);
    }

    /// Removes all checks but these.
    pub(super) fn retain_checks(&mut self, kept: &[CheckDefinition]) {
        let kept: Vec<String> = kept.iter().map(|check| checks::name(&self.id, &check.id)).collect();
        self.retain_names(|name| kept.contains(name));
    }

    fn retain_names(&mut self, is_kept: impl Fn(&String) -> bool) {
        self.checks.retain(|(check, _)| is_kept(&check.name));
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

    /// The request without a lease, and the instance that it would register. Fails if that is invalid.
    pub(super) fn to_request(&self, incarnation: Incarnation) -> Result<(RegisterRequest, InstanceSpec), Refusal> {
        let mut request = RegisterRequest {
            incarnation: incarnation.get(),
            endpoints: vec![self.endpoint.clone()],
            ..self.request.clone()
        };
        if self.attributes.uses_node_address {
            request.endpoints[0].address.clone_from(&self.node_address);
        }
        request.metadata.insert(KEY.to_owned(), self.attributes.to_text());
        for (check, target) in &self.checks {
            let endpoint = target
                .as_ref()
                .map_or(0, |target| find_or_add(&mut request.endpoints, target));
            request.checks.push(Check {
                endpoint,
                ..check.clone()
            });
        }
        let parsed: Keyed<Register> = request.clone().try_into().map_err(Status::from)?;
        Ok((request, parsed.write.spec))
    }
}

fn text(value: Option<&impl ToString>) -> String {
    value.map(ToString::to_string).unwrap_or_default()
}

/// The index of the endpoint that a check probes.
fn find_or_add(endpoints: &mut Vec<Endpoint>, target: &Endpoint) -> u32 {
    let is_same = |other: &Endpoint| (&other.address, other.port) == (&target.address, target.port);
    let index = endpoints.iter().position(is_same).unwrap_or_else(|| {
        endpoints.push(Endpoint {
            protocol: CHECK_PROTOCOL.to_owned(),
            ..target.clone()
        });
        endpoints.len() - 1
    });
    u32::try_from(index).expect("an instance has few endpoints")
}
