//! Converts instances of the source to copies, with a hash of what the target stores of them.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher as _},
    rc::Rc,
};

use quorate_consul_mapping::{discovery::MEMBERS_SERVICE, names};
use quorate_model::{
    Health, InstanceId, InstanceSpec, InvalidValue, Metadata, Origin, ServiceName,
    traffic::{ExactWeights, HEALTH_KEY, WEIGHTS_KEY},
};

use crate::{Registry, Side, consul};

/// The service of a copy, and its id at the target.
pub(crate) type Key = (ServiceName, InstanceId);

/// A copy, or the reason why the instance cannot be copied.
pub(crate) type Item = Result<Rc<Desired>, String>;

/// The instances that the source lists. An unavailable one has no item.
pub(crate) type Items = BTreeMap<Key, Option<Item>>;

/// The bits of the hash of a copy in Quorate that do not depend on the metadata of its owner.
pub(crate) const ROUTING_BITS: u64 = (1 << 24) - 1;

/// A copy as the target should store it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Desired {
    pub(crate) spec: InstanceSpec,
    pub(crate) hash: u64,
    /// Only for a copy in Consul.
    pub(crate) node: Option<Rc<consul::NodeMeta>>,
}

/// The form of the copies at one target.
#[derive(Debug, Clone)]
pub(crate) struct Format {
    pub(crate) origin: Origin,
    pub(crate) is_consul: bool,
}

// === impl Desired ===

impl Desired {
    /// The same copy on a node with metadata.
    pub(crate) fn on_node(&self, node: &Rc<consul::NodeMeta>) -> Rc<Self> {
        Rc::new(Self {
            spec: self.spec.clone(),
            hash: self.hash ^ node.id,
            node: Some(Rc::clone(node)),
        })
    }
}

// === impl Format ===

impl Format {
    pub(crate) fn new(origin: Origin, target: &Side) -> Self {
        let is_consul = matches!(target.registry, Registry::Consul(_));
        Self { origin, is_consul }
    }

    pub(crate) fn key(&self, service: &ServiceName, id: &InstanceId) -> Key {
        (service.clone(), self.origin.copy_id(id))
    }

    /// The copy of an instance with this exact weight and this health.
    pub(crate) fn item(&self, key: &Key, source: &InstanceSpec, weight: u32, health: Health) -> Item {
        let weights = ExactWeights::constant(weight);
        let spec = self
            .origin
            .copy_spec(source, weights.registered())
            .map_err(|it| it.to_string())?;
        // A copy without room for more metadata still has the right weight, up to the limit of weights.
        let spec = with_traffic(&spec, weights, health).map_or(spec, |spec| spec.into_copy(&self.origin));
        let hash = if self.is_consul {
            if names::decode(key.0.as_str()).eq_ignore_ascii_case(MEMBERS_SERVICE) {
                return Err("Consul uses this service name for its servers".to_owned());
            }
            if weight == 0 {
                return Err("its weight is 0, which Consul cannot store".to_owned());
            }
            consul::Service::of_copy(&self.origin.name, key, &spec).hash()
        } else {
            spec_hash(&spec, self.origin.standby)
        };
        Ok(Rc::new(Desired { spec, hash, node: None }))
    }
}

/// States a warning and a large weight in the metadata, and drops the endpoints of the checks at the source.
fn with_traffic(copy: &InstanceSpec, weights: ExactWeights, health: Health) -> Result<InstanceSpec, InvalidValue> {
    let mut parts = copy.clone().into_parts();
    let large = weights.to_string();
    let stated = [
        (weights.passing >= u16::MAX.into()).then_some((WEIGHTS_KEY, large.as_str())),
        (health == Health::Warning).then_some((HEALTH_KEY, health.as_str())),
    ];
    let entries = copy
        .metadata()
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str()));
    let entries = entries.filter(|(key, _)| ![WEIGHTS_KEY, HEALTH_KEY].contains(key));
    parts.metadata = Metadata::parse(entries.chain(stated.into_iter().flatten()))?;
    let endpoints = copy.endpoints().iter().filter(|endpoint| !endpoint.is_for_checks());
    parts.endpoints = endpoints.cloned().collect::<Vec<_>>().try_into()?;
    InstanceSpec::new(parts)
}

/// The hash of a copy in Quorate.
pub(crate) fn spec_hash(spec: &InstanceSpec, is_standby: bool) -> u64 {
    let entries = spec.metadata().iter();
    let stated = entries.filter(|(key, _)| [WEIGHTS_KEY, HEALTH_KEY].contains(&key.as_str()));
    let labels = (spec.version(), spec.locality(), stated.collect::<Vec<_>>(), spec.tags());
    let routing = hash(&(spec.endpoints(), spec.weight(), labels, is_standby));
    (hash(&(routing, spec.metadata())) & !ROUTING_BITS) | (routing & ROUTING_BITS)
}

/// Only valid within this process.
pub(crate) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use quorate_model::{Endpoint, SpecParts};

    use super::*;

    #[test]
    fn service_consul_and_weight_zero_are_skipped_only_for_consul() {
        let endpoint = Endpoint {
            address: "10.0.0.1".parse().unwrap(),
            port: "80".parse().unwrap(),
            protocol: None,
        };
        let spec = InstanceSpec::new(SpecParts::new(endpoint.into())).unwrap();
        for (name, weight, fits_consul) in [
            ("web", 1, true),
            ("web", 0, false),
            ("consul", 1, false),
            ("Consul", 1, false),
        ] {
            let key = (consul::service_name(name), "a".parse().unwrap());
            for is_consul in [false, true] {
                let origin = Origin::new("new".parse().unwrap(), false);
                let item = Format { origin, is_consul }.item(&key, &spec, weight, Health::Passing);
                assert_eq!(
                    item.is_ok(),
                    fits_consul || !is_consul,
                    "{name} with the weight {weight}"
                );
            }
        }
    }
}
