//! The properties of services and nodes by which clients select them. The Consul API and DNS have to agree on these.

use quorate_model::{Address, Filter, Health, ResolvedInstance};

use crate::attributes::{Attributes, WEIGHT_UNIT, Weights};

/// The service of the members.
pub const MEMBERS_SERVICE: &str = "consul";

/// The health of a service or of the record of a node: that of its worst check, and critical if it gets no traffic.
pub fn health(instance: &ResolvedInstance) -> Health {
    if Filter::default().matches(&instance.instance, &instance.standing) {
        instance.health()
    } else {
        Health::Critical
    }
}

/// The address in the record of a node, if the node was registered with one. Otherwise, its name is its address.
pub fn node_address(record: &ResolvedInstance) -> Option<&Address> {
    let is_external = Attributes::of(record).is_some_and(|attributes| attributes.is_external);
    is_external.then(|| &record.spec().endpoints().as_slice()[0].address)
}

/// The weight of a service in the unit of instances, which is finer than that of Consul. `warns` is whether a check of
/// the service or of its node warns.
pub fn weight(instance: &ResolvedInstance, attributes: Option<&Attributes>, warns: bool) -> u32 {
    // An override replaces the weights of the client.
    let own = attributes.and_then(|attributes| attributes.weights);
    match own.filter(|_| instance.weight() == instance.spec().weight()) {
        Some(Weights { passing, warning }) => u32::from(if warns { warning } else { passing }) * u32::from(WEIGHT_UNIT),
        None if warns => instance.weight().get().min(WEIGHT_UNIT).into(),
        None => instance.weight().get().into(),
    }
}
