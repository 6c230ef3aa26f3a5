//! The properties of services and nodes by which clients select them. The Consul API and DNS have to agree on these.

use quorate_model::{Address, Instance, ResolvedInstance};

use crate::attributes::Attributes;

/// The metadata of nodes with an agent.
pub const AGENT_META: (&str, &str) = ("consul-network-segment", "");

/// The service of the members.
pub const MEMBERS_SERVICE: &str = "consul";

/// The address in the record of a node, if the node was registered with one. Otherwise, its name is its address.
pub fn node_address(record: &ResolvedInstance) -> Option<&Address> {
    let is_external = Attributes::of(record).is_some_and(|attributes| attributes.is_external);
    is_external.then(|| &record.spec().endpoints().as_slice()[0].address)
}

/// The main endpoint of an instance, or else its first address with the port 0.
pub fn address_and_port(instance: &Instance) -> (&Address, u16) {
    let first = &instance.spec().endpoints().as_slice()[0].address;
    instance
        .main_endpoint()
        .map_or((first, 0), |main| (&main.address, main.port.get()))
}
